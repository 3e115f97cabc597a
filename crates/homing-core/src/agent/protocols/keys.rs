//! Asks the relays whether a protected peer's key has been replaced, before that peer gets in.
//!
//! ```text
//! Hello or call of a protected peer ──► held ──Query──► relays
//!                                        ├─ no later generation, or no answer in time ──► goes on
//!                                        └─ a later one ──► refused
//! ```
//! A result lasts while the peer stays linked, because a relay pushes the records of watched peers.
//! The directory keeps the generations, and `connections` disconnects a replaced key.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::limits::RECORDS_PER_MESSAGE_MAX;
use homing_types::{Generation, Mono, NodeId};

use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{Context, Part};
use crate::agent::dialer::{Seed, SeedTarget};
use crate::agent::state::{Setup, State};
use crate::deadlines::Deadlines;
use crate::io::{LinkId, TrustState};
use crate::key_checks::KeyMessage;
use crate::limits::{
    HELD_MESSAGES_MAX, KEY_CHECK_FRESH, KEY_CHECK_JOINING, KEY_CHECK_TIMEOUT, KEY_QUERY_INTERVAL,
};
use crate::links::redial::Goal;
use crate::links::{Link, PeerIdentity};
use crate::message::{ByeReason, Message};

/// The checks of peers' keys, and the links that wait for them.
#[derive(Default)]
pub(crate) struct KeyState {
    running: BTreeMap<NodeId, Check>,
    /// When the latest check of a peer ended.
    checked: BTreeMap<NodeId, Mono>,
    /// When to forget each result, unless its peer has a link by then.
    stale: Deadlines<NodeId>,
    held: BTreeMap<LinkId, HeldLink>,
    next_query: Mono,
}

struct Check {
    started: Mono,
    /// The links that the question was sent on, and whether each has answered.
    asked: BTreeMap<LinkId, bool>,
}

/// A link whose `Hello` is valid, and what has arrived on it since.
struct HeldLink {
    identity: PeerIdentity,
    generation: Generation,
    messages: Vec<Message>,
}

impl KeyState {
    pub(crate) fn new(_: &mut Setup<'_>) -> Self {
        Self::default()
    }

    pub(crate) fn held_peers(&self) -> impl Iterator<Item = NodeId> {
        self.held.values().map(|held| held.identity.peer)
    }

    pub(crate) fn is_held(&self, link: LinkId) -> bool {
        self.held.contains_key(&link)
    }
}

/// Returns whether a peer must wait until the relays have been asked about its key.
pub(crate) fn needs_check(state: &State, peer: NodeId) -> bool {
    state.directory.known.generation(peer) > Generation::ROOT
        && !is_checked(state, peer)
        && relays(state, peer).next().is_some()
}

fn is_checked(state: &State, peer: NodeId) -> bool {
    state.keys.checked.get(&peer).is_some_and(|at| {
        state.connections.links.is_connected(peer) || state.now.mono.since(*at) < KEY_CHECK_FRESH
    })
}

/// Lists the relays and other public seeds that may know more about `peer`.
fn relays(state: &State, peer: NodeId) -> impl Iterator<Item = &Seed> {
    state.dialer.seeds.iter().filter(move |seed| {
        let is_public = seed.peer.is_some_and(|node| state.connections.is_public(node));
        (is_public || matches!(seed.target, SeedTarget::Relay(_)))
            && seed.peer.is_none_or(|node| node != peer && node != state.me)
    })
}

fn link_to<'a>(state: &'a State, relay: &Seed) -> Option<&'a Link> {
    state.connections.usable_link(relay.peer?)
}

