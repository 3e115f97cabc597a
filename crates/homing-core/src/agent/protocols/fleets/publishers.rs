//! Chooses the members that a subscriber stays connected to, since any of them may publish.
//!
//! A member that cannot be reached is *lost*, and gives its place to the next. An ephemeral one is not
//! dialled again until it signs a record or calls, which a publisher does after an outage.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{Mono, NodeId, Service};

use super::{FleetState, is_vouched_for};
use crate::agent::access::built_in;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::fleets::limits::{MAIL_LINKS_MAX, MEMBERS_CACHED_MAX, PUBLISHER_PATIENCE};
use crate::links::redial::Goal;

/// The members whose topics this agent may read, if it subscribes to any.
#[derive(Default)]
pub(super) struct Publishers {
    chosen: BTreeSet<NodeId>,
    /// Whether they were chosen for a subscriber, and nothing has changed since.
    pub is_current: bool,
    /// Since when the dials of a chosen member have failed.
    failing: BTreeMap<NodeId, Mono>,
    lost: BTreeSet<NodeId>,
}

impl Publishers {
    pub(super) fn is_chosen(&self, peer: NodeId) -> bool {
        self.chosen.contains(&peer)
    }
}

impl Context<'_, FleetState> {
    /// Notices that a publisher is lost, or may be back.
    pub(super) fn follow_publishers(&mut self, change: &Change) {
        match change {
            Change::GoalChanged(peer) if self.fleets.publishers.is_chosen(*peer) => {
                self.judge_publisher(*peer);
            }
            // It may have been this agent that was cut off.
            Change::LinkUp { peer, .. } if self.dialer.is_seed(*peer) => {
                let publishers = &mut self.own().publishers;
                publishers.failing.clear();
                publishers.lost.clear();
                publishers.is_current = false;
            }
            Change::LinkUp { peer, .. } => self.restore_publisher(*peer),
            Change::MembershipsSeen(record) | Change::RecordAccepted { record, .. } => {
                self.restore_publisher(record.node_id());
            }
            _ => {}
        }
    }

    fn judge_publisher(&mut self, peer: NodeId) {
        let now = self.now.mono;
        let goal = self.dialer.goals.get(&Goal::Peer(peer));
        let has_failed = goal.is_some_and(|goal| goal.failures() > 0)
            && !self.connections.links.is_connected(peer);
        // Without a relay, nothing would tell of its return.
        let has_relay = self.dialer.seed_peers().any(|seed| self.connections.is_public(seed));
        if has_failed && has_relay && !is_vouched_for(self, peer) {
            let Publishers { failing, lost, is_current, .. } = &mut self.own().publishers;
            let since = *failing.entry(peer).or_insert(now);
            if now.since(since) >= PUBLISHER_PATIENCE && lost.insert(peer) {
                *is_current = false;
            }
        }
    }

    fn restore_publisher(&mut self, peer: NodeId) {
        let publishers = &mut self.own().publishers;
        publishers.failing.remove(&peer);
        if publishers.lost.remove(&peer) {
            publishers.is_current = false;
            self.emit(Change::NeedChanged(peer));
        }
    }

    /// Brings the choice up to date, and returns the members that have entered or left it.
    pub(super) fn review_publishers(&mut self) -> BTreeSet<NodeId> {
        if self.mail.machine.subscriptions().is_empty() {
            return std::mem::take(&mut self.own().publishers).chosen;
        }
        if self.fleets.publishers.is_current {
            return BTreeSet::new();
        }
        let chosen = self.choose_publishers();
        let FleetState { publishers, machine, .. } = self.own();
        let changed = &chosen ^ &publishers.chosen;
        publishers.failing.retain(|peer, _| chosen.contains(peer));
        publishers.lost.retain(|peer| machine.claims_of(*peer).next().is_some());
        publishers.chosen = chosen;
        publishers.is_current = true;
        changed
    }

    fn choose_publishers(&self) -> BTreeSet<NodeId> {
        let FleetState { machine, publishers, .. } = &self.fleets;
        let topic = built_in(Service::TOPIC);
        let may_subscribe =
            |peer: &NodeId| self.access(self.now, *peer).outgoing(&topic).is_permitted();
        let mut chosen = BTreeSet::new();
        for id in machine.ids(None) {
            let known = || machine.successors(self.now, id);
            let present = known().filter(|peer| !publishers.lost.contains(peer));
            let away = known()
                .filter(|peer| publishers.lost.contains(peer) && !machine.is_ephemeral(*peer));
            let candidates = present.chain(away).take(MEMBERS_CACHED_MAX);
            chosen.extend(candidates.filter(may_subscribe).take(MAIL_LINKS_MAX));
        }
        chosen
    }
}
