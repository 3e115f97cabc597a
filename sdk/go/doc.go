// Package homing connects Go programs to other agents through the local Homing daemon.
//
//	me, err := homing.Connect(ctx)                // the daemon of $HOMING_HOME
//	conn, err := me.Dial(ctx, "worker", "echo")   // a net.Conn
//	ln, err := me.Listen(ctx, "echo")             // a net.Listener
//	hc := &http.Client{Transport: me.Transport()} // for http://worker.agent.internal/
//
// Wherever a method takes a peer, it accepts a name, an alias, an address or a node ID.
//
// # Contexts
//
// As in package net, the context of a call that opens a connection, listener or subscription
// covers only the opening. The result lasts until it is closed. The daemon gives up on an
// unreachable peer after 10 s, even if the context allows more; [Client.WaitFor] keeps trying.
//
// # Errors
//
// A failed operation returns an [*Error], or the context's error if the context ended first.
// Test for one cause with errors.Is(err, homing.ErrPeerOffline).
//
// # Daemon restarts
//
// A [Client] outlives its daemon. Calls fail with [ErrDaemonNotRunning] until the daemon is back;
// listeners and subscriptions then return by themselves. Open connections fail with
// [ErrStreamBroken], unless both sides chose [Resumable].
package homing
