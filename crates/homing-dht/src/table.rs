//! The routing table: nodes that have answered directly, sorted by distance.
//!
//! ```text
//! entries   near ◄──────────────────────────────────────────────► far
//!           |◄ leafset: k closest ►|
//!           … bucket 12 | bucket 11 |   bucket 10   | … | bucket 0      (bucket = common prefix bits)
//! ```
//! One sorted array holds all 256 buckets and is searched as an implicit prefix trie. A bucket
//! holds k contacts, or more if they belong to the leafset: the k closest nodes, or the whole
//! cluster if that is larger. *Spares* are admitted only after answering a ping from
//! [`super::recovery`].
//!
//! Subnet limits never leave a slot empty. Contacts from an over-represented subnet fill free slots
//! and are the first to be replaced. Once the table spans k subnets, they also stop counting as
//! siblings or replica holders, so one subnet cannot surround a node by choosing IDs close to it.

use std::ops::Range;

use homing_types::{Mono, NodeId};

use super::contact::{Contact, Distance, Locator, id_prefix};
use super::limits::{
    FAILURES_TO_EVICT, GROUP_PER_BUCKET, GROUP_PER_TABLE, SPARES_MAX, SPARES_PER_BUCKET,
};
use super::rtt::Rtt;
use super::subnets::SubnetCounts;

/// The allocation step, kept small because the simulator holds many tables.
const GROWTH: usize = 32;

/// A contact that answered us directly.
#[derive(Clone, Debug)]
pub struct Entry<P> {
    /// The node's ID and location.
    pub contact: Contact<P>,
    /// Its measured round trip.
    pub rtt: Rtt,
    /// When it last answered.
    pub heard: Mono,
    /// When it was added.
    pub since: Mono,
    /// The number of consecutive unanswered requests.
    pub failures: u8,
    /// Set if the table is diverse and has [`GROUP_PER_TABLE`] closer contacts in this subnet.
    surplus: bool,
}

impl<P> Entry<P> {
    /// Returns whether the entry can count as a sibling or a replica holder.
    fn is_eligible(&self) -> bool {
        self.failures == 0 && !self.surplus
    }
}

/// A replacement candidate, usually learned from another node's response.
#[derive(Clone, Debug)]
pub struct Spare<P> {
    /// The node's ID and location.
    pub contact: Contact<P>,
    bucket: u16,
}

/// The result of [`Table::admit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The contact was already in the table.
    Known,
    /// The contact was added.
    Entered,
    /// The bucket is full, so the contact became a spare.
    Spare,
    /// The contact is the local node.
    Refused,
}

/// The routing table.
#[derive(Clone, Debug)]
pub struct Table<P> {
    me: NodeId,
    k: usize,
    caps: bool,
    /// Whether any subnet has ever exceeded its limits. If not, no counting is needed.
    skewed: bool,
    /// Whether the table is skewed and spans at least k subnets.
    diverse: bool,
    /// The depth of our cluster and how many members are kept.
    leaf: Option<(u8, usize)>,
    prefixes: Vec<u64>,
    entries: Vec<Entry<P>>,
    spares: Vec<Spare<P>>,
}

impl<P: Locator> Table<P> {
    /// Creates an empty table for the node `me`. `caps` enables the subnet limits.
    #[must_use]
    pub fn new(me: NodeId, k: usize, caps: bool) -> Self {
        Self {
            me,
            k,
            caps,
            skewed: false,
            diverse: false,
            leaf: None,
            prefixes: vec![],
            entries: vec![],
            spares: vec![],
        }
    }

    /// Returns the number of contacts.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the table has no contacts.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns all entries, closest to us first.
    #[must_use]
    pub fn entries(&self) -> &[Entry<P>] {
        &self.entries
    }

    /// Returns the spares in no particular order.
    #[must_use]
    pub fn spares(&self) -> &[Spare<P>] {
        &self.spares
    }

    /// Returns a node's entry.
    #[must_use]
    pub fn entry(&self, id: &NodeId) -> Option<&Entry<P>> {
        self.position(id).ok().map(|i| &self.entries[i])
    }

