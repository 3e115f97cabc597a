//! The shell around one agent: transport, storage, roles and the local API.
//!
//! Start with [`node`] and [`builder`]. Each folder is a layer that imports only from those below
//! it, and `docs/design/node.md` has the map. The public modules are re-exported here, so their
//! paths do not depend on the layers.
//!
//! The default features `anchors`, `attestation`, `console` and `registry` can be left out. The
//! settings and operations that need one are then refused.

// The lower layers keep what only an optional role uses.
#![cfg_attr(
    not(all(
        feature = "anchors",
        feature = "attestation",
        feature = "console",
        feature = "registry"
    )),
    allow(dead_code)
)]

mod composers;
mod front_ends;
mod handles;
mod primitives;
mod resources;
mod roles;

pub use composers::node::Node;
pub use composers::{node, preflight};
pub use front_ends::builder::{Builder, StartError};
#[doc(hidden)]
pub use front_ends::fuzzing;
pub use front_ends::{builder, daemon};
pub use handles::streams::{Listener, Stream};
pub use handles::{service_list, streams};
pub use primitives::{child, clock, disk, printable, reset, shares, spelling, text_file};
#[doc(hidden)]
pub use primitives::{jsonc, mcp};
pub use resources::calls::{proof as call_proof, query as call_query};
pub use resources::{
    config, health, home, identity_file, key_format, logs, store, systemd, transport,
};
pub use roles::audit::error as audit_error;
pub use roles::audit::history::gather as audit_history;
pub use roles::exposure::HeldExposure;
pub use roles::{anchoring, attestation, fleet, relay};

/// The OpenAPI document of the local API.
pub static OPENAPI: &str = include_str!("../../../spec/openapi/local.json");
/// This program's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
