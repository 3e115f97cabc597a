package homing

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"agent.internal/homing/internal/session"
)

const (
	outageMax     = 10 * time.Minute
	peerExitGrace = 3 * time.Second
)

// redialer opens replacement streams for a session, retrying until the peer refuses or ctx ends.
func (c *Client) redialer(nodeID, service string) session.Dialer {
	return func(ctx context.Context) (session.Stream, error) {
		return retry(ctx, func(err error) bool { return c.mayReachLater(ctx, nodeID, err) },
			func() (session.Stream, error) { return c.dialStream(ctx, nodeID, service, true) })
	}
}

// ResumeWithin implements [session.Stream].
func (s *stream) ResumeWithin(err error) time.Duration {
	switch failure, isFailure := errors.AsType[*Error](err); {
	case err == io.EOF, isFailure && strings.Contains(failure.Message, "program exited"):
		return peerExitGrace
	case hasCode(err, ErrPeerNotTrusted, ErrTrustExpired, ErrScopeDenied):
		return 0
	default:
		return outageMax
	}
}

// sessionError converts the failure of a session, and returns other errors unchanged.
func sessionError(err error) error {
	if err == session.ErrUnconfirmed {
		return newError(ErrTimeout, err.Error(), "", "use Conn.Shutdown to wait longer")
	}
	reason, ok := err.(session.Reason)
	if !ok {
		return err
	}
	code := ErrStreamBroken
	switch reason {
	case session.Busy:
		code = ErrLimitReached
	case session.TargetDown:
		code = ErrTargetDown
	}
	return newError(code, "the resumable connection failed", reason.Error(), "")
}
