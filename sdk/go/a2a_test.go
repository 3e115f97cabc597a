package homing_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"agent.internal/homing"
)

const localCard = `{"name": "Warehouse", "supportedInterfaces": [
	{"url": "http://127.0.0.1:9000/rpc", "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}]}`

func TestALocalCardLeadsBackToItsAgentByAnyURL(t *testing.T) {
	planner, worker := pair(t)
	routes := http.NewServeMux()
	routes.HandleFunc("/card.json", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, localCard)
	})
	server := httptest.NewServer(routes)
	defer server.Close()
	must(worker.Client.Expose(within(t), homing.ExposeRequest{
		Name: "a2a", Target: homing.Target{Kind: "url", URL: server.URL}, CardPath: "/card.json",
	}))(t)
	client := &http.Client{Transport: planner.Client.Transport()}
	for _, base := range []string{
		"http://a2a.worker.agent.internal", "https://a2a.worker.agent.internal", "agent://worker/a2a",
	} {
		card := readAll(t, must(client.Get(base+"/.well-known/agent-card.json"))(t).Body)
		if !strings.Contains(card, `"`+base+`/rpc"`) {
			t.Errorf("the card of %s is %s", base, card)
		}
	}
}
