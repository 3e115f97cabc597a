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

pub mod audit;
pub mod build;
pub mod check;
pub mod clock;
pub mod converge;
pub mod dht;
pub mod dial;
pub mod disk;
pub mod error_log;
pub mod fault;
pub mod fleets;
pub mod gossip;
pub mod hostile;
pub mod lab;
pub mod link;
pub mod mailbox;
pub mod nat;
pub mod network;
pub mod random;
pub mod references;
mod resource_usage;
pub mod run;
pub mod scenario;
pub mod scenario_file;
pub mod shell;
mod span;
mod strategies;
pub mod stream;
pub mod swarm;
pub mod sweep;
pub mod trace;
mod wheel;
pub mod world;

pub use clock::WorldTime;
pub use fault::MovedState;
pub use nat::NatKind;
pub use random::Random;
pub use run::{AgentIx, RunIx};
pub use scenario::Scenario;
pub use swarm::{Outcome, run};
pub use world::{Canary, World};
