package homing

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
)

// Error returns the code, so that codes can be the target of [errors.Is].
func (c Code) Error() string { return string(c) }

// Error describes the failure, its cause and the next step.
func (e Error) Error() string {
	text := "homing: " + e.Message
	if e.Why != "" {
		text += ": " + e.Why
	}
	if e.Hint != "" {
		text += " (hint: " + e.Hint + ")"
	}
	return text
}

// Is reports whether target is the error's [Code].
func (e Error) Is(target error) bool { return target == e.Code }

// As lets [errors.As] fill an Error as well as a pointer to one.
func (e Error) As(target any) bool {
	value, ok := target.(*Error)
	if ok {
		*value = e
	}
	return ok
}

// Timeout reports whether the daemon gave up waiting.
func (e Error) Timeout() bool { return e.Code == ErrTimeout }

// Temporary is the same as Timeout, and makes Error a [net.Error]. Retryable tells whether
// repeating the operation can help.
func (e Error) Temporary() bool { return e.Timeout() }

var _ net.Error = Error{}

// newError creates an error that the SDK detected itself.
func newError(code Code, message, why, hint string) *Error {
	err := catalogue[code]
	err.Code, err.Message, err.Why, err.Hint = code, message, why, hint
	return &err
}

func isRetryable(err error) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && failure.Retryable
}

func hasCode(err error, codes ...Code) bool {
	for _, code := range codes {
		if errors.Is(err, code) {
			return true
		}
	}
	return false
}

// socketError explains a failure to exchange bytes with the daemon.
func (c *Client) socketError(ctx context.Context, err error) error {
	why := err.Error()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, fs.ErrPermission):
		return newError(ErrPermissionDenied, "the daemon's socket belongs to another user", why,
			"run as the user who started the daemon, or set HOMING_HOME")
	case errors.Is(err, syscall.EMFILE):
		return newError(ErrLimitReached, "this process has too many open files", why,
			"close some connections, or raise the limit with ulimit -n")
	case len(c.socket) > socketPathBytesMax:
		return newError(ErrConfigInvalid, "the socket path is too long",
			fmt.Sprintf("%s exceeds %d bytes", c.socket, socketPathBytesMax),
			"set HOMING_HOME to a shorter path")
	default:
		return newError(ErrDaemonNotRunning, "the daemon is not running", why, "homing up")
	}
}