impl Part for Context<'_, KeyState> {
    fn on_change(&mut self, change: &Change) {
        let now = self.now.mono;
        match change {
            Change::WorkingKeyGreeted { link, identity, generation } => {
                self.on_greeting(*link, *identity, *generation)
            }
            Change::CheckKey(peer) => self.start(*peer),
            Change::LinkUp { peer, .. } | Change::LinkPromoted { peer, .. } => {
                if self.dialer.is_seed(*peer) {
                    self.check_related();
                }
            }
            Change::LinkDown { peer, was_last: true, .. } => drop(self.own().checked.remove(peer)),
            Change::PeerMoved(record) => drop(self.own().checked.remove(&record.node_id())),
            // No relay has watched the peer so far.
            Change::ContactAdded(peer)
            | Change::TrustChanged { peer, to: TrustState::Mutual, .. }
                if self
                    .keys
                    .checked
                    .get(peer)
                    .is_some_and(|at| now.since(*at) >= KEY_CHECK_FRESH) =>
            {
                self.own().checked.remove(peer);
            }
            Change::Resumed => self.own().checked.clear(),
            _ => {}
        }
    }

    fn tick(&mut self) {
        let now = self.now.mono;
        let KeyState { running, held, .. } = &self.keys;
        let links = &self.connections.links;
        let closed: BTreeSet<_> =
            held.keys().copied().filter(|l| links.link(*l).is_none()).collect();
        let ended = running.iter().filter(|(peer, check)| self.deadline(**peer, check) <= now);
        let ended: Vec<_> = ended.map(|(peer, _)| *peer).collect();
        self.own().held.retain(|link, _| !closed.contains(link));
        for peer in self.own().stale.take_due(now) {
            if !is_checked(self, peer) {
                self.own().checked.remove(&peer);
            }
        }
        for peer in ended {
            self.finish_check(peer);
        }
        self.send_queries();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        let ends = self.keys.running.iter().map(|(peer, check)| self.deadline(*peer, check));
        ends.chain(self.unasked().next().map(|_| self.keys.next_query)).min()
    }
}

impl Protocol for Context<'_, KeyState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 128, burst: 512, shed: |c| c.messages_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, from: NodeId, bytes: &[u8]) {
        match KeyMessage::decode(bytes) {
            Ok(KeyMessage::Query(known)) if self.settings.public => {
                let later = known.iter().filter_map(|(peer, generation)| {
                    self.newest_record(*peer).filter(|record| record.generation() > *generation)
                });
                let records = later.map(|record| record.bytes().to_vec().into()).collect();
                let peers = known.into_iter().map(|(peer, _)| peer).collect();
                self.send(link, Message::Keys(KeyMessage::Reply { peers, records }.encode()));
            }
            Ok(KeyMessage::Reply { peers, records }) if self.dialer.is_seed(from) => {
                for bytes in records {
                    if let Ok(Some(record)) = self.read_record(link, &bytes) {
                        self.emit(Change::record_found(record));
                    }
                }
                for peer in peers {
                    if let Some(check) = self.own().running.get_mut(&peer) {
                        check.asked.entry(link).and_modify(|answered| *answered = true);
                    }
                }
            }
            Ok(_) => {}
            Err(_) => self.emit(Change::GarbageReceived(link)),
        }
    }
}

