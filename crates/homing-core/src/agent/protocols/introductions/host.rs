//! Admits the members that ask for an introduction, a few at a time.
//!
//! A caller's turn lasts from the check of its request until its link is up. A crowd therefore waits
//! before its handshakes, where it has nothing to retransmit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use homing_types::{InstanceId, Mono, NodeId, UnverifiedRecord};

use super::{IntroductionState, link_to};
use crate::agent::change::Change;
use crate::agent::connections::{own_candidates, own_hello};
use crate::agent::context::Context;
use crate::agent::protocols::keys;
use crate::introductions::{IntroductionMessage, Request, Step, Welcome};
use crate::limits::{LINKS_MAX, WELCOME_TURN};
use crate::links::hello;
use crate::links::window::Window;
use crate::message::{Candidates, Hello, Message};

/// The callers that wait for an answer or are about to dial.
#[derive(Default)]
pub(super) struct Incoming {
    unanswered: BTreeMap<NodeId, Caller>,
    queue: VecDeque<NodeId>,
    /// The callers whose turn it is.
    window: Window<NodeId>,
}

impl Incoming {
    /// Returns when the oldest turn ends, and whose it is.
    pub(super) fn next_end(&self) -> Option<(Mono, NodeId)> {
        self.window.running.iter().map(|(peer, began)| (began.after(WELCOME_TURN), *peer)).min()
    }
}

struct Caller {
    request: Request,
    /// The relays that have delivered it.
    relays: BTreeSet<NodeId>,
}

impl IntroductionState {
    /// Counts the callers that wait for their turn.
    pub(crate) fn queued(&self) -> usize {
        self.incoming.queue.len()
    }

    /// Returns whether it is a caller's turn to be admitted.
    pub(crate) fn has_turn(&self, caller: NodeId) -> bool {
        self.incoming.window.running.contains_key(&caller)
    }
}

impl Context<'_, IntroductionState> {
    pub(super) fn on_request(&mut self, relay: NodeId, peer: NodeId, request: Request) {
        // The node can read the welcome. Only a relay in use sees where this agent is anyway.
        if !self.dialer.is_connected_relay(relay)
            || peer == self.me
            || self.introductions.incoming.queue.len() >= LINKS_MAX
        {
            return self.tell(relay, peer, Step::Declined);
        }
        let unanswered = &mut self.own().incoming.unanswered;
        let mut relays = unanswered.remove(&peer).map_or_default(|it| it.relays);
        let is_new = relays.is_empty();
        relays.insert(relay);
        unanswered.insert(peer, Caller { request, relays });
        let has_room = !self.introductions.incoming.window.is_full();
        if has_room || self.introductions.has_turn(peer) {
            return self.begin_turn(peer);
        }
        self.own().incoming.queue.extend(is_new.then_some(peer));
        self.tell(relay, peer, Step::Queued);
    }

    fn begin_turn(&mut self, peer: NodeId) {
        let now = self.now;
        let Incoming { unanswered, window, .. } = &mut self.own().incoming;
        let Some(caller) = unanswered.get_mut(&peer) else { return };
        // Repeating a request does not make a turn longer.
        window.running.entry(peer).or_insert(now.mono);
        let bytes = caller.request.record.take().unwrap_or_default();
        if self.directory.known.record(peer).is_none_or(|known| known.bytes() != bytes)
            && let Ok(record) = UnverifiedRecord::parse(&bytes).and_then(|it| it.verify(now))
            && record.node_id() == peer
        {
            self.emit(Change::record_found(record));
        }
        self.emit(Change::IntroductionRequested(peer));
    }

    /// Answers a caller whose turn it is, unless the relays are being asked about its name or key.
    pub(super) fn answer_if_ready(&mut self, peer: NodeId) {
        let caller = self.introductions.incoming.unanswered.get(&peer);
        let Some(Caller { request, .. }) = caller.filter(|_| self.introductions.has_turn(peer))
        else {
            return;
        };
        if !self.is_acceptable(peer, request) {
            return self.end_turn(peer);
        }
        let endpoint = request.endpoint;
        if keys::needs_check(self, peer) {
            return self.emit(Change::CheckKey(peer));
        }
        if !self.fleets.is_contact(peer) {
            return;
        }
        let Some(welcome) = self.welcome(endpoint) else { return self.end_turn(peer) };
        self.emit(Change::CallerIntroduced { peer, endpoint });
        self.answer(peer, &welcome);
        if self.connections.links.reaches(endpoint) {
            self.end_turn(peer);
        }
    }

    /// Returns whether a request is a member's. If the ledgers differ, or there are statements, a
    /// front link has to bring both sides up to date before the first stream.
    fn is_acceptable(&self, peer: NodeId, request: &Request) -> bool {
        let ledger = self.fleets.machine.ledger(request.fleet);
        let record = self.directory.known.valid(self.now, peer).filter(|it| !it.is_retirement());
        ledger.is_some_and(|ledger| ledger.digest() == request.digest)
            && self.statements.trust.pair(peer).is_none()
            && self.access(self.now, peer).is_member()
            && record.is_some_and(|it| hello::binds(it, request.endpoint, request.proof.as_deref()))
    }

    pub(super) fn welcome(&self, caller: InstanceId) -> Option<Step> {
        let hello = Hello { record: Vec::new(), ..own_hello(self)? };
        let candidates = Candidates { proof: None, ..own_candidates(self)? };
        let welcome = Welcome { caller, instance: self.settings.instance, hello, candidates };
        Some(welcome.sign(&self.key))
    }

    pub(super) fn on_caller_linked(&mut self, peer: NodeId) {
        let now = self.now.mono;
        self.own().incoming.window.on_reached(now, &peer);
        self.end_turn(peer);
    }

    /// Ends the turn of a caller that has no use for its welcome, or has gone.
    pub(super) fn on_withdrawn(&mut self, relay: NodeId, peer: NodeId) {
        let is_welcomed = !self.introductions.incoming.unanswered.contains_key(&peer);
        if is_welcomed && self.dialer.is_connected_relay(relay) {
            self.end_turn(peer);
        }
    }

    /// Declines a caller that has no answer yet, and goes on with the next ones.
    fn end_turn(&mut self, peer: NodeId) {
        self.answer(peer, &Step::Declined);
        let Incoming { queue, window, .. } = &mut self.own().incoming;
        window.running.remove(&peer);
        if queue.is_empty() && window.running.is_empty() {
            *window = Window::default();
        }
        while !self.introductions.incoming.window.is_full()
            && let Some(next) = self.own().incoming.queue.pop_front()
        {
            self.begin_turn(next);
        }
    }

    pub(super) fn review_turns(&mut self) {
        let now = self.now.mono;
        while let Some((ends, peer)) = self.introductions.incoming.next_end()
            && ends <= now
        {
            self.end_turn(peer);
        }
    }

    fn answer(&mut self, peer: NodeId, step: &Step) {
        let Some(caller) = self.own().incoming.unanswered.remove(&peer) else { return };
        for relay in caller.relays {
            self.tell(relay, peer, step.clone());
        }
    }

    pub(super) fn tell(&mut self, relay: NodeId, peer: NodeId, step: Step) {
        if let Some(link) = link_to(self, relay) {
            self.send(link, Message::Introduction(IntroductionMessage::To(peer, step).encode()));
        }
    }
}
