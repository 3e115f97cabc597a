package homing

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"agent.internal/homing/internal/session"
)

// Conn is an encrypted connection to an authenticated peer. It is the type behind every [net.Conn]
// that this package returns.
//
// Read returns [io.EOF] only if the peer finished sending. If the peer aborts or exits without
// closing, a daemon stops, or trust ends, Read and Write return an [*Error] instead.
type Conn struct {
	pipe          pipe
	local, remote *Addr
	closed        atomic.Bool
}

// pipe is a stream or a session.
type pipe interface {
	io.ReadWriteCloser
	CloseWrite() error
	Abort() error
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// Addr is an agent and a service. It is the type behind every [net.Addr] that this package returns.
type Addr struct {
	PeerSummary
	// The service's name or port.
	Service string
	// A caller's verified names and tags in the fleets that it shares with this agent. Set only in
	// the remote address of an accepted connection.
	Fleets []Membership
}

// Network returns "homing".
func (a *Addr) Network() string { return "homing" }

// String returns [Addr.AddrPort] as "[ADDRESS]:PORT", the form that libraries expect.
func (a *Addr) String() string { return a.AddrPort().String() }

// AddrPort returns the agent's address and the service's port. The port is 80 for the service
// "http", and 0 for other services with a name.
func (a *Addr) AddrPort() netip.AddrPort {
	address, _ := netip.ParseAddr(a.Address)
	if a.Service == "http" {
		return netip.AddrPortFrom(address, 80)
	}
	if port, err := strconv.ParseUint(a.Service, 10, 16); err == nil {
		return netip.AddrPortFrom(address, uint16(port))
	}
	return netip.AddrPortFrom(address, 0)
}

// StreamOption configures [Client.Dial] and [Client.Listen].
type StreamOption func(*Protocol)

// Resumable makes connections survive daemon restarts and network outages of up to ten minutes,
// without losing or repeating a byte. Both sides must choose it; the command line calls it --resume.
func Resumable() StreamOption { return func(p *Protocol) { *p = ProtocolSessions } }

// AsHTTP makes a listener announce that it speaks HTTP, which "homing mcp connect" relies on.
//
// It also lets the daemon apply limits on tools, methods, paths and rates to each request, and keep
// callers' A2A and MCP tasks apart. Without it, a caller whose rules name tools, methods or paths is
// refused.
func AsHTTP() StreamOption { return func(p *Protocol) { *p = ProtocolHTTP } }

// AsHTTPWithSharedTasks is like [AsHTTP], but callers can list and use each other's tasks.
func AsHTTPWithSharedTasks() StreamOption { return func(p *Protocol) { *p = httpWithSharedTasks } }

// httpWithSharedTasks is never sent. It exists because an option can only set a Protocol.
const httpWithSharedTasks Protocol = "http with shared tasks"

func protocolOf(opts []StreamOption) (protocol Protocol, err error) {
	for _, apply := range opts {
		earlier := protocol
		if apply(&protocol); earlier != "" && earlier != protocol {
			return "", newError(ErrUsage, "AsHTTP and Resumable cannot be combined",
				"a service announces one protocol", "omit AsHTTP; a resumable connection can carry HTTP")
		}
	}
	return protocol, nil
}

// Dial connects to a service of a trusted peer. The result is a [*Conn].
// The peer "tag:TAG" means any member with that tag, and [Conn.Peer] says which one was chosen.
func (c *Client) Dial(
	ctx context.Context, peer, service string, opts ...StreamOption,
) (net.Conn, error) {
	protocol, err := protocolOf(opts)
	if err != nil {
		return nil, err
	} else if protocol == ProtocolHTTP || protocol == httpWithSharedTasks {
		return nil, newError(ErrUsage, "AsHTTP applies only to listeners", "",
			"omit it, or send requests with Client.Transport")
	}
	resumable := protocol == ProtocolSessions
	s, err := c.dialStream(ctx, peer, service, resumable)
	if err != nil {
		return nil, err
	}
	conn := c.newConn(s, service)
	if resumable {
		conn.pipe, err = session.Open(ctx, s, c.redialer(s.peer.NodeID, service))
		if err != nil {
			return nil, sessionError(err)
		}
	}
	return conn, nil
}

// ContextDialer returns a function that dials the given service of any peer, for
// grpc.WithContextDialer and similar hooks. A port after the peer is ignored.
func (c *Client) ContextDialer(
	service string, opts ...StreamOption,
) func(ctx context.Context, peer string) (net.Conn, error) {
	return func(ctx context.Context, peer string) (net.Conn, error) {
		return c.Dial(ctx, strings.TrimSuffix(withoutPort(peer), zone), service, opts...)
	}
}

func (c *Client) dialStream(
	ctx context.Context, peer, service string, resumable bool,
) (*stream, error) {
	path := query{"peer": peer, "service": service}.on("/v1/connect")
	s, err := c.upgrade(ctx, path)
	if err != nil {
		return nil, err
	}
	const hint = "use homing.Resumable() or --resume on both sides, or on neither"
	switch {
	case s.protocol == ProtocolDatagrams:
		err = newError(ErrUsage, service+" only accepts datagrams", "",
			"homing forward udp:PORT PEER:SERVICE")
	case s.protocol == ProtocolSessions && !resumable:
		err = newError(ErrUsage, service+" only accepts resumable connections", "", hint)
	case s.protocol != ProtocolSessions && resumable:
		err = newError(ErrUsage, service+" does not accept resumable connections", "", hint)
	default:
		return s, nil
	}
	s.Abort()
	return nil, err
}

func (c *Client) newConn(s *stream, service string) *Conn {
	return &Conn{
		pipe:   s,
		local:  &Addr{PeerSummary: c.self, Service: service},
		remote: &Addr{PeerSummary: s.peer, Service: service},
	}
}

// Peer returns the other side's identity. Its address and node ID are authenticated; its name is a
// local alias or the peer's own claim.
func (c *Conn) Peer() PeerSummary { return c.remote.PeerSummary }

// Fleets returns the caller's verified memberships, if the connection came from a listener.
func (c *Conn) Fleets() []Membership { return c.remote.Fleets }

// Read implements [net.Conn].
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.pipe.Read(p)
	return n, sessionError(err)
}

