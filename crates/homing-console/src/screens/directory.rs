//! The agents that every screen lists and counts: this one, its fleets' members and its peers.

use std::collections::BTreeMap;

use homing_api::directory::{AgentList, KnownAgent};
use homing_api::documents::{FleetMember, TrustEntry, TrustList};
use homing_api::fleets::Fleet;
use homing_api::peers::PeerSummary;
use homing_api::trust::TrustState;
use homing_api::words::{count, number};
use homing_api::{ApiError, operations as op};
use homing_types::{Name, NodeId};

use super::fleets;
use super::rosters::{self, Roster};
use crate::limits::{AGENTS_MAX, PAGE_ROWS};
use crate::ui::state::State;
use crate::visit::Visit;

/// What the daemon knows of memberships, grants and paths.
pub(super) struct Directory {
    pub(super) rosters: Vec<Roster>,
    pub(super) grants: BTreeMap<NodeId, TrustEntry>,
    known: BTreeMap<NodeId, KnownAgent>,
}

/// One agent, however many fleets it is in.
pub(super) struct Row<'d> {
    pub(super) agent: KnownAgent,
    pub(super) state: State,
    /// What this agent calls it, which can differ from its name in a fleet.
    pub(super) alias: Option<Name>,
    pub(super) memberships: Vec<(&'d Fleet, &'d FleetMember)>,
}

impl Directory {
    pub(super) async fn load(visit: &Visit) -> Result<Self, ApiError> {
        let rosters = rosters::load(visit).await?;
        let entries = visit.fetch::<TrustList>(op::TRUST).await?.entries;
        let related = entries.len() + rosters.iter().map(|it| it.members.len()).sum::<usize>();
        let mut known = BTreeMap::new();
        if related > 0 {
            // Strangers come last. The margin is for removed members that the daemon still caches.
            let path = format!("{}?limit={}", op::AGENTS, AGENTS_MAX.min(related + PAGE_ROWS));
            let agents = visit.fetch::<AgentList>(&path).await?.agents;
            known.extend(agents.into_iter().map(|agent| (agent.peer.node_id, agent)));
        }
        let grants = entries.into_iter().map(|entry| (entry.peer.node_id, entry)).collect();
        Ok(Self { rosters, grants, known })
    }

    /// Lists all agents, or the members of the fleet with this name or ID.
    pub(super) fn rows(&self, visit: &Visit, fleet: Option<&str>) -> Vec<Row<'_>> {
        let mut found = BTreeMap::new();
        let is_wanted = |it: &&Roster| fleet.is_none_or(|name| fleets::is_named(&it.fleet, name));
        for roster in self.rosters.iter().filter(is_wanted) {
            for member in &roster.members {
                let new = || (fleets::summary(member), Vec::new());
                found.entry(member.node_id).or_insert_with(new).1.push((&roster.fleet, member));
            }
        }
        if fleet.is_none() {
            let (name, address) = (visit.info.name.clone(), visit.info.address);
            let me = PeerSummary { name, address, node_id: visit.node_id() };
            let states = [TrustState::Mutual, TrustState::Expired];
            let peers = self.grants.values().filter(|entry| states.contains(&entry.trust.state));
            for peer in peers.map(|entry| entry.peer.clone()).chain([me]) {
                found.entry(peer.node_id).or_insert((peer, Vec::new()));
            }
        }
        found.into_values().map(|(peer, memberships)| self.row(visit, peer, memberships)).collect()
    }

    /// Describes an agent. What its fleets say comes first, because the daemon's list lags behind.
    fn row<'d>(
        &self,
        visit: &Visit,
        peer: PeerSummary,
        memberships: Vec<(&'d Fleet, &'d FleetMember)>,
    ) -> Row<'d> {
        let (known, grant) = (self.known.get(&peer.node_id), self.grants.get(&peer.node_id));
        let members = || memberships.iter().map(|(_, member)| *member);
        let mut agent = KnownAgent {
            peer,
            path: known.and_then(|known| known.path.clone()),
            online: known.is_some_and(|known| known.online),
            rtt_ms: known.and_then(|known| known.rtt_ms),
            trust: grant.map_or(TrustState::Mutual, |entry| entry.trust.state),
            fleets: members().map(|member| member.membership.fleet.clone()).collect(),
            services: known.map_or_default(|known| known.services.clone()),
            tags: known.map_or_default(|known| known.tags.clone()),
            software: known.and_then(|known| known.software.clone()),
            outdated: known.is_some_and(|known| known.outdated),
            last_seen: known.and_then(|known| known.last_seen),
        };

        if !memberships.is_empty() {
            agent.online = members().any(|member| member.online);
            agent.tags = members().flat_map(|member| member.membership.tags.clone()).collect();
            agent.tags.sort_unstable();
            agent.tags.dedup();
        }

        if agent.peer.node_id == visit.node_id() {
            agent.online = true;
            agent.services.clone_from(&visit.info.services);
            agent.software = Some(format!("homing {}", visit.info.version));
        }

        let has_expired = !memberships.is_empty() && members().all(FleetMember::has_dropped_out);
        let state = if has_expired { State::Expired } else { State::of_agent(visit, &agent) };
        Row { agent, state, alias: known.and_then(|known| known.peer.name.clone()), memberships }
    }
}

impl Row<'_> {
    /// Returns whether it is online; `None` if it has expired, and so is not counted.
    pub(super) fn online(&self) -> Option<bool> {
        (self.state != State::Expired).then_some(self.agent.online)
    }
}

/// Counts the agents that are online, and all that have not expired.
pub(super) fn online(rows: &[Row<'_>]) -> (usize, usize) {
    let counted = || rows.iter().filter_map(Row::online);
    (counted().filter(|online| *online).count(), counted().count())
}

/// Counts them in words, such as `3 of 4 agents online. 1 expired.`
pub(super) fn summary(rows: &[Row<'_>], noun: &str) -> String {
    let (online, all) = online(rows);
    let text = format!("{} of {} online.", number(online), count(all, noun));
    match rows.len() - all {
        0 => text,
        expired => format!("{text} {} expired.", number(expired)),
    }
}
