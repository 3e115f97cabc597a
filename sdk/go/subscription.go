package homing

import (
	"context"
	"errors"
	"io"
	"iter"
	"net"
	"time"

	"agent.internal/homing/internal/sse"
)

// releaseTimeout is how long the daemon may take to free the name of a service that just closed.
const releaseTimeout = 500 * time.Millisecond

// Subscription is a sequence of events or messages that continues after a daemon restart.
// Several goroutines may read it; each item goes to one of them.
type Subscription[T any] struct {
	items    chan T
	lifetime context.Context
	cancel   context.CancelCauseFunc
}

// Next waits for the next item. After Close, it returns [net.ErrClosed].
func (s *Subscription[T]) Next(ctx context.Context) (item T, err error) {
	select {
	case item = <-s.items:
		return item, nil
	case <-ctx.Done():
		return item, ctx.Err()
	case <-s.lifetime.Done():
		return item, s.err()
	}
}

// All yields items until the subscription is closed. Any other error is yielded once, at the end.
func (s *Subscription[T]) All(ctx context.Context) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for {
			item, err := s.Next(ctx)
			if errors.Is(err, net.ErrClosed) || !yield(item, err) || err != nil {
				return
			}
		}
	}
}

// Close ends the subscription.
func (s *Subscription[T]) Close() error {
	s.cancel(nil)
	return nil
}

func (s *Subscription[T]) err() error {
	if cause := context.Cause(s.lifetime); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return net.ErrClosed
}

// feed describes an operation that responds with events.
type feed[T any] struct {
	method, path string
	body         any
	// event is the name of the events that carry items; empty means all.
	event string
	// accept, if set, filters the items.
	accept func(T) bool
	// convert, if set, changes the accepted items.
	convert func(T) T
	// gap, if set, creates an item that announces a reconnection.
	gap func() T
	// missed, if set, is called for events with other names, and returns items to deliver.
	missed func(ctx context.Context, event string) ([]T, error)
}

// subscribe returns once the daemon has registered the subscription.
func subscribe[T any](ctx context.Context, c *Client, f feed[T]) (*Subscription[T], error) {
	s := &Subscription[T]{items: make(chan T)}
	s.lifetime, s.cancel = context.WithCancelCause(c.lifetime)
	open := func() (io.ReadCloser, error) { return c.open(s.lifetime, f.method, f.path, f.body) }
	started := time.Now()
	detach := context.AfterFunc(ctx, func() { s.Close() })
	body, err := retry(s.lifetime, func(err error) bool {
		return errors.Is(err, ErrAlreadyExists) && time.Since(started) < releaseTimeout
	}, open)
	if !detach() {
		return nil, ctx.Err()
	}
	if err != nil {
		s.cancel(err)
		return nil, s.err()
	}
	go func() { s.cancel(s.follow(f, body, open)) }()
	return s, nil
}

// follow delivers items from body and its replacements, and returns why it had to stop.
func (s *Subscription[T]) follow(
	f feed[T], body io.ReadCloser, reopen func() (io.ReadCloser, error),
) error {
	isTransient := func(err error) bool {
		return !hasCode(err, ErrUsage, ErrVersionIncompatible, ErrAlreadyExists)
	}
	for {
		err := s.drain(f, body)
		if err != nil {
			return err
		}
		time.Sleep(retryDelayMin)
		if body, err = retry(s.lifetime, isTransient, reopen); err != nil {
			return err
		}
		if f.gap != nil {
			s.deliver(f.gap())
		}
	}
}

// drain delivers items until the connection ends, which is not an error.
func (s *Subscription[T]) drain(f feed[T], body io.ReadCloser) error {
	defer body.Close()
	events := sse.NewReader(body)
	for event, err := events.Next(); err == nil; event, err = events.Next() {
		if f.event != "" && event.Name != f.event {
			if err := s.catchUp(f, event.Name); hasCode(err, ErrDaemonNotRunning) {
				return nil
			} else if err != nil {
				return err
			}
			continue
		}
		var item T
		if err := decode(event.Data, &item); err != nil {
			return err
		}
		if f.accept != nil && !f.accept(item) {
			continue
		}
		if f.convert != nil {
			item = f.convert(item)
		}
		s.deliver(item)
	}
	return nil
}

func (s *Subscription[T]) catchUp(f feed[T], event string) error {
	if f.missed == nil {
		return nil
	}
	items, err := f.missed(s.lifetime, event)
	for _, item := range items {
		s.deliver(item)
	}
	return err
}

func (s *Subscription[T]) deliver(item T) {
	if s.lifetime.Err() != nil {
		return
	}
	select {
	case s.items <- item:
	case <-s.lifetime.Done():
	}
}
