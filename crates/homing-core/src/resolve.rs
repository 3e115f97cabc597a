//! Tracks lookups through the discovery layers: gossip, up to 16 neighbours, then the DHT.
//!
//! Concurrent lookups of a key are merged, and misses are cached briefly. A node ID is resolved by
//! the first answer. A name waits for all neighbours (at most 700 ms), so that competing claims are
//! noticed. This module only does the bookkeeping; the agent verifies the records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::{Mono, NodeId};

use crate::deadlines::Deadlines;
use crate::io::{Layer, LinkId};
use crate::limits::{LOOKUP_NEIGHBOURS_MAX, LOOKUPS_MAX, MISS_MEMORY, MISSES_MAX};
use crate::message::{LookupKey, LookupRequest};

/// A running lookup, shared by all callers that need its key.
#[derive(Clone, Debug)]
pub(crate) struct RunningLookup {
    /// The layer being queried.
    layer: Layer,
    entered: Mono,
    /// Whether the current layer has finished.
    exhausted: bool,
    /// Whether only a record newer than the known one counts as a result.
    requires_newer: bool,
    /// Layers asked so far and the time that each took.
    pub spent: Vec<(Layer, Duration)>,
    /// The layer that answered.
    pub found_in: Option<Layer>,
    /// The number of DHT nodes that returned the record.
    pub replicas: Option<u32>,
    /// Unanswered queries.
    open: BTreeMap<u32, LinkId>,
    /// The queries to neighbours that are no longer waited for. Their answers still count.
    overdue: BTreeMap<u32, LinkId>,
    /// Neighbours asked so far.
    pub asked: Vec<NodeId>,
    /// The neighbour that returned a record.
    pub found_by: Option<NodeId>,
    /// Whether the record has arrived from another source.
    known: bool,
}

/// Running lookups and recent misses.
#[derive(Debug, Default)]
pub(crate) struct Resolver {
    flights: BTreeMap<LookupKey, RunningLookup>,
    misses: BTreeMap<LookupKey, Mono>,
    next_id: u32,
    deadlines: Deadlines<LookupKey>,
    /// The lookups that may have ended before their deadline.
    touched: BTreeSet<LookupKey>,
    was_joining: bool,
}

impl RunningLookup {
    /// Records the time spent in the layer, if it was queried.
    fn close_layer(&mut self, now: Mono) {
        // Omit the neighbour layer if there were no neighbours to ask.
        if self.layer != Layer::Neighbours || !self.asked.is_empty() {
            self.spent.push((self.layer, now.since(self.entered)));
        }
    }
}

impl Resolver {
    fn flight_mut(&mut self, key: &LookupKey) -> Option<&mut RunningLookup> {
        let flight = self.flights.get_mut(key)?;
        self.touched.insert(key.clone());
        Some(flight)
    }

    pub(crate) fn set_deadline(&mut self, key: &LookupKey, at: Mono) {
        self.deadlines.set(key.clone(), Some(at));
        self.touched.insert(key.clone());
    }

    pub(crate) fn is_full(&self) -> bool {
        self.flights.len() >= LOOKUPS_MAX
    }

    /// Lists the links of the neighbours that have yet to answer, each with the time of asking.
    pub(crate) fn unanswered(&self, key: &LookupKey) -> impl Iterator<Item = (LinkId, Mono)> {
        let flight = self.flights.get(key).filter(|flight| flight.layer == Layer::Neighbours);
        flight.into_iter().flat_map(|f| f.open.values().map(move |link| (*link, f.entered)))
    }

    /// Lists the lookups that wait for neighbours, all of whose links pass `filter`.
    pub(crate) fn waiting_only_for(&self, filter: impl Fn(LinkId) -> bool) -> Vec<LookupKey> {
        let waits = |f: &RunningLookup| {
            f.layer == Layer::Neighbours
                && !f.open.is_empty()
                && f.open.values().all(|link| filter(*link))
        };
        self.flights.iter().filter(|(_, f)| waits(f)).map(|(key, _)| key.clone()).collect()
    }

