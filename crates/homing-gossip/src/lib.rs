//! Spreads records along a broadcast tree and repairs gaps by set reconciliation.
//!
//! ```text
//! push       Plumtree: pushes on eager links, announces on lazy ones, grafts after a miss
//! pull       fetches announced records, from one peer at a time
//! reconcile  compares ranges with a random peer each round, and on every new link
//! accept     checks novelty, rate limits and signature, then stores and forwards
//! ```
//! Based on Leitão, Pereira & Rodrigues (*Epidemic Broadcast Trees*, SRDS 2007) and Meyer
//! (*Range-Based Set Reconciliation*, SRDS 2023). See `docs/design/gossip.md` and
//! `spec/09-gossip.md`.

mod accept;
mod announcements;
pub mod config;
pub mod io;
pub mod limits;
pub mod message;
mod peer;
mod pull;
mod push;
mod reconcile;
pub mod table;
pub mod value;
pub mod wire;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_types::rate::Bucket;
use homing_types::{Mono, NodeId, Now, Wall};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

pub use config::{Capacity, Config, GossipSettings};
pub use homing_types::InvalidValue;
pub use io::{GossipInput, GossipOutput, Stats};
pub use message::{Item, Message, Range, RangeBody, Ranges, RecordInTransit};
pub use table::{Entry, Table};
pub use value::{Claim, Value};

use limits::{FAST_PERIOD, FIRST_ROUND_TIMEOUT, PEERS_MAX, SWEEP, VERIFIES, WIDEN_INTERVAL};
use peer::Peer;
use pull::MissingRecord;

/// A record that is forwarded but not stored.
#[derive(Clone, Debug)]
struct ForwardedRecord<V> {
    value: V,
    mark: u64,
    hops: u8,
}

/// A peer's history of misbehaviour.
#[derive(Clone, Copy, Debug, Default)]
struct Offence {
    forged: u8,
    muted_until: Mono,
}

/// The gossip state machine of one node.
#[derive(Debug)]
pub struct Gossip<V: Value> {
    me: NodeId,
    config: Config,
    rng: ChaCha8Rng,
    table: Table<V>,
    passing: BTreeMap<NodeId, ForwardedRecord<V>>,
    passing_order: VecDeque<NodeId>,
    peers: BTreeMap<NodeId, Peer<V::Wire>>,
    offenders: BTreeMap<NodeId, Offence>,
    /// Missing records by ID prefix.
    wanted: BTreeMap<u64, MissingRecord>,
    /// Pending requests as (deadline, prefix, peer), oldest first.
    asked: VecDeque<(Mono, u64, NodeId)>,
    /// Announced records that may still arrive by push before the deadline.
    delayed: VecDeque<(Mono, u64, NodeId)>,
    verifies: Bucket,
    round_at: Mono,
    fast_until: Mono,
    sweep_at: Mono,
    widen_at: Mono,
    /// Whether pushes or prunes are waiting to be sent.
    unflushed: bool,
    /// When to retry rate-limited work.
    tick_at: Option<Mono>,
    /// A lower bound on the peers' deadlines.
    peers_at: Mono,
    outputs: VecDeque<GossipOutput<V>>,
    changed: Option<Wall>,
    stats: Stats,
}

impl<V: Value> Gossip<V> {
    /// Creates an empty node. `seed` drives its jitter, peer selection and salts.
    #[must_use]
    pub fn new(config: Config, me: NodeId, seed: [u8; 32], now: Now) -> Self {
        Self {
            me,
            rng: ChaCha8Rng::from_seed(seed),
            table: Table::new(me, config.capacity),
            passing: BTreeMap::new(),
            passing_order: VecDeque::new(),
            peers: BTreeMap::new(),
            offenders: BTreeMap::new(),
            wanted: BTreeMap::new(),
            asked: VecDeque::new(),
            delayed: VecDeque::new(),
            verifies: VERIFIES.bucket(now.mono),
            round_at: now.mono.after(config.round),
            fast_until: now.mono,
            sweep_at: now.mono.after(SWEEP),
            widen_at: now.mono.after(WIDEN_INTERVAL),
            unflushed: false,
            tick_at: None,
            peers_at: Mono::MAX,
            outputs: VecDeque::new(),
            changed: None,
            stats: Stats::default(),
            config,
        }
    }

    /// Restores saved values without sending anything. The flag marks locally published ones.
    pub fn restore(&mut self, now: Now, values: impl IntoIterator<Item = (V, bool)>) {
        for (value, local) in values {
            if value.expires() > now.wall {
                self.table.put(now, value, 0, local);
            }
        }
        self.table.shed(now);
    }

    /// Processes an input and queues the resulting outputs.
    pub fn handle(&mut self, now: Now, input: GossipInput<V>) {
        match input {
            GossipInput::PeerUp { peer } => {
                self.on_peer_up(now, peer);
                self.expect(&peer);
            }
            GossipInput::PeerDown { peer } => self.on_peer_down(now, &peer),
            GossipInput::Message { from, message } => {
                self.on_message(now, from, message);
                self.expect(&from);
            }
            GossipInput::Publish(value) => self.publish(now, value),
            GossipInput::Wakeup => {}
        }
        self.flush_pushes();
        if self.next_wakeup().is_some_and(|at| at <= now.mono) {
            self.wake(now);
            self.flush_pushes();
            self.peers_at = self.first_due();
        }
        debug_assert!(self.peers_at <= self.first_due(), "the wakeup would miss a peer's deadline");
    }

