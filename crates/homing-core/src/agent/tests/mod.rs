//! Tests of several agents connected in memory.

mod approvals;
mod attestation;
mod availability;
mod cards;
mod dht;
mod fleets;
mod gossip;
mod handshakes;
mod instances;
mod keys;
mod links;
mod lookups;
mod overload;
mod ports;
mod shares;
mod world;
