package homing_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

func TestTransport(t *testing.T) {
	planner, worker := pair(t)
	routes := http.NewServeMux()
	routes.Handle("/old", http.RedirectHandler("/new", http.StatusFound))
	routes.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		caller, _ := homing.Caller(r.Context())
		fmt.Fprint(w, caller.Name, " ", caller.Service, " ", r.RequestURI)
	})
	server := &http.Server{Handler: routes, ConnContext: homing.ConnContext}
	for _, service := range []string{"http", "8080", "app"} {
		go server.Serve(listen(t, worker, service, homing.AsHTTP()))
	}
	client, self := &http.Client{Transport: planner.Client.Transport()}, worker.Client.Self()
	for url, want := range map[string]string{
		"http://worker.agent.internal":                     "http /",
		"https://Worker.agent.internal./a?b=c":             "http /a?b=c",
		"http://worker.agent.internal:8080/":               "8080 /",
		"http://app.worker.agent.internal:1/old":           "app /new",
		"http://app." + self.NodeID + ".id.agent.internal": "app /",
		"http://[" + self.Address + "]:8080":               "8080 /",
		"agent://worker":                                   "http /",
		"agent://worker:8080/a":                            "8080 /a",
		"agent://worker/app/a%2Fb?c":                       "app /a%2Fb?c",
		"agent://worker/app/old":                           "app /new",
		"agent://[" + self.Address + "]/app":               "app /",
		"agent://" + self.NodeID + "/app/":                 "app /",
	} {
		equal(t, readAll(t, must(client.Get(url))(t).Body), "planner "+want)
	}
	wantError(t, errorOf(client.Get("agent://worker/none")), homing.ErrNoSuchService)
	wantError(t, errorOf(client.Get("agent://worker/index.html")), homing.ErrUsage)

	local := httptest.NewServer(http.NotFoundHandler())
	defer local.Close()
	wantError(t, errorOf(client.Get(local.URL)), homing.ErrUsage)

	conn := must(planner.Client.ContextDialer("app")(within(t), "worker.agent.internal:443"))(t)
	equal(t, adopt(t, conn).Peer(), self)
}

func TestPooledConnectionsFollowANameToItsNewHolder(t *testing.T) {
	t.Parallel()
	mesh := homingtest.New(t, "planner", "old", "new")
	me := mesh.Agent("planner").Client
	client := &http.Client{Transport: me.Transport()}
	for _, name := range []string{"old", "new"} {
		answer := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }
		go http.Serve(listen(t, mesh.Agent(name), "http"), http.HandlerFunc(answer))
		must(me.SetAlias(within(t), "current", mesh.Agent(name).Client.Self().NodeID))(t)
		homingtest.Eventually(t, func(context.Context) error {
			if got := readAll(t, must(client.Get("agent://current/"))(t).Body); got != name {
				return fmt.Errorf("%s answered", got)
			}
			return nil
		})
	}
}

func TestFleetMembersAreReachedByNameAndShowTheirTags(t *testing.T) {
	t.Parallel()
	mesh, ctx := homingtest.New(t), within(t)
	db, me := mesh.Add("db"), mesh.Add("worker").Client
	must(db.Client.CreateFleet(ctx, homing.CreateFleet{Name: "lab"}))(t)
	invitation := must(db.Client.Invite(ctx, homing.InviteRequest{Tags: []string{"gpu"}}))(t)
	must(me.JoinFleet(ctx, homing.JoinFleet{Token: invitation.Token}))(t)
	listener := listen(t, db, "5432")
	check(t, me.WaitFor(ctx, "db.lab"))
	for _, host := range []string{"db.lab.agent.internal:5432", "5432.db.lab.agent.internal"} {
		adopt(t, must(me.DialContext(ctx, "tcp", host))(t))
		equal(t, accept(t, listener).Fleets()[0].Tags, []string{"gpu"})
	}
	// Search reads records, which show a new membership up to a second later.
	var hits []homing.FoundAgent
	for ; len(hits) == 0; time.Sleep(50 * time.Millisecond) {
		hits = must(me.FindInFleet(ctx, "lab", homing.FindRequest{Query: "db"}))(t).Hits
	}
	equal(t, hits[0].NodeID, db.Client.Self().NodeID)
}

func FuzzOnlyAgentHostsAreAccepted(f *testing.F) {
	for _, host := range []string{"a.b.agent.internal:1", "[fd00::1]:2", "[::1]", "253.0.0.1", ":"} {
		f.Add(host)
	}
	f.Fuzz(func(t *testing.T, host string) {
		peer, _ := homing.ParseHost(host, func(string) bool { return false })
		inZone := strings.Contains(strings.ToLower(host), ".agent.internal")
		equal(t, peer == "" || inZone || strings.HasPrefix(peer, "fd"), true)
	})
}
