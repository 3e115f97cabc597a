package homing

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"
)

const (
	// The size of sun_path, minus the terminating NUL.
	socketPathBytesMax = len(syscall.RawSockaddrUnix{}.Path) - 1
	// The daemon closes idle connections after 30 s, so the client must do so earlier.
	idleTimeout        = 15 * time.Second
	idleConnectionsMax = 16
	retryDelayMin      = 20 * time.Millisecond
	retryDelayMax      = 500 * time.Millisecond
)

// Client acts as the agent of one daemon. It is safe for concurrent use.
type Client struct {
	socket string
	api    http.RoundTripper
	self   PeerSummary
	// lifetime ends with Close, and stops listeners and subscriptions.
	lifetime context.Context
	cancel   context.CancelFunc
}

// Connect returns a client for the daemon of $HOMING_HOME, which defaults to ~/.homing.
func Connect(ctx context.Context, opts ...Option) (*Client, error) {
	o, err := newOptions(opts)
	if err != nil {
		return nil, err
	}
	c := &Client{socket: o.socket}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return c.dialDaemon(ctx)
		},
		IdleConnTimeout:     idleTimeout,
		MaxIdleConnsPerHost: idleConnectionsMax,
	}
	c.api = transport
	info, err := c.findOrStart(ctx, o)
	if err != nil {
		transport.CloseIdleConnections()
		if o.isTemporary {
			// This fails if a daemon has used the directory, and then the daemon deletes it.
			os.Remove(o.home)
		}
		return nil, err
	}
	c.self = PeerSummary{Name: info.Name, Address: info.Address, NodeID: info.NodeID}
	c.lifetime, c.cancel = context.WithCancel(context.Background())
	context.AfterFunc(c.lifetime, transport.CloseIdleConnections)
	return c, nil
}

// findOrStart describes the daemon, after starting it or applying the options to it.
func (c *Client) findOrStart(ctx context.Context, o *options) (Info, error) {
	info, err := c.Info(ctx)
	switch {
	case err == nil && o.describesAgent():
		// The socket may belong to another directory than the default one.
		o.home, o.isTemporary = info.Home, false
	case !o.starts || !errors.Is(err, ErrDaemonNotRunning):
		return info, err
	}
	if err := o.up(ctx); err != nil {
		return info, err
	}
	return c.Info(ctx)
}

// Self returns this agent's name, address and node ID at the time of [Connect].
func (c *Client) Self() PeerSummary { return c.self }

// Close ends the client's listeners and subscriptions. Open connections and the daemon continue.
func (c *Client) Close() error {
	c.cancel()
	return nil
}

// dialDaemon connects to the socket, waiting while its backlog is full.
func (c *Client) dialDaemon(ctx context.Context) (net.Conn, error) {
	return retry(ctx, c.isBusy,
		func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "unix", c.socket) })
}

// isBusy reports whether a connection failed for a full backlog. macOS then refuses it, as if nobody
// listened. A socket that still has an owner refuses a datagram socket for its type instead.
func (c *Client) isBusy(err error) bool {
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return errors.Is(err, syscall.EAGAIN)
	}
	probe, err := net.Dial("unixgram", c.socket)
	if err == nil {
		probe.Close()
	}
	return errors.Is(err, syscall.EPROTOTYPE)
}

// retry repeats attempt while it fails with a transient error. If ctx ends between attempts, the
// result wraps both the last error and the context's.
func retry[T any](
	ctx context.Context, isTransient func(error) bool, attempt func() (T, error),
) (T, error) {
	for delay := retryDelayMin; ; delay = min(2*delay, retryDelayMax) {
		result, err := attempt()
		if err == nil || !isTransient(err) {
			return result, err
		}
		select {
		case <-ctx.Done():
			return result, errors.Join(ctx.Err(), err)
		case <-time.After(delay):
		}
	}
}
