package homing

import "context"

// Status returns the path, latency and trust state of peer, or of all peers if it is empty.
func (c *Client) Status(ctx context.Context, peer string) (Status, error) {
	return get[Status](ctx, c, query{"peer": peer}.on("/v1/status"))
}

// Ping measures the round-trip time to a trusted peer.
func (c *Client) Ping(ctx context.Context, peer string) (Pong, error) {
	return post[Pong](ctx, c, "/v1/ping", PingRequest{Peer: peer})
}

// WaitFor blocks until the peer is trusted and responds. It fails early if trust was rejected,
// was revoked or has expired.
func (c *Client) WaitFor(ctx context.Context, peer string) error {
	_, err := retry(ctx, func(err error) bool { return c.mayReachLater(ctx, peer, err) },
		func() (Pong, error) { return c.Ping(ctx, peer) })
	return err
}

// mayReachLater tells a refusal from a peer that is away, starting or yet to approve.
func (c *Client) mayReachLater(ctx context.Context, peer string, err error) bool {
	if !hasCode(err, ErrPeerNotTrusted) {
		return isRetryable(err) || hasCode(err, ErrNoSuchService, ErrNotFound)
	}
	switch entry, err := c.TrustShow(ctx, peer); entry.Trust.State {
	case TrustStateNone, TrustStateRequested, TrustStatePending, TrustStateMutual:
		return true
	default:
		return err != nil
	}
}

// AddPeer adds a bootstrap peer, given as a ticket or as [ADDRESS@]HOST:PORT.
func (c *Client) AddPeer(ctx context.Context, peer string) (Done, error) {
	return post[Done](ctx, c, "/v1/peers", AddPeerRequest{Peer: peer})
}

// Aliases lists local aliases and pinned names.
func (c *Client) Aliases(ctx context.Context) (Aliases, error) {
	return get[Aliases](ctx, c, "/v1/aliases")
}

// SetAlias gives a peer a local name, or removes the name if peer is empty.
func (c *Client) SetAlias(ctx context.Context, name, peer string) (Done, error) {
	return post[Done](ctx, c, "/v1/aliases", AliasRequest{Name: name, Peer: peer})
}
