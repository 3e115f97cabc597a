package homing

import (
	"cmp"
	"context"
	"net/http"
	"path/filepath"

	"agent.internal/homing/internal/sse"
)

// AddContent stores a copy of a file and serves it to trusted peers.
func (c *Client) AddContent(ctx context.Context, path string) (AddedContent, error) {
	return post[AddedContent](ctx, c, "/v1/content", AddContentRequest{Path: absolute(path)})
}

// Content lists the stored content.
func (c *Client) Content(ctx context.Context) (ContentList, error) {
	return get[ContentList](ctx, c, "/v1/content")
}

// RemoveContent deletes stored content.
func (c *Client) RemoveContent(ctx context.Context, cid string) (Done, error) {
	return post[Done](ctx, c, "/v1/content/rm", RemoveContentRequest{CID: cid})
}

// FetchContent downloads and verifies content, calling progress along the way unless it is nil.
// After an interruption, another call continues from the bytes that have arrived.
func (c *Client) FetchContent(
	ctx context.Context, request FetchRequest, progress func(FetchProgress),
) (fetched Fetched, err error) {
	body, err := c.open(ctx, http.MethodPost, "/v1/content/fetch", request)
	if err != nil {
		return fetched, err
	}
	defer body.Close()
	for events := sse.NewReader(body); ; {
		switch event, err := events.Next(); {
		case err != nil:
			return fetched, c.socketError(ctx, err)
		case event.Name == "done":
			err = decode(event.Data, &fetched)
			return fetched, err
		case event.Name == "error":
			failure := new(Error)
			return fetched, cmp.Or[error](decode(event.Data, failure), failure)
		case event.Name == "progress" && progress != nil:
			var update FetchProgress
			if err := decode(event.Data, &update); err != nil {
				return fetched, err
			}
			progress(update)
		}
	}
}

// absolute resolves a path for the daemon, which has another working directory.
func absolute(path string) string {
	if resolved, err := filepath.Abs(path); err == nil && path != "" {
		return resolved
	}
	return path
}
