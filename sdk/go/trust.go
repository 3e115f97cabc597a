package homing

import (
	"context"
	"net/url"
)

// Handshake requests mutual trust with a peer. [Client.WaitFor] waits for the approval.
// Limits restrict the peer's calls, as in [Client.Approve].
//
// The peer may use the same services here, unless Offer names others or "none". The result's Opens
// lists them. A renewal repeats the old terms.
func (c *Client) Handshake(ctx context.Context, request HandshakeRequest) (TrustChange, error) {
	if err := checkLimits(request.Limits); err != nil {
		return TrustChange{}, err
	}
	return post[TrustChange](ctx, c, "/v1/handshake", request)
}

// Pending lists the trust requests that await a decision.
func (c *Client) Pending(ctx context.Context) (Pending, error) {
	return get[Pending](ctx, c, "/v1/pending")
}

// Approve approves a request, or changes what a trusted peer may use. A fellow member's grant
// only narrows the fleet's policy, unless BeyondPolicy is set.
//
// Set Terms to the Terms.ID of a request from [Client.Pending] to approve only what it showed. That
// fails with [ErrStaleSequence] if the peer has changed the request since.
//
// With Limits, the peer may use only those services and Services. A service keeps its limits until
// new ones replace them, and an empty slice that is not nil removes them all.
func (c *Client) Approve(ctx context.Context, request ApproveRequest) (TrustChange, error) {
	if err := checkLimits(request.Limits); err != nil {
		return TrustChange{}, err
	}
	return post[TrustChange](ctx, c, "/v1/approve", request)
}

// Reject rejects a peer's request.
func (c *Client) Reject(ctx context.Context, peer string) (TrustChange, error) {
	return post[TrustChange](ctx, c, "/v1/reject", PeerRequest{Peer: peer})
}

// Revoke ends trust with a peer and closes its connections.
func (c *Client) Revoke(ctx context.Context, peer string) (TrustChange, error) {
	return post[TrustChange](ctx, c, "/v1/trust/revoke", PeerRequest{Peer: peer})
}

// TrustReset cancels this agent's grant, rejection or revocation for a peer, so that the fleet's
// policy decides.
func (c *Client) TrustReset(ctx context.Context, peer string) (TrustChange, error) {
	return post[TrustChange](ctx, c, "/v1/trust/reset", PeerRequest{Peer: peer})
}

// TrustList lists the trust state of all peers.
func (c *Client) TrustList(ctx context.Context) (TrustList, error) {
	return get[TrustList](ctx, c, "/v1/trust")
}

// TrustShow returns the trust state of one peer.
func (c *Client) TrustShow(ctx context.Context, peer string) (TrustShow, error) {
	return get[TrustShow](ctx, c, "/v1/trust/"+url.PathEscape(peer))
}

// checkLimits fails if a grant with these limits would allow more than it seems to.
func checkLimits(limits []ServiceLimits) error {
	for _, entry := range limits {
		for _, list := range [][]string{entry.Tools, entry.Methods, entry.Paths} {
			if list != nil && len(list) == 0 {
				return newError(ErrUsage, "a list in the limits of "+entry.Service+" is empty",
					"it would allow everything", "leave out the service to deny it, or pass nil to allow all")
			}
		}
	}
	return nil
}
