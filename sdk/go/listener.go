package homing

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"

	"agent.internal/homing/internal/session"
)

// backlogMax limits the connections that wait for Accept. Further ones fail with ErrLimitReached.
const backlogMax = 4096

type listener struct {
	client   *Client
	addr     *Addr
	arrivals *Subscription[IncomingStream]
	backlog  chan *Conn
	// sessions is nil unless connections are resumable.
	sessions *session.Host
}

// Listen offers a service to trusted peers until the listener is closed. Accept returns [*Conn]
// values, and keeps waiting while the daemon restarts.
//
// Closing the listener leaves accepted connections open, so running requests can finish. Resumable
// connections can only resume while their listener is open.
func (c *Client) Listen(
	ctx context.Context, service string, opts ...StreamOption,
) (net.Listener, error) {
	return c.listen(ctx, service, "", opts)
}

// ListenShared is like [Client.Listen], but all listeners that name the same group share the service,
// in one process or several, and get new connections in turn. They cannot be [Resumable].
func (c *Client) ListenShared(
	ctx context.Context, service, group string, opts ...StreamOption,
) (net.Listener, error) {
	if group == "" {
		return nil, emptyGroupError()
	}
	return c.listen(ctx, service, group, opts)
}

func emptyGroupError() error {
	return newError(ErrUsage, "the group is empty", "", "give all workers one name, such as the program's")
}

func (c *Client) listen(
	ctx context.Context, service, group string, opts []StreamOption,
) (net.Listener, error) {
	protocol, err := protocolOf(opts)
	if err != nil {
		return nil, err
	} else if protocol == ProtocolSessions && group != "" {
		return nil, newError(ErrUsage, "a shared listener cannot be resumable",
			"a connection could resume at a listener that does not know it", "use Listen")
	}
	path := query{"group": group, "shared_tasks": protocol == httpWithSharedTasks}.on("/v1/listen")
	if protocol == httpWithSharedTasks {
		protocol = ProtocolHTTP
	}
	request := ListenRequest{Service: service, Protocol: protocol}
	arrivals, err := subscribe(ctx, c, feed[IncomingStream]{
		method: http.MethodPost, path: path, body: request, event: "stream",
	})
	if err != nil {
		return nil, err
	}
	l := &listener{
		client:   c,
		addr:     &Addr{PeerSummary: c.self, Service: service},
		arrivals: arrivals,
		backlog:  make(chan *Conn, backlogMax),
	}
	if request.Protocol == ProtocolSessions {
		l.sessions = session.NewHost()
	}
	go l.run()
	return l, nil
}

// run takes streams as they arrive, because the daemon would wait only 10 s for Accept.
func (l *listener) run() {
	var taking sync.WaitGroup
	for incoming, err := range l.arrivals.All(context.Background()) {
		if err != nil {
			break
		}
		taking.Go(func() { l.take(incoming) })
	}
	taking.Wait()
	close(l.backlog)
	for conn := range l.backlog {
		conn.Abort()
	}
}

// take queues one stream. A failure concerns only its caller, who sees the stream break.
func (l *listener) take(incoming IncomingStream) {
	ctx, cancel := context.WithTimeout(context.Background(), controlTimeout)
	defer cancel()
	s, err := l.client.upgrade(ctx, fmt.Sprint("/v1/streams/", incoming.ID))
	if err != nil {
		return
	}
	conn := l.client.newConn(s, incoming.Service)
	conn.remote.Fleets = incoming.Fleets
	if l.sessions != nil {
		opened := l.sessions.Accept(ctx, incoming.Peer.NodeID, s)
		if opened == nil {
			return
		}
		conn.pipe = opened
	}
	select {
	case l.backlog <- conn:
	default:
		s.reset("busy")
		conn.Abort()
	}
}

func (l *listener) Accept() (net.Conn, error) {
	if lifetime := l.arrivals.lifetime; lifetime.Err() == nil {
		select {
		case conn, ok := <-l.backlog:
			if ok {
				return conn, nil
			}
		case <-lifetime.Done():
		}
	}
	return nil, l.arrivals.err()
}

func (l *listener) Close() error { return l.arrivals.Close() }

func (l *listener) Addr() net.Addr { return l.addr }