    /// Returns the next output.
    pub fn poll_output(&mut self) -> Option<GossipOutput<V>> {
        self.outputs.pop_front()
    }

    /// Returns the deadline for calling [`Gossip::handle`] with [`GossipInput::Wakeup`].
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        let all = [
            (self.peers_at < Mono::MAX).then_some(self.peers_at),
            (!self.peers.is_empty()).then_some(self.round_at),
            (!self.table.is_empty()).then_some(self.sweep_at),
            self.tick_at,
            self.asked.front().map(|(at, ..)| *at),
            self.delayed.front().map(|(at, ..)| *at),
        ];
        all.into_iter().flatten().min()
    }

    /// Returns the record table.
    #[must_use]
    pub fn table(&self) -> &Table<V> {
        &self.table
    }

    /// Returns the connected peers and whether records are pushed to each.
    pub fn peers(&self) -> impl Iterator<Item = (&NodeId, bool)> + Clone {
        self.peers.iter().map(|(id, p)| (id, p.eager))
    }

    /// Returns when a value was last accepted or published since startup.
    #[must_use]
    pub fn changed(&self) -> Option<Wall> {
        self.changed
    }

    /// Counts since the start.
    #[must_use]
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    // ---- peers

    fn on_peer_up(&mut self, now: Now, peer: NodeId) {
        if peer == self.me || self.peers.contains_key(&peer) || self.peers.len() >= PEERS_MAX {
            return;
        }
        if self.peers.is_empty() {
            self.round_at = now.mono.after(self.config.round);
        }
        let delay = if self.me < peer { Duration::ZERO } else { FIRST_ROUND_TIMEOUT };
        self.peers.insert(peer, Peer::new(now.mono, now.mono.after(delay)));
        self.speed_up_rounds(now);
        self.announce_outside_horizon(now, &peer);
    }

    fn on_peer_down(&mut self, now: Now, peer: &NodeId) {
        if self.peers.remove(peer).is_some() {
            self.reassign_pulls(now, peer);
        }
    }

    fn is_muted(&self, now: Now, peer: &NodeId) -> bool {
        self.offenders.get(peer).is_some_and(|o| o.muted_until > now.mono)
    }

    fn on_message(&mut self, now: Now, from: NodeId, message: Message<V::Wire>) {
        if self.is_muted(now, &from) {
            self.stats.muted += 1;
            return;
        }
        let len = message.wire_len::<V>();
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let budget = &mut peer.budget;
        if !budget.messages_in.take(now.mono) || !budget.bytes_in.take_many(now.mono, len) {
            self.stats.shed += 1;
            return;
        }
        match message {
            Message::Push(list) => self.on_push(now, from, list),
            Message::Have { sync, items } => self.on_have(now, from, sync, &items),
            Message::Pull { graft, prefixes } => self.on_pull(now, from, graft, prefixes),
            Message::Records(list) => self.on_records(now, from, list),
            Message::Prune => peer.eager = false,
            Message::Ranges(ranges) => self.on_ranges(now, from, &ranges),
        }
    }

    fn send(&mut self, to: NodeId, message: Message<V::Wire>) {
        self.outputs.push_back(GossipOutput::Send { to, message });
    }

    // ---- time

    /// Brings the next wakeup forward to `peer`'s deadline if necessary.
    fn expect(&mut self, peer: &NodeId) {
        self.peers_at = self.peers_at.min(self.peers.get(peer).map_or(Mono::MAX, Peer::next_due));
    }

    fn first_due(&self) -> Mono {
        self.peers.values().map(Peer::next_due).min().unwrap_or(Mono::MAX)
    }

    fn wake(&mut self, now: Now) {
        self.tick_at = self.tick_at.filter(|at| *at > now.mono);
        self.flush_haves(now);
        self.pull_due(now);
        self.reconcile_due(now);
        if self.sweep_at <= now.mono {
            self.sweep_at = now.mono.after(SWEEP);
            self.sweep(now);
        }
    }

    fn sweep(&mut self, now: Now) {
        for id in self.table.sweep(now) {
            self.outputs.push_back(GossipOutput::Forget(id));
        }
        self.passing.retain(|_, p| p.value.expires() > now.wall);
        self.passing_order.retain(|id| self.passing.contains_key(id));
        self.offenders.retain(|_, o| o.muted_until > now.mono || o.forged > 0);
        if self.widen_at <= now.mono && self.table.widen() {
            self.widen_at = now.mono.after(WIDEN_INTERVAL);
            self.speed_up_rounds(now);
        }
    }

    /// Shortens the reconciliation interval for a while after a difference.
    fn speed_up_rounds(&mut self, now: Now) {
        self.fast_until = now.mono.after(FAST_PERIOD);
        let soon = now.mono.after(self.jitter(self.config.round_fast));
        self.round_at = self.round_at.min(soon);
    }

    /// Returns `duration` ± 25 %, so that many nodes do not act in step.
    fn jitter(&mut self, duration: Duration) -> Duration {
        duration * (750 + self.rng.next_u32() % 501) / 1_000
    }
}
