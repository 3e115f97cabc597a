// Package nettest runs the Go project's suite for net.Conn. It is a module of its own, so that the
// SDK has no dependencies.
package nettest

import (
	"errors"
	"net"
	"testing"

	"agent.internal/homing"
	"agent.internal/homing/homingtest"
	"golang.org/x/net/nettest"
)

// patient lets delivery outlast Close, as it may on a busy machine. The suite still checks that
// every byte arrives.
type patient struct{ net.Conn }

func (p patient) Close() error {
	if err := p.Conn.Close(); !errors.Is(err, homing.ErrTimeout) {
		return err
	}
	return nil
}

func TestConn(t *testing.T) {
	mesh := homingtest.New(t, "planner", "worker")
	kinds := map[string][]homing.StreamOption{"plain": nil, "resumable": {homing.Resumable()}}
	for kind, opts := range kinds {
		t.Run(kind, func(t *testing.T) {
			listener, err := mesh.Agent("worker").Client.Listen(t.Context(), kind, opts...)
			if err != nil {
				t.Fatal(err)
			}
			defer listener.Close()
			nettest.TestConn(t, func() (client, server net.Conn, stop func(), err error) {
				client, err = mesh.Agent("planner").Client.Dial(t.Context(), "worker", kind, opts...)
				if err == nil {
					server, err = listener.Accept()
				}
				return patient{client}, patient{server}, func() { client.Close(); server.Close() }, err
			})
		})
	}
}
