//! The jobs of a running node. Each receives handles and its own settings, never the whole node.

pub mod anchoring;
pub mod attestation;
pub(crate) mod audit;
pub(crate) mod cards;
pub(crate) mod console;
pub(crate) mod content;
pub(crate) mod database_watch;
pub(crate) mod descriptors;
pub(crate) mod dht;
pub(crate) mod dns;
pub(crate) mod exposure;
pub(crate) mod files;
pub mod fleet;
pub(crate) mod gateway;
pub(crate) mod gossip_restore;
pub(crate) mod message_state;
pub(crate) mod planner;
pub(crate) mod reference_watch;
pub(crate) mod registry;
pub mod relay;
pub(crate) mod tun;
