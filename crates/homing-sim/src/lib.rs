//! Deterministic simulations that run the real core over simulated networks, disks and clocks.
//!
//! ```text
//! seed ─► World (clock, events, wakeups, randomness) ◄─► Model (nodes, network) ─► results
//! ```
//! Start with `world`, in which every model runs. `Mesh` and `swarm` simulate complete agents,
//! as pairs or as a fleet at work. [`dht`], `gossip`, [`references`] and [`fleets`] simulate single
//! protocols at a larger scale, and [`lab`] backs `homing lab`. The same seed always gives the same
//! result.

#![cfg_attr(not(feature = "scenarios"), allow(dead_code, reason = "the lab uses only a part"))]

#[cfg(feature = "scenarios")]
mod agents;
mod defaults;
pub mod dht;
pub mod fleets;
#[cfg(feature = "scenarios")]
pub mod gossip;
pub mod lab;
pub mod references;
mod resource_usage;
pub mod scenario_file;
mod span;
mod statistics;
mod strategies;
mod world;

#[cfg(feature = "scenarios")]
pub use agents::*;
