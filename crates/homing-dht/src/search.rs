//! Runs lookups, including their stores, repairs and region queries.
//!
//! ```text
//! Searching ──k closest answered──► done        (FindNode)
//!     │                        ├──► Storing     (Put: one copy each)
//!     │                        ├──► Region ──► Searching again among all it found (too close together)
//!     │                        └──► Searching once more, 8 disjoint paths from elsewhere (no value found)
//!     └──verified value──► done, Draining: late answers may still show a newer one
//! ```

use std::cmp::Ordering;
use std::time::Duration;

use homing_types::{Mono, NodeId, Now};

use super::contact::{Contact, Distance, Locator, flip_bit};
use super::io::{Class, CommandId, DhtOutput, Outcome, Report, Step};
use super::limits::{
    LOOKUP_TIME_MAX, LOOKUPS_MAX, PATHS_MAX, REGION_LEVELS_MAX, REGION_NODES_MAX,
    VALUES_PER_ANSWER_MAX,
};
use super::lookup::{Candidates, LookupParams, State};
use super::message::{Body, Verdict};
use super::request::Purpose;
use super::value::{Kind, Slot, Value};
use super::{Dht, Outcome::NotFound};

/// The number of replicas that must answer a name lookup.
const NAME_HOLDERS: usize = 3;
/// The number of replicas that must answer a reference lookup, so that a stale one cannot win.
const REFERENCE_HOLDERS: usize = 5;
/// The k closest nodes are suspect if they lie within this fraction of their expected distance. For
/// k = 20, p < 2·10⁻⁴ even if the size estimate is 25 % off.
const SUSPICIOUS_SHARE: f64 = 0.3;

/// The purpose of a lookup.
#[derive(Clone, Debug)]
pub(super) enum Goal<V> {
    /// The k closest nodes.
    Nodes,
    /// The values of a slot.
    Find(Slot),
    /// Stores a value on the k closest nodes.
    Put(Slot, V),
    /// Joins the network.
    Join,
    /// Discovers contacts.
    Fill,
    /// Finds this node's neighbours on the other side of a healed partition.
    Heal {
        /// The table size when the lookup started.
        known: usize,
    },
    /// A subtree of another lookup's region.
    Part(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Searching,
    Region { parts: usize },
    Storing { left: usize, kept: usize, asked: usize },
    Draining,
}

/// A node and the values it returned.
type Holder<P, V> = (Contact<P>, Vec<V>);

/// An iterative lookup that queries ever closer nodes until the k closest have answered.
#[derive(Clone, Debug)]
pub(super) struct Lookup<P, V> {
    goal: Goal<V>,
    target: NodeId,
    command: Option<CommandId>,
    class: Class,
    phase: Phase,
    candidates: Candidates<P>,
    started: Mono,
    report: Report,
    best: Vec<V>,
    holders: Vec<Holder<P, V>>,
    gathered: Vec<Contact<P>>,
    /// Whether this is the retry after an empty result.
    again: bool,
}

impl<P: Locator, V: Value> Lookup<P, V> {
    fn question(&self) -> Body<P, V::Wire> {
        match &self.goal {
            Goal::Find(slot) => Body::FindValue { slot: *slot },
            _ => Body::FindNode { target: self.target },
        }
    }

    pub(super) fn is_healing(&self) -> bool {
        matches!(self.goal, Goal::Heal { .. })
    }

    /// Keeps the newest value per signer and returns whether `value` was kept.
    fn learn(&mut self, value: &V) -> bool {
        let full = self.best.len() >= VALUES_PER_ANSWER_MAX;
        match self.best.iter_mut().find(|b| b.signer() == value.signer()) {
            Some(best) if value.precedence(best) == Ordering::Greater => *best = value.clone(),
            Some(_) => return false,
            None if full => return false,
            None => self.best.push(value.clone()),
        }
        true
    }

