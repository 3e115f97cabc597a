//! Tests the DHT with real nodes, QUIC on loopback and abrupt failures.
//!
//! The time limits are the DHT's documented guarantees; `--nocapture` prints the measured times.
//! `cargo xtask bench swarm` runs fifty separate processes, which needs a release build.

mod off;
mod survival;
mod swarm;