    /// Returns a node's entry for updating.
    pub fn entry_mut(&mut self, id: &NodeId) -> Option<&mut Entry<P>> {
        self.position(id).ok().map(|i| &mut self.entries[i])
    }

    /// Returns the leafset: the k closest responsive nodes, or the whole cluster if that is larger.
    pub fn siblings(&self) -> impl Iterator<Item = &Entry<P>> {
        let members = self.members().len();
        let sound = self.entries.iter().enumerate().filter(|(_, e)| e.is_eligible());
        let wanted =
            sound.enumerate().take_while(move |(nth, (at, _))| *nth < self.k || *at < members);
        wanted.map(|(_, (_, e))| e)
    }

    /// Returns whether `id` is, or would be, in the leafset.
    #[must_use]
    pub fn is_sibling(&self, id: &NodeId) -> bool {
        let place = match self.position(id) {
            Ok(i) if self.entries[i].surplus => return false,
            Ok(i) | Err(i) => i,
        };
        let sound = self.entries[..place].iter().filter(|e| e.is_eligible());
        place < self.k || sound.take(self.k).count() < self.k || self.has_member(id, place)
    }

    fn has_member(&self, id: &NodeId, place: usize) -> bool {
        let Some((depth, kept)) = self.leaf else { return false };
        place < kept && self.bucket_of(id) >= usize::from(depth)
    }

    /// Returns our cluster's members as a range of [`Table::entries`]; empty without a cluster.
    #[must_use]
    pub fn members(&self) -> Range<usize> {
        let Some((depth, kept)) = self.leaf else { return 0..0 };
        0..self.sharing(depth).min(kept)
    }

    /// Returns how many entries share at least `bits` leading bits with us.
    #[must_use]
    pub fn sharing(&self, bits: u8) -> usize {
        match bits {
            0 => self.entries.len(),
            bits => self.prefixes.partition_point(|p| *p <= u64::MAX >> bits.min(63)),
        }
    }

    /// Sets the cluster depth and member limit, then trims oversized buckets.
    pub fn set_leaf(&mut self, leaf: Option<(u8, usize)>) {
        self.leaf = leaf;
        for bucket in 0..=self.deepest_bucket() {
            while self.trim(bucket) {}
        }
    }

    /// Returns the bucket that `id` belongs to.
    #[must_use]
    pub fn bucket_of(&self, id: &NodeId) -> usize {
        Distance::between(&self.me, id).common_bits().min(255)
    }

    /// Returns the entries of one bucket, as a range of [`Table::entries`].
    #[must_use]
    pub fn bucket(&self, index: usize) -> Range<usize> {
        if index >= 64 {
            let near = self.prefixes.partition_point(|p| *p == 0);
            let bits = |e: &Entry<P>| Distance::between(&self.me, &e.contact.id).common_bits();
            let start = self.entries[..near].partition_point(|e| bits(e) > index);
            return start..self.entries[..near].partition_point(|e| bits(e) >= index);
        }
        let (low, high) = (1 << (63 - index), u64::MAX >> index);
        self.prefixes.partition_point(|p| *p < low)..self.prefixes.partition_point(|p| *p <= high)
    }

    /// Returns the deepest bucket that has an entry.
    #[must_use]
    pub fn deepest_bucket(&self) -> usize {
        self.entries.first().map_or(0, |e| self.bucket_of(&e.contact.id))
    }

    /// Visits entries in order of distance to `target` until `visit` returns `false`.
    pub fn visit_closest(&self, target: &NodeId, mut visit: impl FnMut(&Entry<P>) -> bool) {
        let turn = id_prefix(&self.me) ^ id_prefix(target);
        descend(&self.prefixes, 0..self.prefixes.len(), turn, &mut |i| visit(&self.entries[i]));
    }

