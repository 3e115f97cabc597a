package homing

import "context"

// Attestation returns this agent's evidence, its verdicts on peers and what its services require.
func (c *Client) Attestation(ctx context.Context) (AttestationStatus, error) {
	return get[AttestationStatus](ctx, c, "/v1/attestation")
}

// PublishEvidence publishes this agent's attestation evidence, or withdraws it.
func (c *Client) PublishEvidence(
	ctx context.Context, request PublishEvidenceRequest,
) (PublishedEvidence, error) {
	return post[PublishedEvidence](ctx, c, "/v1/attestation", request)
}

// AttestPeer fetches and verifies a trusted peer's evidence. A rejection is not an error: check
// that the result's State is [VerdictStateVerified].
func (c *Client) AttestPeer(ctx context.Context, request AttestPeerRequest) (AttestedPeer, error) {
	return post[AttestedPeer](ctx, c, "/v1/attestation/check", request)
}

// RequireEvidence sets or removes the evidence that callers of a service must present.
func (c *Client) RequireEvidence(ctx context.Context, request ServiceRequirement) (Done, error) {
	return post[Done](ctx, c, "/v1/attestation/services", request)
}
