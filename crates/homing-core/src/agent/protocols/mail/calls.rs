//! Gets the links to members: to recipients, to publishers that a subscriber has named, and the short
//! ones that settle copies of delivered messages. If there are too many, they take turns.
//!
//! Members have no standing links, and a successor does not know who wrote to its predecessor. So a
//! sender watches the records of the holders of its copies, and calls a new instance. A recipient
//! calls the sender of a message that has been taken. A watch misses what happens while this agent
//! has no relay, so the records are also looked up with each new seed, and then at long intervals.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::{Mono, NodeId};

use super::MailState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::deadlines::Deadlines;
use crate::fleets::limits::MAIL_LINKS_MAX;
use crate::io::LinkId;
use crate::message::LookupKey;
use crate::messages::limits::{CALL, CALL_LINKED, LOOK, LOOKS_PER_SECOND, TURN};

#[derive(Default)]
pub(super) struct Calls {
    /// The peers to link to.
    called: BTreeSet<NodeId>,
    until: Deadlines<NodeId>,
    /// The publishers that a local subscriber has named.
    publishers: BTreeSet<NodeId>,
    /// The members among all those and among the recipients whose turn it is to be linked.
    wanted: BTreeSet<NodeId>,
    /// The member with which the present turn begins.
    first: Option<NodeId>,
    /// If some members have to wait: when the next turn begins, and with whom.
    next_turn: Option<(Mono, NodeId)>,
    is_wanted_stale: bool,
    /// The links to seeds at the last tick.
    seed_links: BTreeSet<LinkId>,
    look_at: Mono,
    /// The time between the last two rounds of lookups.
    interval: Duration,
    /// The last holder that the running round has looked up.
    position: Option<NodeId>,
}

impl MailState {
    /// Returns whether a link to a member is needed for messages.
    pub(crate) fn wants_link(&self, peer: NodeId) -> bool {
        self.calls.wanted.contains(&peer)
    }

    pub(super) fn calls_deadline(&self) -> Option<Mono> {
        let look = self.machine.holders().next().map(|_| self.calls.look_at);
        let turn = self.calls.next_turn.map(|(at, _)| at);
        self.calls.until.next().into_iter().chain(look).chain(turn).min()
    }
}

