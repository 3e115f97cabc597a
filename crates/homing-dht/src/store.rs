//! Bounded storage for verified replicas.
//!
//! A copy lasts until its signed expiry, or less if it is only cached. The highest precedence wins
//! per slot and signer. When full, the store evicts the oldest copy in the farthest bucket and
//! refuses values that would be evicted first.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use homing_types::{Mono, NodeId, Now, Wall};

use super::contact::{Distance, id_prefix};
use super::limits::{
    STORERS_MAX, VALUE_BYTES_MAX, VALUE_BYTES_PER_PEER_MAX, VALUES_MAX, VALUES_PER_PEER_MAX,
};
use super::message::Verdict;
use super::value::{Kind, Slot, Value};

/// A stored replica.
#[derive(Clone, Debug)]
pub struct Replica<V> {
    /// The verified value.
    pub value: V,
    /// The local expiry, no later than the signed one.
    pub until: Wall,
    /// When it was last stored or offered.
    pub refreshed: Mono,
    by: NodeId,
    stored: Mono,
    bytes: u32,
}

impl<V: Value> Replica<V> {
    fn is_over(&self, now: Now) -> bool {
        self.until <= now.wall || !self.value.is_current(now)
    }
}

/// Storage limits, adjustable for tests and small machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The maximum number of records.
    pub records: usize,
    /// The maximum total size in bytes.
    pub bytes: usize,
    /// Records that one storing peer may occupy.
    pub peer_records: usize,
    /// Bytes that one storing peer may occupy.
    pub peer_bytes: usize,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            records: VALUES_MAX,
            bytes: VALUE_BYTES_MAX,
            peer_records: VALUES_PER_PEER_MAX,
            peer_bytes: VALUE_BYTES_PER_PEER_MAX,
        }
    }
}

/// Eviction order: farthest bucket first, then oldest.
type Rank = (usize, Mono, Slot, NodeId);

/// A node's replica store.
#[derive(Clone, Debug)]
pub struct Values<V> {
    me: NodeId,
    quota: Quota,
    slots: BTreeMap<Slot, Vec<Replica<V>>>,
    order: BTreeSet<Rank>,
    usage: BTreeMap<NodeId, (usize, usize)>,
    bytes: usize,
}

impl<V: Value> Values<V> {
    /// Creates an empty store.
    #[must_use]
    pub fn new(me: NodeId, quota: Quota) -> Self {
        let (slots, order, usage) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        Self { me, quota, slots, order, usage, bytes: 0 }
    }

    /// Returns the number of replicas.
    #[must_use]
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns whether the store is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Returns the number of peers whose usage is tracked, at most one per copy.
    #[must_use]
    pub fn storers(&self) -> usize {
        self.usage.len()
    }

    /// Returns the total size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the unexpired values for `slot`. An address matches agent slots by prefix.
    pub fn find(&self, slot: &Slot, now: Now) -> impl Iterator<Item = &V> {
        let (from, to) = match slot.kind {
            Kind::Address => {
                let mut last = slot.key;
                last.0[15..].fill(0xff);
                (Slot::agent(slot.key), Slot::agent(last))
            }
            _ => (*slot, *slot),
        };
        let held = self.slots.range(from..=to).flat_map(|(_, held)| held);
        held.filter(move |h| !h.is_over(now)).map(|h| &h.value)
    }

    /// Returns all copies with their slots.
    pub fn iter(&self) -> impl Iterator<Item = (&Slot, &Replica<V>)> {
        self.slots.iter().flat_map(|(slot, held)| held.iter().map(move |h| (slot, h)))
    }

    /// Stores `value` until the earlier of `until` and its signed expiry.
    pub fn put(&mut self, slot: Slot, value: V, by: NodeId, until: Wall, now: Now) -> Verdict {
        if slot.kind == Kind::Address || !value.fits(&slot) || !value.is_current(now) {
            return Verdict::Refused;
        }
        if let Some(verdict) = self.compare(&slot, &value, until, now) {
            return verdict;
        }
        let bytes = V::wire_len(&value.wire());
        if !self.has_room(&slot, &by, bytes) {
            return Verdict::Full;
        }
        let (signer, by) = (value.signer(), self.account(by));
        if !self.has_place_in_slot(&slot, &signer, now) {
            return Verdict::Full;
        }
        self.remove(&slot, &signer);
        let until = until.min(value.expires());
        self.order.insert((self.common_bits(&slot), now.mono, slot, signer));
        self.charge(by, bytes, true);
        let size = u32::try_from(bytes).unwrap_or(u32::MAX);
        let held = Replica { value, until, refreshed: now.mono, by, stored: now.mono, bytes: size };
        self.slots.entry(slot).or_default().push(held);
        self.shed();
        Verdict::Kept
    }

