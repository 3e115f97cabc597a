//! End-to-end tests with real daemons on loopback. They share one binary so that they link once and
//! run concurrently.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod a2a;
mod agents;
mod anchor;
mod attestation;
mod audit;
mod cards;
mod chain;
mod content;
mod dht;
mod disks;
mod dns;
mod evidence;
mod expose;
mod fleet;
mod forward;
mod gateway;
mod gossip;
mod homes;
mod keys;
mod mcp;
mod mcp_transports;
mod messages;
mod moves;
#[path = "../../../homing-registry/tests/storage/postgres_cluster.rs"]
mod postgres_cluster;
mod python;
mod references;
mod registry;
mod service;
mod settings;
mod start;
mod stream_failures;
#[path = "../support/mod.rs"]
mod support;
mod swtpm;
mod tampering;
mod terminal;
mod transfers;
mod trust;
mod witness;
