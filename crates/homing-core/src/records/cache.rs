//! Keeps the record with the highest rank for each identity.
//!
//! When the table is full, records of unrelated peers are evicted, oldest first. A record with a
//! certificate outlives its expiry, because it proves that earlier keys have been replaced. Such
//! records keep up to half of the table in order of arrival, so a flood cannot push one out.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{Generation, Name, NodeId, Now, Record, Seq};

/// The newest known record of each identity.
#[derive(Debug)]
pub(crate) struct RecordCache {
    entries: BTreeMap<NodeId, Entry>,
    by_name: BTreeMap<Name, BTreeSet<NodeId>>,
    records_max: usize,
    arrivals: u64,
    /// The unused memory-only entries at the last trim, and all that have arrived since.
    cached: usize,
}

#[derive(Debug)]
struct Entry {
    record: Record,
    /// Whether the record is also saved on disk.
    durable: bool,
    /// The place of this identity in the order of arrival.
    arrival: u64,
    /// The sequence that was last kept as evidence of equivocation.
    evidence: Option<Seq>,
}

/// How a record compares with what is known.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Freshness {
    /// The identity was unknown.
    First,
    /// It replaces `old`.
    Newer { old: Box<Record> },
    /// The same bytes.
    Same,
    /// Something newer is known.
    Older,
}

