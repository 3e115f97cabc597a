//! Commands and queries to a running agent, and its events and failures as users see them.
//!
//! Start with [`agent::AgentHandle`]. The driver at its other end is in `homing-node`.

pub mod agent;
pub mod decisions;
pub mod events;
pub mod key_watch;
mod meanings;
pub mod memberships;
pub mod network_health;
pub mod own_record;
pub mod problem;
pub mod reference_watch;
pub mod roster;
