//! The shell around one agent: transport, storage, roles and the local API.
//!
//! Start with [`node`] and [`builder`]; `docs/design/node.md` has the map. Only `driver.rs`
//! performs the core's outputs, and only `clock.rs` reads the time.

pub mod anchoring;
mod api;
pub mod attestation;
mod attestation_wait;
mod attestation_wire;
mod audit;
pub mod audit_error;
pub mod builder;
mod cards;
pub mod child;
pub mod clock;
pub mod config;
mod console_role;
mod content;
pub mod daemon;
mod database_watch;
mod descriptors;
mod dht_choice;
mod dht_setting;
mod dht_watch;
mod dialer;
pub mod disk;
mod dns;
mod driver;
mod events;
mod exposure;
mod files;
pub mod fleet;
mod gateway_role;
mod gossip_restore;
mod handle;
pub mod health;
mod history;
pub mod home;
pub mod identity_file;
pub mod key_format;
mod local;
pub mod logs;
#[doc(hidden)]
pub mod mcp;
mod member_cache;
mod message_state;
mod metrics_endpoint;
pub mod node;
mod operations;
mod own_record;
mod paths;
mod planner;
pub mod preflight;
pub mod printable;
mod problem;
mod reference_watch;
mod registry_role;
pub mod relay;
mod relay_role;
pub mod reset;
pub mod service_list;
pub mod shares;
pub mod spelling;
mod start_error;
pub mod store;
pub mod streams;
pub mod systemd;
mod task;
pub mod text_file;
mod ticket_relays;
pub mod transport;
mod tun;

pub use builder::{Builder, StartError};
pub use exposure::HeldExposure;
pub use node::Node;
pub use streams::{Listener, Stream};

/// The OpenAPI document of the local API.
pub static OPENAPI: &str = include_str!("../../../spec/openapi/local.json");
/// This program's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
