package homing_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/internal/launch"
)

var kinds = map[string][]homing.StreamOption{"plain": nil, "resumable": {homing.Resumable()}}

const uploadBytes = 100_000

// TestMain doubles as a program that uploads to the service $UPLOAD_KIND and exits at once, and as
// an ephemeral agent.
func TestMain(m *testing.M) {
	if token := os.Getenv("AGENT_TOKEN"); token != "" {
		runEphemeralAgent(token)
		return
	}
	kind := os.Getenv("UPLOAD_KIND")
	if kind == "" {
		// A daemon that WithStart starts inherits these.
		for _, variable := range launch.TestVariables {
			name, value, _ := strings.Cut(variable, "=")
			os.Setenv(name, value)
		}
		os.Exit(m.Run())
	}
	me, err := homing.Connect(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	conn, err := me.Dial(context.Background(), "worker", kind, kinds[kind]...)
	if err != nil {
		log.Fatal(err)
	}
	io.WriteString(conn, randomText(uploadBytes))
	if os.Getenv("UPLOAD_CLOSES") == "true" {
		conn.Close()
	}
}

var connTests = map[string]func(t *testing.T, client, server *homing.Conn){
	"both sides know their peer": func(t *testing.T, client, server *homing.Conn) {
		equal(t, client.Peer().Name+" "+server.Peer().Name, "worker planner")
		equal(t, client.RemoteAddr(), server.LocalAddr())
		equal(t, server.RemoteAddr(), client.LocalAddr())
		remote := must(netip.ParseAddrPort(server.RemoteAddr().String()))(t)
		equal(t, remote.Addr().String(), server.Peer().Address)
	},
	"a reply follows a half-close": func(t *testing.T, client, server *homing.Conn) {
		text := randomText(3 << 20)
		go sendAll(client, text)
		equal(t, readAll(t, server), text)
		check(t, client.CloseWrite())
		wantError(t, errorOf(client.Write([]byte("late"))), net.ErrClosed)
		must(io.WriteString(server, "thanks"))(t)
		check(t, server.Shutdown(within(t)))
		equal(t, readAll(t, client), "thanks")
		check(t, client.Close())
	},
	"a read deadline can be lifted": func(t *testing.T, client, server *homing.Conn) {
		time.AfterFunc(10*time.Millisecond, func() { client.SetReadDeadline(time.Now()) })
		err := errorOf(io.ReadAll(client))
		wantError(t, err, os.ErrDeadlineExceeded)
		equal(t, err.(net.Error).Timeout(), true)
		check(t, client.SetReadDeadline(time.Time{}))
		sendAll(server, "still open")
		equal(t, readAll(t, client), "still open")
	},
	"a write deadline ends a blocked write": func(t *testing.T, client, _ *homing.Conn) {
		check(t, client.SetWriteDeadline(time.Now().Add(50*time.Millisecond)))
		wantError(t, errorOf(client.Write(make([]byte, 256<<20))), os.ErrDeadlineExceeded)
	},
	"closing interrupts a read": func(t *testing.T, client, server *homing.Conn) {
		time.AfterFunc(10*time.Millisecond, func() { client.Close() })
		wantError(t, errorOf(io.ReadAll(client)), net.ErrClosed)
		equal(t, readAll(t, server), "")
	},
	"writing to a closed peer fails": func(t *testing.T, client, server *homing.Conn) {
		check(t, server.Close())
		wantError(t, errorOf(client.Write(make([]byte, 256<<20))), homing.ErrStreamBroken)
	},
	"an abort stays an error": func(t *testing.T, client, server *homing.Conn) {
		check(t, server.Abort())
		wantError(t, errorOf(io.ReadAll(client)), homing.ErrStreamBroken)
		wantError(t, errorOf(io.ReadAll(client)), homing.ErrStreamBroken)
	},
}

func TestConn(t *testing.T) {
	planner, worker := pair(t)
	for kind, opts := range kinds {
		listener := listen(t, worker, kind, opts...)
		for name, test := range connTests {
			t.Run(kind+"/"+name, func(t *testing.T) {
				test(t, dial(t, planner, kind, opts...), accept(t, listener))
			})
		}
		upload := func(t *testing.T, closes bool) *homing.Conn {
			program := exec.Command(os.Args[0])
			program.Env = append(planner.Env(), "UPLOAD_KIND="+kind, fmt.Sprint("UPLOAD_CLOSES=", closes))
			background(t, program)
			return accept(t, listener)
		}
		t.Run(kind+"/exiting after Close loses nothing", func(t *testing.T) {
			equal(t, readAll(t, upload(t, true)), randomText(uploadBytes))
		})
		t.Run(kind+"/exiting without Close is an error", func(t *testing.T) {
			wantError(t, errorOf(io.ReadAll(upload(t, false))), homing.ErrStreamBroken)
		})
	}
	t.Run("both sides must agree on resuming", func(t *testing.T) {
		me, ctx := planner.Client, within(t)
		wantError(t, errorOf(me.Dial(ctx, "worker", "resumable")), homing.ErrUsage)
		wantError(t, errorOf(me.Dial(ctx, "worker", "plain", homing.Resumable())), homing.ErrUsage)
	})
}

func TestRevokingTrustBreaksConnections(t *testing.T) {
	planner, worker := pair(t)
	var conns []*homing.Conn
	for kind, opts := range kinds {
		listener := listen(t, worker, kind, opts...)
		conns = append(conns, dial(t, planner, kind, opts...), accept(t, listener))
	}
	must(worker.Client.Revoke(within(t), "planner"))(t)
	for _, conn := range conns {
		if err := errorOf(io.ReadAll(conn)); !errors.Is(err, homing.ErrStreamBroken) {
			wantError(t, err, homing.ErrPeerNotTrusted)
		}
	}
	wantError(t, worker.Client.WaitFor(within(t), "planner"), homing.ErrPeerNotTrusted)
}

func TestAListenerQueuesConnectionsUntilItCloses(t *testing.T) {
	planner, worker := pair(t)
	listener := listen(t, worker, "echo")
	unaccepted := dial(t, planner, "echo")
	check(t, listener.Close())
	wantError(t, errorOf(listener.Accept()), net.ErrClosed)
	wantError(t, errorOf(io.ReadAll(unaccepted)), homing.ErrStreamBroken)

	listener = listen(t, worker, "busy")
	conns := make([]*homing.Conn, 200)
	for i := range conns {
		conns[i] = dial(t, planner, "busy")
		sendAll(conns[i], fmt.Sprint(i))
	}
	go serveEcho(listener)
	for i, conn := range conns {
		equal(t, readAll(t, conn), fmt.Sprint(i))
	}
}

func TestResumableConnectionsWorkWithTheCommandLine(t *testing.T) {
	planner, worker := pair(t)
	text := randomText(3 << 20)

	background(t, worker.Command("listen", "cat", "--resume", "--exec", "cat"))
	conn := dial(t, planner, "cat", homing.Resumable())
	go sendAll(conn, text)
	start := readAll(t, io.LimitReader(conn, 1000))
	planner.Start()
	equal(t, start+readAll(t, conn), text)
	check(t, conn.Close())

	go serveEcho(listen(t, worker, "echo", homing.Resumable()))
	connect := planner.Command("connect", "worker", "echo", "--resume")
	connect.Stdin = strings.NewReader(text)
	equal(t, output(t, connect), text)
}
