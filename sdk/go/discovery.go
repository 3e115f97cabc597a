package homing

import "context"

// Resolve looks up an agent's current verified record.
func (c *Client) Resolve(ctx context.Context, peer string) (Resolution, error) {
	request := ResolveRequest{What: peer}
	return post[Resolution](ctx, c, "/v1/resolve", request)
}

// Find searches for agents locally and in registries.
func (c *Client) Find(ctx context.Context, request FindRequest) (Found, error) {
	return post[Found](ctx, c, "/v1/find", request)
}

// Card returns this agent's published card.
func (c *Client) Card(ctx context.Context) (PublishedCard, error) {
	return get[PublishedCard](ctx, c, "/v1/card")
}

// PublishCard publishes an A2A agent card, or withdraws it if the text is empty.
func (c *Client) PublishCard(ctx context.Context, request PublishCardRequest) (Done, error) {
	return post[Done](ctx, c, "/v1/card", request)
}

// DHTPeers returns the DHT routing table.
func (c *Client) DHTPeers(ctx context.Context) (DHTPeers, error) {
	return get[DHTPeers](ctx, c, "/v1/dht/peers")
}

// DHTLookup traces the lookup of a key in the DHT.
func (c *Client) DHTLookup(ctx context.Context, key string) (DHTLookup, error) {
	request := DHTLookupRequest{Key: key}
	return post[DHTLookup](ctx, c, "/v1/dht/lookup", request)
}

// DHTStats returns the DHT role, estimates and counters.
func (c *Client) DHTStats(ctx context.Context) (DHTStats, error) {
	return get[DHTStats](ctx, c, "/v1/dht/stats")
}

// GossipStats returns the gossip counters.
func (c *Client) GossipStats(ctx context.Context) (GossipStats, error) {
	return get[GossipStats](ctx, c, "/v1/gossip/stats")
}