    fn has_enough(&self, slot: &Slot) -> bool {
        let needed = match slot.kind {
            Kind::Name => NAME_HOLDERS,
            Kind::Reference | Kind::Bound => REFERENCE_HOLDERS,
            Kind::Agent | Kind::Address => 1,
        };
        self.holders.iter().filter(|(_, values)| !values.is_empty()).count() >= needed
    }
}

impl<P: Locator, V: Value> Dht<P, V> {
    // ---- commands

    pub(super) fn find_node(&mut self, id: CommandId, target: NodeId, now: Now) {
        self.start(Some(id), Goal::Nodes, target, Vec::new(), Class::Command, now);
    }

    /// Looks for a value locally, then in the network.
    pub(super) fn find_value(&mut self, id: CommandId, slot: Slot, now: Now) {
        let here = self.held_here(&slot, now);
        if !here.is_empty() && matches!(slot.kind, Kind::Agent | Kind::Address) {
            return self.finish(id, Outcome::Values(here), Report::default());
        }
        // References change and names gain claimants, so the local copy counts as only one replica.
        let goal = Goal::Find(slot);
        self.start_with_values(Some(id), goal, slot.key, Vec::new(), Class::Command, here, now);
    }

    pub(super) fn put(
        &mut self,
        id: Option<CommandId>,
        slot: Slot,
        value: V,
        class: Class,
        now: Now,
    ) {
        self.start(id, Goal::Put(slot, value), slot.key, Vec::new(), class, now);
    }

    pub(super) fn start(
        &mut self,
        command: Option<CommandId>,
        goal: Goal<V>,
        target: NodeId,
        seeds: Vec<Contact<P>>,
        class: Class,
        now: Now,
    ) {
        self.start_with_values(command, goal, target, seeds, class, Vec::new(), now);
    }

    /// Starts a lookup that already includes the locally stored values.
    #[expect(clippy::too_many_arguments, reason = "each argument is a lookup parameter")]
    fn start_with_values(
        &mut self,
        command: Option<CommandId>,
        goal: Goal<V>,
        target: NodeId,
        seeds: Vec<Contact<P>>,
        class: Class,
        here: Vec<V>,
        now: Now,
    ) {
        if self.lookups.len() >= LOOKUPS_MAX {
            self.stats.shed += 1;
            if let Some(id) = command {
                self.finish(id, Outcome::Refused, Report::default());
            }
            return;
        }

        let candidates = self.candidates(&goal, target, seeds);
        let holders = match here.is_empty() {
            true => Vec::new(),
            false => vec![(self.me.clone(), here.clone())],
        };
        let lookup = Lookup {
            goal,
            target,
            command,
            class,
            phase: Phase::Searching,
            candidates,
            started: now.mono,
            report: Report::default(),
            best: here,
            holders,
            gathered: Vec::new(),
            again: false,
        };

        let id = self.next_lookup;
        self.next_lookup += 1;
        self.lookups.insert(id, lookup);
        self.advance(id, now);
    }

    fn shape(&self, goal: &Goal<V>) -> LookupParams {
        let finds_value = matches!(goal, Goal::Find(_));
        let paths = match goal {
            Goal::Find(_) => self.config.paths,
            Goal::Put(..) => self.config.put_paths,
            _ => 1,
        };
        LookupParams {
            k: self.config.k,
            alpha: self.config.alpha,
            alpha_last: self.config.alpha_last,
            paths,
            caps: self.config.ip_caps,
            proximity: self.rtt.smoothed().filter(|_| finds_value && self.config.proximity),
        }
    }

    fn candidates(&self, goal: &Goal<V>, target: NodeId, seeds: Vec<Contact<P>>) -> Candidates<P> {
        let shape = self.shape(goal);
        let mut start = Vec::new();
        let wanted = self.config.k * shape.paths.min(3);
        // Seeds may lead to an unknown network, and k closer table entries would crowd them out.
        let elsewhere = matches!(goal, Goal::Heal { .. } | Goal::Join) && !seeds.is_empty();
        if !elsewhere {
            start = self.table.select(&target, wanted, |_| true);
        }
        let start = start.into_iter().map(|e| (e.contact.clone(), e.rtt.smoothed()));
        if matches!(goal, Goal::Heal { .. }) {
            let mut candidates = Candidates::new(self.me.id, target, shape, start);
            candidates.add_referrals(seeds);
            return candidates;
        }
        let seeds = seeds.into_iter().map(|c| (c, None));
        Candidates::new(self.me.id, target, shape, start.chain(seeds))
    }

