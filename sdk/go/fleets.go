package homing

import (
	"context"
	"net/url"
	"slices"
)

// Fleets lists this agent's fleets. If there is only one, other methods accept an empty fleet name.
func (c *Client) Fleets(ctx context.Context) (FleetList, error) {
	return get[FleetList](ctx, c, "/v1/fleets")
}

// CreateFleet creates a fleet with this agent as its first member, and stores its key.
func (c *Client) CreateFleet(ctx context.Context, request CreateFleet) (Fleet, error) {
	return post[Fleet](ctx, c, "/v1/fleets", request)
}

// Invite creates a secret token that admits agents to a fleet.
func (c *Client) Invite(ctx context.Context, request InviteRequest) (Invited, error) {
	return post[Invited](ctx, c, "/v1/fleets/invite", request)
}

// ExtendInvitation makes an invitation or its join window last longer.
func (c *Client) ExtendInvitation(
	ctx context.Context, request ExtendInvitation,
) (ExtendedInvitation, error) {
	return post[ExtendedInvitation](ctx, c, "/v1/fleets/extend", request)
}

// CloseInvitation closes an invitation to new members and keeps the existing ones.
func (c *Client) CloseInvitation(
	ctx context.Context, request CloseInvitation,
) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/close", request)
}

// JoinFleet joins a fleet with a token from [Client.Invite].
func (c *Client) JoinFleet(ctx context.Context, request JoinFleet) (Fleet, error) {
	return post[Fleet](ctx, c, "/v1/fleets/join", request)
}

// FleetOffer says what members can reach here, after limiting it to Services unless that is nil.
func (c *Client) FleetOffer(ctx context.Context, request OfferRequest) (FleetOffer, error) {
	return post[FleetOffer](ctx, c, "/v1/fleets/offer", request)
}

// LeaveFleet ends this agent's membership.
func (c *Client) LeaveFleet(ctx context.Context, fleet string) (Done, error) {
	return post[Done](ctx, c, "/v1/fleets/leave", LeaveFleet{Fleet: fleet})
}

// FleetMembers lists the known members of a fleet.
func (c *Client) FleetMembers(ctx context.Context, fleet string) (FleetMembers, error) {
	return get[FleetMembers](ctx, c, query{"fleet": fleet}.on("/v1/fleets/members"))
}

// FindInFleet is [Client.Find] among the members of the named fleet.
func (c *Client) FindInFleet(
	ctx context.Context, fleet string, request FindRequest,
) (Found, error) {
	return post[Found](ctx, c, "/v1/find?fleet="+url.QueryEscape(fleet), request)
}

// FleetDetails lists a fleet's keys, invitations and removals.
func (c *Client) FleetDetails(ctx context.Context, fleet string) (FleetDetails, error) {
	return get[FleetDetails](ctx, c, query{"fleet": fleet}.on("/v1/fleets/details"))
}

// FleetHistory lists a fleet's signed changes and earlier policies, oldest first.
func (c *Client) FleetHistory(ctx context.Context, fleet string) (FleetHistory, error) {
	return get[FleetHistory](ctx, c, query{"fleet": fleet}.on("/v1/fleets/history"))
}

// FleetMemberships lists the signed memberships that a signer needs to confirm the members.
func (c *Client) FleetMemberships(ctx context.Context, fleet string) (FleetMemberships, error) {
	return get[FleetMemberships](ctx, c, query{"fleet": fleet}.on("/v1/fleets/memberships"))
}

// AssignMember gives a member another name, other tags or both.
// Nil Tags keep the member's tags, and an empty slice removes them all.
func (c *Client) AssignMember(ctx context.Context, request AssignMember) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/assign", request)
}

// RemoveMember removes a member and closes its connections.
func (c *Client) RemoveMember(ctx context.Context, request RemoveMember) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/remove", request)
}

