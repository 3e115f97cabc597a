//! Who holds what: a table at each tracker, which lasts as long as the holders' links.
//!
//! ```text
//! holder ──Holdings: all its keys──► tracker ◄──Query: one key── reader
//!                                            ───Answer: holders─►
//! ```
//! A *tracker* is a relay's node or a seed. Nothing is stored: a holder repeats its keys on each new
//! link, so the table lists only running agents. An answer is a hint, since content proves itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use homing_types::fleet::limits::NEVER;
use homing_types::{Mono, NodeId, Now, Wall};

use super::limits::{
    HOLDERS_LISTED_MAX, HOLDERS_TIMEOUT, HOLDINGS_ASSURED, HOLDINGS_MAX, HOLDINGS_TOTAL_MAX,
    RESOLUTIONS_MAX,
};
use super::wire::HolderMessage;
use crate::io::{Failure, Holding, RequestId};

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum HoldersOutput {
    /// Sends a message to a peer.
    Send(NodeId, HolderMessage),
    /// Answers a search with the holders, the earliest last, or `None` if no tracker has answered.
    Reply(RequestId, Result<Option<Vec<NodeId>>, Failure>),
}

/// This agent's holdings, its searches, and the table that it keeps for its peers.
#[derive(Default)]
pub struct Holders {
    /// `None` until the shell has looked at its store.
    own: Option<BTreeSet<Holding>>,
    trackers: BTreeSet<NodeId>,
    /// When this node's store began, and that of each tracker that has answered.
    stored_since: Option<Wall>,
    trackers_since: BTreeMap<NodeId, Wall>,
    /// Each peer's keys, with the number that orders their arrival.
    by_peer: BTreeMap<NodeId, BTreeMap<Holding, u64>>,
    by_key: BTreeSet<(Holding, u64, NodeId)>,
    arrivals: u64,
    answers: usize,
    searches: BTreeMap<RequestId, Search>,
    outputs: VecDeque<HoldersOutput>,
}

struct Search {
    silent: BTreeSet<NodeId>,
    found: Option<Vec<NodeId>>,
    ends: Mono,
}

impl Holders {
    /// Creates the empty table of a node whose store began at `stored_since`.
    #[must_use]
    pub fn new(stored_since: Wall) -> Self {
        Self { stored_since: Some(stored_since), ..Self::default() }
    }

    /// Stops saying how far back this node remembers, because it has to drop references.
    pub fn note_full_store(&mut self) {
        self.stored_since = None;
    }

    /// Returns how far back the linked trackers remember references. One that does not say, because
    /// it is full, covers no time at all.
    #[must_use]
    pub fn remembered_since(&self) -> Wall {
        self.trackers_since.values().copied().min().unwrap_or(Wall(0))
    }

    /// Replaces this agent's keys, and returns whether they have changed.
    pub fn hold(&mut self, keys: BTreeSet<Holding>) -> bool {
        let keys = Some(keys.into_iter().take(HOLDINGS_MAX).collect());
        if self.own == keys {
            return false;
        }
        self.own = keys;
        for tracker in self.trackers.clone() {
            self.send_holdings(tracker);
        }
        true
    }

    /// Notes a new link to a tracker, over which the holdings are repeated.
    pub fn handle_tracker_up(&mut self, tracker: NodeId) {
        self.trackers.insert(tracker);
        self.send_holdings(tracker);
    }

    /// Forgets a peer, both as a holder and as a tracker.
    pub fn handle_peer_down(&mut self, now: Now, peer: NodeId) {
        self.trackers.remove(&peer);
        self.trackers_since.remove(&peer);
        self.forget(peer);
        for search in self.searches.values_mut() {
            search.silent.remove(&peer);
        }
        self.handle_wakeup(now);
    }

