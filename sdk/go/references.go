package homing

import "context"

// References lists this agent's references and those that it keeps for others.
func (c *Client) References(ctx context.Context) (ReferenceList, error) {
	return get[ReferenceList](ctx, c, "/v1/references")
}

// KnownReferences lists the references as they were last counted, without asking any keeper.
func (c *Client) KnownReferences(ctx context.Context) (ReferenceList, error) {
	return get[ReferenceList](ctx, c, "/v1/references/known")
}

// PublishReference creates a reference or gives it a new value.
func (c *Client) PublishReference(
	ctx context.Context, request PublishReference,
) (Reference, error) {
	return post[Reference](ctx, c, "/v1/references", request)
}

// ResolveReference looks up the latest version of NAME, AGENT/NAME or an IPNS name.
func (c *Client) ResolveReference(
	ctx context.Context, reference string,
) (ReferenceResolution, error) {
	request := ResolveReference{Reference: reference}
	return post[ReferenceResolution](ctx, c, "/v1/references/resolve", request)
}

// AdoptReferences takes over the references of earlier hosts with this agent's name and tags.
func (c *Client) AdoptReferences(
	ctx context.Context, request AdoptReferences,
) (ReferenceList, error) {
	return post[ReferenceList](ctx, c, "/v1/references/adopt", request)
}

// RenewReference re-signs and announces a reference.
func (c *Client) RenewReference(ctx context.Context, name string) (Reference, error) {
	return post[Reference](ctx, c, "/v1/references/renew", ReferenceRequest{Name: name})
}

// WithdrawReference withdraws a reference permanently, unless that deletes its content.
func (c *Client) WithdrawReference(ctx context.Context, name string) (Reference, error) {
	return c.Withdraw(ctx, WithdrawRequest{Name: name})
}

// Withdraw works like WithdrawReference. With Force, it deletes the content here and at the keepers.
func (c *Client) Withdraw(ctx context.Context, request WithdrawRequest) (Reference, error) {
	return post[Reference](ctx, c, "/v1/references/withdraw", request)
}

// KeepReference starts or stops keeping another agent's reference, unless that deletes its content.
func (c *Client) KeepReference(ctx context.Context, reference string, keep bool) (Done, error) {
	return c.Keep(ctx, KeepReference{Reference: reference, Keep: keep})
}

// Keep works like KeepReference. With Force, stopping deletes the content here.
func (c *Client) Keep(ctx context.Context, request KeepReference) (Done, error) {
	return post[Done](ctx, c, "/v1/references/keep", request)
}

// TakeReference imports and announces a reference that was signed elsewhere, given in base64.
func (c *Client) TakeReference(ctx context.Context, signed string) (Done, error) {
	return post[Done](ctx, c, "/v1/references/take", TakeReference{Signed: signed})
}

// ReferenceHistory lists the past values of one of this agent's references.
func (c *Client) ReferenceHistory(ctx context.Context, name string) (ReferenceHistory, error) {
	return get[ReferenceHistory](ctx, c, query{"name": name}.on("/v1/references/history"))
}

// ExportReference returns the signed record of a known reference.
func (c *Client) ExportReference(ctx context.Context, reference string) (ReferenceRecord, error) {
	return get[ReferenceRecord](ctx, c, query{"reference": reference}.on("/v1/references/export"))
}