    pub(crate) fn is_in_flight(&self, key: &LookupKey) -> bool {
        self.flights.contains_key(key)
    }

    /// Returns whether a recent lookup of `key` found nothing.
    pub(crate) fn missed(&self, now: Mono, key: &LookupKey) -> bool {
        self.misses.get(key).is_some_and(|at| now.since(*at) < MISS_MEMORY)
    }

    /// Starts a lookup in `layer`. Returns `false` if too many are running.
    pub(crate) fn begin(
        &mut self,
        now: Mono,
        key: &LookupKey,
        layer: Layer,
        timeout: Duration,
        requires_newer: bool,
    ) -> bool {
        if self.is_full() {
            return false;
        }
        self.set_deadline(key, now.after(timeout));
        self.flights.entry(key.clone()).or_insert_with(|| RunningLookup {
            layer,
            entered: now,
            exhausted: false,
            requires_newer,
            spent: Vec::new(),
            found_in: None,
            replicas: None,
            open: BTreeMap::new(),
            overdue: BTreeMap::new(),
            asked: Vec::new(),
            found_by: None,
            known: false,
        });
        true
    }

    /// Returns the layer that a lookup is querying.
    pub(crate) fn layer_of(&self, key: &LookupKey) -> Option<Layer> {
        self.flights.get(key).map(|f| f.layer)
    }

    pub(crate) fn requires_newer(&self, key: &LookupKey) -> bool {
        self.flights.get(key).is_some_and(|f| f.requires_newer)
    }

    /// Moves a lookup on to `layer`.
    pub(crate) fn enter(&mut self, now: Mono, key: &LookupKey, layer: Layer, timeout: Duration) {
        let Some(flight) = self.flight_mut(key) else { return };
        flight.close_layer(now);
        flight.layer = layer;
        flight.entered = now;
        flight.overdue.append(&mut flight.open);
        self.set_deadline(key, now.after(timeout));
    }

    /// Records the DHT's result; `replicas` is the number of nodes that returned the record.
    pub(crate) fn on_dht(&mut self, key: &LookupKey, replicas: Option<u32>) {
        let Some(flight) = self.flight_mut(key) else { return };
        flight.exhausted = flight.layer == Layer::Dht;
        if replicas.is_some() && flight.found_in.is_none() {
            flight.found_in = Some(Layer::Dht);
            flight.replicas = replicas;
        }
    }

    /// Records that gossip has supplied the record.
    pub(crate) fn on_gossip(&mut self, key: &LookupKey) {
        if let Some(flight) = self.flight_mut(key).filter(|f| f.found_in.is_none()) {
            flight.found_in = Some(Layer::Gossip);
        }
    }

    /// Builds the query for a neighbour, unless it or enough others have been asked.
    pub(crate) fn question(
        &mut self,
        key: &LookupKey,
        link: LinkId,
        peer: NodeId,
    ) -> Option<LookupRequest> {
        let flight = self.flights.get_mut(key)?;
        let late = flight.layer != Layer::Neighbours;
        if late || flight.asked.contains(&peer) || flight.asked.len() >= LOOKUP_NEIGHBOURS_MAX {
            return None;
        }
        self.next_id = self.next_id.wrapping_add(1);
        flight.asked.push(peer);
        flight.open.insert(self.next_id, link);
        Some(LookupRequest { id: self.next_id, key: key.clone(), delegated: None })
    }

    /// Builds a query that a neighbour runs in the DHT on our behalf.
    pub(crate) fn delegated(&mut self, key: &LookupKey, link: LinkId) -> Option<LookupRequest> {
        let flight = self.flights.get_mut(key)?;
        self.next_id = self.next_id.wrapping_add(1);
        flight.open.insert(self.next_id, link);
        Some(LookupRequest { id: self.next_id, key: key.clone(), delegated: Some(true) })
    }

