package session

import (
	"context"
	"crypto/rand"
	"io"
	"sync"
	"time"
)

const (
	handshakeTimeout = 5 * time.Second
	redialDelay      = 100 * time.Millisecond
	// Each session buffers up to 3 MiB.
	sessionsMax        = 1024
	sessionsPerPeerMax = sessionsMax / 4
)

// Dialer opens another stream to the host. It fails only if there is no point in trying again.
type Dialer func(context.Context) (Stream, error)

// Open starts a session on its first stream.
func Open(ctx context.Context, first Stream, dial Dialer) (*Session, error) {
	s := newSession()
	s.dial = dial
	rand.Read(s.id[:])
	l, err := s.introduce(ctx, first)
	if err != nil {
		return nil, err
	}
	go s.run(l)
	return s, nil
}

func (s *Session) redial(ctx context.Context) (*link, error) {
	for ; ctx.Err() == nil; time.Sleep(redialDelay) {
		stream, err := s.dial(ctx)
		if err != nil && ctx.Err() != nil {
			break
		} else if err != nil {
			return nil, err
		}
		l, err := s.introduce(ctx, stream)
		if reason, ok := err.(Reason); err == nil || (ok && reason != Unreachable) {
			return l, err
		}
		// A host can accept a stream and then refuse it, as when its rules forbid raw bytes.
		if stream.ResumeWithin(err) == 0 {
			return nil, err
		}
	}
	return nil, Unreachable
}

// introduce performs the opener's side of the handshake.
func (s *Session) introduce(ctx context.Context, stream Stream) (*link, error) {
	s.mu.Lock()
	s.attempt++
	s.in.rewind()
	ours := opening{s.id, s.attempt, s.in.received, s.attempt > 1}
	s.mu.Unlock()
	l, err := handshake(ctx, stream, func() error {
		var got [len(greeting)]byte
		if _, err := io.ReadFull(stream, got[:]); err != nil {
			return err
		} else if string(got[:]) != greeting {
			return Violation
		}
		_, err := stream.Write(appendFrame(nil, kindOpen, ours))
		return err
	})
	if err == nil && (l.open.Session != ours.Session || l.open.Attempt != ours.Attempt) {
		stream.Abort()
		return nil, Violation
	}
	return l, err
}

// handshake runs begin and reads the peer's open frame. It aborts the stream on failure.
func handshake(ctx context.Context, stream Stream, begin func() error) (*link, error) {
	limited, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, Unreachable)
	defer cancel()
	detach := context.AfterFunc(limited, func() { stream.Abort() })
	l := &link{Stream: stream}
	err := begin()
	if err == nil {
		l.open, err = readOpening(stream)
	}
	if !detach() {
		return nil, context.Cause(limited)
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = Unreachable
	}
	if err != nil {
		stream.Abort()
		return nil, err
	}
	return l, nil
}

// Host routes the streams of one listener to their sessions.
type Host struct {
	mu       sync.Mutex
	sessions map[key]*Session
}

// key includes the peer, so that one peer cannot resume another's session.
type key struct {
	peer string
	id   [16]byte
}

// NewHost returns a Host without sessions.
func NewHost() *Host { return &Host{sessions: map[key]*Session{}} }

// Accept takes over a stream from an authenticated peer. It returns nil unless a session begins.
func (h *Host) Accept(ctx context.Context, peer string, stream Stream) *Session {
	l, err := handshake(ctx, stream, func() error {
		_, err := io.WriteString(stream, greeting)
		return err
	})
	if err != nil {
		return nil
	}
	k := key{peer, l.open.Session}
	h.mu.Lock()
	known, refusal := h.sessions[k], Unknown
	if known == nil && !l.open.Resumes {
		if h.hasRoomFor(peer) {
			defer h.mu.Unlock()
			return h.start(k, l)
		}
		refusal = Busy
	}
	h.mu.Unlock()
	if known != nil {
		select {
		case known.arrivals <- l:
			return nil
		case <-known.stopped:
		}
	}
	stream.Write(resetFrame(refusal))
	stream.Close()
	return nil
}

func (h *Host) hasRoomFor(peer string) bool {
	count := 0
	for k := range h.sessions {
		if k.peer == peer {
			count++
		}
	}
	return count < sessionsPerPeerMax && len(h.sessions) < sessionsMax
}

func (h *Host) start(k key, first *link) *Session {
	s := newSession()
	s.id, s.arrivals = k.id, make(chan *link)
	h.sessions[k] = s
	go func() {
		s.run(first)
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.sessions, k)
	}()
	return s
}
