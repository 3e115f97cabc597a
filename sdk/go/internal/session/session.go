// Package session implements spec/11-sessions.md: one byte stream that continues across any number
// of the daemon's streams. It runs in the program, because its state must outlive the daemon.
package session

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// closeTimeout is how long a closed session keeps trying to deliver its data.
	closeTimeout = 30 * time.Second
	// closeStallMax is how long Close waits for each acknowledgement.
	closeStallMax = 2 * time.Second
	// finalFrameTimeout is how long the frames that end a session may take.
	finalFrameTimeout = 2 * time.Second
)

// ErrUnconfirmed means that Close stopped waiting while data was still on its way.
var ErrUnconfirmed = errors.New("the peer has not confirmed all of the data yet")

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

// Close ends the session, and waits for as long as the peer keeps acknowledging the written data
// and the write deadline allows. It fails if some of the data may be lost.
func (s *Session) Close() error {
	limit := time.Now().Add(closeTimeout)
	return s.close(func() {
		for inTime := true; inTime && s.err == nil && !s.out.isComplete(); {
			acked, writeDeadline := s.out.acked, s.writeDeadline
			deadline := earliest(time.Now().Add(closeStallMax), limit, writeDeadline)
			inTime = s.await(&deadline, func() bool {
				return s.out.acked > acked || !s.writeDeadline.Equal(writeDeadline)
			})
		}
	})
}

// Shutdown is like Close, but waits for the acknowledgement until ctx ends.
func (s *Session) Shutdown(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.unlock()
	})()
	err := s.close(func() {
		s.await(new(time.Time), func() bool { return ctx.Err() != nil || s.out.isComplete() })
	})
	if err == ErrUnconfirmed {
		return ctx.Err()
	}
	return err
}

// close ends both directions and calls wait with s.mu held. What remains is done in the background.
func (s *Session) close(wait func()) error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return net.ErrClosed
	}
	s.closed = true
	s.in.consume(s.in.unread.Len())
	s.out.end()
	s.notify()
	if wait(); s.err != nil || s.out.isComplete() {
		s.conclude()
		err, deadline := s.loss(), s.writeDeadline
		s.unlock()
		s.stop(deadline)
		return err
	}
	defer s.unlock()
	go func() {
		s.mu.Lock()
		defer s.unlock()
		s.conclude()
	}()
	if s.out.unacked.Len() > 0 {
		return ErrUnconfirmed
	}
	return nil
}

// Abort fails the session for both sides.
func (s *Session) Abort() error {
	defer s.stop(time.Time{})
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
func (s *Session) stop(deadline time.Time) {
	select {
	case <-s.stopped:
	case <-time.After(time.Until(earliest(time.Now().Add(finalFrameTimeout), deadline))):
	}
}

// earliest ignores zero times among the others.
func earliest(first time.Time, others ...time.Time) time.Time {
	for _, other := range others {
		if !other.IsZero() && other.Before(first) {
			first = other
		}
	}
	return first
}

// The remaining methods require s.mu.

// conclude ends a closed session once the peer has acknowledged everything, or after closeTimeout.
func (s *Session) conclude() {
	deadline := time.Now().Add(closeTimeout)
	if !s.await(&deadline, s.out.isComplete) {
		s.finish(Unreachable, resetFrame(Gone))
	} else if !s.in.isComplete() {
		s.finish(Finished, resetFrame(Finished))
	}
}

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
