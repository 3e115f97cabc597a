//! A join with a token that has expired, as far as the token knows.
//!
//! The fleet may have extended its invitation, or may hold a membership for this identity. So the
//! core gives the agent a provisional membership, and the fleet decides.

use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_control::problem::fleet as problem;
use homing_core::Command;
use homing_core::fleets::is_provisional;
use homing_core::io::{FleetCommand, FleetView};
use homing_home::home::Home;
use homing_types::fleet::{FleetError, FleetId};

use crate::routes::{self, Route};
use crate::view;

/// How long a join waits for the fleet, before it leaves the agent trying in the background.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long after the ledgers agree a confirmation may still be on its way.
const AFTERMATH: Duration = Duration::from_millis(750);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What becomes of a join when the wait for the fleet is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The fleet has taken it up, or may still do so.
    Stands,
    /// It fails, but the agent goes on following the fleet that it administers.
    Refused,
    /// It fails, and the agent leaves the fleet.
    Undone,
}

/// Decides on a join. `is_reachable` tells whether a fleet that has not answered could do so later.
pub(crate) fn outcome(fleet: &FleetView, is_reachable: bool) -> Outcome {
    let is_open = fleet.synced == 0 || view::is_waiting(fleet);
    if provisional_error(fleet).is_none() || (is_open && is_reachable) {
        Outcome::Stands
    } else if fleet.administered {
        Outcome::Refused
    } else {
        Outcome::Undone
    }
}

/// Returns why the agent's membership is invalid, if it is a provisional one.
fn provisional_error(fleet: &FleetView) -> Option<&FleetError> {
    let error = fleet.validity.as_ref()?.as_ref().err();
    error.filter(|_| fleet.membership.as_ref().is_some_and(is_provisional))
}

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
        let Some(error) = provisional_error(&fleet) else { return Ok(()) };
        let now = agent.now().mono;
        if fleet.synced > 0 && !view::is_waiting(&fleet) {
            deadline = deadline.min(now.after(AFTERMATH));
        }
        if now < deadline && !is_refused() {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let outcome = outcome(&fleet, has_route && !is_refused());
        if outcome == Outcome::Stands {
            return Ok(());
        }
        if outcome == Outcome::Undone {
            agent.command("the fleet", Command::Fleet(FleetCommand::Leave(id))).await?;
            routes::save(home, id, None)?;
        }
        return Err(problem::of_membership(agent.node_id, fleet.ledger.name(), error));
    }
}
