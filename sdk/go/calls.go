package homing

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// pageCalls is how many missed calls a follower reads from the log at a time.
const pageCalls = 1000

// CallQuery selects calls of the call log. The zero value selects the latest 100.
type CallQuery struct {
	// Selects a peer by name, alias, address, node ID or "tag:NAME".
	Peer string
	// Selects a service.
	Service string
	// Selects an MCP tool.
	Tool string
	// Selects the calls that were denied or limited.
	Denied bool
	// Omits the calls that began earlier.
	Since time.Time
	// Selects calls with a lower ID, such as the first of the previous page.
	Before uint64
	// The maximum number of calls, at most 10,000.
	Limit int
	// Selects the calls that failed. With Denied, it selects both kinds.
	Failed bool
	// Selects the calls that this agent received, or those that it made.
	Direction Direction
}

func (q CallQuery) on(path string) string {
	parameters := query{
		"peer": q.Peer, "service": q.Service, "tool": q.Tool, "denied": q.Denied,
		"failed": q.Failed, "direction": q.Direction, "before": q.Before, "limit": q.Limit,
	}
	if !q.Since.IsZero() {
		parameters["since"] = q.Since.UTC().Format(time.RFC3339Nano)
	}
	return parameters.on(path)
}

// CallMapQuery selects the calls of [Client.CallMap].
type CallMapQuery struct {
	// The fleet's name or ID.
	Fleet string
	// How many seconds to look back, at most a day; defaults to an hour.
	WindowS uint64 `json:"window_s"`
}

// Calls lists the latest calls that this agent made or received, oldest first.
func (c *Client) Calls(ctx context.Context, q CallQuery) (CallList, error) {
	return get[CallList](ctx, c, q.on("/v1/calls"))
}

// FollowCalls subscribes to the calls that end from now on, and ignores the query's Before and
// Limit. What it misses during a restart or by being read slowly, it takes from the call log.
func (c *Client) FollowCalls(ctx context.Context, q CallQuery) (*Subscription[Call], error) {
	latest, err := c.Calls(ctx, CallQuery{Limit: 1})
	if err != nil {
		return nil, err
	}
	q.Before, q.Limit = 0, 0
	follower := &callFollower{client: c, query: q}
	if len(latest.Calls) > 0 {
		follower.last = latest.Calls[0].ID
	}
	return subscribe(ctx, c, feed[Call]{
		method: http.MethodGet, path: q.on("/v1/calls/events"), event: "call",
		accept: follower.accept, missed: follower.missed,
	})
}

// CallProof proves one call and reveals no other. Encoded as JSON, the result is a file for
// "homing verify".
func (c *Client) CallProof(ctx context.Context, id uint64) (CallProof, error) {
	return get[CallProof](ctx, c, fmt.Sprintf("/v1/calls/%d/proof", id))
}

// CallMap returns who calls whom, from the summaries of a fleet's members.
func (c *Client) CallMap(ctx context.Context, q CallMapQuery) (CallMap, error) {
	return get[CallMap](ctx, c, query{"fleet": q.Fleet, "window_s": q.WindowS}.on("/v1/calls/map"))
}

// Explain says step by step why a call does or does not work, without making it.
func (c *Client) Explain(ctx context.Context, request ExplainRequest) (Explanation, error) {
	return post[Explanation](ctx, c, "/v1/explain", request)
}

// callFollower passes on each call once and in order, filling the stream's gaps from the log.
type callFollower struct {
	client       *Client
	query        CallQuery
	hasConnected bool
	// last is the ID of the latest call that was passed on.
	last uint64
	// The stream may repeat the calls up to the ID caughtUp, which came from the log.
	caughtUp uint64
}

func (f *callFollower) accept(call Call) bool {
	if call.ID <= f.caughtUp {
		return false
	}
	f.last = call.ID
	return true
}

func (f *callFollower) missed(ctx context.Context, event string) ([]Call, error) {
	switch {
	case event == "ready" && !f.hasConnected:
		f.hasConnected = true
		return nil, nil
	case event == "ready":
		// A daemon that has lost its files counts from the start again.
		f.caughtUp = 0
	case event != "lagged":
		return nil, nil
	}
	var missed []Call
	q := f.query
	for q.Limit = pageCalls; ; q.Before = missed[0].ID {
		page, err := f.client.Calls(ctx, q)
		if err != nil {
			return nil, err
		}
		newer := slices.DeleteFunc(page.Calls, func(call Call) bool { return call.ID <= f.last })
		if missed = slices.Concat(newer, missed); len(newer) < pageCalls {
			break
		}
	}
	if len(missed) > 0 {
		f.last = missed[len(missed)-1].ID
		f.caughtUp = f.last
	}
	return missed, nil
}
