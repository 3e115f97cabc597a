package homing_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

var onLoopback = homing.WithStart("--listen=127.0.0.1:0", "--set=gateway.listen=127.0.0.1:0")

// runEphemeralAgent is a program that joins a fleet, prints its node ID and serves until it is killed.
func runEphemeralAgent(token string) {
	ctx := context.Background()
	me, err := homing.Connect(ctx, homing.WithEphemeral(), homing.WithName("script"),
		homing.WithToken(token), homing.WithIdentity(os.Getenv("AGENT_KEY")), onLoopback)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := me.Listen(ctx, "echo")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(me.Self().NodeID)
	time.AfterFunc(patience, func() { listener.Close() })
	serveEcho(listener)
}

func TestStartingAgents(t *testing.T) {
	t.Parallel()
	mesh, ctx := homingtest.New(t), within(t)
	admin, other := mesh.Add("admin"), mesh.Add("other")
	must(admin.Client.CreateFleet(ctx, homing.CreateFleet{Name: "lab"}))(t)
	token := must(admin.Client.Invite(ctx, homing.InviteRequest{}))(t).Token
	connect := func(opts ...homing.Option) error {
		return errorOf(homing.Connect(ctx, append(opts, homing.WithHome(other.Home))...))
	}

	t.Run("a running daemon honours or refuses each option", func(t *testing.T) {
		for _, different := range []homing.Option{
			homing.WithName("critic"), homing.WithStart("--hostname", "critic"), homing.WithEphemeral(),
			homing.WithListen("127.0.0.1:9"), homing.WithRelay("http://127.0.0.1:9"),
			homing.WithIdentity(filepath.Join(admin.Home, "identity.json")),
		} {
			wantError(t, connect(different), homing.ErrAlreadyExists)
		}
		for _, invalid := range []homing.Option{
			homing.WithToken("garbage"), homing.WithToken(""),
			homing.WithStart("--home", admin.Home),
		} {
			wantError(t, connect(invalid), homing.ErrUsage)
		}
		wantError(t, connect(homing.WithPeer("not-a-peer")), homing.ErrConfigInvalid)
		ticket := must(admin.Client.Info(ctx))(t).Ticket
		check(t, connect(homing.WithName("other"), homing.WithToken(token), homing.WithPeer(ticket)))
		equal(t, must(other.Client.Fleets(ctx))(t).Fleets[0].Name, "lab")
		socket := homing.WithSocket(filepath.Join(other.Home, "homing.sock"))
		for _, where := range []homing.Option{socket, homing.WithStart("--home", other.Home)} {
			me := must(homing.Connect(ctx, where, homing.WithName("other")))(t)
			equal(t, me.Self(), other.Client.Self())
		}
	})

	t.Run("an ephemeral agent ends with its program", func(t *testing.T) {
		other.Stop()
		// The path of t.TempDir can be too long for a socket.
		temporary, key := filepath.Join(admin.Home, "t"), filepath.Join(other.Home, "identity.json")
		check(t, os.Mkdir(temporary, 0o700))
		program := exec.Command(os.Args[0])
		program.Env = append(admin.Env(), "HOMING_HOME=", "HOME="+temporary, "TMPDIR="+temporary,
			"AGENT_TOKEN="+token, "AGENT_KEY="+key)
		lines := bufio.NewReader(must(program.StdoutPipe())(t))
		background(t, program)
		id := other.Client.Self().NodeID
		equal(t, must(lines.ReadString('\n'))(t), id+"\n")
		homingtest.Eventually(t, func(ctx context.Context) error {
			conn, err := admin.Client.Dial(ctx, id, "echo")
			if err != nil {
				return err
			}
			return conn.Close()
		})

		check(t, program.Process.Kill())
		homingtest.Eventually(t, func(context.Context) error {
			if len(must(os.ReadDir(temporary))(t)) > 0 {
				return errors.New("the daemon has not deleted its directory")
			}
			return nil
		})
		must(os.Stat(key))(t)
	})
}