    /// Returns a verdict if an equal or newer unexpired value from the same signer is stored.
    fn compare(&mut self, slot: &Slot, value: &V, until: Wall, now: Now) -> Option<Verdict> {
        let signer = value.signer();
        let held = self.slots.get_mut(slot)?.iter_mut().find(|h| h.value.signer() == signer)?;
        if !held.value.is_current(now) {
            return None;
        }
        match value.precedence(&held.value) {
            Ordering::Less => Some(Verdict::Stale),
            Ordering::Equal => {
                held.refreshed = now.mono;
                held.until = held.until.max(until).min(held.value.expires());
                Some(Verdict::Same)
            }
            Ordering::Greater => None,
        }
    }

    /// Returns whether the value fits the peer's quota and would not be evicted at once.
    fn has_room(&self, slot: &Slot, by: &NodeId, bytes: usize) -> bool {
        let (records, used) = self.usage.get(&self.account(*by)).copied().unwrap_or_default();
        if records >= self.quota.peer_records || used + bytes > self.quota.peer_bytes {
            return false;
        }
        let full = self.len() >= self.quota.records || self.bytes + bytes > self.quota.bytes;
        let first = self.order.first().map_or(0, |(bits, ..)| *bits);
        !full || self.common_bits(slot) > first
    }

    /// Returns whether a slot accepts this signer. A full slot accepts updates, but a new signer
    /// can only replace an expired copy.
    fn has_place_in_slot(&mut self, slot: &Slot, signer: &NodeId, now: Now) -> bool {
        let Some(held) = self.slots.get(slot).filter(|h| h.len() >= slot.capacity()) else {
            return true;
        };
        if held.iter().any(|h| h.value.signer() == *signer) {
            return true;
        }
        let over = held.iter().find(|h| h.is_over(now)).map(|h| h.value.signer());
        if let Some(over) = over {
            self.remove(slot, &over);
        }
        over.is_some()
    }

    fn shed(&mut self) {
        while self.len() > self.quota.records || self.bytes > self.quota.bytes {
            let Some((_, _, slot, signer)) = self.order.first().copied() else { return };
            self.remove(&slot, &signer);
        }
    }

    fn remove(&mut self, slot: &Slot, signer: &NodeId) {
        let Some(held) = self.slots.get_mut(slot) else { return };
        let Some(at) = held.iter().position(|h| h.value.signer() == *signer) else { return };
        let gone = held.remove(at);
        if held.is_empty() {
            self.slots.remove(slot);
        }
        self.order.remove(&(self.common_bits(slot), gone.stored, *slot, *signer));
        self.charge(gone.by, gone.bytes as usize, false);
    }

    fn charge(&mut self, by: NodeId, bytes: usize, add: bool) {
        let usage = self.usage.entry(by).or_default();
        if add {
            *usage = (usage.0 + 1, usage.1 + bytes);
            self.bytes += bytes;
            return;
        }
        *usage = (usage.0.saturating_sub(1), usage.1.saturating_sub(bytes));
        if usage.0 == 0 {
            self.usage.remove(&by);
        }
        self.bytes -= bytes;
    }

    /// Peers beyond [`STORERS_MAX`] share the account of the zero ID.
    fn account(&self, by: NodeId) -> NodeId {
        let known = self.usage.contains_key(&by) || self.usage.len() < STORERS_MAX;
        if known { by } else { NodeId([0; 32]) }
    }

    fn common_bits(&self, slot: &Slot) -> usize {
        Distance::between(&self.me, &slot.key).common_bits()
    }

    /// Removes expired copies and returns how many there were.
    pub fn sweep(&mut self, now: Now) -> usize {
        let gone: Vec<_> = self
            .iter()
            .filter(|(_, h)| h.is_over(now))
            .map(|(s, h)| (*s, h.value.signer()))
            .collect();
        for (slot, signer) in &gone {
            self.remove(slot, signer);
        }
        gone.len()
    }

    /// Returns the digests that are not stored here, and marks the others as refreshed.
    pub fn missing(&mut self, digests: &[u64], now: Mono) -> Vec<u64> {
        let mut here = BTreeSet::new();
        for (slot, held) in &mut self.slots {
            for h in held {
                let digest = digest(slot, &h.value);
                if digests.contains(&digest) {
                    h.refreshed = now;
                    here.insert(digest);
                }
            }
        }
        digests.iter().filter(|d| !here.contains(d)).copied().collect()
    }

    /// Returns the copy with this digest.
    #[must_use]
    pub fn by_digest(&self, wanted: u64) -> Option<(Slot, &V)> {
        self.iter().find(|(s, h)| digest(s, &h.value) == wanted).map(|(s, h)| (*s, &h.value))
    }
}

/// Hashes a value's slot, signer and version. A collision only delays replication.
#[must_use]
pub fn digest<V: Value>(slot: &Slot, value: &V) -> u64 {
    let parts =
        [slot.kind as u64, id_prefix(&slot.key), id_prefix(&value.signer()), value.version()];
    parts.into_iter().fold(0xcbf2_9ce4_8422_2325, |hash, part| {
        let mixed = (hash ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 29)
    })
}
