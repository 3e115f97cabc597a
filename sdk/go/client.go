package homing

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"agent.internal/homing/internal/launch"
)

const (
	socketPathBytesMax = 107
	// The daemon closes idle connections after 30 s, so the client must do so earlier.
	idleTimeout        = 15 * time.Second
	idleConnectionsMax = 16
	retryDelayMin      = 20 * time.Millisecond
	retryDelayMax      = 500 * time.Millisecond
)

// Client acts as the agent of one daemon. It is safe for concurrent use.
type Client struct {
	socket string
	api    http.RoundTripper
	self   PeerSummary
	// lifetime ends with Close, and stops listeners and subscriptions.
	lifetime context.Context
	cancel   context.CancelFunc
}

// Option configures [Connect].
type Option func(*options)

type options struct {
	home, socket string
	startArgs    []string
}

// WithHome selects the agent's directory, overriding $HOMING_HOME and $HOMING_SOCKET.
func WithHome(dir string) Option { return func(o *options) { o.home = dir } }

// WithSocket selects the daemon's socket.
func WithSocket(path string) Option { return func(o *options) { o.socket = path } }

// WithStart runs "homing up" with the given flags if no daemon is running. The program is
// $HOMING_BIN, or else homing in PATH. The daemon keeps running after this process exits.
func WithStart(flags ...string) Option {
	return func(o *options) { o.startArgs = append([]string{"up", "--json"}, flags...) }
}

// Connect returns a client for the daemon of $HOMING_HOME, which defaults to ~/.homing.
func Connect(ctx context.Context, opts ...Option) (*Client, error) {
	var o options
	for _, apply := range opts {
		apply(&o)
	}
	if err := o.locate(); err != nil {
		return nil, err
	}
	c := &Client{socket: o.socket}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return c.dialDaemon(ctx)
		},
		IdleConnTimeout:     idleTimeout,
		MaxIdleConnsPerHost: idleConnectionsMax,
	}
	c.api = transport
	info, err := c.Info(ctx)
	if o.startArgs != nil && errors.Is(err, ErrDaemonNotRunning) {
		if err = o.start(ctx); err == nil {
			info, err = c.Info(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	c.self = PeerSummary{Name: info.Name, Address: info.Address, NodeID: info.NodeID}
	c.lifetime, c.cancel = context.WithCancel(context.Background())
	context.AfterFunc(c.lifetime, transport.CloseIdleConnections)
	return c, nil
}

// Self returns this agent's name, address and node ID at the time of [Connect].
func (c *Client) Self() PeerSummary { return c.self }

// Close ends the client's listeners and subscriptions. Open connections and the daemon continue.
func (c *Client) Close() error {
	c.cancel()
	return nil
}

// locate fills in the home directory and socket as the command line would.
func (o *options) locate() (err error) {
	if o.home == "" {
		o.home, o.socket = os.Getenv("HOMING_HOME"), cmp.Or(o.socket, os.Getenv("HOMING_SOCKET"))
	}
	if user := os.Getenv("HOME"); o.home == "" && user != "" {
		o.home = filepath.Join(user, ".homing")
	}
	if o.home == "" && o.socket == "" {
		return newError(ErrConfigInvalid, "cannot find the agent's directory",
			"neither HOMING_HOME nor HOME is set", "set HOMING_HOME")
	}
	o.socket, err = filepath.Abs(cmp.Or(o.socket, filepath.Join(o.home, "homing.sock")))
	return err
}

func (o *options) start(ctx context.Context) error {
	var stderr bytes.Buffer
	up := exec.CommandContext(ctx, launch.Binary(), o.startArgs...)
	up.Env = append(os.Environ(), "HOMING_HOME="+o.home, "HOMING_SOCKET="+o.socket)
	up.Stderr = &stderr
	err := up.Run()
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	for line := range bytes.Lines(stderr.Bytes()) {
		var failure Error
		if json.Unmarshal(line, &failure) == nil && failure.Code != "" {
			return &failure
		}
	}
	return newError(ErrDaemonNotRunning, "cannot start the daemon",
		cmp.Or(stderr.String(), err.Error()), "install homing, or set HOMING_BIN to its path")
}

// dialDaemon connects to the socket, waiting while its backlog is full.
func (c *Client) dialDaemon(ctx context.Context) (net.Conn, error) {
	return retry(ctx, func(err error) bool { return errors.Is(err, syscall.EAGAIN) },
		func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "unix", c.socket) })
}

// retry repeats attempt while it fails with a transient error. If ctx ends between attempts, the
// result wraps both the last error and the context's.
func retry[T any](
	ctx context.Context, isTransient func(error) bool, attempt func() (T, error),
) (T, error) {
	for delay := retryDelayMin; ; delay = min(2*delay, retryDelayMax) {
		result, err := attempt()
		if err == nil || !isTransient(err) {
			return result, err
		}
		select {
		case <-ctx.Done():
			return result, errors.Join(err, ctx.Err())
		case <-time.After(delay):
		}
	}
}