    /// Asks the trackers for the holders of a key. `may_ask` filters this agent's own table.
    pub fn find(
        &mut self,
        now: Now,
        request: RequestId,
        key: Holding,
        may_ask: impl Fn(NodeId) -> bool,
    ) {
        if self.searches.len() >= RESOLUTIONS_MAX {
            let full = Failure::Limit { what: "searches for holders", max: RESOLUTIONS_MAX };
            return self.outputs.push_back(HoldersOutput::Reply(request, Err(full)));
        }
        for tracker in &self.trackers {
            let query = HolderMessage::Query(request.0, key);
            self.outputs.push_back(HoldersOutput::Send(*tracker, query));
        }
        let found = Some(self.list(key, may_ask)).filter(|found| !found.is_empty());
        let ends = now.mono.after(HOLDERS_TIMEOUT);
        self.searches.insert(request, Search { silent: self.trackers.clone(), found, ends });
        self.handle_wakeup(now);
    }

    /// Handles a peer's message. `may_ask` says whether that peer may fetch from a holder.
    pub fn handle_message(
        &mut self,
        now: Now,
        me: NodeId,
        from: NodeId,
        message: HolderMessage,
        may_ask: impl Fn(NodeId) -> bool,
    ) {
        match message {
            HolderMessage::Holdings(keys) => self.on_holdings(from, keys.keys()),
            HolderMessage::Query(id, key) => {
                let mut holders = self.list(key, |holder| holder != from && may_ask(holder));
                if self.own.as_ref().is_some_and(|own| own.contains(&key)) && may_ask(me) {
                    holders.insert(0, me);
                }
                let answer = HolderMessage::Answer(id, holders, self.stored_since);
                self.outputs.push_back(HoldersOutput::Send(from, answer));
            }
            HolderMessage::Answer(id, holders, since) => {
                let Some(search) = self.searches.get_mut(&RequestId(id)) else { return };
                if search.silent.remove(&from) {
                    self.trackers_since.insert(from, since.unwrap_or(NEVER));
                    let found = search.found.get_or_insert_default();
                    let listed = holders.into_iter().take(HOLDERS_LISTED_MAX + 1);
                    let new: Vec<_> = listed.filter(|it| !found.contains(it)).collect();
                    found.splice(..0, new);
                }
                self.handle_wakeup(now);
            }
        }
    }

    /// Ends the searches that are complete or overdue.
    pub fn handle_wakeup(&mut self, now: Now) {
        let is_over = |_: &RequestId, it: &mut Search| it.silent.is_empty() || it.ends <= now.mono;
        for (request, search) in self.searches.extract_if(.., is_over) {
            self.outputs.push_back(HoldersOutput::Reply(request, Ok(search.found)));
        }
    }