// Write implements [net.Conn].
func (c *Conn) Write(p []byte) (int, error) {
	n, err := c.pipe.Write(p)
	return n, sessionError(err)
}

// CloseWrite signals the end of the data to the peer, which can still reply.
func (c *Conn) CloseWrite() error { return sessionError(c.pipe.CloseWrite()) }

// Close ends the connection cleanly. Written data is delivered even if the process then exits.
//
// A resumable connection can promise that only for data that the peer has confirmed. Close waits
// for confirmations until the write deadline, or until none has come for 2 s, and then fails with
// [ErrTimeout] if data is outstanding. Delivery continues in the background for 30 s.
func (c *Conn) Close() error {
	c.closed.Store(true)
	return sessionError(c.pipe.Close())
}

// Shutdown is like Close, but a resumable connection waits for the peer's confirmation until ctx
// ends, even through an outage. Use it before the process exits.
func (c *Conn) Shutdown(ctx context.Context) error {
	if s, ok := c.pipe.(*session.Session); ok {
		return sessionError(s.Shutdown(ctx))
	}
	return c.Close()
}

// Abort closes the connection so that the peer gets an error rather than the end of the data.
func (c *Conn) Abort() error { return c.pipe.Abort() }

// Outcome returns the daemon's state and byte counts for the connection, also after Close.
// It is not available for resumable connections.
func (c *Conn) Outcome(ctx context.Context) (StreamOutcome, error) {
	if s, ok := c.pipe.(*stream); ok {
		return s.outcome(ctx)
	}
	return StreamOutcome{}, newError(ErrUsage, "a resumable connection has no single outcome", "", "")
}

// LocalAddr returns this agent's [*Addr].
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns the peer's [*Addr].
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline implements [net.Conn].
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements [net.Conn].
func (c *Conn) SetReadDeadline(t time.Time) error { return c.pipe.SetReadDeadline(t) }

// SetWriteDeadline implements [net.Conn].
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.pipe.SetWriteDeadline(t) }
