//! Gets the short links that settle copies of delivered messages.
//!
//! Members have no standing links, and a successor does not know who wrote to its predecessor. So a
//! sender watches the records of the holders of its copies, and calls a new instance. A recipient
//! calls the sender of a message that has been taken. A watch misses what happens while this agent
//! has no relay, so the records are also looked up with each new seed, and then at long intervals.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_base::{Mono, NodeId};

use super::MailState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::LinkId;
use crate::message::LookupKey;
use crate::messages::limits::{CALL, CALL_LINKED, LOOK_FIRST, LOOK_MAX, LOOKS_PER_SECOND};

#[derive(Default)]
pub(super) struct Calls {
    /// The peers to link to, and until when.
    until: BTreeMap<NodeId, Mono>,
    /// The links to seeds at the last tick.
    seed_links: BTreeSet<LinkId>,
    look_at: Mono,
    /// The time between the last two rounds of lookups.
    interval: Duration,
    /// The last holder that the running round has looked up.
    position: Option<NodeId>,
}

impl MailState {
    /// Lists the peers to which a link is needed for messages.
    pub(crate) fn wanted_links(&self) -> BTreeSet<NodeId> {
        let recipients = self.machine.outbox().map(|(message, _)| message.to);
        recipients.chain(self.calls.until.keys().copied()).collect()
    }

    pub(super) fn calls_deadline(&self) -> Option<Mono> {
        let look = self.machine.holders().next().map(|_| self.calls.look_at);
        self.calls.until.values().copied().chain(look).min()
    }
}

impl Context<'_, MailState> {
    pub(super) fn call(&mut self, peer: NodeId) {
        let duration = if self.mail.up.contains_key(&peer) { CALL_LINKED } else { CALL };
        let until = self.now.mono.after(duration);
        self.own().calls.until.insert(peer, until);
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
            let (soon, calls) = (self.now.mono.after(LOOK_FIRST), &mut self.own().calls);
            (calls.look_at, calls.interval) = (calls.look_at.min(soon), Duration::ZERO);
        }
    }

    pub(super) fn review_calls(&mut self) {
        let now = self.now.mono;
        self.own().calls.until.retain(|_, until| *until > now);
        if self.mail.machine.holders().next().is_none() {
            return;
        }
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
        let MailState { machine, up, calls } = &self.mail;
        let is_next = |peer: &NodeId| Some(*peer) > calls.position && !up.contains_key(peer);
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
            calls.interval = (calls.interval * 2).clamp(LOOK_FIRST, LOOK_MAX);
            calls.look_at = now.after(calls.interval);
        }
    }
}
