//! Runs one agent: the builder, the driver of the core, and the local API.
//!
//! Start with [`node`] and [`builder`]. The transport, the store and the roles are internal crates,
//! and `docs/design/node.md` has their map.

mod api;
pub mod builder;
mod capacity;
mod cards;
mod console;
pub mod daemon;
mod declared;
mod driver;
pub mod forwards;
pub mod fuzzing;
pub mod local_listener;
mod metrics_endpoint;
pub mod node;
mod operations;
mod planner;
pub mod preflight;
mod requirements;
mod restrictions;
mod search_index;
mod services;
mod start_error;
mod supervisor;
mod wiring;

pub use builder::{Builder, StartError};
pub use homing_expose::exposure::HeldExposure;
pub use homing_streams::streams::{Listener, Stream};
pub use node::Node;

/// The OpenAPI document of the local API.
pub static OPENAPI: &str = include_str!("../../../spec/openapi/local.json");
/// This program's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
