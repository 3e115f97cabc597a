//! Deterministic simulations of thousands of DHT nodes.
//!
//! One simulated network serves both the scenarios in `scenarios/dht` and [`crate::lab`]. It runs the
//! real [`homing_dht::Dht`], without connections, disks or the rest of the agent.

pub(crate) mod adversary;
#[cfg(feature = "scenarios")]
mod attacks;
pub mod clusters;
#[cfg(feature = "scenarios")]
mod losses;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod oracle;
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
pub mod value;

pub use report::Measurements;
#[cfg(feature = "scenarios")]
pub use run::play;
#[cfg(feature = "scenarios")]
pub use scenario::Scenario;
#[cfg(feature = "scenarios")]
pub use study::{Study, StudyArgs, study};
