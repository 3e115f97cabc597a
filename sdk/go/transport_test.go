package homing_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"agent.internal/homing"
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

func FuzzOnlyAgentHostsAreAccepted(f *testing.F) {
	for _, host := range []string{"a.b.agent.internal:1", "[fd00::1]:2", "[::1]", "253.0.0.1", ":"} {
		f.Add(host)
	}
	f.Fuzz(func(t *testing.T, host string) {
		peer, _ := homing.ParseHost(host)
		inZone := strings.Contains(strings.ToLower(host), ".agent.internal")
		equal(t, peer == "" || inZone || strings.HasPrefix(peer, "fd"), true)
	})
}
