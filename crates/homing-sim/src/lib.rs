//! Deterministic simulations that run the real core over simulated networks, disks and clocks.
//!
//! ```text
//! seed ─► swarm / scenario ─► World { network, links, runs (homing_core::Agent), disks } ─► Outcome
//!                                     │ every input and output
//!                                     └─► trace hash, checkers
//! ```
//! Start with [`world`] and [`swarm`] for complete agents. [`dht`], [`gossip`] and [`references`]
//! simulate individual protocols at a larger scale, and [`lab`] backs `homing lab`. The same seed
//! always gives the same result.

#![cfg_attr(not(feature = "scenarios"), allow(dead_code, reason = "the lab uses only a part"))]

#[cfg(feature = "scenarios")]
mod agents;
pub mod dht;
pub mod fleets;
#[cfg(feature = "scenarios")]
pub mod gossip;
pub mod lab;
pub mod random;
pub mod references;
mod resource_usage;
pub mod scenario_file;
mod span;
mod strategies;
mod wheel;

#[cfg(feature = "scenarios")]
pub use agents::*;
pub use random::Random;