    /// Returns when [`Self::handle_wakeup`] is due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        self.searches.values().map(|search| search.ends).min()
    }

    /// Returns the next output, in order.
    pub fn poll_output(&mut self) -> Option<HoldersOutput> {
        self.outputs.pop_front()
    }

    fn send_holdings(&mut self, tracker: NodeId) {
        if let Some(own) = &self.own {
            let message = HolderMessage::Holdings(own.iter().copied().collect());
            self.outputs.push_back(HoldersOutput::Send(tracker, message));
        }
    }

    fn on_holdings(&mut self, peer: NodeId, keys: impl Iterator<Item = Holding>) {
        let earlier = self.forget(peer);
        // Strangers can fill a public node's table, but not shut a peer out of it.
        let room = HOLDINGS_TOTAL_MAX.saturating_sub(self.by_key.len());
        self.arrivals += 1;
        let dated = keys.map(|key| (key, earlier.get(&key).copied().unwrap_or(self.arrivals)));
        let held: BTreeMap<_, _> = dated.take(room.clamp(HOLDINGS_ASSURED, HOLDINGS_MAX)).collect();
        self.by_key.extend(held.iter().map(|(key, arrival)| (*key, *arrival, peer)));
        if !held.is_empty() {
            self.by_peer.insert(peer, held);
        }
    }

    fn forget(&mut self, peer: NodeId) -> BTreeMap<Holding, u64> {
        let held = self.by_peer.remove(&peer).unwrap_or_default();
        for (key, arrival) in &held {
            self.by_key.remove(&(*key, *arrival, peer));
        }
        held
    }

    /// Lists holders. The earliest is probably the publisher and comes last. The others take turns
    /// at the front, so that readers spread over them.
    fn list(&mut self, key: Holding, may_ask: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let range = (key, 0, NodeId([0; 32]))..=(key, u64::MAX, NodeId([0xff; 32]));
        let mut all = self.by_key.range(range).map(|(.., holder)| *holder);
        let earliest = all.find(|holder| may_ask(*holder));
        let mut others: Vec<_> = all.collect();
        self.answers = self.answers.wrapping_add(1);
        let turn = self.answers % others.len().max(1);
        others.rotate_left(turn);
        let allowed = others.into_iter().filter(|holder| may_ask(*holder));
        allowed.take(HOLDERS_LISTED_MAX - 1).chain(earliest).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Now = Now { mono: Mono(0), wall: Wall(0) };
    const KEY: Holding = Holding(7);

    fn node(number: u8) -> NodeId {
        NodeId([number; 32])
    }

    fn announce(tracker: &mut Holders, holder: u8, keys: &[Holding]) {
        let message = HolderMessage::Holdings(keys.iter().copied().collect());
        tracker.handle_message(NOW, node(0), node(holder), message, |_| true);
    }

    fn ask(tracker: &mut Holders, may_ask: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        tracker.handle_message(NOW, node(0), node(99), HolderMessage::Query(1, KEY), may_ask);
        match tracker.poll_output() {
            Some(HoldersOutput::Send(_, HolderMessage::Answer(1, holders, _))) => holders,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_tracker_lists_only_linked_holders_that_the_reader_may_ask() {
        let mut tracker = Holders::default();
        for holder in [3, 1, 2] {
            announce(&mut tracker, holder, &[KEY]);
        }
        announce(&mut tracker, 3, &[KEY, Holding(8)]);
        assert_eq!(ask(&mut tracker, |_| true).last(), Some(&node(3)), "the earliest is last");
        assert_eq!(ask(&mut tracker, |holder| holder == node(2)), [node(2)]);
        tracker.handle_peer_down(NOW, node(3));
        announce(&mut tracker, 2, &[]);
        assert_eq!(ask(&mut tracker, |_| true), [node(1)]);
        assert_eq!(tracker.by_key.len(), 1);
    }

    #[test]
    fn readers_are_spread_over_many_holders() {
        let mut tracker = Holders::default();
        for holder in 1..=40 {
            announce(&mut tracker, holder, &[KEY]);
        }
        let answers: Vec<_> = (0..39).map(|_| ask(&mut tracker, |_| true)).collect();
        assert!(answers.iter().all(|it| it.len() == HOLDERS_LISTED_MAX));
        assert_eq!(answers.iter().map(|it| it[0]).collect::<BTreeSet<_>>().len(), 39);
    }

    #[test]
    fn a_search_tells_a_silent_tracker_from_one_that_knows_nobody() {
        let mut reader = Holders::default();
        reader.handle_tracker_up(node(1));
        reader.find(NOW, RequestId(1), KEY, |_| true);
        reader.find(NOW, RequestId(2), KEY, |_| true);
        let answer = |id| HolderMessage::Answer(id, Vec::new(), None);
        reader.handle_message(NOW, node(0), node(1), answer(1), |_| true);
        reader.handle_message(NOW, node(0), node(5), answer(2), |_| true);
        reader.handle_wakeup(Now { mono: reader.next_wakeup().unwrap(), ..NOW });
        let replies: Vec<_> = std::iter::from_fn(|| reader.poll_output()).skip(2).collect();
        let expected = [(1, Some(Vec::new())), (2, None)];
        assert_eq!(replies, expected.map(|(id, it)| HoldersOutput::Reply(RequestId(id), Ok(it))));
    }
}
