//! Notices members that do not answer, so that their names and calls pass to others within 2 s.
//!
//! ```text
//! caller: a dial or a probe is unanswered ──Suspect──► relay: doubts its link ──silent──► offline
//! ```
//! A node also doubts its own link to a member that its relay reports as offline.

use std::collections::BTreeMap;
use std::mem::take;

use homing_base::{Mono, NodeId};

use super::FleetState;
use super::lookups::awaits_seed;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::fleets::limits::{DOUBT_POLL, DOUBT_TIMEOUT, GIVE_UP_AFTER, SUSPECT_AFTER};
use crate::links::redial::Goal;

/// The members that this agent is waiting to hear from.
#[derive(Default)]
pub(super) struct Silence {
    /// The contacts with an unanswered dial or probe.
    waits: BTreeMap<NodeId, Wait>,
    /// The linked peers that may have stopped, and since when.
    doubts: BTreeMap<NodeId, Mono>,
    next_poll: Option<Mono>,
}

#[derive(Clone, Copy)]
struct Wait {
    since: Mono,
    is_suspected: bool,
}

impl Wait {
    fn since(since: Mono) -> Self {
        Self { since, is_suspected: false }
    }
}

impl Silence {
    pub(super) fn is_in_doubt(&self, peer: NodeId) -> bool {
        self.doubts.contains_key(&peer)
    }

    pub(super) fn deadline(&self, now: Mono) -> Option<Mono> {
        let waits = self.waits.values().filter_map(|wait| {
            if wait.is_suspected {
                Some(wait.since.after(GIVE_UP_AFTER)).filter(|at| *at > now)
            } else {
                Some(wait.since.after(SUSPECT_AFTER))
            }
        });
        waits.chain(self.next_poll).min()
    }
}

impl Context<'_, FleetState> {
    /// Starts to wait for a link that a command needs. A wait that is long over starts again.
    pub(super) fn expect_link(&mut self, peer: NodeId) {
        let now = self.now.mono;
        if self.fleets.is_contact(peer) && !self.connections.links.is_connected(peer) {
            let wait = self.own().silence.waits.entry(peer).or_insert(Wait::since(now));
            if now.since(wait.since) >= 2 * GIVE_UP_AFTER {
                *wait = Wait::since(now);
            }
        }
    }

    /// Has a peer's links probed. It counts as offline for tags until it answers.
    pub(super) fn doubt(&mut self, peer: NodeId) {
        let now = self.now.mono;
        if !self.fleets.silence.is_in_doubt(peer) {
            let FleetState { silence, machine, .. } = self.own();
            silence.doubts.insert(peer, now);
            silence.next_poll = Some(now.after(DOUBT_POLL));
            machine.touch_replica(peer);
            self.emit(Change::DoubtPeer(peer));
        }
    }

    pub(super) fn review_silence(&mut self) {
        self.review_doubts();
        self.review_waits();
    }

    fn review_doubts(&mut self) {
        let now = self.now;
        for (peer, since) in take(&mut self.own().silence.doubts) {
            let links = self.connections.links.of(peer).filter(|link| !link.brief);
            let heard = links.map(|link| link.liveness.heard).max();
            let is_open = heard.is_some_and(|heard| heard <= since);
            let is_late =
                self.probed_at(peer).is_some_and(|at| now.mono.since(at) >= DOUBT_TIMEOUT);
            let FleetState { silence, machine, .. } = self.own();
            if !is_open {
                machine.set_silent(now, peer, false);
                machine.touch_replica(peer);
                continue;
            }
            silence.doubts.insert(peer, since);
            if is_late {
                machine.set_silent(now, peer, true);
            }
        }
        // The answer to a probe does not make the parts tick.
        let silence = &mut self.own().silence;
        silence.next_poll = (!silence.doubts.is_empty()).then(|| now.mono.after(DOUBT_POLL));
    }

    /// Returns since when every link to a peer has had an unanswered probe.
    fn probed_at(&self, peer: NodeId) -> Option<Mono> {
        let links = self.connections.links.of(peer).filter(|link| !link.brief);
        let probes = links.map(|link| link.liveness.unanswered_probe());
        probes.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn review_waits(&mut self) {
        let (now, before) = (self.now, take(&mut self.own().silence.waits));
        if self.fleets.contacts.is_empty() {
            return;
        }
        let (links, mut waits) = (&self.connections.links, BTreeMap::new());
        let goals = self.dialer.goals.keys();
        let goals = goals.filter_map(|goal| if let Goal::Peer(p) = goal { Some(*p) } else { None });
        for peer in goals.chain(self.requests.needed_links()) {
            if self.fleets.is_contact(peer) && !links.is_connected(peer) {
                waits.insert(peer, before.get(&peer).copied().unwrap_or(Wait::since(now.mono)));
            }
        }
        let probed = links.iter().filter(|link| link.liveness.unanswered_probe().is_some());
        for peer in probed.filter_map(|link| link.peer()) {
            if let Some(at) = self.probed_at(peer).filter(|_| self.fleets.is_contact(peer)) {
                let same = before.get(&peer).copied().filter(|wait| wait.since == at);
                waits.insert(peer, same.unwrap_or(Wait::since(at)));
            }
        }
        let may_give_up = !awaits_seed(self);
        let FleetState { silence, machine, .. } = self.own();
        for (peer, wait) in &mut waits {
            let waited = now.mono.since(wait.since);
            if waited >= SUSPECT_AFTER && !std::mem::replace(&mut wait.is_suspected, true) {
                machine.suspect(now, *peer);
            }
            if waited >= GIVE_UP_AFTER && may_give_up {
                machine.give_up_on(now, *peer);
            }
        }
        silence.waits = waits;
    }
}