// ReadmitMember lets a removed member return.
func (c *Client) ReadmitMember(ctx context.Context, request ReadmitMember) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/readmit", request)
}

// RevokeInvitation revokes an invitation and removes everyone who used it.
func (c *Client) RevokeInvitation(
	ctx context.Context, request RevokeInvitation,
) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/revoke", request)
}

// FleetServices lists a fleet's services with their replicas and health.
// An empty name means all fleets.
func (c *Client) FleetServices(ctx context.Context, fleet string) (FleetServices, error) {
	return get[FleetServices](ctx, c, query{"fleet": fleet}.on("/v1/fleets/services"))
}

// FleetRelays lists a fleet's relays with their state at this agent.
func (c *Client) FleetRelays(ctx context.Context, fleet string) (FleetRelays, error) {
	return get[FleetRelays](ctx, c, query{"fleet": fleet}.on("/v1/fleets/relays"))
}

// AddFleetRelay adds a relay to a fleet, or replaces the one with the same host and port.
func (c *Client) AddFleetRelay(ctx context.Context, request AddFleetRelay) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/relays", request)
}

// RemoveFleetRelay removes a relay from a fleet, unless it is the last one.
func (c *Client) RemoveFleetRelay(
	ctx context.Context, request RemoveFleetRelay,
) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/relays/remove", request)
}

// CompactFleet folds a fleet's removals and revocations into snapshots.
func (c *Client) CompactFleet(ctx context.Context, request CompactFleet) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/compact", request)
}

// ExportFleets returns everything that this agent's fleets have signed.
func (c *Client) ExportFleets(ctx context.Context) (FleetLedgers, error) {
	return get[FleetLedgers](ctx, c, "/v1/fleets/export")
}

// ApplyFleetUpdate publishes changes that were signed elsewhere.
// It fails with [ErrWouldUndo] if [Client.CheckFleetUpdate] finds anything.
func (c *Client) ApplyFleetUpdate(ctx context.Context, update string) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/apply", ApplyUpdate{Update: update})
}

// CheckFleetUpdate lists the removals, policy and members that an update would undo.
func (c *Client) CheckFleetUpdate(ctx context.Context, update string) (FleetLosses, error) {
	return post[FleetLosses](ctx, c, "/v1/fleets/check", CheckUpdate{Update: update})
}

// PreviewFleetChange says what a policy, a removal or a revocation would do, without signing it.
func (c *Client) PreviewFleetChange(
	ctx context.Context, request PreviewFleetChange,
) (FleetPreview, error) {
	return post[FleetPreview](ctx, c, "/v1/fleets/preview", request)
}

// ForceFleetUpdate is [Client.ApplyFleetUpdate], but accepts what the update undoes.
func (c *Client) ForceFleetUpdate(ctx context.Context, update string) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/apply", ApplyUpdate{Update: update, Force: true})
}

// FleetPolicy returns a fleet's access policy.
func (c *Client) FleetPolicy(ctx context.Context, fleet string) (FleetPolicy, error) {
	return get[FleetPolicy](ctx, c, query{"fleet": fleet}.on("/v1/fleets/policy"))
}

// SetFleetPolicy signs and publishes a fleet's access policy.
func (c *Client) SetFleetPolicy(ctx context.Context, request SetPolicy) (FleetChange, error) {
	return post[FleetChange](ctx, c, "/v1/fleets/policy", request)
}

// TestFleetPolicy explains whether one member may use a service of another. With Tool, Method or
// Path, it tests that request in place of the whole service.
func (c *Client) TestFleetPolicy(ctx context.Context, request TestPolicy) (PolicyVerdict, error) {
	return post[PolicyVerdict](ctx, c, "/v1/fleets/policy/test", request)
}

func (c *Client) isFleet(ctx context.Context, name string) (bool, error) {
	list, err := c.Fleets(ctx)
	return slices.ContainsFunc(list.Fleets, func(f Fleet) bool { return f.Name == name }), err
}
