package homing

import (
	"cmp"
	"context"
	"net/http"
	"path/filepath"

	"agent.internal/homing/internal/sse"
)

// AddContent stores a copy of a file or folder and serves it to trusted peers.
func (c *Client) AddContent(ctx context.Context, path string) (AddedContent, error) {
	path = absolute(path)
	return postWithPath[AddedContent](ctx, c, "/v1/content", AddContentRequest{Path: path}, path)
}

// Content lists the stored content.
func (c *Client) Content(ctx context.Context) (ContentList, error) {
	return get[ContentList](ctx, c, "/v1/content")
}

// RemoveContent deletes stored content, unless that may be the last copy of a reference's.
func (c *Client) RemoveContent(ctx context.Context, cid string) (Done, error) {
	return c.Remove(ctx, RemoveContentRequest{CID: cid})
}

// Remove works like RemoveContent. With Force, it deletes a last copy too.
func (c *Client) Remove(ctx context.Context, request RemoveContentRequest) (Done, error) {
	return post[Done](ctx, c, "/v1/content/rm", request)
}

// PublishContent stores a file or folder as the next version of a reference, calling progress along
// the way unless it is nil. Without NoWait, the version is published only once its keepers have it.
func (c *Client) PublishContent(
	ctx context.Context, request PublishContent, progress func(PublishProgress),
) (Reference, error) {
	request.Path = absolute(request.Path)
	return followWithPath[Reference](ctx, c, "/v1/content/publish", request, request.Path, progress)
}

// FetchContent downloads and verifies content, calling progress along the way unless it is nil.
// A folder goes to the directory FolderTo. After an interruption, another call continues from the
// bytes that have arrived.
func (c *Client) FetchContent(
	ctx context.Context, request FetchRequest, progress func(FetchProgress),
) (fetched Fetched, err error) {
	request.FolderTo = absolute(request.FolderTo)
	return followWithPath[Fetched](ctx, c, "/v1/content/fetch", request, request.FolderTo, progress)
}

// follow reports the progress of a long operation, and returns its result.
func follow[Result, Progress any](
	ctx context.Context, c *Client, path string, request any, progress func(Progress),
) (result Result, err error) {
	body, err := c.open(ctx, http.MethodPost, path, request)
	if err != nil {
		return result, err
	}
	defer body.Close()
	for events := sse.NewReader(body); ; {
		switch event, err := events.Next(); {
		case err != nil:
			return result, c.socketError(ctx, err)
		case event.Name == "done":
			err = decode(event.Data, &result)
			return result, err
		case event.Name == "error":
			failure := new(Error)
			return result, cmp.Or[error](decode(event.Data, failure), failure)
		case event.Name == "progress" && progress != nil:
			var update Progress
			if err := decode(event.Data, &update); err != nil {
				return result, err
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
