//! How a daemon helps others find agents: its registry, its DNS server and the upkeep of the DHT.
//!
//! The protocols are in the core. `absent/` stands in for the registry without its feature.

pub mod dht;
pub mod dns;
pub mod gossip_restore;
pub mod lan;
pub mod pointers;
pub mod public_address;
pub mod registry;
