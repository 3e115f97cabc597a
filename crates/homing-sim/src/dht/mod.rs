//! Deterministic simulations of thousands of DHT nodes.
//!
//! One simulated world serves both the scenarios in `scenarios/dht` and [`crate::lab`]. It runs the
//! real [`homing_core::dht::Dht`], without connections, disks or the rest of the agent.

pub mod adversary;
#[cfg(feature = "scenarios")]
mod attacks;
pub mod clusters;
pub mod fit;
#[cfg(feature = "scenarios")]
mod losses;
pub(crate) mod machine;
pub mod oracle;
pub mod plot;
pub mod report;
#[cfg(feature = "scenarios")]
mod run;
#[cfg(feature = "scenarios")]
pub mod scenario;
pub mod sessions;
pub(crate) mod settings;
#[cfg(feature = "scenarios")]
pub mod study;
pub mod topology;
mod trace;
pub(crate) mod traffic;
pub mod value;
pub(crate) mod world;

pub use report::Measurements;
#[cfg(feature = "scenarios")]
pub use run::play;
#[cfg(feature = "scenarios")]
pub use scenario::Scenario;
#[cfg(feature = "scenarios")]
pub use study::{Study, StudyArgs, study};