    /// Keys in flight, for a neighbour that has just come up.
    pub(crate) fn keys(&self) -> Vec<LookupKey> {
        self.flights.keys().cloned().collect()
    }

    /// Returns the key of a pending query.
    pub(crate) fn key_of(&self, link: LinkId, id: u32) -> Option<LookupKey> {
        let asked = |f: &RunningLookup| f.open.get(&id).or(f.overdue.get(&id)) == Some(&link);
        self.flights.iter().find(|(_, f)| asked(f)).map(|(key, _)| key.clone())
    }

    /// Records a neighbour's answer, which may be empty.
    pub(crate) fn on_answer(&mut self, key: &LookupKey, id: u32, peer: NodeId, found: bool) {
        if let Some(flight) = self.flight_mut(key) {
            flight.open.remove(&id);
            let is_overdue = flight.overdue.remove(&id).is_some();
            if found && flight.found_in.is_none() {
                flight.found_in = Some(if is_overdue { Layer::Neighbours } else { flight.layer });
                flight.found_by = Some(peer);
            }
        }
    }

    /// Drops the queries pending on a closed link.
    pub(crate) fn on_link_gone(&mut self, link: LinkId) {
        for (key, flight) in &mut self.flights {
            if flight.open.extract_if(.., |_, over| *over == link).count() > 0 {
                self.touched.insert(key.clone());
            }
        }
    }

    /// Records that the record has arrived from another source.
    pub(crate) fn on_known(&mut self, key: &LookupKey) {
        if let Some(flight) = self.flight_mut(key) {
            flight.known = true;
        }
        self.misses.remove(key);
    }

    /// Returns the lookups whose current layer has finished. While `joining`, a lookup without
    /// neighbours waits until its deadline. Each must be finished or given a new deadline.
    pub(crate) fn take_ended(&mut self, now: Mono, joining: bool) -> BTreeSet<LookupKey> {
        let mut over = std::mem::take(&mut self.touched);
        if std::mem::replace(&mut self.was_joining, joining) != joining {
            over.extend(self.keys());
        }
        let is_over = |key: &LookupKey, f: &RunningLookup| {
            let first_counts = !matches!(key, LookupKey::Name(_));
            let all_answered = match f.layer {
                Layer::Neighbours => f.open.is_empty() && !(joining && f.asked.is_empty()),
                _ => f.exhausted && f.open.is_empty(),
            };
            let found = first_counts && f.found_in.is_some();
            f.known || all_answered || found
        };
        over.retain(|key| self.flights.get(key).is_some_and(|flight| is_over(key, flight)));
        over.extend(self.deadlines.take_due(now));
        over
    }

    /// Returns the first layer that has answered a lookup.
    pub(crate) fn found_in(&self, key: &LookupKey) -> Option<Layer> {
        self.flights.get(key)?.found_in
    }

    /// Returns whether the lookup has found its record.
    pub(crate) fn has_found(&self, key: &LookupKey) -> bool {
        self.flights.get(key).is_some_and(|f| f.known || f.found_in.is_some())
    }

    /// Finishes a lookup and caches a miss.
    pub(crate) fn finish(&mut self, now: Mono, key: &LookupKey) -> Option<RunningLookup> {
        self.deadlines.set(key.clone(), None);
        let mut flight = self.flights.remove(key)?;
        flight.close_layer(now);
        // It is not a miss if no node was asked.
        let was_asked = !flight.asked.is_empty() || flight.layer == Layer::Dht;
        if was_asked && flight.found_in.is_none() && !flight.known {
            self.remember_miss(now, key.clone());
        }
        Some(flight)
    }

    fn remember_miss(&mut self, now: Mono, key: LookupKey) {
        if self.misses.len() >= MISSES_MAX {
            self.misses.retain(|_, at| now.since(*at) < MISS_MEMORY);
        }
        if self.misses.len() < MISSES_MAX {
            self.misses.insert(key, now);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.deadlines.next()
    }
}
