package homing_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

const patience = 2 * time.Minute

// pair starts two agents that trust each other, in a test that runs in parallel with others.
func pair(t *testing.T) (planner, worker *homingtest.Agent) {
	t.Parallel()
	mesh := homingtest.New(t, "planner", "worker")
	showLogsOnFailure(t, mesh.Agent("planner"), mesh.Agent("worker"))
	return mesh.Agent("planner"), mesh.Agent("worker")
}

// showLogsOnFailure adds the daemons' logs to the output of a test that fails.
func showLogsOnFailure(t *testing.T, agents ...*homingtest.Agent) {
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		for _, agent := range agents {
			log, _ := os.ReadFile(filepath.Join(agent.Home, "stderr.log"))
			t.Logf("the log in %s:\n%s", agent.Home, log)
		}
	})
}

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must unwraps a result, as in must(os.Open(name))(t).
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func errorOf[T any](_ T, err error) error { return err }

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %.300q, want %.300q", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func randomText(size int) string {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	return string(data)
}

func listen(
	t *testing.T, agent *homingtest.Agent, service string, opts ...homing.StreamOption,
) net.Listener {
	t.Helper()
	listener := must(agent.Client.Listen(within(t), service, opts...))(t)
	context.AfterFunc(within(t), func() { listener.Close() })
	return listener
}

// dial connects to the worker, waiting for it or its listener to return if necessary.
func dial(
	t *testing.T, from *homingtest.Agent, service string, opts ...homing.StreamOption,
) *homing.Conn {
	t.Helper()
	var conn net.Conn
	homingtest.Eventually(t, func(ctx context.Context) (err error) {
		conn, err = from.Client.Dial(ctx, "worker", service, opts...)
		return err
	})
	return adopt(t, conn)
}

func accept(t *testing.T, listener net.Listener) *homing.Conn {
	t.Helper()
	return adopt(t, must(listener.Accept())(t))
}

func adopt(t *testing.T, conn net.Conn) *homing.Conn {
	check(t, conn.SetDeadline(time.Now().Add(patience)))
	t.Cleanup(func() { conn.(*homing.Conn).Abort() })
	return conn.(*homing.Conn)
}

func serveEcho(listener net.Listener) {
	for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
		go func() {
			io.Copy(conn, conn)
			conn.Close()
		}()
	}
}

func sendAll(conn *homing.Conn, text string) {
	io.WriteString(conn, text)
	conn.CloseWrite()
}

func readAll(t *testing.T, r io.Reader) string {
	t.Helper()
	return string(must(io.ReadAll(r))(t))
}

func background(t *testing.T, command *exec.Cmd) {
	t.Helper()
	command.Stderr = os.Stderr
	check(t, command.Start())
	context.AfterFunc(within(t), func() { command.Process.Kill() })
	t.Cleanup(func() { command.Wait() })
}

func output(t *testing.T, command *exec.Cmd) string {
	t.Helper()
	command.Stderr = os.Stderr
	return string(must(command.Output())(t))
}

// python returns the interpreter of a virtual environment in which module is installed.
func python(t *testing.T, variable, module string) string {
	path := filepath.Join(os.Getenv(variable), "bin", "python")
	if found, _ := filepath.Glob(os.Getenv(variable) + "/lib/*/site-packages/" + module); found == nil {
		t.Skipf("%s is not installed in $%s; run: cargo xtask sdk", module, variable)
	}
	return path
}