    /// Builds the candidates for a retry on [`PATHS_MAX`] disjoint paths, or returns `None` if
    /// every contact has been asked.
    fn retry_candidates(&self, lookup: &Lookup<P, V>) -> Option<Candidates<P>> {
        let shape = LookupParams { paths: PATHS_MAX, ..self.shape(&lookup.goal) };
        let unasked = self.table.select(&lookup.target, self.config.k * 3, |e| {
            lookup.candidates.get(&e.contact.id).is_none_or(|c| c.state == State::Fresh)
        });
        let start = unasked.iter().map(|e| (e.contact.clone(), e.rtt.smoothed()));
        (!unasked.is_empty()).then(|| Candidates::new(self.me.id, lookup.target, shape, start))
    }

    // ---- progress

    /// Sends the next requests, or finishes the lookup if none remain.
    fn advance(&mut self, id: u64, now: Now) {
        let Some(mut lookup) = self.lookups.remove(&id) else { return };
        if lookup.phase == Phase::Searching {
            while let Some(contact) = lookup.candidates.ask_next() {
                let purpose = Purpose::Step { lookup: id, class: lookup.class };
                let peer = contact.id;
                if self.ask(contact, lookup.question(), purpose, now) {
                    lookup.report.requests += 1;
                } else {
                    lookup.candidates.mark(&peer, State::Failed);
                }
            }
            if lookup.candidates.is_finished() {
                return self.on_searched(id, lookup, now);
            }
        }
        if lookup.phase == Phase::Draining && !self.requests.busy_with(id) {
            return self.settle(&lookup, now);
        }
        self.lookups.insert(id, lookup);
    }

    pub(super) fn on_step(
        &mut self,
        id: u64,
        from: &Contact<P>,
        values: Vec<V::Wire>,
        contacts: Vec<Contact<P>>,
        now: Now,
    ) {
        self.learn_from(id, &contacts);
        let Some(mut lookup) = self.lookups.remove(&id) else { return };
        self.trace(&mut lookup, &from.id, true, now);
        lookup.candidates.on_answer(&from.id, contacts);
        if let Goal::Find(slot) = lookup.goal {
            self.on_values(&mut lookup, &slot, from, &values, now);
            if lookup.phase == Phase::Searching && lookup.has_enough(&slot) {
                let depth = lookup.candidates.get(&from.id).map_or(0, |c| c.depth);
                lookup.report.hops = depth;
                self.conclude(&mut lookup, now);
            }
        }
        self.lookups.insert(id, lookup);
        self.advance(id, now);
    }

    /// Records referrals: all of them when filling the table, otherwise a random sample.
    fn learn_from(&mut self, id: u64, contacts: &[Contact<P>]) {
        let Some(lookup) = self.lookups.get(&id) else { return };
        let all = matches!(lookup.goal, Goal::Join | Goal::Fill | Goal::Heal { .. });
        let sample = 3.min(contacts.len());
        for i in 0..if all { contacts.len() } else { sample } {
            let at = if all { i } else { self.below(contacts.len()) };
            self.on_referral(&contacts[at]);
        }
    }

    fn on_values(
        &mut self,
        lookup: &mut Lookup<P, V>,
        slot: &Slot,
        from: &Contact<P>,
        wires: &[V::Wire],
        now: Now,
    ) {
        let mut shown = Vec::new();
        for wire in wires.iter().take(VALUES_PER_ANSWER_MAX) {
            let Ok(value) = self.verify_value(wire, slot, now) else { continue };
            let is_new = lookup.learn(&value);
            if let (true, Phase::Draining, Some(id)) = (is_new, lookup.phase, lookup.command) {
                self.outputs.push_back(DhtOutput::Newer { id, value: value.clone() });
            }
            shown.push(value);
        }
        lookup.holders.push((from.clone(), shown));
    }

