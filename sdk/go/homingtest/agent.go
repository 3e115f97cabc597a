package homingtest

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/internal/launch"
)

const loopbackConfig = "listen = \"127.0.0.1:0\"\ngateway.listen = \"127.0.0.1:0\"\n"

// Agent is one daemon of a [Mesh].
type Agent struct {
	// A client of the daemon, which stays valid across restarts.
	Client *homing.Client
	// The agent's directory.
	Home string

	t      testing.TB
	daemon *os.Process
	exited chan struct{}
}

func (m *Mesh) launch(config string) *Agent {
	m.t.Helper()
	home, err := os.MkdirTemp(m.dir, "")
	check(m.t, err)
	check(m.t, os.WriteFile(filepath.Join(home, "config.toml"), []byte(loopbackConfig+config), 0o600))
	a := &Agent{Home: home, t: m.t}
	m.t.Cleanup(a.Kill)
	a.Start()
	return a
}

// Env returns the environment for a process that acts as this agent.
func (a *Agent) Env() []string {
	env := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		return strings.HasPrefix(entry, "HOMING_") && !strings.HasPrefix(entry, "HOMING_BIN=")
	})
	return slices.Concat(env, launch.TestVariables, []string{"HOMING_HOME=" + a.Home})
}

// Command prepares "homing ARGS" to run as this agent.
func (a *Agent) Command(args ...string) *exec.Cmd {
	command := exec.Command(launch.Binary(), args...)
	command.Env = a.Env()
	return command
}

// Start starts the daemon, first stopping it if it runs, and waits until it is online.
func (a *Agent) Start() {
	a.t.Helper()
	a.Stop()
	log, err := os.Create(filepath.Join(a.Home, "stderr.log"))
	check(a.t, err)
	defer log.Close()
	command, exited := a.Command("daemon", "run"), make(chan struct{})
	command.Stderr = log
	dieWithParent(command)
	if err := command.Start(); err != nil {
		a.t.Fatalf("%v; install homing, or set HOMING_BIN to its path", err)
	}
	a.daemon, a.exited = command.Process, exited
	go func() {
		defer close(exited)
		command.Wait()
	}()
	Eventually(a.t, func(ctx context.Context) error {
		select {
		case <-exited:
			output, _ := os.ReadFile(log.Name())
			a.t.Fatalf("the daemon exited:\n%s", output)
		default:
		}
		return a.checkOnline(ctx)
	})
}

func (a *Agent) checkOnline(ctx context.Context) error {
	if a.Client == nil {
		client, err := homing.Connect(ctx, homing.WithHome(a.Home))
		if err != nil {
			return err
		}
		a.Client = client
		a.t.Cleanup(func() { client.Close() })
	}
	info, err := a.Client.Info(ctx)
	if err == nil && (!info.Online || info.Ticket == "") {
		return errors.New("the agent is not online")
	}
	return err
}

// Stop stops the daemon gracefully. Running requests get three seconds to finish.
func (a *Agent) Stop() { a.signal(syscall.SIGTERM) }

// Kill ends the daemon as a crash would.
func (a *Agent) Kill() { a.signal(syscall.SIGKILL) }

// Move restarts the agent in another directory, as if on another machine. It replaces Client.
func (a *Agent) Move() {
	a.t.Helper()
	a.Stop()
	a.Client.Close()
	moved, err := os.MkdirTemp(filepath.Dir(a.Home), "")
	check(a.t, err)
	check(a.t, syscall.Rename(a.Home, moved))
	a.Home, a.Client = moved, nil
	a.Start()
}

func (a *Agent) signal(signal os.Signal) {
	if a.daemon == nil {
		return
	}
	a.daemon.Signal(signal)
	// A second signal ends the wait for running requests.
	daemon := a.daemon
	again := time.AfterFunc(3*time.Second, func() { daemon.Signal(signal) })
	defer again.Stop()
	select {
	case <-a.exited:
	case <-time.After(timeout):
		a.t.Errorf("the daemon in %s did not stop", a.Home)
		a.daemon.Kill()
	}
}