impl Context<'_, KeyState> {
    fn on_greeting(&mut self, link: LinkId, identity: PeerIdentity, generation: Generation) {
        let (peer, dial) = (identity.peer, self.connections.links.link(link).and_then(|l| l.dial));
        // A relay cannot wait for its own answer, and a public node serves strangers in any case.
        let is_exempt = dial.is_some_and(|dial| self.dialer.is_for_relay(dial))
            || (self.settings.public && !self.is_related(peer));
        if is_exempt || !needs_check(self, peer) {
            return self.emit(Change::HelloVerified { link, identity });
        }
        self.own().held.insert(link, HeldLink { identity, generation, messages: Vec::new() });
        self.start(peer);
    }

    /// Keeps a message until its link is released.
    pub(crate) fn hold(&mut self, link: LinkId, message: Message) {
        match self.own().held.get_mut(&link) {
            Some(held) if held.messages.len() < HELD_MESSAGES_MAX => held.messages.push(message),
            // The peer dials again, and by then its key has been checked.
            _ => self.emit(Change::CloseLink(link, ByeReason::Overload)),
        }
    }

    fn start(&mut self, peer: NodeId) {
        let started = self.now.mono;
        self.own().running.entry(peer).or_insert(Check { started, asked: BTreeMap::new() });
    }

    /// Catches up with what a relay could not push while there was no link to it.
    fn check_related(&mut self) {
        for peer in self.related() {
            let generation = self.directory.known.generation(peer);
            if generation != Generation::ROOT && generation != Generation::RETIRED {
                self.start(peer);
            }
        }
    }

    /// Returns when a check ends, going by the answers so far.
    fn deadline(&self, peer: NodeId, check: &Check) -> Mono {
        let has_answer = check.asked.values().any(|answered| *answered);
        let wait = relays(self, peer).filter_map(|relay| match link_to(self, relay) {
            Some(link) if check.asked.get(&link.id) == Some(&true) => None,
            // The link may have come up just now.
            Some(link) => Some(link.proven?.at.since(check.started) + KEY_CHECK_TIMEOUT),
            None if has_answer => None,
            None => {
                let goal = self.dialer.goals.get(&Goal::Seed(relay.id));
                let is_down = goal.is_some_and(|redial| redial.failures() > 0);
                Some(if is_down { KEY_CHECK_TIMEOUT } else { KEY_CHECK_JOINING })
            }
        });
        check.started.after(wait.max().unwrap_or_default().min(KEY_CHECK_JOINING))
    }

    /// Lists the questions that have not been sent.
    fn unasked(&self) -> impl Iterator<Item = (LinkId, NodeId)> {
        self.keys.running.iter().flat_map(|(peer, check)| {
            let links = relays(self, *peer).filter_map(|relay| link_to(self, relay));
            let open = links.filter(|link| !check.asked.contains_key(&link.id));
            open.map(|link| (link.id, *peer))
        })
    }

    fn send_queries(&mut self) {
        let now = self.now.mono;
        let mut questions = BTreeMap::<LinkId, Vec<_>>::new();
        for (link, peer) in self.unasked().filter(|_| self.keys.next_query <= now) {
            questions.entry(link).or_default().push((peer, self.directory.known.generation(peer)));
        }
        for (link, all) in questions {
            self.own().next_query = now.after(KEY_QUERY_INTERVAL);
            for page in all.chunks(RECORDS_PER_MESSAGE_MAX) {
                self.send_request(link, Message::Keys(KeyMessage::Query(page.to_vec()).encode()));
            }
            for (peer, _) in all {
                if let Some(check) = self.own().running.get_mut(&peer) {
                    check.asked.insert(link, false);
                }
            }
        }
    }

    /// Lets the peer's links and calls go on, except those of an instance that has been replaced.
    fn finish_check(&mut self, peer: NodeId) {
        let now = self.now.mono;
        let KeyState { running, checked, stale, held, .. } = self.own();
        running.remove(&peer);
        checked.insert(peer, now);
        stale.set(peer, Some(now.after(KEY_CHECK_FRESH)));
        let waiting: Vec<_> = held.extract_if(.., |_, held| held.identity.peer == peer).collect();
        for (link, HeldLink { identity, generation, messages }) in waiting {
            if let Some(newer) = self.directory.known.record(peer)
                && (newer.instance, newer.generation()) != (identity.instance, generation)
            {
                let record = newer.bytes().to_vec().into();
                self.send(link, Message::Records(vec![record]));
                self.emit(Change::CloseLink(link, ByeReason::Superseded));
                continue;
            }
            self.emit(Change::HelloVerified {
                link,
                identity: PeerIdentity { at: now, ..identity },
            });
            for message in messages {
                self.emit(Change::Release { link, message: Box::new(message) });
            }
        }
        self.emit(Change::KeyChecked(peer));
    }
}
