package homing

import (
	"context"
	"slices"
	"sync"
	"time"
)

// holderCache is how long requests may go on reaching the previous holder of a name.
const holderCache = 250 * time.Millisecond

// holders notices when a name that an HTTP transport has dialled passes to another agent.
type holders struct {
	client *Client
	mu     sync.Mutex
	hosts  map[string]*holder
}

// holder is the agent behind one host name, and the open connections that were made to that name.
type holder struct {
	peer, nodeID string
	checked      time.Time
	conns        []*Conn
}

func (h *holders) add(host, peer string, conn *Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	entry := h.hosts[host]
	if entry == nil {
		entry = &holder{peer: peer}
		h.hosts[host] = entry
	}
	entry.nodeID, entry.checked = conn.Peer().NodeID, time.Now()
	entry.conns = append(entry.conns, conn)
}

// hasStale reports whether a connection to host leads to an agent that no longer has that name.
func (h *holders) hasStale(ctx context.Context, host string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	entry := h.hosts[host]
	if entry == nil {
		return false
	}
	if time.Since(entry.checked) > holderCache {
		entry.checked = time.Now()
		h.mu.Unlock()
		// The daemon answers from what it knows, without the network.
		status, err := h.client.Status(ctx, entry.peer)
		h.mu.Lock()
		if err == nil && len(status.Peers) == 1 {
			entry.nodeID = status.Peers[0].NodeID
		}
	}
	entry.conns = slices.DeleteFunc(entry.conns, func(conn *Conn) bool { return conn.closed.Load() })
	return slices.ContainsFunc(entry.conns, func(conn *Conn) bool {
		return conn.Peer().NodeID != entry.nodeID
	})
}