impl Context<'_, MailState> {
    pub(super) fn call(&mut self, peer: NodeId) {
        let duration = if self.mail.up.contains(peer) { CALL_LINKED } else { CALL };
        let until = self.now.mono.after(duration);
        self.own().calls.until.set(peer, Some(until));
        if self.own().calls.called.insert(peer) {
            self.note_need(peer);
        }
    }

    /// Replaces the named publishers, and returns whether they have changed.
    pub(super) fn listen_to(&mut self, peers: Vec<NodeId>) -> bool {
        let peers = BTreeSet::from_iter(peers);
        let changed = &peers ^ &self.mail.calls.publishers;
        self.own().calls.publishers = peers;
        for peer in &changed {
            self.note_need(*peer);
        }
        !changed.is_empty()
    }

    /// Calls the subscribers that may have taken this ephemeral member for gone during its outage.
    pub(super) fn call_listeners(&mut self) {
        if !self.fleets.machine.is_ephemeral(self.me) {
            return;
        }
        // An event for a kept subscription gets its own link.
        for (peer, _) in self.mail.machine.subscribers().into_iter().filter(|(_, it)| !it.keep) {
            self.call(peer);
        }
    }

    /// Notes that a peer has begun or ceased to be a recipient, a holder or called.
    pub(super) fn note_need(&mut self, peer: NodeId) {
        self.own().calls.is_wanted_stale = true;
        self.emit(Change::NeedChanged(peer));
    }

    /// Notes a change that decides whether a waiting peer is a member.
    pub(super) fn review_wanted_after(&mut self, change: &Change) {
        let MailState { machine, calls, .. } = self.own();
        calls.is_wanted_stale |= match change {
            Change::Started | Change::AccessChanged(None) => true,
            Change::AccessChanged(Some(peer))
            | Change::StatementsChanged(peer)
            | Change::TrustChanged { peer, .. } => {
                [machine.recipients(), &calls.called, &calls.publishers]
                    .iter()
                    .any(|it| it.contains(peer))
            }
            _ => false,
        };
    }

    fn review_wanted(&mut self) {
        let MailState { machine, calls, .. } = &self.mail;
        let is_member = |peer: &NodeId| self.access(self.now, *peer).on_return().is_member();
        let waiting = || machine.recipients().union(&calls.called).copied();
        let is_due = |peer: &NodeId| Some(*peer) >= calls.first;
        let ring = waiting().filter(is_due).chain(waiting().filter(|peer| !is_due(peer)));
        let mut members = ring.filter(is_member);
        let mut wanted: BTreeSet<NodeId> = members.by_ref().take(MAIL_LINKS_MAX).collect();
        // Members that are gone for good would otherwise keep the others waiting for ever.
        let at = calls.next_turn.map_or(self.now.mono.after(TURN), |(at, _)| at);
        let next_turn = members.next().map(|peer| (at, peer));
        wanted.extend(calls.publishers.iter().copied().filter(is_member));
        let changed = &wanted ^ &calls.wanted;
        self.own().calls.wanted = wanted;
        self.own().calls.next_turn = next_turn;
        for peer in changed {
            self.emit(Change::NeedChanged(peer));
        }
    }

    /// Calls a holder whose record names an instance that has not been asked.
    fn call_successor(&mut self, peer: NodeId) -> bool {
        let record = self.directory.known.valid(self.now, peer);
        let is_new = record.is_some_and(|r| self.mail.machine.may_lack_messages(peer, r.instance));
        if is_new {
            self.call(peer);
        }
        is_new
    }

    /// Calls a holder that has moved, and looks for it again soon in case that fails.
    pub(super) fn on_record(&mut self, peer: NodeId) {
        if self.call_successor(peer) {
            let (soon, calls) = (self.now.mono.after(LOOK.first), &mut self.own().calls);
            (calls.look_at, calls.interval) = (calls.look_at.min(soon), Duration::ZERO);
        }
    }

    pub(super) fn review_calls(&mut self) {
        let now = self.now.mono;
        for peer in self.own().calls.until.take_due(now) {
            self.own().calls.called.remove(&peer);
            self.note_need(peer);
        }
        let calls = &mut self.own().calls;
        if let Some((_, first)) = calls.next_turn.take_if(|(at, _)| *at <= now) {
            calls.first = Some(first);
            calls.is_wanted_stale = true;
        }
        if self.mail.machine.holders().next().is_some() {
            self.review_holders();
        }
        if std::mem::take(&mut self.own().calls.is_wanted_stale) {
            self.review_wanted();
        }
    }

    fn review_holders(&mut self) {
        let now = self.now.mono;
        let seeds = self.dialer.seed_peers().filter_map(|peer| self.connections.best_link(peer));
        let seed_links: BTreeSet<LinkId> = seeds.map(|link| link.id).collect();
        let calls = &mut self.own().calls;
        if !seed_links.is_subset(&calls.seed_links) {
            (calls.look_at, calls.interval, calls.position) = (now, Duration::ZERO, None);
        }
        calls.seed_links = seed_links;
        if calls.look_at <= now {
            self.look_for_holders();
        }
    }

    /// Looks up the next few holders without a link. A linked peer sends its records itself.
    fn look_for_holders(&mut self) {
        let MailState { machine, up, calls, .. } = &self.mail;
        let is_next = |peer: &NodeId| Some(*peer) > calls.position && !up.contains(*peer);
        let peers: Vec<NodeId> = machine.holders().filter(is_next).take(LOOKS_PER_SECOND).collect();
        for peer in &peers {
            self.emit(Change::LookUp(LookupKey::NodeId(*peer)));
            self.call_successor(*peer);
        }
        let (now, calls) = (self.now.mono, &mut self.own().calls);
        calls.position = peers.get(LOOKS_PER_SECOND - 1).copied();
        if calls.position.is_some() {
            calls.look_at = now.after(Duration::from_secs(1));
        } else {
            calls.interval = LOOK.after(calls.interval);
            calls.look_at = now.after(calls.interval);
        }
    }
}
