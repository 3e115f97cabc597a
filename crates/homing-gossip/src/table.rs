//! A bounded table of each signer's newest value, with fingerprints over ID ranges.
//!
//! The table keeps local values, and those that share `depth` leading ID bits with this node (the
//! *horizon*) and have at least `life_min` left. When it is full, `life_min` rises first and then
//! `depth`. Reconciliation carries both bounds, so evicted records are not fetched again.
//!
//! A fingerprint is `Σ mix(mark XOR salt) mod 2^64`. The salt changes every round, so crafted
//! collisions cannot hide a record for longer than that.
//!
//! A *floor* keeps the sequence of a value that expired before an older version, to prevent
//! rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::{Address, Mono, Name, NodeId, Now, Rank, Seq, Wall};

use super::config::Capacity;
use super::limits::{AGED_LIFE_MIN, DEPTH_MAX, FLOORS_MAX, LIFE_MIN, WIDEN_DIVISOR};
use super::message::Item;
use super::value::{Claim, Value, announced, covers, prefix};

/// A stored value and its metadata.
#[derive(Clone, Debug)]
pub struct Entry<V> {
    /// The verified value.
    pub value: V,
    /// The cached [`Value::mark`].
    pub mark: u64,
    /// When it was received.
    pub heard: Mono,
    /// The hop count; 0 if published locally.
    pub hops: u8,
    /// Whether it was published locally, which exempts it from eviction.
    pub local: bool,
    /// The conflicting mark that was reported.
    disputed: Option<u64>,
    /// The latest expiry of any value seen from this signer.
    until: Wall,
}

/// How a value compares with its signer's known version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Unknown or newer.
    Fresh {
        /// Whether the signer is unknown.
        newcomer: bool,
    },
    /// The same sequence with different bytes.
    Disputed,
    /// The same bytes.
    Same,
    /// Something newer is, or was, known.
    Stale,
}

/// The result of inserting a value.
#[derive(Debug)]
pub(super) enum Put<V> {
    /// The value was stored, possibly replacing a conflicting one with the same sequence.
    Kept { contradicts: Option<V> },
    /// A conflicting stored value has precedence. `is_new` is set the first time.
    Lost { winner: V, is_new: bool },
    /// Beyond the horizon, or stale.
    Outside,
}

/// An ID range and an expiry cutoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scope {
    /// First prefix.
    pub(super) from: u64,
    /// Last prefix.
    pub(super) to: u64,
    /// Entries that expire before this are excluded.
    pub(super) cut: Wall,
}

/// Returns the range of ID prefixes that share `depth` leading bits with `id`.
pub(super) fn horizon(id: &NodeId, depth: u8) -> (u64, u64) {
    let free = u64::MAX.checked_shr(u32::from(depth)).unwrap_or(0);
    (prefix(id) & !free, prefix(id) | free)
}

/// Applies SplitMix64's full-avalanche finaliser (Steele, Lea & Flood, OOPSLA 2014).
fn mix(mark: u64, salt: u64) -> u64 {
    let mut z = (mark ^ salt).wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

fn first_id(from: u64) -> NodeId {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&from.to_be_bytes());
    NodeId(id)
}

fn last_id(to: u64) -> NodeId {
    let mut id = [0xff; 32];
    id[..8].copy_from_slice(&to.to_be_bytes());
    NodeId(id)
}

/// The newest value of each signer within the horizon.
#[derive(Debug)]
pub struct Table<V> {
    me: NodeId,
    capacity: Capacity,
    entries: BTreeMap<NodeId, Entry<V>>,
    names: BTreeMap<Name, BTreeSet<NodeId>>,
    floors: BTreeMap<NodeId, (Rank, Wall)>,
    bytes: usize,
    depth: u8,
    aged: bool,
}

impl<V: Value> Table<V> {
    pub(super) fn new(me: NodeId, capacity: Capacity) -> Self {
        Self {
            me,
            capacity,
            entries: BTreeMap::new(),
            names: BTreeMap::new(),
            floors: BTreeMap::new(),
            bytes: 0,
            depth: 0,
            aged: false,
        }
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the table is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the total signed size of all entries, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many leading bits a stored ID must share with ours.
    #[must_use]
    pub fn depth(&self) -> u8 {
        self.depth
    }

    /// Returns the remaining lifetime that a record needs to be stored.
    #[must_use]
    pub fn life_min(&self) -> Duration {
        if self.aged { AGED_LIFE_MIN } else { LIFE_MIN }
    }

    /// Returns whether old records are being evicted to save space.
    pub(super) fn is_aged(&self) -> bool {
        self.aged
    }

    /// Returns the entry for `id`, even if it has expired.
    #[must_use]
    pub fn entry(&self, id: &NodeId) -> Option<&Entry<V>> {
        self.entries.get(id)
    }

    /// Returns the entry for `id` unless it has expired.
    #[must_use]
    pub fn current(&self, now: Now, id: &NodeId) -> Option<&Entry<V>> {
        self.entries.get(id).filter(|e| e.value.expires() > now.wall)
    }

    /// Returns the signer whose ID begins with `address`.
    #[must_use]
    pub fn by_address(&self, address: &Address) -> Option<NodeId> {
        let mut least = [0; 32];
        least[..15].copy_from_slice(&address.prefix());
        let (id, _) = self.entries.range(NodeId(least)..).next()?;
        address.matches(id).then_some(*id)
    }

    /// Returns the signers with an unexpired claim to `name`.
    #[must_use]
    pub fn claimants(&self, now: Now, name: &Name) -> Vec<NodeId> {
        let ids = self.names.get(name).into_iter().flatten();
        ids.filter(|id| self.current(now, id).is_some()).copied().collect()
    }

    /// Returns all entries after `after`, in ID order.
    pub fn iter_after(&self, after: Option<NodeId>) -> impl Iterator<Item = (&NodeId, &Entry<V>)> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.entries.range((after.map_or(Unbounded, Excluded), Unbounded))
    }

