package homing_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

func TestFollowedCallsSurviveARestartAndAreProven(t *testing.T) {
	planner, worker := pair(t)
	ctx, me := within(t), worker.Client
	calls := must(me.FollowCalls(ctx, homing.CallQuery{Service: "message"}))(t)
	defer calls.Close()
	// send returns once the worker has recorded the message.
	var sent []uint64
	send := func() {
		must(planner.Client.Send(ctx, "worker", "hello"))(t)
		homingtest.Eventually(t, func(ctx context.Context) error {
			list, err := me.Calls(ctx, homing.CallQuery{Service: "message"})
			if err != nil || len(list.Calls) <= len(sent) {
				return fmt.Errorf("the message has no record: %v", err)
			}
			sent = append(sent, list.Calls[len(sent)].ID)
			return nil
		})
	}

	// The unread first call keeps the subscription from reconnecting before the second.
	send()
	worker.Start()
	send()
	got := []uint64{must(calls.Next(ctx))(t).ID, must(calls.Next(ctx))(t).ID}
	send()
	equal(t, append(got, must(calls.Next(ctx))(t).ID), sent)

	file := filepath.Join(t.TempDir(), "call.json")
	check(t, os.WriteFile(file, must(json.Marshal(must(me.CallProof(ctx, sent[0]))(t)))(t), 0o600))
	verified := output(t, planner.Command("verify", "--json", file))
	equal(t, strings.Contains(verified, planner.Client.Self().NodeID), true)
}

func TestConnectionsReportFiltersAndRates(t *testing.T) {
	planner, worker := pair(t)
	must(worker.Client.Approve(within(t), homing.ApproveRequest{
		Peer: "planner",
		Limits: []homing.ServiceLimits{
			{Service: "filtered", Tools: []string{"search"}}, {Service: "slow", Rate: "1/h"},
		},
	}))(t)
	refusals := map[string]error{"filtered": homing.ErrScopeDenied, "slow": homing.ErrRateLimited}
	for service, want := range refusals {
		go serveEcho(listen(t, worker, service))
		homingtest.Eventually(t, func(ctx context.Context) error {
			conn, err := planner.Client.Dial(ctx, "worker", service)
			if err == nil {
				adopt(t, conn).CloseWrite()
				_, err = io.ReadAll(conn)
			}
			if !errors.Is(err, want) {
				return fmt.Errorf("got the error %v, want %v", err, want)
			}
			return nil
		})
	}
}

func TestAnHTTPListenerGetsOnlyTheRequestsThatItsRulesAllow(t *testing.T) {
	planner, worker := pair(t)
	ctx, me := within(t), worker.Client
	serve := func(version string) net.Listener {
		listener := listen(t, worker, "api", homing.AsHTTP())
		server := &http.Server{ConnContext: homing.ConnContext}
		server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/close" {
				w.Header().Set("Connection", "close")
			}
			caller, _ := homing.Caller(r.Context())
			fmt.Fprint(w, version, " ", caller.NodeID, " ", r.Host, r.URL.Path)
		})
		go server.Serve(listener)
		return listener
	}
	client := &http.Client{Transport: planner.Client.Transport()}
	// await repeats a request, on an open connection if there is one, until the answer contains want.
	await := func(path, want string) {
		homingtest.Eventually(t, func(context.Context) error {
			response, err := client.Get("agent://worker/api" + path)
			if err != nil {
				return err
			}
			if got := response.Status + " " + readAll(t, response.Body); !strings.Contains(got, want) {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
	limit := func(limits homing.ServiceLimits) {
		limits.Service = "api"
		must(me.Approve(ctx, homing.ApproveRequest{Peer: "planner", Limits: []homing.ServiceLimits{limits}}))(t)
	}

	first := serve("first")
	await("/admin", "200 OK")
	limit(homing.ServiceLimits{Rate: "1/h"})
	await("/admin", "429 Too Many Requests")

	limit(homing.ServiceLimits{Paths: []string{"/v1"}})
	await("/admin", "403 Forbidden")
	for _, path := range []string{"/v1/a", "/v1/close", "/v1/b"} {
		equal(t, readAll(t, must(client.Get("agent://worker/api"+path))(t).Body),
			"first "+planner.Client.Self().NodeID+" api.worker.agent.internal"+path)
	}
	for path, outcome := range map[string]homing.CallOutcome{"/admin": "denied", "/v1/b": "ok"} {
		homingtest.Eventually(t, func(ctx context.Context) error {
			list, err := me.Calls(ctx, homing.CallQuery{Service: "api"})
			if !slices.ContainsFunc(list.Calls, func(call homing.Call) bool {
				return call.Path == path && call.Outcome == outcome && call.Rule == "grant"
			}) {
				return fmt.Errorf("%s is not recorded as %s in %+v: %v", path, outcome, list.Calls, err)
			}
			return nil
		})
	}

	first.Close()
	homingtest.Eventually(t, func(ctx context.Context) error {
		listener, err := me.Listen(ctx, "api")
		if err == nil {
			listener.Close()
		}
		return err
	})
	serve("second")
	await("/v1/a", "200 OK second")
}