impl RecordCache {
    pub(crate) fn new(records: Vec<Record>, records_max: usize) -> Self {
        let mut known = Self {
            entries: BTreeMap::new(),
            by_name: BTreeMap::new(),
            records_max,
            arrivals: 0,
            cached: 0,
        };
        for record in records {
            if matches!(known.freshness(&record), Freshness::First | Freshness::Newer { .. }) {
                known.keep(record, true);
            }
        }
        known
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn record(&self, peer: NodeId) -> Option<&Record> {
        self.entries.get(&peer).map(|e| &e.record)
    }

    /// Returns the peer's record unless it has expired.
    pub(crate) fn valid(&self, now: Now, peer: NodeId) -> Option<&Record> {
        self.record(peer).filter(|r| r.check_lifetime(now).is_ok() && !r.is_withdrawn())
    }

    /// Returns the generation of the peer's latest known key.
    pub(crate) fn generation(&self, peer: NodeId) -> Generation {
        self.record(peer).map_or(Generation::ROOT, Record::generation)
    }

    pub(crate) fn is_retired(&self, peer: NodeId) -> bool {
        self.generation(peer) == Generation::RETIRED
    }

    /// Returns whether the key that signed a record is known to have been replaced.
    pub(crate) fn is_outdated(&self, record: &Record) -> bool {
        record.generation() < self.generation(record.node_id())
    }

    /// Returns whether a record has a later key than the one that is stored for its identity.
    pub(crate) fn is_replaced_by(&self, record: &Record) -> bool {
        self.record(record.node_id()).is_some_and(|old| old.generation() < record.generation())
    }

    /// Returns the identity whose node ID begins with `prefix`.
    pub(crate) fn by_address(&self, prefix: [u8; 15]) -> Option<NodeId> {
        let mut least = [0; 32];
        least[..15].copy_from_slice(&prefix);
        let (id, _) = self.entries.range(NodeId(least)..).next()?;
        (id.0[..15] == prefix).then_some(*id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.entries.keys().copied()
    }

    pub(crate) fn is_durable(&self, peer: NodeId) -> bool {
        self.entries.get(&peer).is_some_and(|e| e.durable)
    }

    pub(crate) fn mark_durable(&mut self, peer: NodeId) {
        if let Some(entry) = self.entries.get_mut(&peer) {
            entry.durable = true;
        }
    }

    /// Returns the identities with an unexpired claim to `name`.
    pub(crate) fn claimants(&self, now: Now, name: &Name) -> Vec<NodeId> {
        let ids = self.by_name.get(name).into_iter().flatten().copied();
        ids.filter(|id| self.valid(now, *id).is_some()).collect()
    }

    pub(crate) fn freshness(&self, record: &Record) -> Freshness {
        match self.record(record.node_id()) {
            None => Freshness::First,
            Some(old) if old.bytes() == record.bytes() => Freshness::Same,
            Some(old) if record.precedence(old).is_gt() => {
                Freshness::Newer { old: Box::new(old.clone()) }
            }
            Some(_) => Freshness::Older,
        }
    }

    /// Returns a different known record with the same sequence, once per conflict.
    pub(crate) fn equivocation(&mut self, record: &Record) -> Option<Record> {
        let entry = self.entries.get_mut(&record.node_id())?;
        let fresh = entry.evidence != Some(record.sequence);
        if !fresh || !entry.record.equivocates(record) {
            return None;
        }
        entry.evidence = Some(record.sequence);
        Some(entry.record.clone())
    }

    pub(crate) fn keep(&mut self, record: Record, durable: bool) {
        let id = record.node_id();
        let old = self.entries.remove(&id);
        let evidence = old.as_ref().and_then(|e| e.evidence);
        self.cached += usize::from(!durable);
        self.arrivals += 1;
        let arrival = old.as_ref().map_or(self.arrivals, |e| e.arrival);
        if let Some(name) = old.and_then(|e| e.record.name.clone()) {
            self.unindex_name(&name, id);
        }
        if let Some(name) = &record.name {
            self.by_name.entry(name.clone()).or_default().insert(id);
        }
        self.entries.insert(id, Entry { record, durable, arrival, evidence });
    }

    pub(crate) fn forget(&mut self, peer: NodeId) {
        if let Some(entry) = self.entries.remove(&peer)
            && let Some(name) = &entry.record.name
        {
            self.unindex_name(name, peer);
        }
    }

    fn unindex_name(&mut self, name: &Name, peer: NodeId) {
        if let Some(ids) = self.by_name.get_mut(name) {
            ids.remove(&peer);
            if ids.is_empty() {
                self.by_name.remove(name);
            }
        }
    }

    pub(crate) fn is_overfull(&self) -> bool {
        self.entries.len() > self.records_max
    }

    /// Evicts records of unrelated peers, a sixteenth of the table at a time to amortise the scan.
    /// Returns those to delete from disk.
    pub(crate) fn make_room(&mut self, is_related: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        if !self.is_overfull() {
            return Vec::new();
        }
        let mut others: Vec<_> = self.entries.iter().filter(|(id, _)| !is_related(**id)).collect();
        others.sort_by_key(|(_, e)| (e.record.certificate().is_none(), e.arrival));
        let certified = others.partition_point(|(_, e)| e.record.certificate().is_some());
        others.drain(..certified.min(self.records_max / 2));
        others.sort_by_key(|(id, e)| (e.record.issued, **id));
        let surplus = self.entries.len() - self.records_max + self.records_max / 16;
        let gone: Vec<_> = others.iter().take(surplus).map(|(id, e)| (**id, e.durable)).collect();
        gone.iter().for_each(|(id, _)| self.forget(*id));
        gone.into_iter().filter(|(_, durable)| *durable).map(|(id, _)| id).collect()
    }

    pub(crate) fn is_cache_full(&self, cached_max: usize) -> bool {
        self.cached > cached_max
    }

    /// Evicts the oldest unused memory-only entries, and frees a sixteenth to amortise the scan.
    pub(crate) fn trim_cache(&mut self, cached_max: usize, is_used: impl Fn(NodeId) -> bool) {
        let unused = self.entries.iter().filter(|(id, e)| !e.durable && !is_used(**id));
        let mut volatile: Vec<_> = unused.collect();
        volatile.sort_by_key(|(id, e)| (e.record.issued, **id));
        let surplus = volatile.len().saturating_sub(cached_max - cached_max / 16);
        self.cached = volatile.len() - surplus;
        let gone: Vec<_> = volatile.iter().take(surplus).map(|(id, _)| **id).collect();
        gone.into_iter().for_each(|id| self.forget(id));
    }

    /// Drops expired records of unrelated peers, except tombstones and those with a certificate.
    /// One that shows restrictions is kept longer. Returns those to delete on disk.
    pub(crate) fn sweep(&mut self, now: Now, is_related: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let is_needed = |record: &Record| {
            now.wall.since(record.expires) < crate::limits::RESTRICTED_RECORD_MEMORY
                && (record.trust_floor.is_some() || !record.restriction_marks().is_empty())
        };
        let is_over = |e: &Entry| {
            e.record.expires <= now.wall
                && !(e.durable && is_needed(&e.record))
                && !e.record.is_withdrawn()
                && e.record.certificate().is_none()
        };
        let over = self.entries.iter().filter(|(id, e)| is_over(e) && !is_related(**id));
        let gone: Vec<_> = over.map(|(id, e)| (*id, e.durable)).collect();
        gone.iter().for_each(|(id, _)| self.forget(*id));
        gone.into_iter().filter(|(_, durable)| *durable).map(|(id, _)| id).collect()
    }
}