    pub(super) fn on_step_failed(&mut self, id: u64, peer: &NodeId, state: State, now: Now) {
        let Some(mut lookup) = self.lookups.remove(&id) else { return };
        if state == State::Slow
            || lookup.candidates.get(peer).is_some_and(|c| c.state == State::Asked)
        {
            lookup.report.timeouts += 1;
            self.trace(&mut lookup, peer, false, now);
        }
        lookup.candidates.mark(peer, state);
        self.lookups.insert(id, lookup);
        self.advance(id, now);
    }

    fn trace(&self, lookup: &mut Lookup<P, V>, peer: &NodeId, answered: bool, now: Now) {
        if self.config.trace {
            let depth = lookup.candidates.get(peer).map_or(0, |c| c.depth);
            let at = now.mono.since(lookup.started);
            lookup.report.steps.push(Step { peer: *peer, depth, at, answered });
        }
    }

    // ---- ending

    /// Moves to the next phase once the k closest nodes have answered.
    fn on_searched(&mut self, id: u64, mut lookup: Lookup<P, V>, now: Now) {
        let hops = lookup.candidates.answered().take(self.config.k).map(|c| c.depth).max();
        lookup.report.hops = hops.unwrap_or(0);
        let suspicious = self.detect_sybils(&lookup);
        let retry = matches!(lookup.goal, Goal::Find(_) | Goal::Put(..)) && !lookup.report.region;
        if suspicious && retry && self.config.region_query {
            return self.search_region(id, lookup, now);
        }
        let in_vain = matches!(lookup.goal, Goal::Find(_)) && lookup.best.is_empty();
        let may = in_vain && !lookup.again && self.config.second_search;
        if may && let Some(candidates) = self.retry_candidates(&lookup) {
            (lookup.again, lookup.candidates) = (true, candidates);
            self.lookups.insert(id, lookup);
            return self.advance(id, now);
        }
        match lookup.goal.clone() {
            Goal::Put(slot, value) => self.copy_out(id, lookup, slot, &value, now),
            Goal::Part(parent) => self.on_part(parent, &lookup, now),
            _ => self.conclude(&mut lookup, now),
        }
    }

    /// Reports the end of a lookup.
    fn conclude(&mut self, lookup: &mut Lookup<P, V>, now: Now) {
        lookup.report.elapsed = now.mono.since(lookup.started);
        let holders = lookup.holders.iter().filter(|(_, values)| !values.is_empty()).count();
        lookup.report.holders = u32::try_from(holders).unwrap_or(u32::MAX);
        let agrees = |(_, values): &&Holder<P, V>| {
            !values.is_empty() && values.iter().all(|v| lookup.best.contains(v))
        };
        let agreed = lookup.holders.iter().filter(agrees).count();
        lookup.report.agreed = u32::try_from(agreed).unwrap_or(u32::MAX);
        lookup.phase = Phase::Draining;
        let report = lookup.report.clone();
        let answered = lookup.candidates.answered().take(self.config.k);
        let outcome = match &lookup.goal {
            Goal::Join => return self.on_joined(lookup.command, report),
            Goal::Heal { known } => return self.on_healed(*known, now),
            Goal::Find(_) if lookup.best.is_empty() => NotFound,
            Goal::Find(_) => Outcome::Values(lookup.best.clone()),
            _ => Outcome::Nodes(answered.map(|c| c.contact.clone()).collect()),
        };
        if let Some(id) = lookup.command {
            self.finish(id, outcome, report);
        }
    }

