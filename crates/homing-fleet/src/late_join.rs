//! A join with a token that has expired, as far as the token knows.
//!
//! The fleet may have extended its invitation, or may hold a membership for this identity. So the
//! core gives the agent a provisional membership, and the fleet decides.

use std::time::Duration;

use homing_api::ApiError;
use homing_base::fleet::FleetId;
use homing_control::agent::AgentHandle;
use homing_control::problem::fleet as problem;
use homing_core::Command;
use homing_core::fleets::is_provisional;
use homing_core::io::FleetCommand;
use homing_home::home::Home;

use crate::routes::{self, Route};
use crate::view;

/// How long a join waits for the fleet, before it leaves the agent trying in the background.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long after the ledgers agree a confirmation may still be on its way.
const AFTERMATH: Duration = Duration::from_millis(750);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits for the fleet's word on a provisional membership. If it refuses, this undoes the join.
/// `is_refused` tells whether a relay has turned the agent away.
pub(crate) async fn settle(
    agent: &AgentHandle,
    home: &Home,
    id: FleetId,
    route: &Route,
    is_refused: &(dyn Fn() -> bool + Sync),
) -> Result<(), ApiError> {
    let mut deadline = agent.now().mono.after(PATIENCE);
    let has_route = !(route.relays.is_empty() && route.peers.is_empty());
    loop {
        let Some(fleet) = view::fetch(agent, id).await? else { return Ok(()) };
        let is_open = fleet.membership.as_ref().is_some_and(is_provisional);
        let Some(Err(error)) = fleet.validity.as_ref().filter(|_| is_open) else { return Ok(()) };
        let now = agent.now().mono;
        if fleet.synced > 0 {
            deadline = deadline.min(now.after(AFTERMATH));
        }
        if now < deadline && !is_refused() {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        if fleet.synced == 0 && has_route && !is_refused() {
            return Ok(());
        }
        if !fleet.administered {
            agent.command("the fleet", Command::Fleet(FleetCommand::Leave(id))).await?;
            routes::save(home, id, None)?;
        }
        return Err(problem::of_membership(agent.node_id, fleet.ledger.name(), error));
    }
}