    /// Returns the `n` responsive contacts closest to `target`, preferring diverse subnets.
    #[must_use]
    pub fn closest(&self, target: &NodeId, n: usize, except: Option<&NodeId>) -> Vec<Contact<P>> {
        let entries = self.select(target, n, |e| Some(&e.contact.id) != except);
        entries.into_iter().map(|e| e.contact.clone()).collect()
    }

    /// Selects the `n` responsive entries closest to `target` that pass `filter`, closest first.
    /// One subnet gets more than half of them only if there are no others.
    pub(super) fn select(
        &self,
        target: &NodeId,
        n: usize,
        filter: impl Fn(&Entry<P>) -> bool,
    ) -> Vec<&Entry<P>> {
        let (mut found, mut skipped) = (Vec::with_capacity(n), Vec::new());
        let mut subnets = SubnetCounts::default();
        let turn = id_prefix(&self.me) ^ id_prefix(target);
        descend(&self.prefixes, 0..self.len(), turn, &mut |at| {
            let entry = &self.entries[at];
            if entry.failures == 0 && filter(entry) {
                let over = self.skewed && subnets.add(entry.contact.place.group()) > n.div_ceil(2);
                if over { skipped.push(entry) } else { found.push(entry) }
            }
            found.len() < n
        });
        if !skipped.is_empty() {
            skipped.truncate(n.saturating_sub(found.len()));
            found.append(&mut skipped);
            found.sort_by_key(|e| id_prefix(&e.contact.id) ^ id_prefix(target));
        }
        found
    }

    /// Returns how many contacts are closer to `target` than `id` is, counted up to `max`.
    #[must_use]
    pub fn count_closer(&self, target: &NodeId, id: &NodeId, max: usize) -> usize {
        self.count_closer_of(target, id, max, |_| true)
    }

    /// Like [`Table::count_closer`], but only for entries that match `counts`.
    pub fn count_closer_of(
        &self,
        target: &NodeId,
        id: &NodeId,
        max: usize,
        counts: impl Fn(&Entry<P>) -> bool,
    ) -> usize {
        let bound = Distance::between(id, target);
        let mut count = 0;
        self.visit_closest(target, |e| {
            let closer = Distance::between(&e.contact.id, target) < bound;
            count += usize::from(closer && e.is_eligible() && counts(e));
            closer && count < max
        });
        count
    }

    /// Adds or refreshes a contact that has answered.
    pub fn admit(&mut self, contact: &Contact<P>, now: Mono) -> Admission {
        if contact.id == self.me {
            return Admission::Refused;
        }
        let place = match self.position(&contact.id) {
            Ok(i) => {
                let entry = &mut self.entries[i];
                (entry.heard, entry.failures) = (now, 0);
                entry.contact.place = contact.place.clone();
                return Admission::Known;
            }
            Err(place) => place,
        };
        if !self.has_room_for(contact) {
            self.add_spare(contact, None);
            return Admission::Spare;
        }
        self.skewed |= self.exceeds_subnet_limit(contact);
        self.enter(place, contact, now);
        self.trim(self.bucket_of(&contact.id));
        Admission::Entered
    }

