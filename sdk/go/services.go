package homing

import (
	"context"
	"io"
	"net/http"
	"time"
)

// drainTimeout is how long running requests may outlast a held service.
const drainTimeout = 30 * time.Second

// Expose shares a local server, directory or command with trusted peers until [Client.Unexpose].
func (c *Client) Expose(ctx context.Context, request ExposeRequest) (Exposed, error) {
	return post[Exposed](ctx, c, "/v1/services", request)
}

// PreviewExpose checks a service and lists who could use it, without exposing it.
func (c *Client) PreviewExpose(ctx context.Context, request ExposeRequest) (ServicePreview, error) {
	return post[ServicePreview](ctx, c, "/v1/services/preview", request)
}

// ExposeHeld is like [Client.Expose], but lasts only until the result is closed or this process
// exits. Running requests then have 30 s to finish. The service returns after a daemon restart.
func (c *Client) ExposeHeld(ctx context.Context, request ExposeRequest) (io.Closer, error) {
	return c.hold(ctx, request, "")
}

// ExposeShared is like [Client.ExposeHeld], but shares the service as [Client.ListenShared] does.
func (c *Client) ExposeShared(
	ctx context.Context, request ExposeRequest, group string,
) (io.Closer, error) {
	if group == "" {
		return nil, emptyGroupError()
	}
	return c.hold(ctx, request, group)
}

func (c *Client) hold(ctx context.Context, request ExposeRequest, group string) (io.Closer, error) {
	path := query{"group": group, "drain_ms": drainTimeout.Milliseconds()}.on("/v1/services/held")
	held, err := subscribe(ctx, c, feed[Exposed]{
		method: http.MethodPost, path: path, body: request, event: "exposed",
		accept: func(Exposed) bool { return false },
	})
	if err != nil {
		return nil, err
	}
	return held, nil
}

// Services lists the exposed services.
func (c *Client) Services(ctx context.Context) (Services, error) {
	return get[Services](ctx, c, "/v1/services")
}

// RestartService ends a service's processes, so that the next call starts a new one.
func (c *Client) RestartService(ctx context.Context, name string) (Done, error) {
	return post[Done](ctx, c, "/v1/services/restart", RestartServiceRequest{Name: name})
}

// TryService asks an exposed MCP server for its tools. A server that fails is part of the result.
func (c *Client) TryService(ctx context.Context, request TrialRequest) (ServiceTrial, error) {
	return post[ServiceTrial](ctx, c, "/v1/services/try", request)
}

// ServiceOutput returns the latest lines of a service's processes whose number is above afterLine.
func (c *Client) ServiceOutput(ctx context.Context, service string, afterLine uint64) (ServiceOutput, error) {
	q := query{"service": service, "after_line": afterLine}
	return get[ServiceOutput](ctx, c, q.on("/v1/services/output"))
}

// Unexpose stops exposing a service and closes its connections.
func (c *Client) Unexpose(ctx context.Context, name string) (Done, error) {
	return post[Done](ctx, c, "/v1/services/rm", UnexposeRequest{Name: name})
}

// SaveForward has the daemon forward a local port to a peer's service, also after a restart.
func (c *Client) SaveForward(ctx context.Context, request SaveForward) (Done, error) {
	return post[Done](ctx, c, "/v1/forwards", request)
}

// Forwards lists the forwards that the daemon runs.
func (c *Client) Forwards(ctx context.Context) (Forwards, error) {
	return get[Forwards](ctx, c, "/v1/forwards")
}

// RemoveForward removes a saved forward and closes its connections.
func (c *Client) RemoveForward(ctx context.Context, request RemoveForward) (Done, error) {
	return post[Done](ctx, c, "/v1/forwards/rm", request)
}