    /// Repairs stale replicas and caches the value on the closest node that lacked it.
    fn settle(&mut self, lookup: &Lookup<P, V>, now: Now) {
        let Goal::Find(slot) = lookup.goal else { return };
        if slot.kind == Kind::Address {
            return;
        }
        for best in &lookup.best {
            let same = |v: &&V| v.signer() == best.signer();
            for (holder, values) in &lookup.holders {
                let stale = values.iter().find(same).is_some_and(|v| v.precedence(best).is_lt());
                if stale {
                    self.push(holder, slot, best, now);
                }
            }
            let empty = |c: &Contact<P>| {
                lookup
                    .holders
                    .iter()
                    .any(|(h, values)| h.id == c.id && !values.iter().any(|v| same(&v)))
            };
            let nearest = lookup.candidates.answered().map(|c| &c.contact).find(|c| empty(c));
            if let Some(nearest) = nearest {
                self.push(nearest, slot, best, now);
            }
        }
    }

    fn push(&mut self, to: &Contact<P>, slot: Slot, value: &V, now: Now) {
        let value = value.wire();
        self.ask(to.clone(), Body::Store { slot, value }, Purpose::Push, now);
    }

    pub(super) fn end_old_lookups(&mut self, now: Now) {
        let old = |l: &Lookup<P, V>| now.mono.since(l.started) > LOOKUP_TIME_MAX;
        let ids: Vec<_> = self.lookups.iter().filter(|(_, l)| old(l)).map(|(id, _)| *id).collect();
        for id in ids {
            let Some(mut lookup) = self.lookups.remove(&id) else { continue };
            match lookup.phase {
                Phase::Storing { kept, asked, .. } => self.stored(&mut lookup, kept, asked, now),
                Phase::Draining => {}
                _ => self.conclude(&mut lookup, now),
            }
        }
    }

    // ---- storing

    /// Stores the value on the k closest nodes, which may include this one, or on the whole region.
    fn copy_out(&mut self, id: u64, mut lookup: Lookup<P, V>, slot: Slot, value: &V, now: Now) {
        let answered = lookup.candidates.answered().map(|c| c.contact.clone());
        let mut to: Vec<_> = if lookup.report.region {
            answered.take(REGION_NODES_MAX).collect()
        } else {
            answered.take(self.config.k).collect()
        };

        // A lookup never lists this node, so it has to find its own place among the closest.
        let mut kept = 0;
        let ours = Distance::between(&self.me.id, &slot.key);
        let last = to.last().map(|c| Distance::between(&c.id, &slot.key));
        let among = to.len() < self.config.k || last.is_some_and(|last| ours < last);
        if self.server && among {
            if to.len() >= self.config.k && !lookup.report.region {
                to.pop();
            }
            let verdict = self.store(slot, &value.wire(), self.me.id, now);
            kept = usize::from(has_value(verdict));
        }

        let asked = to.len() + usize::from(self.server && among);
        lookup.phase = Phase::Storing { left: to.len(), kept, asked };
        if to.is_empty() {
            return self.stored(&mut lookup, kept, asked, now);
        }

        // Keep at most k stores in flight, so that a large region does not saturate the uplink.
        to.reverse();
        lookup.gathered = to;
        for _ in 0..self.config.k {
            self.copy_next(id, &mut lookup, now);
        }
        self.lookups.insert(id, lookup);
    }

    /// Sends one more copy, to the closest node that has none.
    fn copy_next(&mut self, id: u64, lookup: &mut Lookup<P, V>, now: Now) {
        let (Goal::Put(slot, value), Some(to)) = (&lookup.goal, lookup.gathered.pop()) else {
            return;
        };
        let body = Body::Store { slot: *slot, value: value.wire() };
        let purpose = Purpose::Copy { lookup: id, class: lookup.class };
        lookup.report.requests += u32::from(self.ask(to, body, purpose, now));
    }

    pub(super) fn on_copied(&mut self, id: u64, verdict: Option<Verdict>, now: Now) {
        let Some(mut lookup) = self.lookups.remove(&id) else { return };
        let Phase::Storing { left, kept, asked } = lookup.phase else {
            self.lookups.insert(id, lookup);
            return;
        };
        let good = verdict.is_some_and(has_value);
        let (left, kept) = (left.saturating_sub(1), kept + usize::from(good));
        lookup.phase = Phase::Storing { left, kept, asked };
        if left == 0 {
            return self.stored(&mut lookup, kept, asked, now);
        }
        self.copy_next(id, &mut lookup, now);
        self.lookups.insert(id, lookup);
    }

