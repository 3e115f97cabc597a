package homing

import "context"

// KeyStatus returns this agent's key certificate, and what waits for a confirmation.
func (c *Client) KeyStatus(ctx context.Context) (KeyStatus, error) {
	return get[KeyStatus](ctx, c, "/v1/key")
}

// KeySupport lists the nodes that are too old to learn of a working key.
func (c *Client) KeySupport(ctx context.Context) (KeySupport, error) {
	return get[KeySupport](ctx, c, "/v1/key/support")
}

// ConfirmKey confirms statements and memberships that an earlier key has signed.
func (c *Client) ConfirmKey(ctx context.Context, request ConfirmKey) (KeyConfirmation, error) {
	return post[KeyConfirmation](ctx, c, "/v1/key/confirm", request)
}

// PublishRetirement ends an address for good. The record is the file that
// `homing key retire --to FILE` writes, in base64.
func (c *Client) PublishRetirement(ctx context.Context, record string) (Retirement, error) {
	return post[Retirement](ctx, c, "/v1/key/retire", PublishRetirement{Record: record})
}
