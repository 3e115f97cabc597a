//! Simulates a fleet with turnover and hostile members, using the daemon's fleet protocol.
//!
//! Every node runs [`homing_core::fleets::Fleets`] with real signatures and encoded messages. Links
//! are lossless and instant, and each member's record is handed to all relays in place of gossip.
//! The figures therefore cover the fleet protocol, not links, gossip or the DHT.

mod attacks;
mod fleet;
mod network;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde::Serialize;

pub use attacks::Attack;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Scenario {
    /// The number of concurrent members, at least ten.
    pub members: usize,
    /// The share of the members that is replaced per hour.
    pub turnover: f64,
    /// The share of the members that attack the others, at most one half.
    pub hostile: f64,
    /// The simulated time, which must be less than half of a membership's lifetime.
    pub minutes: u32,
    /// The seed for keys and choices.
    pub seed: u64,
}

/// The results of a run. Figures per member are means.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Report {
    /// The number of concurrent members.
    pub members: usize,
    /// The number of relays that carry the fleet.
    pub relays: usize,
    /// Members that joined by token, including replacements.
    pub joins: u64,
    /// Calls from one honest member to another by name.
    pub calls: u64,
    /// Calls that did not reach the name's holder or got the wrong verdict.
    pub calls_failed: u64,
    /// Members that were removed.
    pub removals: u64,
    /// Members whose final ledger differs from the administrator's.
    pub ledgers_behind: usize,
    /// The outcome of each kind of attack.
    pub attacks: BTreeMap<Attack, Attempts>,
    /// Bytes that a member sends and receives per hour, after the initial joins.
    pub traffic_bytes_per_member_hour: u64,
    /// The encoded size of a member's notices and memberships, which it keeps in memory and on disk.
    pub state_bytes_per_member: usize,
    /// The largest such size for any member.
    pub state_bytes_max: usize,
    /// The corresponding size for a relay, which stores every membership.
    pub state_bytes_per_relay: usize,
    /// A member's memory for the fleet, as estimated by [`homing_core::fleets::Fleets::memory_bytes`].
    pub memory_bytes_per_member: usize,
}

/// The counts for one kind of attack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Attempts {
    /// The number of attempts.
    pub tried: u64,
    /// The number of attempts that a member or relay accepted.
    pub accepted: u64,
}

/// Runs a scenario and reports the fraction completed to `progress`, which can cancel the run.
pub fn run(scenario: Scenario, progress: &mut dyn FnMut(f64) -> ControlFlow<()>) -> Option<Report> {
    let mut fleet = fleet::Fleet::new(scenario);
    for slot in 0..scenario.members {
        fleet.start_member(slot);
        progress(0.3 * slot as f64 / scenario.members as f64).continue_value()?;
    }
    fleet.network.member_bytes = 0;
    let seconds = scenario.minutes * 60;
    for second in 0..seconds {
        fleet.step(second);
        progress(0.3 + 0.7 * f64::from(second) / f64::from(seconds)).continue_value()?;
    }
    Some(fleet.finish())
}
