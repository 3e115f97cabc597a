// Package session implements spec/11-sessions.md: one byte stream that continues across any number
// of the daemon's streams. It runs in the program, because its state must outlive the daemon.
package session

import (
	"context"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// closeTimeout is how long Close waits for the peer to acknowledge the data.
	closeTimeout = 30 * time.Second
	// finalFrameTimeout is how long the frames that end a session may take.
	finalFrameTimeout = 2 * time.Second
)

// Stream carries a session until it breaks.
type Stream interface {
	io.ReadWriteCloser
	// Abort closes the stream without suggesting that this process has exited.
	Abort() error
	// ResumeWithin returns how long to wait for a replacement after the stream failed with err.
	// Zero fails the session with err.
	ResumeWithin(err error) time.Duration
}

// Session is one side of a session. Its methods behave like those of [net.TCPConn].
type Session struct {
	id [16]byte
	// The opener gets its streams from dial, and the host from arrivals.
	dial     Dialer
	arrivals chan *link
	attempt  uint32
	// lifetime ends when no more streams are wanted, and stopped closes after the last one.
	lifetime context.Context
	cancel   context.CancelFunc
	stopped  chan struct{}

	mu sync.Mutex
	// changed is closed and replaced whenever a field below changes.
	changed                     chan struct{}
	out                         sendBuffer
	in                          receiveBuffer
	readDeadline, writeDeadline time.Time
	closed                      bool
	// err is set once the session is over; finalFrame, if any, tells the peer.
	err        error
	finalFrame []byte

	// writing keeps concurrent writes from interleaving.
	writing sync.Mutex
}

func newSession() *Session {
	s := &Session{changed: make(chan struct{}), stopped: make(chan struct{})}
	s.lifetime, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *Session) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.unlock()
	inTime := s.await(&s.readDeadline, func() bool {
		return s.closed || s.in.unread.Len() > 0 || s.in.ended || len(p) == 0
	})
	switch {
	case s.closed:
		return 0, net.ErrClosed
	case !inTime:
		return 0, os.ErrDeadlineExceeded
	case s.in.unread.Len() > 0:
		return copy(p, s.in.consume(len(p))), nil
	case s.in.ended:
		return 0, io.EOF
	default:
		return 0, s.err
	}
}

func (s *Session) Write(p []byte) (n int, err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	for n < len(p) {
		inTime := s.await(&s.writeDeadline, func() bool { return s.out.ended || s.out.room() > 0 })
		switch {
		case s.closed || s.out.ended:
			return n, net.ErrClosed
		case s.err != nil:
			return n, s.err
		case !inTime:
			return n, os.ErrDeadlineExceeded
		}
		n += s.out.write(p[n:])
		s.notify()
	}
	return n, nil
}

// CloseWrite ends the outgoing direction.
func (s *Session) CloseWrite() error {
	s.mu.Lock()
	defer s.unlock()
	s.out.end()
	return s.loss()
}

// Close waits until the peer has the written data, and fails if some of it may be lost.
func (s *Session) Close() error {
	defer s.stop()
	s.mu.Lock()
	defer s.unlock()
	if s.closed {
		return net.ErrClosed
	}
	s.closed = true
	s.in.consume(s.in.unread.Len())
	s.out.end()
	s.notify()
	deadline := time.Now().Add(closeTimeout)
	if !s.await(&deadline, s.out.isComplete) {
		s.finish(Unreachable, resetFrame(Gone))
	} else if !s.in.isComplete() {
		s.finish(Finished, resetFrame(Finished))
	}
	return s.loss()
}

// Abort fails the session for both sides.
func (s *Session) Abort() error {
	defer s.stop()
	s.mu.Lock()
	defer s.unlock()
	s.closed = true
	s.finish(net.ErrClosed, resetFrame(Gone))
	return nil
}

// SetReadDeadline limits current and future reads.
func (s *Session) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.unlock()
	s.readDeadline = t
	return nil
}

// SetWriteDeadline limits current and future writes.
func (s *Session) SetWriteDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.unlock()
	s.writeDeadline = t
	return nil
}

// stop gives the last frames time to leave, because the process may be about to exit.
func (s *Session) stop() {
	select {
	case <-s.stopped:
	case <-time.After(finalFrameTimeout):
	}
}

// The remaining methods require s.mu.

// loss returns the session's failure, unless the peer got everything that it wanted.
func (s *Session) loss() error {
	if s.out.isComplete() || (s.err == Finished && s.out.unacked.Len() == 0) {
		return nil
	}
	return s.err
}

// finish ends the session. Only the first call has an effect.
func (s *Session) finish(err error, finalFrame []byte) {
	if s.err == nil {
		s.err, s.finalFrame = err, finalFrame
		s.cancel()
	}
}

// await blocks until ready holds or the session is over, and reports whether that was in time.
func (s *Session) await(deadline *time.Time, ready func() bool) bool {
	for {
		if !deadline.IsZero() && time.Until(*deadline) <= 0 {
			return false
		}
		if s.err != nil || ready() {
			return true
		}
		var expired <-chan time.Time
		if !deadline.IsZero() {
			expired = time.After(time.Until(*deadline))
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-expired:
		}
		s.mu.Lock()
	}
}

func (s *Session) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *Session) unlock() {
	s.notify()
	s.mu.Unlock()
}
