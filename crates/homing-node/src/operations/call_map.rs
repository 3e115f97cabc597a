//! The map of who calls whom.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::call_map::{CallMap, CallMapQuery, MapAgent};
use homing_api::{ApiError, Code};
use homing_core::access::{Basis, Relation};
use homing_core::io::FleetView;
use homing_core::view::PeerView;
use homing_fleet::Keyring;
use homing_monitoring::call_map::limits::{WINDOW_DEFAULT, WINDOW_MAX};
use homing_monitoring::call_map::{Member, Plan, permission};
use homing_types::Scope;

use crate::node::Node;

/// The obstacle of a borrower, a lender, or a peer outside the map's fleet. It is in the plan so
/// that its calls bear its name, but it owes no summary and no rule could make it give one.
const OUTSIDER: &str = "outsider";

impl Node {
    /// Gathers who calls whom, from the members of a fleet or else from the trusted peers.
    ///
    /// # Errors
    /// `usage` for an invalid window, or if this agent has several fleets and none is named.
    pub async fn call_map(&self, query: &CallMapQuery) -> Result<CallMap, ApiError> {
        let window = query.window_s.map_or(WINDOW_DEFAULT, Duration::from_secs);
        if window.is_zero() || window > WINDOW_MAX {
            let message = "the window must be at least a second and at most a day";
            return Err(ApiError::new(Code::Usage, message));
        }
        let now = self.now();
        let has_fleet = self.query(move |agent| !agent.fleets(now).is_empty()).await?;
        let fleet = match has_fleet || query.fleet.is_some() {
            true => Some(self.fleet(query.fleet.as_deref()).await?),
            false => None,
        };
        let id = fleet.as_ref().map(|fleet| fleet.ledger.id());
        let is_quick = query.quick == Some(true);
        let mut map = self.shared.call_maps.map(id, window, is_quick, self.map_plan(fleet)).await?;
        map.missing.retain(|missing| missing.reason != OUTSIDER);
        Ok(map)
    }

    /// Lists the agents of a map. Those that would refuse are not dialled.
    async fn map_plan(&self, fleet: Option<FleetView>) -> Result<Plan, ApiError> {
        let (now, me) = (self.now(), self.node_id());
        let has_fleet = fleet.is_some();

        let peers = self.query(move |agent| {
            let member = |peer: PeerView| {
                let basis = agent.access(now, peer.node_id).outgoing(&permission()).basis;
                let is_named =
                    matches!(basis, Basis::Grant(Scope::Only(all)) if all.contains(&permission()));
                let is_share = peer.trust.ours.as_ref().is_some_and(|ours| ours.is_share());
                let obstacle = if has_fleet || is_share { OUTSIDER } else { "denied" };
                let name = peer.alias.or(peer.name).map(|name| name.to_string());
                let agent = MapAgent { node_id: peer.node_id, name, tags: Vec::new() };
                (peer.node_id, Member { agent, obstacle: (!is_named).then_some(obstacle) })
            };
            let peers = agent.peers(now).into_iter();
            peers.filter(|peer| peer.trust.relation == Relation::Pairwise).map(member).collect()
        });
        let mut members: BTreeMap<_, _> = peers.await?;

        let name = self.myself().name.map(|name| name.to_string());
        let agent = MapAgent { node_id: me, name, tags: Vec::new() };
        members.insert(me, Member { agent, obstacle: None });
        let Some(fleet) = fleet else {
            return Ok(Plan { members: members.into_values().collect(), proof: None });
        };

        // With proof of a key that can sign the policy, this agent needs no rule to ask a member.
        let proof = Keyring::of(self.home()).prove_key(now.wall, &fleet.ledger, me);
        for entry in self.roster(&fleet).await? {
            let (theirs, node_id) = (&entry.membership, entry.membership.node_id());
            let is_allowed = proof.is_some()
                || members.get(&node_id).is_some_and(|peer| peer.obstacle.is_none())
                || fleet.membership.as_ref().is_some_and(|ours| {
                    fleet.ledger.decide(ours.party(), theirs.party(), &permission()).allowed
                });
            let obstacle = match (entry.presence.online, is_allowed) {
                (false, _) => Some("offline"),
                (true, false) => Some("denied"),
                (true, true) => None,
            };
            let name = theirs.name.as_ref().map(ToString::to_string);
            let tags = theirs.tags.iter().map(ToString::to_string).collect();
            members.insert(node_id, Member { agent: MapAgent { node_id, name, tags }, obstacle });
        }

        Ok(Plan { members: members.into_values().collect(), proof })
    }
}
