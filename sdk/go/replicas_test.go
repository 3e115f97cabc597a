package homing_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
)

func TestATagHasAHostForm(t *testing.T) {
	for host, want := range map[string]string{
		"web.gpu.tag.agent.internal:80":  "tag:gpu web",
		"web.gpu.lab.tag.agent.internal": "tag:gpu.lab web",
		"web.tag.agent.internal":         "tag web",
		"a.web.gpu.b.tag.agent.internal": " ",
	} {
		peer, service := homing.ParseHost(host, func(string) bool { return false })
		equal(t, peer+" "+service, want)
	}
	peer, _ := homing.ParseHost("web.db.tag.agent.internal", func(string) bool { return true })
	equal(t, peer, "db.tag")
	for given, want := range map[string]string{
		"tag:gpu": "tag:gpu", "tag:gpu:443": "tag:gpu", "tag:443": "tag", "db:443": "db",
	} {
		equal(t, homing.WithoutPort(given), want)
	}
}

func TestRequestsToATagAreSpreadAndSessionsStay(t *testing.T) {
	t.Parallel()
	mesh, ctx := homingtest.New(t), within(t)
	me := mesh.Add("planner").Client
	must(me.CreateFleet(ctx, homing.CreateFleet{Name: "lab"}))(t)
	invitation := must(me.Invite(ctx, homing.InviteRequest{Tags: []string{"gpu"}}))(t)
	for _, name := range []string{"one", "two"} {
		member := mesh.Add(name)
		must(member.Client.JoinFleet(ctx, homing.JoinFleet{Token: invitation.Token}))(t)
		go http.Serve(listen(t, member, "web", homing.AsHTTP()),
			http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost {
					w.Header().Set("Mcp-Session-Id", "of-"+name)
				}
				fmt.Fprint(w, name)
			}))
		check(t, me.WaitFor(ctx, name+".lab"))
	}
	const url = "http://web.gpu.tag.agent.internal/"
	client := &http.Client{Transport: me.Transport()}
	for seen := map[string]bool{}; len(seen) < 2; time.Sleep(10 * time.Millisecond) {
		check(t, ctx.Err())
		if response, err := client.Get("agent://gpu.lab.tag/web/"); err == nil {
			seen[readAll(t, response.Body)] = true
		}
	}

	first := must(client.Post(url, "text/plain", nil))(t)
	holder := readAll(t, first.Body)
	for range 8 {
		request := must(http.NewRequestWithContext(ctx, http.MethodGet, url, nil))(t)
		request.Header.Set("Mcp-Session-Id", first.Header.Get("Mcp-Session-Id"))
		equal(t, readAll(t, must(client.Do(request))(t).Body), holder)
	}
	readAll(t, must(client.Get("https://web.gpu.tag.agent.internal/"))(t).Body)
	wantError(t, errorOf(me.Revoke(ctx, "tag:gpu")), homing.ErrUsage)
}
