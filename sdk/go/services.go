package homing

import (
	"context"
	"io"
	"net/http"
)

// Expose shares a local server, directory or command with trusted peers until [Client.Unexpose].
func (c *Client) Expose(ctx context.Context, request ExposeRequest) (Exposed, error) {
	return post[Exposed](ctx, c, "/v1/services", request)
}

// ExposeHeld is like [Client.Expose], but lasts only until the result is closed or this process
// exits. The service returns by itself after a daemon restart.
func (c *Client) ExposeHeld(ctx context.Context, request ExposeRequest) (io.Closer, error) {
	held, err := subscribe(ctx, c, feed[Exposed]{
		method: http.MethodPost, path: "/v1/services/held", body: request, event: "exposed",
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

// Unexpose stops exposing a service and closes its connections.
func (c *Client) Unexpose(ctx context.Context, name string) (Done, error) {
	return post[Done](ctx, c, "/v1/services/rm", UnexposeRequest{Name: name})
}
