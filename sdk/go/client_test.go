package homing_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

func TestARefusalMayMeanBusy(t *testing.T) {
	// A socket that does not listen refuses as one with a full backlog does on macOS.
	path := t.TempDir() + "/s"
	socket := must(syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0))(t)
	check(t, syscall.Bind(socket, &syscall.SockaddrUnix{Name: path}))
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantError(t, errorOf(homing.Connect(ctx, homing.WithSocket(path))), context.DeadlineExceeded)
	check(t, syscall.Close(socket))
	wantError(t, errorOf(homing.Connect(within(t), homing.WithSocket(path))), homing.ErrDaemonNotRunning)
}

func TestErrorsHaveACodeAndAHint(t *testing.T) {
	err := errorOf(homing.Connect(within(t), homing.WithHome("/nonexistent")))
	wantError(t, err, homing.ErrDaemonNotRunning)
	var value homing.Error
	var pointer *homing.Error
	equal(t, errors.As(err, &value) && errors.As(err, &pointer), true)
	equal(t, []any{value.Hint, pointer.Retryable, pointer.Exit}, []any{"homing up", true, 4})

	var timeout net.Error
	equal(t, errors.As(err, &timeout) && !timeout.Timeout(), true)
	equal(t, errors.As(&homing.Error{Code: homing.ErrTimeout}, &timeout) && timeout.Timeout(), true)

	deep := homing.WithHome(strings.Repeat("/nonexistent", 10))
	wantError(t, errorOf(homing.Connect(within(t), deep)), homing.ErrConfigInvalid)
}

func TestConnectStartsADaemonOnRequest(t *testing.T) {
	t.Parallel()
	agent := homingtest.New(t, "planner").Agent("planner")
	agent.Stop()
	home := homing.WithHome(agent.Home)
	wantError(t, errorOf(homing.Connect(within(t), home, homing.WithStart("--no"))), homing.ErrUsage)
	defer agent.Command("down").Run()
	me := must(homing.Connect(within(t), home, homing.WithStart()))(t)
	equal(t, me.Self(), agent.Client.Self())
}

func TestContextsInterruptCallsToAFrozenDaemon(t *testing.T) {
	planner, _ := pair(t)
	me := planner.Client
	inbox, pid := must(me.FollowInbox(within(t), ""))(t), must(me.Info(within(t)))(t).PID
	check(t, syscall.Kill(pid, syscall.SIGSTOP))
	must(syscall.Wait4(pid, nil, syscall.WUNTRACED, nil))(t)
	for _, call := range []func(context.Context) error{
		func(ctx context.Context) error { return errorOf(me.Info(ctx)) },
		func(ctx context.Context) error { return errorOf(me.Dial(ctx, "worker", "echo")) },
		func(ctx context.Context) error { return errorOf(me.Listen(ctx, "echo")) },
		func(ctx context.Context) error { return errorOf(inbox.Next(ctx)) },
		func(ctx context.Context) error { return me.WaitFor(ctx, "worker") },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		wantError(t, call(ctx), context.DeadlineExceeded)
		cancel()
	}
}

func TestAuditPagesAndProofsAgreeWithTheCommandLine(t *testing.T) {
	planner, _ := pair(t)
	ctx, me := within(t), planner.Client
	var want struct{ Entries []homing.AuditEntry }
	homingtest.Eventually(t, func(context.Context) error {
		text := output(t, planner.Command("audit", "log", "--json"))
		if !strings.Contains(text, `"mutual"`) {
			return errors.New("the trust is not logged")
		}
		return json.Unmarshal([]byte(text), &want)
	})
	for _, reverse := range []bool{false, true} {
		var got []homing.AuditEntry
		for query := (homing.AuditQuery{Limit: 2, Reverse: reverse}); got == nil || query.Start != nil; {
			page := must(me.AuditLog(ctx, query))(t)
			got, query.Start = append(got, page.Entries...), page.Next
		}
		if reverse {
			slices.Reverse(got)
		}
		equal(t, got[:len(want.Entries)], want.Entries)
	}
	future := homing.AuditQuery{Since: time.Now().Add(time.Hour)}
	equal(t, len(must(me.AuditLog(ctx, future))(t).Entries), 0)
	wantError(t, errorOf(me.AuditLog(ctx, homing.AuditQuery{Kind: "other"})), homing.ErrUsage)
	wantError(t, errorOf(me.AuditLog(ctx, homing.AuditQuery{Limit: 1001})), homing.ErrUsage)

	verify := planner.Command("verify", "-", "-o", "name")
	verify.Stdin = bytes.NewReader(must(json.Marshal(must(me.AuditProof(ctx, 1))(t)))(t))
	equal(t, output(t, verify), want.Entries[1].Subject+"\n")
}

func TestTheCommandLineFollowsTheDocument(t *testing.T) {
	planner, worker := pair(t)
	served := must(worker.Client.OpenAPI(within(t)))(t)
	equal(t, output(t, worker.Command("schema", "--openapi")), string(served)+"\n")

	follow := worker.Command("api", "/v1/inbox/events?from=planner")
	lines := json.NewDecoder(must(follow.StdoutPipe())(t))
	background(t, follow)
	must(planner.Client.Send(within(t), "worker", []int{1, 2}))(t)
	var message homing.InboxMessage
	check(t, errors.Join(lines.Decode(new(homing.FollowReady)), lines.Decode(&message)))
	equal(t, string(message.JSON), "[1,2]")
}