    /// Entries whose ID begins with `prefix`.
    pub(super) fn at(&self, prefix: u64) -> impl Iterator<Item = (&NodeId, &Entry<V>)> {
        self.entries.range(first_id(prefix)..=last_id(prefix))
    }

    pub(super) fn local(&self) -> impl Iterator<Item = (&NodeId, &Entry<V>)> {
        self.entries.iter().filter(|(_, e)| e.local)
    }

    /// Returns whether an ID with this prefix is within the horizon.
    pub(super) fn covers(&self, prefix: u64) -> bool {
        let (from, to) = horizon(&self.me, self.depth);
        (from..=to).contains(&prefix)
    }

    /// Returns whether this version or a later one has been seen for a signer with this prefix.
    pub(super) fn knows(&self, prefix: u64, sequence: Seq, mark: u32) -> bool {
        let kept = self.at(prefix).any(|(_, e)| {
            let own = announced(e.value.rank());
            own > sequence || (own == sequence && (e.mark >> 32) as u32 == mark)
        });
        let mut floors = self.floors.range(first_id(prefix)..=last_id(prefix));
        kept || floors.any(|(_, (floor, _))| covers(announced(*floor), sequence))
    }

    pub(super) fn freshness(&self, claim: &Claim, now: Now) -> Freshness {
        let known = self.entries.get(&claim.id).map(|e| (e.value.rank(), Some(e.mark)));
        let floor = self.floors.get(&claim.id).filter(|(_, until)| *until > now.wall);
        let Some((rank, mark)) = known.or(floor.map(|(rank, _)| (*rank, None))) else {
            return Freshness::Fresh { newcomer: true };
        };
        match claim.rank.cmp(&rank) {
            std::cmp::Ordering::Greater => Freshness::Fresh { newcomer: false },
            std::cmp::Ordering::Less => Freshness::Stale,
            std::cmp::Ordering::Equal => match mark {
                Some(mark) if mark == claim.mark => Freshness::Same,
                Some(_) => Freshness::Disputed,
                None => Freshness::Stale,
            },
        }
    }

    // ---- ranges

    fn scoped(&self, scope: Scope) -> impl Iterator<Item = (&NodeId, &Entry<V>)> {
        let all = self.entries.range(first_id(scope.from)..=last_id(scope.to));
        all.filter(move |(_, e)| e.value.expires() >= scope.cut)
    }

    /// Returns the count and fingerprint.
    pub(super) fn summary(&self, scope: Scope, salt: u64) -> (u32, u64) {
        let add = |(count, sum): (u32, u64), (_, e): (&NodeId, &Entry<V>)| {
            (count + 1, sum.wrapping_add(mix(e.mark, salt)))
        };
        self.scoped(scope).fold((0, 0), add)
    }

    /// Returns at most `max` items, ascending.
    pub(super) fn items(&self, scope: Scope, max: usize) -> Vec<Item> {
        let item = |(id, e): (&NodeId, &Entry<V>)| Item::of(id, announced(e.value.rank()), e.mark);
        self.scoped(scope).take(max).map(item).collect()
    }

    /// Splits the scope into up to `parts` ranges of similar size, each with its count and
    /// fingerprint.
    pub(super) fn split(&self, scope: Scope, salt: u64, parts: usize) -> Vec<(Scope, u32, u64)> {
        let all: Vec<(u64, u64)> =
            self.scoped(scope).map(|(id, e)| (prefix(id), mix(e.mark, salt))).collect();
        let size = all.len().div_ceil(parts.max(1)).max(1);
        let mut cut: Vec<(Scope, u32, u64)> = Vec::new();
        let mut from = scope.from;
        let mut at = 0;
        while at < all.len() {
            let mut end = (at + size).min(all.len());
            // Equal prefixes stay together.
            while end < all.len() && all[end].0 == all[end - 1].0 {
                end += 1;
            }
            let to = if end < all.len() { all[end].0 - 1 } else { scope.to };
            let sum = all[at..end].iter().fold(0, |sum: u64, (_, m)| sum.wrapping_add(*m));
            cut.push((Scope { from, to, ..scope }, (end - at) as u32, sum));
            from = to.saturating_add(1);
            at = end;
        }
        cut
    }

    // ---- writing

