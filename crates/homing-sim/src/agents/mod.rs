//! Simulations of complete agents with their links, NATs, disks and clocks.

mod audit;
mod build;
mod calls;
mod check;
mod clock;
mod converge;
mod dial;
mod disk;
mod driver;
mod error_log;
mod fault;
mod fleet;
mod hostile;
pub mod link;
mod mailbox;
mod mesh;
mod nat;
mod network;
pub mod outage;
mod run;
mod scenario;
mod shell;
mod stream;
pub mod swarm;
pub mod sweep;
mod theft;
mod workload;

pub use calls::CallCounts;
pub use fault::MovedState;
pub use mesh::{Canary, Mesh};
pub use nat::NatKind;
pub use run::{AgentIx, RunIx};
pub use scenario::{FleetScenario, Scenario, Workload};
pub use swarm::{Outcome, run};
