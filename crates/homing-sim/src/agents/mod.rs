//! Simulations of complete agents with their links, NATs, disks and clocks.

pub mod audit;
pub mod build;
pub mod check;
pub mod clock;
pub mod converge;
pub mod dial;
pub mod disk;
pub mod error_log;
pub mod fault;
pub mod hostile;
pub mod link;
pub mod mailbox;
pub mod mesh;
pub mod nat;
pub mod network;
pub mod run;
pub mod scenario;
pub mod shell;
pub mod stream;
pub mod swarm;
pub mod sweep;

pub use fault::MovedState;
pub use mesh::{Canary, Mesh};
pub use nat::NatKind;
pub use run::{AgentIx, RunIx};
pub use scenario::Scenario;
pub use swarm::{Outcome, run};
