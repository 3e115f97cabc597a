package homing

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"agent.internal/homing/internal/launch"
)

// Option configures [Connect].
//
// The options that describe the agent, from [WithName] on, imply [WithStart]. A daemon that is
// already running joins with the token and adds the peers. If it differs in anything else, Connect
// fails with [ErrAlreadyExists].
type Option func(*options)

type options struct {
	home, socket string
	starts       bool
	// flags are for "homing up", and stdin is its standard input.
	flags []string
	stdin string
	// isTemporary means that the home was created for an ephemeral daemon.
	isEphemeral, isTemporary bool
	err                      error
}

// WithHome selects the agent's directory, overriding $HOMING_HOME and $HOMING_SOCKET.
func WithHome(dir string) Option { return func(o *options) { o.home = dir } }

// WithSocket selects the daemon's socket.
func WithSocket(path string) Option { return func(o *options) { o.socket = path } }

// WithStart starts the daemon if necessary, with "homing up" and the given flags. The program is
// $HOMING_BIN, or else homing in PATH. Without [WithEphemeral], the daemon outlives this process.
func WithStart(flags ...string) Option {
	return func(o *options) { o.starts, o.flags = true, append(o.flags, flags...) }
}

// WithName sets the agent's name.
func WithName(name string) Option { return withFlag("WithName", "--hostname", name) }

// WithIdentity selects the agent's key file, so that its address does not depend on its directory.
func WithIdentity(file string) Option { return withFlag("WithIdentity", "--identity", file) }

// WithRelay adds the URL of a relay. It may be repeated.
func WithRelay(url string) Option { return withFlag("WithRelay", "--relay", url) }

// WithPeer adds a peer to join the network through, as in [Client.AddPeer]. It may be repeated.
func WithPeer(peer string) Option { return withFlag("WithPeer", "--peer", peer) }

// WithListen sets the daemon's UDP address, as IP:PORT.
func WithListen(address string) Option { return withFlag("WithListen", "--listen", address) }

// WithToken joins a fleet, given a token from [Client.Invite] or a file that contains one.
func WithToken(token string) Option {
	if _, err := os.Stat(token); err == nil || token == "" {
		return withFlag("WithToken", "--join", token)
	}
	// Other users can read a command line.
	return func(o *options) {
		WithStart("--join=-")(o)
		o.stdin = token
	}
}

// WithEphemeral ties the daemon to this process. When the process ends, even by SIGKILL, the daemon
// stops and the agent disappears from its fleet. Unless [WithHome] or $HOMING_HOME names a directory,
// each call of [Connect] creates a new agent in a temporary one, which the daemon deletes.
func WithEphemeral() Option { return func(o *options) { o.starts, o.isEphemeral = true, true } }

func withFlag(option, flag, value string) Option {
	if value == "" {
		return func(o *options) {
			o.err = newError(ErrUsage, "the argument of "+option+" is empty", "",
				"give it a value, or omit the option")
		}
	}
	return WithStart(flag + "=" + value)
}

// newOptions applies opts, and fills in the home directory and socket as the command line would.
func newOptions(opts []Option) (o *options, err error) {
	o = new(options)
	for _, apply := range opts {
		apply(o)
	}
	if err := cmp.Or(o.err, o.adoptHomeFlag()); err != nil {
		return nil, err
	}
	if o.home == "" && o.isEphemeral && os.Getenv("HOMING_HOME") == "" {
		o.isTemporary = true
		if o.home, err = os.MkdirTemp("", "homing-"); err != nil {
			return nil, newError(ErrConfigInvalid, "cannot create a temporary directory", err.Error(),
				"set TMPDIR, or pass homing.WithHome")
		}
	}
	if o.home == "" {
		o.home, o.socket = os.Getenv("HOMING_HOME"), cmp.Or(o.socket, os.Getenv("HOMING_SOCKET"))
	}
	if user := os.Getenv("HOME"); o.home == "" && user != "" {
		o.home = filepath.Join(user, ".homing")
	}
	if o.home == "" && o.socket == "" {
		return nil, newError(ErrConfigInvalid, "cannot find the agent's directory",
			"neither HOMING_HOME nor HOME is set", "set HOMING_HOME")
	}
	o.socket, err = filepath.Abs(cmp.Or(o.socket, filepath.Join(o.home, "homing.sock")))
	return o, err
}

// adoptHomeFlag treats --home among the flags as [WithHome], so that the client finds that daemon.
func (o *options) adoptHomeFlag() error {
	for i, flag := range o.flags {
		home, isHome := strings.CutPrefix(flag, "--home=")
		if flag == "--home" && i+1 < len(o.flags) {
			home, isHome = o.flags[i+1], true
		}
		if !isHome {
			continue
		}
		if o.home != "" && absolute(o.home) != absolute(home) {
			return newError(ErrUsage, "WithHome and --home name different directories", "", "omit --home")
		}
		o.home = home
	}
	return nil
}

// describesAgent reports whether a running daemon has anything to apply or compare.
func (o *options) describesAgent() bool { return len(o.flags) > 0 || o.isEphemeral }

// up runs "homing up", which starts a daemon or checks the running one against the flags.
func (o *options) up(ctx context.Context) error {
	arguments := append([]string{"up", "--json", "--no-restart"}, o.flags...)
	up := exec.CommandContext(ctx, launch.Binary(), arguments...)
	if o.isEphemeral {
		up.Args = append(up.Args, "--ephemeral", fmt.Sprint("--stop-with=", os.Getpid()))
	}
	if o.isTemporary {
		up.Args = append(up.Args, "--temporary")
	}
	var stderr bytes.Buffer
	up.Env = append(os.Environ(), "HOMING_HOME="+o.home, "HOMING_SOCKET="+o.socket)
	up.Stdin, up.Stderr = strings.NewReader(o.stdin), &stderr
	err := up.Run()
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	if failure := reportedError(stderr.Bytes()); failure != nil {
		return failure
	}
	return newError(ErrDaemonNotRunning, "cannot run homing up",
		cmp.Or(stderr.String(), err.Error()), "install homing, or set HOMING_BIN to its path")
}

// reportedError returns the error that the homing program has printed, if any.
func reportedError(stderr []byte) error {
	for line := range bytes.Lines(stderr) {
		var failure Error
		if json.Unmarshal(line, &failure) == nil && failure.Code != "" {
			return &failure
		}
	}
	return nil
}
