package homing

import (
	"context"
	"encoding/json"
	"net/http"
	"time"
)

// Info returns this agent's identity, addresses and health.
func (c *Client) Info(ctx context.Context) (Info, error) {
	return get[Info](ctx, c, "/v1/info")
}

// Version returns the daemon's program and API versions.
func (c *Client) Version(ctx context.Context) (Version, error) {
	return get[Version](ctx, c, "/v1/version")
}

// OpenAPI returns the OpenAPI document of the daemon's API.
func (c *Client) OpenAPI(ctx context.Context) (json.RawMessage, error) {
	return get[json.RawMessage](ctx, c, "/v1/openapi.json")
}

// Config returns the effective settings and their origins.
func (c *Client) Config(ctx context.Context) (ConfigView, error) {
	return get[ConfigView](ctx, c, "/v1/config")
}

// Doctor runs the daemon's self-checks.
func (c *Client) Doctor(ctx context.Context) (Doctor, error) {
	return get[Doctor](ctx, c, "/v1/doctor")
}

// Netcheck checks NAT behaviour and connectivity, and the path to peer unless it is empty.
func (c *Client) Netcheck(ctx context.Context, peer string) (Netcheck, error) {
	return get[Netcheck](ctx, c, query{"peer": peer}.on("/v1/netcheck"))
}

// Metrics returns the daemon's metrics in the Prometheus text format.
func (c *Client) Metrics(ctx context.Context) (string, error) {
	text, err := c.exchange(ctx, http.MethodGet, "/v1/metrics", nil)
	return string(text), err
}

// Events subscribes to the daemon's events. An event of kind "lagged" reports that some were
// missed, because the reader was too slow or the daemon restarted.
func (c *Client) Events(ctx context.Context) (*Subscription[Event], error) {
	gap := func() Event {
		return Event{At: time.Now(), Kind: "lagged", Message: "the daemon restarted"}
	}
	return subscribe(ctx, c, feed[Event]{method: http.MethodGet, path: "/v1/events", gap: gap})
}

// Drain refuses new streams and waits for running requests, or cancels that. Callers go to a replica
// or wait for a successor.
func (c *Client) Drain(ctx context.Context, request DrainRequest) (DrainStatus, error) {
	return post[DrainStatus](ctx, c, "/v1/drain", request)
}

// DrainStatus reports whether this agent is draining, and how many requests are running.
func (c *Client) DrainStatus(ctx context.Context) (DrainStatus, error) {
	return get[DrainStatus](ctx, c, "/v1/drain")
}

// Stop notifies peers and stops the daemon.
func (c *Client) Stop(ctx context.Context) (Done, error) {
	return post[Done](ctx, c, "/v1/stop", nil)
}
