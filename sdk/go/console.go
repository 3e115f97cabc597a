package homing

import (
	"context"
	"net/url"
)

// AgentQuery selects agents for [Client.Agents]. The zero value selects the first 100.
type AgentQuery struct {
	// Part of a name, service, tag or fleet, or the beginning of an address or node ID.
	Search string `json:"q"`
	// One of "all", "online", "direct", "relayed", "away", "untrusted" or "outdated".
	Filter string
	// One of "name", "rtt" or "seen"; by default, peers come first.
	Sort string
	// The number of matches to skip.
	Offset int
	// The maximum number of agents, at most 10,000.
	Limit int
	// Selects the members of the fleet with this name.
	Fleet string
	// Selects the agents with this tag.
	Tag string
}

// Agents lists the peers, fleet members and other agents that the daemon knows.
func (c *Client) Agents(ctx context.Context, q AgentQuery) (AgentList, error) {
	parameters := query{
		"q": q.Search, "filter": q.Filter, "sort": q.Sort, "offset": q.Offset, "limit": q.Limit,
		"fleet": q.Fleet, "tag": q.Tag,
	}
	return get[AgentList](ctx, c, parameters.on("/v1/agents"))
}

// Agent returns one agent's path, record, card and history.
func (c *Client) Agent(ctx context.Context, peer string) (AgentDetails, error) {
	return get[AgentDetails](ctx, c, "/v1/agents/"+url.PathEscape(peer))
}

// History lists recent changes of paths, locations and trust.
func (c *Client) History(ctx context.Context) (History, error) {
	return get[History](ctx, c, "/v1/history")
}

// OpenConsole creates a link that signs one browser in to the web console.
func (c *Client) OpenConsole(ctx context.Context, request OpenConsole) (ConsoleLink, error) {
	return post[ConsoleLink](ctx, c, "/v1/console", request)
}

// CloseConsole signs all browsers out of the web console.
func (c *Client) CloseConsole(ctx context.Context) (Done, error) {
	return post[Done](ctx, c, "/v1/console/stop", nil)
}

// StartLabPlan starts simulations that recommend settings for a fleet.
func (c *Client) StartLabPlan(ctx context.Context, request PlanRequest) (PlanRun, error) {
	return post[PlanRun](ctx, c, "/v1/lab/plan", request)
}

// LabPlan returns the state or result of the latest [Client.StartLabPlan].
func (c *Client) LabPlan(ctx context.Context) (PlanRun, error) {
	return get[PlanRun](ctx, c, "/v1/lab/plan")
}
