package homing_test

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

func TestStreamsBreakAndServicesReturn(t *testing.T) {
	planner, worker := pair(t)
	listener := listen(t, worker, "echo")
	greet := homing.Target{Kind: "command", Argv: []string{"echo", "hello"}}
	must(worker.Client.ExposeHeld(within(t), homing.ExposeRequest{Name: "greet", Target: greet}))(t)
	for _, stop := range []func(){worker.Stop, worker.Kill} {
		client, server := dial(t, planner, "echo"), accept(t, listener)
		stop()
		wantError(t, errorOf(worker.Client.Info(within(t))), homing.ErrDaemonNotRunning)
		wantError(t, errorOf(server.Write([]byte("lost"))), homing.ErrStreamBroken)
		worker.Start()
		wantError(t, errorOf(io.ReadAll(server)), homing.ErrStreamBroken)
		wantError(t, errorOf(io.ReadAll(client)), homing.ErrStreamBroken)
		equal(t, readAll(t, dial(t, planner, "greet")), "hello\n")
	}
	sendAll(dial(t, planner, "echo"), "back")
	equal(t, readAll(t, accept(t, listener)), "back")
}

func TestACompleteReplyCanBeReadAfterTheDaemonStops(t *testing.T) {
	planner, worker := pair(t)
	go serveEcho(listen(t, worker, "echo"))
	conn := dial(t, planner, "echo")
	sendAll(conn, "complete")
	homingtest.Eventually(t, func(ctx context.Context) error {
		if must(conn.Outcome(ctx))(t).State != homing.StreamStateClosed {
			return errors.New("the stream has not ended")
		}
		return nil
	})
	planner.Stop()
	equal(t, readAll(t, conn), "complete")
}

func TestAResumableConnectionSurvivesBothDaemons(t *testing.T) {
	planner, worker := pair(t)
	go serveEcho(listen(t, worker, "echo", homing.Resumable()))
	conn, text, echoed := dial(t, planner, "echo", homing.Resumable()), randomText(8<<20), ""
	go sendAll(conn, text)
	for _, agent := range []*homingtest.Agent{worker, planner} {
		echoed += readAll(t, io.LimitReader(conn, 5<<19))
		agent.Kill()
		agent.Start()
	}
	equal(t, echoed+readAll(t, conn), text)
	check(t, conn.Close())
}

func TestClosingDoesNotWaitForAPeerThatIsDown(t *testing.T) {
	planner, worker := pair(t)
	listener := listen(t, worker, "upload", homing.Resumable())
	var clients, servers [3]*homing.Conn
	for i := range clients {
		clients[i], servers[i] = dial(t, planner, "upload", homing.Resumable()), accept(t, listener)
	}
	worker.Kill()
	for _, conn := range clients {
		must(io.WriteString(conn, "late"))(t)
	}
	patient := make(chan error)
	go func() { patient <- clients[0].Shutdown(within(t)) }()
	wantError(t, clients[1].Close(), homing.ErrTimeout)
	check(t, clients[2].SetDeadline(time.Now()))
	wantError(t, clients[2].Close(), homing.ErrTimeout)
	worker.Start()
	check(t, <-patient)
	for _, conn := range servers {
		equal(t, readAll(t, conn), "late")
	}
}

func TestSubscriptionsLoseAndRepeatNothing(t *testing.T) {
	planner, worker := pair(t)
	ctx, me := within(t), worker.Client
	must(me.KeepTopic(ctx, "jobs", true))(t)
	homingtest.Eventually(t, func(ctx context.Context) error {
		if len(must(planner.Client.Topics(ctx))(t).Subscribers) == 0 {
			return errors.New("the topic has no subscribers")
		}
		return nil
	})
	inbox, jobs := must(me.FollowInbox(ctx, ""))(t), must(me.FollowTopic(ctx, "jobs", ""))(t)
	events := must(me.Events(ctx))(t)
	send := func(text string) {
		must(planner.Client.Send(ctx, "worker", text))(t)
		must(planner.Client.Publish(ctx, "jobs", text))(t)
	}
	receive := func(text string) []homing.MessageRef {
		message, job := must(inbox.Next(ctx))(t), must(jobs.Next(ctx))(t)
		equal(t, []string{message.Text, job.Text}, []string{text, text})
		return []homing.MessageRef{message.Ref(), job.Ref()}
	}

	send("acknowledged")
	must(me.Acknowledge(ctx, receive("acknowledged")...))(t)
	send("in progress")
	inProgress, acknowledged := receive("in progress"), make(chan error)
	send("unacknowledged")
	receive("unacknowledged")
	worker.Kill()
	go func() { acknowledged <- errorOf(me.Acknowledge(ctx, inProgress...)) }()
	send("sent meanwhile")
	worker.Start()
	check(t, <-acknowledged)
	receive("sent meanwhile")

	equal(t, must(must(me.FollowInbox(ctx, ""))(t).Next(ctx))(t).Text, "unacknowledged")
	for event, err := range events.All(ctx) {
		if check(t, err); event.Kind == "lagged" {
			me.Close()
		}
	}
	wantError(t, errorOf(inbox.Next(ctx)), net.ErrClosed)
}
