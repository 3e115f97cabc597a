//! Admits the members of certain fleets to a relay.
//!
//! The relay's own agent follows the ledgers of its clients' fleets, so it knows about removals.

use homing_base::fleet::{FleetError, FleetId, Ledger};
use homing_base::{NodeId, Now};
use homing_core::Agent;

use super::fleet_pass::FleetPass;
use crate::handles::agent::AgentHandle;

/// The fleets whose members may use a relay.
#[derive(Clone, Debug)]
pub(crate) struct FleetAccess {
    pub(crate) fleets: Vec<FleetId>,
    pub(crate) agent: AgentHandle,
}

impl FleetAccess {
    /// Checks a client. The denial lists the fleet IDs, which prompts members to send their proof.
    pub(super) async fn check(
        &self,
        client: NodeId,
        pass: Option<FleetPass>,
    ) -> Result<(), String> {
        let (now, fleets) = (self.agent.now(), self.fleets.clone());
        let pass = pass.filter(|FleetPass { membership, .. }| {
            membership.node_id() == client && fleets.contains(&membership.fleet())
        });
        let verdict = self.agent.query(move |agent| {
            // An agent that moved with only its key has no proof until it has connected.
            if fleets.iter().any(|fleet| agent.can_return(now, *fleet, client)) {
                return Some(Ok(()));
            }
            pass.map(|pass| verify(agent, now, pass))
        });
        let cause = match verdict.await.ok().flatten() {
            // Without the relay, a new member cannot reach the agent that counts invitation uses.
            Some(Ok(()) | Err(FleetError::Uncounted)) => return Ok(()),
            Some(Err(error)) => format!(" ({error})"),
            None => String::new(),
        };
        let ids: Vec<_> = self.fleets.iter().map(ToString::to_string).collect();
        Err(format!("this relay admits only members of fleet {}{cause}", ids.join(", ")))
    }
}

/// Returns why a relay has refused a proof of membership in this fleet, given its denial.
pub(crate) fn refusal(denial: &str, fleet: FleetId) -> Option<&str> {
    let (_, rest) = denial.split_once(&fleet.to_string())?;
    rest.split_once(" (")?.1.strip_suffix(')')
}

fn verify(agent: &Agent, now: Now, pass: FleetPass) -> Result<(), FleetError> {
    let FleetPass { membership, mut notices } = pass;
    let empty = || Ledger::new(membership.fleet(), membership.fleet_name().clone());
    let mut ledger = agent.fleet_ledger(membership.fleet()).cloned().unwrap_or_else(empty);
    notices.push(membership.notice().clone());
    ledger.merge(now.wall, notices);
    // A member that was away learns of an extension only through the relay.
    if ledger.can_return(now.wall, &membership) {
        return Ok(());
    }
    ledger.check(now.wall, &membership)
}