    pub(super) fn put(&mut self, now: Now, value: V, hops: u8, local: bool) -> Put<V> {
        let (id, mark) = (value.signer(), value.mark());
        if !local
            && (!self.covers(prefix(&id)) || value.expires() < now.wall.after(self.life_min()))
        {
            return Put::Outside;
        }
        let claim = Claim { id, rank: value.rank(), mark };
        match self.freshness(&claim, now) {
            Freshness::Fresh { .. } => {
                self.insert(now, value, (hops, local), None);
                Put::Kept { contradicts: None }
            }
            Freshness::Disputed => self.settle(now, value, (hops, local)),
            Freshness::Same => {
                if let Some(entry) = self.entries.get_mut(&id) {
                    entry.local |= local;
                }
                Put::Outside
            }
            Freshness::Stale => Put::Outside,
        }
    }

    /// Resolves two values with the same sequence. The smaller hash wins; both are evidence.
    fn settle(&mut self, now: Now, value: V, how: (u8, bool)) -> Put<V> {
        let (id, mark) = (value.signer(), value.mark());
        let entry = self.entries.get_mut(&id).expect("a conflict implies an existing entry");
        let is_new = entry.disputed.is_none();
        entry.disputed = Some(mark);
        if value.precedence(&entry.value).is_gt() {
            let (old, old_mark) = (entry.value.clone(), entry.mark);
            self.insert(now, value, how, Some(old_mark));
            return Put::Kept { contradicts: is_new.then_some(old) };
        }
        Put::Lost { winner: entry.value.clone(), is_new }
    }

    fn insert(&mut self, now: Now, value: V, (hops, local): (u8, bool), disputed: Option<u64>) {
        let (id, mark, heard) = (value.signer(), value.mark(), now.mono);
        let floor = self.floors.remove(&id).map(|(_, until)| until);
        let old = self.take(&id);
        let until = [floor, old.as_ref().map(|e| e.until)].into_iter().flatten();
        let until = until.fold(value.expires(), Wall::max);
        let local = local || old.is_some_and(|e| e.local);
        if let Some(name) = value.name() {
            self.names.entry(name.clone()).or_default().insert(id);
        }
        self.bytes += V::wire_len(&value.wire());
        self.entries.insert(id, Entry { value, mark, heard, hops, local, disputed, until });
    }

    fn take(&mut self, id: &NodeId) -> Option<Entry<V>> {
        let entry = self.entries.remove(id)?;
        self.bytes -= V::wire_len(&entry.value.wire());
        if let Some(name) = entry.value.name()
            && let Some(ids) = self.names.get_mut(name)
        {
            ids.remove(id);
            if ids.is_empty() {
                self.names.remove(name);
            }
        }
        Some(entry)
    }

    pub(super) fn drop_entry(&mut self, id: &NodeId) {
        self.take(id);
    }

    /// Removes expired entries, leaving a floor where an older version could return.
    pub(super) fn sweep(&mut self, now: Now) -> Vec<NodeId> {
        let ended = self.entries.iter().filter(|(_, e)| e.value.expires() <= now.wall);
        let ended: Vec<NodeId> = ended.map(|(id, _)| *id).collect();
        for id in &ended {
            if let Some(entry) = self.take(id)
                && entry.until > now.wall
            {
                self.floors.insert(*id, (entry.value.rank(), entry.until));
            }
        }
        self.floors.retain(|_, (_, until)| *until > now.wall);
        while self.floors.len() > FLOORS_MAX {
            let first = self.floors.iter().min_by_key(|(_, (_, until))| *until).map(|(id, _)| *id);
            self.floors.remove(&first.expect("the floors exceed their limit, so one exists"));
        }
        ended
    }

    fn fills(&self, part: usize) -> bool {
        self.entries.len() > self.capacity.entries / part || self.bytes > self.capacity.bytes / part
    }

    /// Narrows the horizon until the table fits, and returns the evicted IDs.
    pub(super) fn shed(&mut self, now: Now) -> Vec<NodeId> {
        let mut gone = Vec::new();
        while self.fills(1) && (!self.aged || self.depth < DEPTH_MAX) {
            if self.aged {
                self.depth += 1;
            } else {
                self.aged = true;
            }
            let least = now.wall.after(self.life_min());
            let behind = self.entries.iter().filter(|(id, e)| {
                !e.local && (e.value.expires() < least || !self.covers(prefix(id)))
            });
            let behind: Vec<NodeId> = behind.map(|(id, _)| *id).collect();
            behind.iter().for_each(|id| drop(self.take(id)));
            gone.extend(behind);
        }
        gone
    }

    /// Returns whether new signers must be refused because the horizon cannot narrow further.
    pub(super) fn is_full(&self) -> bool {
        self.fills(1)
    }

    /// Widens the horizon by one step if there is ample room, and returns whether it did.
    pub(super) fn widen(&mut self) -> bool {
        if self.fills(WIDEN_DIVISOR) || (self.depth == 0 && !self.aged) {
            return false;
        }
        if self.depth > 0 {
            self.depth -= 1;
        } else {
            self.aged = false;
        }
        true
    }
}