    fn enter(&mut self, place: usize, contact: &Contact<P>, now: Mono) {
        self.drop_spare(&contact.id);
        let prefix = id_prefix(&self.me) ^ id_prefix(&contact.id);
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact(GROWTH);
            self.prefixes.reserve_exact(GROWTH);
        }
        self.prefixes.insert(place, prefix);
        let (contact, rtt) = (contact.clone(), Rtt::default());
        let entry = Entry { contact, rtt, heard: now, since: now, failures: 0, surplus: false };
        self.entries.insert(place, entry);
        self.mark_surplus();
    }

    /// Removes one non-sibling from a bucket with more than k entries: one from an over-represented
    /// subnet if there is any, otherwise the farthest.
    fn trim(&mut self, bucket: usize) -> bool {
        let range = self.bucket(bucket);
        if range.len() <= self.k {
            return false;
        }
        let last = Some(range.end - 1).filter(|at| !self.is_sibling(&self.entries[*at].contact.id));
        self.most_redundant(range).or(last).map(|at| self.remove_at(at)).is_some()
    }

    /// Finds the newest non-sibling from the bucket's most over-represented subnet.
    fn most_redundant(&self, bucket: Range<usize>) -> Option<usize> {
        if !self.skewed {
            return None;
        }
        let subnet = |at: usize| self.entries[at].contact.place.group();
        let in_bucket: SubnetCounts = bucket.clone().map(subnet).collect();
        let in_table: SubnetCounts = (0..self.len()).map(subnet).collect();
        let over = |at: &usize| {
            in_bucket.count(subnet(*at)) > GROUP_PER_BUCKET
                || in_table.count(subnet(*at)) > GROUP_PER_TABLE
        };
        bucket
            .filter(over)
            .filter(|at| !self.is_sibling(&self.entries[*at].contact.id))
            .max_by_key(|at| (in_bucket.count(subnet(*at)), self.entries[*at].since))
    }

    fn mark_surplus(&mut self) {
        if !self.skewed {
            return;
        }
        let mut subnets = SubnetCounts::default();
        for entry in &mut self.entries {
            entry.surplus = subnets.add(entry.contact.place.group()) > GROUP_PER_TABLE;
        }
        self.diverse = subnets.distinct() >= self.k;
        if !self.diverse {
            self.entries.iter_mut().for_each(|entry| entry.surplus = false);
        }
    }

    /// Counts the entries in `range` that share a subnet with `contact`.
    pub(super) fn same_subnet(&self, contact: &Contact<P>, range: Range<usize>) -> usize {
        let Some(group) = contact.place.group().filter(|_| self.caps) else { return 0 };
        self.entries[range].iter().filter(|e| e.contact.place.group() == Some(group)).count()
    }

    /// Returns whether adding `contact` would make its subnet over-represented.
    pub(super) fn exceeds_subnet_limit(&self, contact: &Contact<P>) -> bool {
        self.same_subnet(contact, self.bucket(self.bucket_of(&contact.id))) >= GROUP_PER_BUCKET
            || self.same_subnet(contact, 0..self.len()) >= GROUP_PER_TABLE
    }

    /// Replaces `old` with `new`, which answered faster. Both are in the same bucket.
    pub fn replace(&mut self, old: &NodeId, new: &Contact<P>, now: Mono) {
        let Ok(at) = self.position(old) else { return };
        let entry = self.remove_at(at);
        if self.admit(new, now) != Admission::Entered {
            self.admit(&entry.contact, entry.heard);
            return;
        }
        self.add_spare(&entry.contact, None);
    }

    /// Forgets a contact and returns it, if it was known.
    pub fn evict(&mut self, id: &NodeId) -> Option<Contact<P>> {
        let at = self.position(id).ok()?;
        Some(self.remove_at(at).contact)
    }

    fn remove_at(&mut self, at: usize) -> Entry<P> {
        self.prefixes.remove(at);
        let entry = self.entries.remove(at);
        self.mark_surplus();
        entry
    }

    /// Returns the contacts that are due for eviction.
    #[must_use]
    pub fn dead(&self) -> Vec<NodeId> {
        let dead = self.entries.iter().filter(|e| e.failures >= FAILURES_TO_EVICT);
        dead.map(|e| e.contact.id).collect()
    }

    /// Adds a spare. If its bucket's spares are full, overwrites the one at index `replace`, if
    /// given.
    pub fn add_spare(&mut self, contact: &Contact<P>, replace: Option<usize>) {
        if contact.id == self.me || self.position(&contact.id).is_ok() {
            return;
        }
        let bucket = u16::try_from(self.bucket_of(&contact.id)).expect("below 256");
        let (mut seen, mut nth) = (0, None);
        for (i, spare) in self.spares.iter().enumerate() {
            if spare.contact.id == contact.id {
                return;
            }
            if spare.bucket == bucket {
                nth = if Some(seen) == replace { Some(i) } else { nth };
                seen += 1;
            }
        }
        let spare = Spare { contact: contact.clone(), bucket };
        if seen < SPARES_PER_BUCKET && self.spares.len() < SPARES_MAX {
            if self.spares.len() == self.spares.capacity() {
                self.spares.reserve_exact(GROWTH);
            }
            self.spares.push(spare);
        } else if let Some(i) = nth {
            self.spares[i] = spare;
        }
    }

    /// Updates a known node's location.
    pub fn relocate(&mut self, contact: &Contact<P>) {
        if let Some(entry) = self.entry_mut(&contact.id) {
            entry.contact.place = contact.place.clone();
        }
        for spare in self.spares.iter_mut().filter(|s| s.contact.id == contact.id) {
            spare.contact.place = contact.place.clone();
        }
    }

    /// Removes a spare.
    pub fn drop_spare(&mut self, id: &NodeId) {
        self.spares.retain(|s| s.contact.id != *id);
    }

    /// Spares of one bucket.
    pub fn spares_of(&self, bucket: usize) -> impl Iterator<Item = &Contact<P>> {
        let of_bucket = move |s: &&Spare<P>| usize::from(s.bucket) == bucket;
        self.spares.iter().filter(of_bucket).map(|s| &s.contact)
    }

    /// Returns the spares that the leafset has grown to cover.
    #[must_use]
    pub fn spare_siblings(&self) -> Vec<Contact<P>> {
        let nearer = self.spares.iter().filter(|s| self.is_sibling(&s.contact.id));
        nearer.map(|s| s.contact.clone()).collect()
    }

    /// Returns whether a contact would be admitted if it responded.
    #[must_use]
    pub fn has_room_for(&self, contact: &Contact<P>) -> bool {
        let Err(at) = self.position(&contact.id) else { return false };
        let bucket = self.bucket(self.bucket_of(&contact.id));
        let surplus = || self.diverse && self.same_subnet(contact, 0..at) >= GROUP_PER_TABLE;
        contact.id != self.me
            && (bucket.len() < self.k
                || (self.is_sibling(&contact.id) && !surplus())
                || self.adds_diversity(contact, bucket))
    }

    /// Returns whether `contact` should replace an entry from an over-represented subnet.
    fn adds_diversity(&self, contact: &Contact<P>, bucket: Range<usize>) -> bool {
        self.most_redundant(bucket.clone()).is_some_and(|at| {
            let theirs = self.same_subnet(&self.entries[at].contact, bucket.clone());
            !self.exceeds_subnet_limit(contact) || self.same_subnet(contact, bucket) + 1 < theirs
        })
    }

    fn position(&self, id: &NodeId) -> Result<usize, usize> {
        let prefix = id_prefix(&self.me) ^ id_prefix(id);
        let mut at = self.prefixes.partition_point(|p| *p < prefix);
        let distance = Distance::between(&self.me, id);
        while self.prefixes.get(at) == Some(&prefix) {
            let here = &self.entries[at].contact.id;
            if here == id {
                return Ok(at);
            }
            if Distance::between(&self.me, here) > distance {
                break;
            }
            at += 1;
        }
        Err(at)
    }
}

/// Visits the indices of sorted `keys` in order of `key ^ turn` until `visit` returns `false`. Each
/// range splits at its first differing bit, as in a trie.
pub fn descend(
    keys: &[u64],
    range: Range<usize>,
    turn: u64,
    visit: &mut impl FnMut(usize) -> bool,
) -> bool {
    let (Some(first), Some(last)) = (keys[range.clone()].first(), keys[range.clone()].last())
    else {
        return true;
    };
    let differ = first ^ last;
    if differ == 0 {
        return range.into_iter().all(visit);
    }
    let bit = 1u64 << (63 - differ.leading_zeros());
    let split = range.start + keys[range.clone()].partition_point(|key| key & bit == 0);
    let (zeros, ones) = (range.start..split, split..range.end);
    let (near, far) = if turn & bit == 0 { (zeros, ones) } else { (ones, zeros) };
    descend(keys, near, turn, visit) && descend(keys, far, turn, visit)
}
