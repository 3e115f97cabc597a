//! Lets a caller tell a slow member from one that has stopped, by asking its relay.
//!
//! ```text
//! caller ──Suspect──► relay ──probe──► member
//!        ◄──Holder───       only if the member does not run, stops or starts
//! ```

use std::collections::BTreeMap;

use homing_types::fleet::FleetId;
use homing_types::rate::Bucket;
use homing_types::{Mono, NodeId, Now};

use super::Fleets;
use super::limits::{MEMBERS_MAX, SUSPECTS, SUSPICION_KEPT};
use super::wire::Exchange;
use crate::message::LookupKey;

/// The suspicions that this node sends and receives.
pub(super) struct Suspects {
    budget: Bucket,
    /// When each member was last suspected by each caller.
    heard: BTreeMap<(NodeId, NodeId), Mono>,
}

impl Suspects {
    pub(super) fn new(now: Mono) -> Self {
        Self { budget: SUSPECTS.bucket(now), heard: BTreeMap::new() }
    }

    pub(super) fn sweep(&mut self, now: Mono) {
        self.heard.retain(|_, at| now.since(*at) < SUSPICION_KEPT);
    }
}

impl Fleets {
    /// Has a member checked that is slow to answer. Returns `false` if that has to wait, because
    /// the relay would drop the message. `is_awaited` says that a command depends on the result.
    pub fn suspect(&mut self, now: Now, node: NodeId, is_awaited: bool) -> bool {
        if !self.suspects.budget.take(now.mono) {
            return false;
        }

        let believed = self.believed_running_in(node);
        let known = self.involved().filter(|(_, fleet)| fleet.directory.member(node).is_some());
        for id in known.map(|(id, _)| id).collect::<Vec<_>>() {
            let is_believed = believed.contains(&id);
            if is_believed && self.public {
                self.on_suspect(now, self.me, id, node);
            } else if is_believed && self.judges_alone(now, id) {
                self.doubt(node);
            }

            for seed in self.informed_seeds(id).collect::<Vec<_>>() {
                // The relay's silence confirms only what it has said before.
                let asks = is_awaited
                    && !self.is_reported_running(id, node)
                    && self.suspects.budget.take(now.mono);
                if asks {
                    self.send(seed, id, Exchange::Find(u64::MAX, LookupKey::NodeId(node)));
                }
                if asks || is_believed {
                    self.send(seed, id, Exchange::Suspect(node));
                }
            }
        }

        true
    }

    /// Returns whether a relay has said that a member runs, and would take that back if the member
    /// were suspected and did not answer.
    pub(crate) fn is_vouched_for(&self, node: NodeId) -> bool {
        self.involved().any(|(id, fleet)| {
            fleet.settles_at.is_none()
                && self.is_reported_running(id, node)
                && self.has_informed_seed(id)
        })
    }

    /// Returns whether a relay has said that a member does not run.
    pub(crate) fn is_reported_stopped(&self, node: NodeId) -> bool {
        self.involved().any(|(id, _)| self.reported_running(id, node) == Some(false))
    }

    /// Returns whether a linked member was suspected and has not answered.
    pub(crate) fn is_silent(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.is_silent)
    }

    fn is_reported_running(&self, id: FleetId, node: NodeId) -> bool {
        self.reported_running(id, node) == Some(true)
    }

    fn reported_running(&self, id: FleetId, node: NodeId) -> Option<bool> {
        Some(self.fleets[&id].directory.member(node)?.reported.as_ref()?.running)
    }

    /// Probes a member, or has the carrier with its link do so.
    pub(super) fn on_suspect(&mut self, now: Now, from: NodeId, id: FleetId, node: NodeId) {
        let fleet = &self.fleets[&id];
        let Some(member) = fleet.directory.member(node).filter(|_| self.public) else { return };
        if fleet.peerings.contains_key(&from) {
            return self.doubt(node);
        }
        if fleet.directory.valid(now.wall, from).is_none() {
            return;
        }
        if self.suspects.heard.len() < MEMBERS_MAX {
            self.suspects.heard.insert((node, from), now.mono);
        }
        if !member.status.running {
            // The caller has missed the news.
            return self.send_status(now, from, id, node);
        }
        let carriers = fleet.carriers_of(node).filter(|carrier| self.has_greeted(*carrier));
        for carrier in carriers.collect::<Vec<_>>() {
            if self.suspects.budget.take(now.mono) {
                self.send(carrier, id, Exchange::Suspect(node));
            }
        }
        self.doubt(node);
    }

    /// Lists the callers that have lately suspected a member.
    pub(crate) fn suspecters(&self, now: Mono, node: NodeId) -> impl Iterator<Item = NodeId> {
        let all = self.suspects.heard.range((node, NodeId([0; 32]))..=(node, NodeId([0xff; 32])));
        all.filter(move |(_, at)| now.since(**at) < SUSPICION_KEPT).map(|((_, caller), _)| *caller)
    }

    /// Tells those callers that the member has stopped, or runs again.
    pub(super) fn tell_suspecters(&mut self, now: Now, id: FleetId, node: NodeId) {
        let callers = self.suspecters(now.mono, node).filter(|caller| self.follows(*caller, id));
        for caller in callers.collect::<Vec<_>>() {
            self.send_status(now, caller, id, node);
        }
    }

    fn send_status(&mut self, now: Now, to: NodeId, id: FleetId, node: NodeId) {
        for listing in self.status_and_holder(now, id, node) {
            self.send(to, id, Exchange::Holder(Box::new(listing)));
        }
    }
}
