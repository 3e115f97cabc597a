// Package homingtest runs real agents on loopback, for tests.
//
//	mesh := homingtest.New(t, "planner", "worker")
//	conn, err := mesh.Agent("planner").Client.Dial(t.Context(), "worker", "echo")
//
// The daemons run $HOMING_BIN, or else homing in PATH, and are removed when the test ends.
package homingtest

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"agent.internal/homing"
)

const (
	timeout      = 60 * time.Second
	pollInterval = 20 * time.Millisecond

	relayConfig = `relay.enabled = true
relay.listen = "127.0.0.1:0"
relay.hostname = "127.0.0.1"
relay.quic_port = 0
`
)

// Mesh is a relay and its agents. Call its methods, and theirs, from the test's goroutine.
type Mesh struct {
	// The relay's URL.
	Relay string

	t      testing.TB
	dir    string
	agents map[string]*Agent
}

// New starts a relay and the named agents, which all trust each other.
func New(t testing.TB, names ...string) *Mesh {
	t.Helper()
	// The path of t.TempDir can be too long for a socket.
	dir, err := os.MkdirTemp("", "homing")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	m := &Mesh{t: t, dir: dir, agents: map[string]*Agent{}}
	info, err := m.launch(relayConfig).Client.Info(t.Context())
	check(t, err)
	m.Relay = info.ServingRelay.Relay
	for i, name := range names {
		m.Add(name)
		for _, earlier := range names[:i] {
			m.Trust(earlier, name)
		}
	}
	return m
}

// Add starts an agent that trusts nobody. Each setting is a line of its config.toml.
func (m *Mesh) Add(name string, settings ...string) *Agent {
	m.t.Helper()
	if m.agents[name] != nil {
		m.t.Fatalf("the mesh already has an agent named %q", name)
	}
	config := fmt.Sprintf("name = %q\nrelays = [%q]\n", name, m.Relay)
	for _, setting := range settings {
		config += setting + "\n"
	}
	m.agents[name] = m.launch(config)
	return m.agents[name]
}

// Agent returns the agent with the given name.
func (m *Mesh) Agent(name string) *Agent {
	m.t.Helper()
	if m.agents[name] == nil {
		m.t.Fatalf("the mesh has no agent named %q", name)
	}
	return m.agents[name]
}

// Trust establishes mutual trust, and waits until each agent reaches the other by name.
func (m *Mesh) Trust(first, second string) {
	m.t.Helper()
	directions := [][2]string{{first, second}, {second, first}}
	for _, names := range directions {
		request := homing.HandshakeRequest{Peer: m.Agent(names[1]).Client.Self().NodeID}
		Eventually(m.t, func(ctx context.Context) error {
			_, err := m.Agent(names[0]).Client.Handshake(ctx, request)
			return err
		})
	}
	for _, names := range directions {
		Eventually(m.t, func(ctx context.Context) error {
			return m.Agent(names[0]).Client.WaitFor(ctx, names[1])
		})
	}
}

// Eventually repeats attempt until it succeeds, and fails the test after a minute.
func Eventually(t testing.TB, attempt func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	for err := attempt(ctx); err != nil; err = attempt(ctx) {
		time.Sleep(pollInterval)
		if ctx.Err() != nil {
			t.Fatalf("still failing after %v: %v", timeout, err)
		}
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
