package homing_test

import (
	"encoding/json"
	"math/big"
	"testing"

	"agent.internal/homing"
)

func TestValuesInMessagesArriveExactly(t *testing.T) {
	planner, worker := pair(t)
	ctx, me := within(t), planner.Client
	inbox := must(worker.Client.FollowInbox(ctx, ""))(t)
	huge, _ := new(big.Int).SetString("18446744073709551617", 10)
	for want, value := range map[string]any{
		"18446744073709551617":           huge,
		"[0.10000000000000000001,1e+99]": json.RawMessage("[0.10000000000000000001,1e+99]"),
		`{"n":-9007199254740993}`:        map[string]int64{"n": -9007199254740993},
		"[\"<a&b>\uFFFD\"]":              []string{"<a&b>\uFFFD"},
		"null":                           nil,
		"false":                          false,
	} {
		must(me.Send(ctx, "worker", value))(t)
		message := must(inbox.Next(ctx))(t)
		equal(t, string(message.JSON), want)
		var decoded any
		check(t, message.Decode(&decoded))
		must(me.SendMessage(ctx, homing.SendRequest{Peer: "worker", JSON: &decoded}))(t)
		equal(t, string(must(inbox.Next(ctx))(t).JSON), want)
	}

	type job struct{ Steps map[string][]string }
	for _, binary := range []any{"\xff", &job{map[string][]string{"a": {"\xff"}}}} {
		wantError(t, errorOf(me.Send(ctx, "worker", binary)), homing.ErrUsage)
	}
	wantError(t, errorOf(me.Publish(ctx, "jobs", "\xff")), homing.ErrUsage)
	must(me.Send(ctx, "worker", ""))(t)
	wantError(t, must(inbox.Next(ctx))(t).Decode(new(any)), homing.ErrUsage)
}
