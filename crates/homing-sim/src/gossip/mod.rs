//! Deterministic simulations of [`homing_gossip::Gossip`] over fixed topologies.
//!
//! ```text
//! scenarios/gossip/NAME.toml ─► Scenario ─► Network (graph, latency, loss, adversaries) ─► Measured
//! ```

mod graph;
mod network;
mod record;
pub mod report;
mod run;
mod scenario;

pub use report::Measurements;
pub use run::play;
pub use scenario::Scenario;
