package homing_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"agent.internal/homing"
)

// latin1 is "café" in an encoding that is not UTF-8.
const latin1 = "caf\xe9"

type label struct{ text string }

func (l label) MarshalText() ([]byte, error) { return []byte(l.text), nil }

func wantInvalidText(t *testing.T, err error) {
	t.Helper()
	wantError(t, err, homing.ErrUsage)
	if !strings.Contains(err.Error(), "not valid UTF-8") {
		t.Fatalf("the error does not name the cause: %v", err)
	}
}

func TestInvalidTextIsRefusedAnywhereInAValue(t *testing.T) {
	planner, _ := pair(t)
	ctx, me := within(t), planner.Client
	type job struct{ Steps map[string][]string }
	type quoted struct {
		Text string `json:",string"`
	}
	for name, value := range map[string]any{
		"string":            latin1,
		"nested":            &job{map[string][]string{"a": {latin1}}},
		"untyped":           []any{map[string]any{"a": latin1}},
		"key":               map[string]int{latin1: 1, "b": 2},
		"untyped key":       map[string]any{latin1: 1, "b": 2},
		"quoted field":      quoted{latin1},
		"MarshalText":       label{latin1},
		"MarshalText key":   map[label]int{{latin1}: 1, {"b"}: 2},
		"RawMessage":        json.RawMessage(`["` + latin1 + `"]`),
		"RawMessage key":    json.RawMessage(`{"` + latin1 + `":1}`),
		"half of surrogate": json.RawMessage(`"\ud800"`),
	} {
		t.Run(name, func(t *testing.T) {
			wantInvalidText(t, errorOf(me.Send(ctx, "worker", value)))
			wantInvalidText(t, errorOf(me.PublishValue(ctx, "jobs", value)))
		})
	}

	// Other failures keep their own explanation.
	failure, _ := errors.AsType[*homing.Error](errorOf(me.Send(ctx, "worker", make(chan int))))
	equal(t, strings.Contains(failure.Why, "chan int"), true)
}

func TestInvalidTextIsRefusedInNamesAndPaths(t *testing.T) {
	planner, _ := pair(t)
	ctx, me := within(t), planner.Client
	for name, err := range map[string]error{
		"recipient":      errorOf(me.Send(ctx, latin1, "hello")),
		"event":          errorOf(me.Publish(ctx, "jobs", latin1)),
		"file":           errorOf(me.SendFile(ctx, "worker", latin1)),
		"URL path":       errorOf(me.OutboxMessage(ctx, latin1)),
		"parameter":      errorOf(me.Inbox(ctx, latin1)),
		"parameter name": me.Do(ctx, http.MethodGet, "/v1/inbox?caf%E9=1", nil, nil),
		"subscription":   errorOf(me.FollowTopic(ctx, latin1, "")),
		"service":        errorOf(me.Dial(ctx, "worker", latin1)),
		"listener":       errorOf(me.Listen(ctx, latin1)),
		"host":           errorOf(me.DialContext(ctx, "tcp", latin1+".agent.internal:80")),
	} {
		t.Run(name, func(t *testing.T) { wantInvalidText(t, err) })
	}
}

func TestValuesFollowTheRulesOfPackageJSON(t *testing.T) {
	planner, worker := pair(t)
	ctx := within(t)
	inbox := must(worker.Client.FollowInbox(ctx, ""))(t)

	// By default, version 2 of the package treats each of these differently.
	type job struct {
		Retries int  `json:"retries,omitempty"`
		Urgent  bool `json:"urgent,string"`
		Steps   []string
		Labels  map[string]string
		Sorted  map[string]int
		Timeout time.Duration
		Digest  [2]byte
	}
	sent := job{
		Sorted:  map[string]int{"c": 3, "a": 1, "b": 2},
		Timeout: time.Second,
		Digest:  [2]byte{0xe9, 0xff},
	}
	must(planner.Client.Send(ctx, "worker", sent))(t)
	message := must(inbox.Next(ctx))(t)
	equal(t, string(message.JSON), string(must(json.Marshal(sent))(t)))

	var received struct{ TIMEOUT time.Duration }
	check(t, message.Decode(&received))
	equal(t, received.TIMEOUT, time.Second)

	var binary []byte
	must(planner.Client.Send(ctx, "worker", []byte(latin1)))(t)
	check(t, must(inbox.Next(ctx))(t).Decode(&binary))
	equal(t, string(binary), latin1)
}
