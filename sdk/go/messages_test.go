package homing_test

import (
	"context"
	"encoding/json"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"testing"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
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

	must(me.Send(ctx, "worker", ""))(t)
	wantError(t, must(inbox.Next(ctx))(t).Decode(new(any)), homing.ErrUsage)
}

func TestValuesArriveAsTheyWerePublished(t *testing.T) {
	planner, worker := pair(t)
	ctx, me := within(t), planner.Client
	events := must(worker.Client.FollowTopic(ctx, "values", ""))(t)
	homingtest.Eventually(t, func(ctx context.Context) error {
		if len(must(me.Topics(ctx))(t).Subscribers) == 0 {
			return errors.New("nobody has subscribed")
		}
		return nil
	})
	for _, each := range []struct {
		body       any
		text, json string
	}{
		{map[string]int64{"n": -9007199254740993}, "", `{"n":-9007199254740993}`},
		{nil, "", "null"},
		{"[7]", "[7]", ""},
		{"7 \t", "", `"7 \t"`},
	} {
		must(me.PublishValue(ctx, "values", each.body))(t)
		event := must(events.Next(ctx))(t)
		equal(t, []string{event.Text, string(event.JSON)}, []string{each.text, each.json})
	}

	// The other SDKs write the same.
	must(me.Publish(ctx, "values", "[7] \t"))(t)
	equal(t, string(must(events.Next(ctx))(t).JSON), "[7]")
}

func TestAFileIsSent(t *testing.T) {
	planner, worker := pair(t)
	ctx, path := within(t), filepath.Join(t.TempDir(), "report.txt")
	check(t, os.WriteFile(path, []byte("figures"), 0o600))
	must(planner.Client.SendFile(ctx, "worker", path))(t)
	message := must(must(worker.Client.FollowInbox(ctx, ""))(t).Next(ctx))(t)
	equal(t, string(must(os.ReadFile(message.File.Path))(t)), "figures")
}
