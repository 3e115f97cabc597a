package homing

import "context"

// Share creates a line with which one agent outside the fleet can borrow a service.
func (c *Client) Share(ctx context.Context, request ShareRequest) (NewShare, error) {
	if err := checkLimits(request.Limits); err != nil {
		return NewShare{}, err
	}
	return post[NewShare](ctx, c, "/v1/shares", request)
}

// Shares lists the lent and borrowed services.
func (c *Client) Shares(ctx context.Context) (Shares, error) {
	return get[Shares](ctx, c, "/v1/shares")
}

// ShareExtend gives a share a new end, and keeps its limits.
func (c *Client) ShareExtend(ctx context.Context, request ExtendShare) (Shares, error) {
	return post[Shares](ctx, c, "/v1/shares/extend", request)
}

// ShareEnd ends shares and closes their connections.
func (c *Client) ShareEnd(ctx context.Context, request EndShare) (Shares, error) {
	return post[Shares](ctx, c, "/v1/shares/end", request)
}

// Borrow uses a line from [Client.Share]. It opens none of this agent's services.
func (c *Client) Borrow(ctx context.Context, request BorrowRequest) (Shares, error) {
	return post[Shares](ctx, c, "/v1/borrow", request)
}
