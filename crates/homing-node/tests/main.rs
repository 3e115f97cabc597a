//! Tests nodes and their transport on loopback, with real QUIC and real relays.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod congestion;
mod corpus;
mod dht;
mod node;
mod transport_wire;
