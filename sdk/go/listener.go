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
// Resumable connections can only resume while their listener is open.
func (c *Client) Listen(
	ctx context.Context, service string, opts ...StreamOption,
) (net.Listener, error) {
	request := ListenRequest{Service: service, Protocol: protocolOf(opts)}
	arrivals, err := subscribe(ctx, c, feed[IncomingStream]{
		method: http.MethodPost, path: "/v1/listen", body: request, event: "stream",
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
		taking.Add(1)
		go func() {
			defer taking.Done()
			l.take(incoming)
		}()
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
