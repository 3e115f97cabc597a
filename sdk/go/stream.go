package homing

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// controlTimeout limits the requests that a connection makes without a caller's context.
const controlTimeout = 30 * time.Second

// needsReceipt is set where the kernel may discard the input of a socket that is closed before the
// daemon has received it.
const needsReceipt = runtime.GOOS == "darwin"

// stream is one stream of the daemon. Its data flows over a socket pair, and the upgraded
// connection stays open so that the daemon notices if this process dies (spec/22-local-api.md).
type stream struct {
	net.Conn
	client      *Client
	control     net.Conn
	id          string
	peer        PeerSummary
	protocol    Protocol
	closed      atomic.Bool
	writeClosed atomic.Bool
	// readEnd and writeEnd hold the error that ended each direction.
	readEnd, writeEnd func() error
}

// upgrade opens the stream that a POST to path yields.
func (c *Client) upgrade(ctx context.Context, path string) (*stream, error) {
	control, err := c.dialDaemon(ctx)
	if err != nil {
		return nil, c.socketError(ctx, err)
	}
	s := &stream{client: c, control: control}
	detach := context.AfterFunc(ctx, func() { control.Close() })
	err = s.handshake(ctx, path)
	if !detach() && err == nil {
		s.Conn.Close()
		return nil, ctx.Err()
	}
	if err != nil {
		control.Close()
		if _, isReported := errors.AsType[*Error](err); isReported {
			return nil, err
		}
		return nil, c.socketError(ctx, err)
	}
	s.readEnd = sync.OnceValue(func() error { return s.failureOr(io.EOF) })
	s.writeEnd = sync.OnceValue(func() error {
		return s.failureOr(newError(ErrStreamBroken, "the peer closed the stream", "", ""))
	})
	return s, nil
}

func (s *stream) handshake(ctx context.Context, path string) error {
	request, err := newRequest(ctx, http.MethodPost, path, nil)
	if err != nil {
		return invalidRequest(err)
	}
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"homing-socket"}}
	if ctx.Value(httpClientKey{}) != nil {
		request.Header.Set("Homing-Http-Client", "1")
	}
	if err := request.Write(s.control); err != nil {
		return err
	}
	reader := bufio.NewReader(s.control)
	response, err := http.ReadResponse(reader, request)
	if err != nil {
		return err
	}
	if err := checkResponse(response); err != nil {
		return err
	}
	header := response.Header.Get
	s.id, s.protocol = header("Homing-Stream-Id"), Protocol(header("Homing-Protocol"))
	s.peer = PeerSummary{
		Name:    header("Homing-Peer-Name"),
		Address: header("Homing-Peer-Address"),
		NodeID:  header("Homing-Peer"),
	}
	// One byte signals that the daemon is ready for the sockets.
	if _, err := reader.ReadByte(); err != nil {
		return err
	}
	s.Conn, err = handOver(s.control.(*net.UnixConn))
	return err
}

// handOver sends both ends of a new socket pair to the daemon, and returns this process's end.
func handOver(control *net.UnixConn) (net.Conn, error) {
	syscall.ForkLock.RLock()
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, err
	}
	defer syscall.Close(pair[0])
	ours := os.NewFile(uintptr(pair[1]), "homing stream")
	defer ours.Close()
	message := []byte{0}
	if needsReceipt {
		message[0] = 1
	}
	if _, _, err := control.WriteMsgUnix(message, syscall.UnixRights(pair[:]...), nil); err != nil {
		return nil, err
	}
	if needsReceipt {
		if _, err := io.ReadFull(control, message); err != nil {
			return nil, err
		}
	}
	return net.FileConn(ours)
}

func (s *stream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	return n, s.explain(err, s.readEnd)
}

func (s *stream) Write(p []byte) (int, error) {
	if s.writeClosed.Load() {
		return 0, net.ErrClosed
	}
	n, err := s.Conn.Write(p)
	return n, s.explain(err, s.writeEnd)
}

// explain replaces a socket error, which cannot tell a clean end from a failure.
func (s *stream) explain(err error, end func() error) error {
	switch {
	case err == nil:
		return nil
	case s.closed.Load():
		return net.ErrClosed
	case errors.Is(err, os.ErrDeadlineExceeded):
		return os.ErrDeadlineExceeded
	default:
		return end()
	}
}

// failureOr returns the error that broke the stream, or clean if there is none.
func (s *stream) failureOr(clean error) error {
	ctx, cancel := context.WithTimeout(context.Background(), controlTimeout)
	defer cancel()
	outcome, err := s.outcome(ctx)
	switch {
	case err != nil && s.endedCleanly():
		return clean
	case hasCode(err, ErrDaemonNotRunning, ErrNotFound),
		outcome.Error != nil && outcome.Error.Code == ErrDaemonNotRunning:
		return newError(ErrStreamBroken, "the stream broke", "the local daemon stopped",
			"pass homing.Resumable() on both sides to survive a restart")
	case err != nil:
		return newError(ErrStreamBroken, "cannot confirm that the stream is complete", err.Error(), "")
	case outcome.Error != nil:
		return outcome.Error
	default:
		return clean
	}
}

// endedCleanly looks for the daemon's final byte, which outlasts its memory of the stream.
func (s *stream) endedCleanly() bool {
	s.control.SetReadDeadline(time.Now().Add(time.Second))
	n, _ := s.control.Read(make([]byte, 1))
	return n == 1
}

func (s *stream) outcome(ctx context.Context) (StreamOutcome, error) {
	return get[StreamOutcome](ctx, s.client, "/v1/streams/"+s.id)
}

func (s *stream) CloseWrite() error {
	s.writeClosed.Store(true)
	err := s.Conn.(*net.UnixConn).CloseWrite()
	// macOS fails for a direction that has already ended.
	if errors.Is(err, syscall.ENOTCONN) {
		return nil
	}
	return s.explain(err, s.writeEnd)
}

// Close releases the stream to the daemon, which delivers what is still buffered.
func (s *stream) Close() error {
	if s.closed.Swap(true) {
		return net.ErrClosed
	}
	// These fail only if the daemon has already finished with the stream.
	socket := s.Conn.(*net.UnixConn)
	socket.CloseWrite()
	socket.CloseRead()
	s.control.Write([]byte{0})
	return errors.Join(s.control.Close(), socket.Close())
}

func (s *stream) Abort() error { return s.reset("aborted") }

// reset closes the stream with a cause from spec/19-stream-errors.md.
func (s *stream) reset(cause string) error {
	if s.closed.Swap(true) {
		return net.ErrClosed
	}
	err := s.Conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), controlTimeout)
	defer cancel()
	// If this fails, closing the control connection still resets the stream.
	post[Done](ctx, s.client, fmt.Sprintf("/v1/streams/%s/abort?cause=%s", s.id, cause), nil)
	return errors.Join(err, s.control.Close())
}
