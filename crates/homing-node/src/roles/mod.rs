//! The jobs of a running node. Each receives handles and its own settings, never the whole node.
//!
//! `absent/` has a stand-in for each role whose cargo feature can be left out.

#[cfg_attr(not(feature = "anchors"), path = "absent/anchoring.rs")]
pub mod anchoring;
#[cfg_attr(not(feature = "attestation"), path = "absent/attestation.rs")]
pub mod attestation;
pub(crate) mod attestation_file;
pub(crate) mod audit;
pub(crate) mod call_map;
pub(crate) mod capacity;
pub(crate) mod cards;
#[cfg_attr(not(feature = "console"), path = "absent/console.rs")]
pub(crate) mod console;
pub(crate) mod content;
pub(crate) mod database_watch;
pub(crate) mod declared;
pub(crate) mod descriptors;
pub(crate) mod dht;
pub(crate) mod dns;
pub(crate) mod drain;
pub(crate) mod exposure;
pub(crate) mod files;
pub mod fleet;
pub(crate) mod gateway;
pub(crate) mod gossip_restore;
pub(crate) mod key_watch;
pub(crate) mod message_state;
pub(crate) mod missing;
pub(crate) mod monitoring;
pub(crate) mod planner;
pub(crate) mod readiness;
pub(crate) mod reference_watch;
#[cfg_attr(not(feature = "registry"), path = "absent/registry.rs")]
pub(crate) mod registry;
pub(crate) mod rejections;
pub mod relay;
pub(crate) mod tag_messages;
pub(crate) mod tun;
