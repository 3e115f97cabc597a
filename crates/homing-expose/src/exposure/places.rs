//! A limit at which peers wait fairly.
//!
//! A free place goes to the waiting peer that holds the fewest. Equals take turns, and each peer's
//! own calls keep their order. The more a peer holds, the more it must leave free, so a newcomer
//! does not wait for the slow calls of others to end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use homing_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::limits::{HELD_PER_FREE_MAX, WAITING_PER_PEER_MAX};

/// A fixed number of places, and the calls that wait for one.
#[derive(Clone, Debug)]
pub(super) struct Places(Arc<Mutex<State>>);

/// One place, released on drop. Inside [`Places::take`] it also stands for a call that waits.
#[derive(Debug)]
pub(super) struct Place {
    places: Places,
    peer: NodeId,
    ticket: u64,
}

#[derive(Debug, Default)]
struct State {
    free: usize,
    /// Counts calls and turns, and so orders them.
    last_ticket: u64,
    peers: BTreeMap<NodeId, Account>,
    /// The peers that wait, by the places that they hold and then by their last turn.
    line: BTreeSet<(usize, u64, NodeId)>,
}

#[derive(Debug, Default)]
struct Account {
    held: usize,
    turn: u64,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

impl Places {
    pub(super) fn new(count: usize) -> Self {
        Self(Arc::new(Mutex::new(State { free: count, ..State::default() })))
    }

    /// Waits for a place. Returns `None` if too many calls of `peer` are waiting. Cancel-safe.
    pub(super) async fn take(&self, peer: NodeId) -> Option<Place> {
        let (ticket, granted) = self.0.lock().join(peer)?;
        let place = Place { places: self.clone(), peer, ticket };
        if let Some(granted) = granted {
            granted.await.ok()?;
        }
        Some(place)
    }

    /// Returns whether any call is waiting.
    pub(super) fn is_crowded(&self) -> bool {
        !self.0.lock().line.is_empty()
    }
}

impl Place {
    /// Returns whether another call waits for a place, so that an idle one should be given up.
    pub(super) fn is_wanted(&self) -> bool {
        self.places.is_crowded()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.places.0.lock();
        let released = state.change(self.peer, |account| {
            let released = usize::from(account.waiting.remove(&self.ticket).is_none());
            account.held -= released;
            released
        });
        state.free += released;
        state.grant();
    }
}

impl State {
    /// Returns a call's ticket and, unless it has a place at once, what tells it of one.
    fn join(&mut self, peer: NodeId) -> Option<(u64, Option<oneshot::Receiver<()>>)> {
        let ticket = self.next_ticket();
        // This overtakes nobody, because any peer that waits already holds too much.
        if self.admits(self.peers.get(&peer).map_or(0, |account| account.held)) {
            self.free -= 1;
            self.change(peer, |account| account.held += 1);
            return Some((ticket, None));
        }
        self.change(peer, |account| {
            (account.waiting.len() < WAITING_PER_PEER_MAX).then(|| {
                let (grant, granted) = oneshot::channel();
                account.waiting.insert(ticket, grant);
                (ticket, Some(granted))
            })
        })
    }

    fn admits(&self, held: usize) -> bool {
        held < HELD_PER_FREE_MAX * self.free
    }

    fn grant(&mut self) {
        while let Some(&(held, _, peer)) = self.line.first()
            && self.admits(held)
        {
            self.free -= 1;
            let turn = self.next_ticket();
            self.change(peer, |account| {
                account.held += 1;
                account.turn = turn;
                let (_, grant) = account.waiting.pop_first().expect("a peer in the line waits");
                // A call that is just being cancelled releases the place itself.
                grant.send(()).ok();
            });
        }
    }

    /// Changes a peer's account, and moves the peer to its new position in the line.
    fn change<T>(&mut self, peer: NodeId, change: impl FnOnce(&mut Account) -> T) -> T {
        let new = Account { turn: self.last_ticket, ..Account::default() };
        let account = self.peers.entry(peer).or_insert(new);
        self.line.remove(&(account.held, account.turn, peer));
        let result = change(account);
        if !account.waiting.is_empty() {
            self.line.insert((account.held, account.turn, peer));
        } else if account.held == 0 {
            self.peers.remove(&peer);
        }
        result
    }

    fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const GREEDY: NodeId = NodeId([1; 32]);
    const OTHER: NodeId = NodeId([2; 32]);

    #[test]
    fn a_peer_that_wants_everything_leaves_room_for_a_newcomer() {
        let places = Places::new(80);
        let held: Vec<_> = (0..80).filter_map(|_| places.take(GREEDY).now_or_never()).collect();
        assert_eq!(held.len(), 70);
        assert!(places.take(OTHER).now_or_never().is_some());
    }

    #[test]
    fn peers_take_turns_and_cancelled_calls_keep_nothing() {
        let places = Places::new(1);
        let mut held = places.take(GREEDY).now_or_never();
        let mut calls =
            [GREEDY, GREEDY, GREEDY, GREEDY, OTHER].map(|peer| Box::pin(places.take(peer)));
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        for next in [0, 4, 1] {
            drop(held);
            held = calls[next].as_mut().now_or_never();
            assert!(held.is_some(), "{next}");
        }
        drop(held);
        drop(calls);
        let state = places.0.lock();
        assert!(state.free == 1 && state.peers.is_empty() && state.line.is_empty());
    }
}
