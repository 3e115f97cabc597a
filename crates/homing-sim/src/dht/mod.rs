//! Deterministic simulations of thousands of DHT nodes.
//!
//! One simulated world serves both the scenarios in `scenarios/dht` and [`crate::lab`]. It runs the
//! real [`homing_core::dht::Dht`], without connections, disks or the rest of the agent.

pub mod adversary;
mod attacks;
pub mod clusters;
pub mod fit;
mod losses;
pub(crate) mod machine;
pub mod oracle;
pub mod plot;
pub mod report;
mod run;
pub mod scenario;
pub mod sessions;
pub(crate) mod settings;
pub mod study;
pub mod topology;
mod trace;
pub(crate) mod traffic;
pub mod value;
pub(crate) mod world;

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod tests;

pub use report::Measurements;
pub use run::play;
pub use scenario::Scenario;
pub use study::{Study, StudyArgs, study};
