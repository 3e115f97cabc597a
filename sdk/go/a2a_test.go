package homing_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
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

func TestAnHTTPListenerKeepsTasksApartUnlessItSharesThem(t *testing.T) {
	t.Parallel()
	mesh := homingtest.New(t, "planner", "worker", "other")
	const task = `{"id": "secret-task", "contextId": "c", "status": {"state": "TASK_STATE_COMPLETED"}}`
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := `"error": {"code": -32001, "message": "not found"}`
		if request := readAll(t, r.Body); strings.Contains(request, "SendMessage") {
			answer = `"result": {"task": ` + task + `}`
		} else if strings.Contains(request, "secret-task") {
			answer = `"result": ` + task
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"jsonrpc": "2.0", "id": 1, `+answer+`}`)
	})
	options := map[string]homing.StreamOption{"apart": homing.AsHTTP(), "shared": homing.AsHTTPWithSharedTasks()}
	for service, option := range options {
		go http.Serve(listen(t, mesh.Agent("worker"), service, option), agent)
		getsTask := func(caller, method, params string) bool {
			client := &http.Client{Transport: mesh.Agent(caller).Client.Transport()}
			body := fmt.Sprintf(`{"jsonrpc": "2.0", "id": 1, "method": %q, "params": %s}`, method, params)
			response := must(client.Post("agent://worker/"+service, "application/json", strings.NewReader(body)))(t)
			return strings.Contains(readAll(t, response.Body), "COMPLETED")
		}
		equal(t, getsTask("planner", "SendMessage", `{"message": {"messageId": "m"}}`), true)
		equal(t, getsTask("planner", "GetTask", `{"id": "secret-task"}`), true)
		equal(t, getsTask("other", "GetTask", `{"id": "secret-task"}`), service == "shared")
	}
}
