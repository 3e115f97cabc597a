package session

import (
	"bufio"
	"context"
	"io"
	"os"
	"time"
)

const (
	silenceBusy  = 2 * time.Second
	silenceIdle  = 10 * time.Second
	probeTimeout = 3 * time.Second
	watchPeriod  = time.Second
	// lingerMax is how long a complete session waits for a stream to confirm its end on.
	lingerMax = time.Minute
)

// link is a stream on which the peer's open frame has arrived.
type link struct {
	Stream
	open opening

	// The session's mutex guards the remaining fields.
	acked            uint64
	ackDue, probeDue bool
	heard, probed    time.Time
	// idle means that no data has arrived since the last probe.
	idle   bool
	broken bool
}

// run carries the session over l and its replacements until the session is over.
func (s *Session) run(l *link) {
	defer close(s.stopped)
	for {
		next, err := s.carry(l)
		if within := l.ResumeWithin(err); next == nil && within > 0 {
			next, err = s.replace(within)
		}
		if next == nil {
			s.mu.Lock()
			defer s.unlock()
			s.finish(err, nil)
			return
		}
		l = next
	}
}

// carry uses l until it fails, the session ends or the opener supplies a newer link.
func (s *Session) carry(l *link) (next *link, err error) {
	first := s.attach(l)
	received, sent := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(received)
		received <- s.receive(l)
	}()
	go func() {
		defer close(sent)
		s.transmit(l, first)
	}()
	next, err = s.watch(l, received)
	if s.lifetime.Err() != nil {
		select {
		case <-sent:
			l.Close()
		case <-time.After(finalFrameTimeout):
		}
	}
	l.Abort()
	s.mu.Lock()
	l.broken = true
	s.unlock()
	<-sent
	<-received
	return next, err
}

// attach continues from the peer's position, and returns the host's reply to the open frame.
func (s *Session) attach(l *link) (reply []byte) {
	s.mu.Lock()
	defer s.unlock()
	if !s.out.acknowledge(l.open.Received) {
		s.finish(Violation, resetFrame(Violation))
	}
	s.attempt, s.out.sent = l.open.Attempt, s.out.acked
	s.in.rewind()
	l.acked, l.heard = s.in.received, time.Now()
	if s.dial != nil {
		return nil
	}
	return appendFrame(nil, kindOpen, opening{s.id, s.attempt, s.in.received, true})
}

func (s *Session) watch(l *link, received <-chan error) (*link, error) {
	for tick := time.Tick(watchPeriod); ; {
		select {
		case err := <-received:
			return nil, err
		case <-s.lifetime.Done():
			return nil, s.lifetime.Err()
		case next := <-s.arrivals:
			if s.admit(next) {
				return next, nil
			}
		case <-tick:
			if !s.probe(l) {
				return nil, os.ErrDeadlineExceeded
			}
		}
	}
}

// probe queries a silent peer, and reports whether the link may still be alive.
func (s *Session) probe(l *link) bool {
	s.mu.Lock()
	defer s.unlock()
	if l.probed.After(l.heard) {
		return time.Since(l.probed) < probeTimeout
	}
	silence := silenceBusy
	if l.idle && s.out.acked == s.out.written {
		silence = silenceIdle
	}
	if time.Since(l.heard) >= silence {
		l.probed, l.probeDue, l.idle = time.Now(), true, true
	}
	return true
}

func (s *Session) receive(l *link) error {
	for reader := bufio.NewReaderSize(l, batchBytesMax); ; {
		f, err := readFrame(reader)
		s.mu.Lock()
		if err == Violation || (err == nil && !s.handle(l, f)) {
			s.finish(Violation, resetFrame(Violation))
			err = Violation
		}
		s.unlock()
		if err == io.ErrUnexpectedEOF {
			return io.EOF
		} else if err != nil {
			return err
		}
	}
}

// handle applies a frame and reports whether it was valid.
func (s *Session) handle(l *link, f frame) bool {
	l.heard = time.Now()
	switch f.kind {
	case kindData, kindEnd:
		l.idle = false
		isValid := s.in.receive(f.position(), f.body[8:])
		if s.closed {
			s.in.consume(s.in.unread.Len())
		}
		return isValid
	case kindAck:
		return s.out.acknowledge(f.position())
	case kindProbe:
		l.ackDue = true
	case kindReset:
		s.finish(Reason(f.body[0]), nil)
	case kindClose:
		if s.dial != nil || !s.isComplete() {
			return false
		}
		s.finish(Finished, nil)
	default:
		return false
	}
	return true
}

// transmit writes frames until the link breaks, which receive also notices, or the session ends.
func (s *Session) transmit(l *link, batch []byte) {
	for isLast := false; !isLast; batch = batch[:0] {
		s.mu.Lock()
		s.await(new(time.Time), func() bool {
			return len(batch) > 0 || l.broken || l.ackDue || l.probeDue ||
				l.acked < s.in.delivered() || s.out.sent < s.out.written || s.isCloseDue()
		})
		if l.broken {
			s.unlock()
			return
		}
		batch = s.appendDue(batch, l)
		isLast = s.err != nil
		s.unlock()
		if _, err := l.Write(batch); err != nil {
			return
		}
	}
}

func (s *Session) appendDue(batch []byte, l *link) []byte {
	if l.ackDue || l.acked < s.in.delivered() {
		l.ackDue, l.acked = false, s.in.delivered()
		batch = appendFrame(batch, kindAck, l.acked)
	}
	if s.isCloseDue() {
		s.finish(Finished, appendFrame(nil, kindClose))
	}
	if s.err != nil {
		return append(batch, s.finalFrame...)
	}
	if l.probeDue {
		l.probeDue = false
		batch = appendFrame(batch, kindProbe)
	}
	return s.out.appendUnsent(batch)
}

func (s *Session) isComplete() bool { return s.out.isComplete() && s.in.isComplete() }

func (s *Session) isCloseDue() bool { return s.dial != nil && s.isComplete() }

// replace waits for the next link.
func (s *Session) replace(within time.Duration) (*link, error) {
	s.mu.Lock()
	if s.isComplete() {
		within = min(within, lingerMax)
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(s.lifetime, within)
	defer cancel()
	if s.dial != nil {
		return s.redial(ctx)
	}
	for {
		select {
		case <-ctx.Done():
			return nil, Unreachable
		case next := <-s.arrivals:
			if s.admit(next) {
				return next, nil
			}
		}
	}
}

// admit drops a link that is older than the current one.
func (s *Session) admit(l *link) bool {
	if l.open.Attempt <= s.attempt {
		l.Abort()
		return false
	}
	return true
}