    fn stored(&mut self, lookup: &mut Lookup<P, V>, replicas: usize, asked: usize, now: Now) {
        lookup.report.elapsed = now.mono.since(lookup.started);
        if let Some(id) = lookup.command {
            self.finish(id, Outcome::Stored { replicas, asked }, lookup.report.clone());
        }
    }

    // ---- the region query

    /// Returns whether the k closest nodes are suspiciously dense. If not, uses them as a network
    /// size sample.
    fn detect_sybils(&mut self, lookup: &Lookup<P, V>) -> bool {
        let kth = lookup.candidates.answered().take(self.config.k).enumerate().last();
        let Some((rank, share)) =
            kth.map(|(i, c)| (i + 1, Distance::between(&c.contact.id, &lookup.target).share()))
        else {
            return false;
        };
        let expected = self.estimates.size().unwrap_or(0.0) * share;
        let suspicious = rank == self.config.k
            && expected < SUSPICIOUS_SHARE * rank as f64
            && self.estimates.size().is_some_and(|n| n > 2.0 * self.config.k as f64);
        if !suspicious && rank == self.config.k && !matches!(lookup.goal, Goal::Part(_)) {
            self.estimates.sample_size(rank, share);
        }
        suspicious
    }

    /// Searches the target's sibling subtrees, from the expected depth of its k closest nodes.
    fn search_region(&mut self, id: u64, mut lookup: Lookup<P, V>, now: Now) {
        self.stats.regions += 1;
        let size = self.estimates.size().unwrap_or(1.0).max(1.0);
        let top = (size / (2.0 * self.config.k as f64)).log2().max(0.0) as usize;
        let levels: Vec<usize> = (top..256).take(REGION_LEVELS_MAX).collect();
        lookup.report.region = true;
        lookup.phase = Phase::Region { parts: levels.len() };
        lookup.gathered = lookup.candidates.answered().map(|c| c.contact.clone()).collect();
        let (target, class) = (lookup.target, lookup.class);
        self.lookups.insert(id, lookup);
        for level in levels {
            self.start(None, Goal::Part(id), flip_bit(&target, level), Vec::new(), class, now);
        }
    }

    fn on_part(&mut self, parent: u64, part: &Lookup<P, V>, now: Now) {
        let Some(lookup) = self.lookups.get_mut(&parent) else { return };
        lookup.report.requests += part.report.requests;
        lookup.report.timeouts += part.report.timeouts;
        for candidate in part.candidates.answered().take(self.config.k) {
            let known = lookup.gathered.iter().any(|c| c.id == candidate.contact.id);
            if !known && lookup.gathered.len() < REGION_NODES_MAX {
                lookup.gathered.push(candidate.contact.clone());
            }
        }
        let Phase::Region { parts } = lookup.phase else { return };
        lookup.phase = Phase::Region { parts: parts.saturating_sub(1) };
        if parts <= 1 {
            self.on_region(parent, now);
        }
    }

    /// Queries every node found in the region, then continues as usual.
    fn on_region(&mut self, id: u64, now: Now) {
        let Some(mut lookup) = self.lookups.remove(&id) else { return };
        let shape = LookupParams {
            k: lookup.gathered.len().max(1),
            alpha: self.config.alpha_last,
            alpha_last: self.config.alpha_last,
            paths: 1,
            caps: false,
            proximity: None,
        };
        let start = std::mem::take(&mut lookup.gathered).into_iter().map(|c| (c, None::<Duration>));
        lookup.candidates = Candidates::new(self.me.id, lookup.target, shape, start);
        lookup.phase = Phase::Searching;
        self.lookups.insert(id, lookup);
        self.advance(id, now);
    }
}

/// Returns whether a node that has answered so holds the value, or a later one.
fn has_value(verdict: Verdict) -> bool {
    matches!(verdict, Verdict::Kept | Verdict::Same | Verdict::Stale)
}
