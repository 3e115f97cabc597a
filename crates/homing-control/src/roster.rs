//! Collects the pages of a fleet's member list.

use homing_api::ApiError;
use homing_core::io::{FleetCommand, Roster, RosterEntry};
use homing_core::{Answer, Command};
use homing_os::boxed;
use homing_types::NodeId;
use homing_types::fleet::FleetId;

use crate::agent::{AgentHandle, expect_answer};

/// The most members listed, which keeps a response below the API's size limit.
pub const MEMBERS_MAX: usize = 16_384;

/// Returns the members, and whether other nodes answered for every page up to the last.
#[boxed]
pub async fn all(
    agent: &AgentHandle,
    fleet: FleetId,
) -> Result<(Vec<RosterEntry>, bool), ApiError> {
    let (mut entries, mut after, mut answered) = (Vec::new(), None, true);
    for _ in 0..MEMBERS_MAX {
        let page = page(agent, fleet, after).await?;
        entries.extend(page.entries);
        answered &= page.sources > 0;
        if page.next <= after {
            return Ok((entries, answered));
        }
        if entries.len() >= MEMBERS_MAX {
            break;
        }
        after = page.next;
    }
    Ok((entries, false))
}

/// Fetches one page of a fleet's roster, starting after the member `after`.
#[boxed]
pub async fn page(
    agent: &AgentHandle,
    fleet: FleetId,
    after: Option<NodeId>,
) -> Result<Roster, ApiError> {
    let command = Command::Fleet(FleetCommand::Roster { fleet, after });
    expect_answer!(Answer::Roster(page) = agent.command("the fleet", command).await?);
    Ok(*page)
}
