//! Deterministic simulations of [`homing_core::gossip::Gossip`] over fixed topologies.
//!
//! ```text
//! scenarios/gossip/NAME.toml ─► Scenario ─► World (graph, latency, loss, adversaries) ─► Measured
//! ```

pub mod graph;
pub mod record;
pub mod report;
mod run;
pub mod scenario;
pub mod world;

pub use report::Measurements;
pub use run::play;
pub use scenario::Scenario;
pub use world::World;
