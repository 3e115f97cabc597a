//! Tests nodes and their transport on loopback, with real QUIC and real relays.

#![allow(deprecated, reason = "this uses the node as an embedder does")]
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod congestion;
mod corpus;
mod dht;
mod node;
mod transport_wire;
