//! Runs the phases of a DHT scenario and collects the results.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_dht::mode::Advisor;
use homing_dht::{Body, DhtCommand, Outcome, Recovery};
use homing_types::{NodeId, Record};

use super::adversary::Role;
use super::machine::Kademlia;
use super::network::{Completion, Network, Op};
use super::report::{
    Convergence, FindNode, FindValue, Latencies, Measurements, Placement, Publish, Sample, Upkeep,
};
use super::scenario::Scenario;
use super::sessions::Lifetimes;
use super::value::{SimValue, Token};
use crate::statistics::{mean, quantiles, ratio};
use crate::world::Traffic;

/// The /24 that an eclipse attempt comes from.
const ECLIPSE_GROUP: u32 = 0x0a0b_0c00;
const KINDS: [&str; 7] = Body::<(), ()>::KINDS;
/// Interval between cluster observations.
const WATCH_SECONDS: f64 = 5.0;
/// How long a condition must persist before the mode changes.
const MODE_CHANGE_DELAY: Duration = Duration::from_secs(600);
/// Maximum number of nodes sampled per check.
const LEAFSETS_CHECKED_MAX: usize = 2_000;

/// Runs a scenario deterministically with the given seed.
#[must_use]
pub fn play(scenario: &Scenario, seed: u64) -> Measurements {
    if scenario.signed {
        Runner::<Record>::new(scenario, seed).play()
    } else {
        Runner::<Token>::new(scenario, seed).play()
    }
}

pub(super) struct Runner<'s, V: SimValue> {
    pub(super) scenario: &'s Scenario,
    pub(super) network: Network<Kademlia<V>>,
    pub(super) measured: Measurements,
    pub(super) advisor: Advisor,
}

impl<'s, V: SimValue> Runner<'s, V> {
    fn new(scenario: &'s Scenario, seed: u64) -> Self {
        let network = Network::new(scenario.settings(), seed);
        let advisor = Advisor::new(MODE_CHANGE_DELAY);
        Self { scenario, network, measured: Measurements::default(), advisor }
    }

    fn play(mut self) -> Measurements {
        self.join();
        self.sybils();
        self.publish();
        self.attack();
        self.newcomers();
        self.claims();
        self.partition();
        self.churned_prefix();
        self.find_nodes();
        self.idle();
        self.mass_event();
        self.lose_cluster();
        self.lose_holders();
        self.crowd();
        self.churn();
        self.finish()
    }

    pub(super) fn take_completions(&mut self) -> Vec<Completion<V>> {
        std::mem::take(&mut self.network.completions)
    }

    fn join(&mut self) {
        let share = |share: f64| (self.scenario.nodes as f64 * share) as usize;
        let (mut liars, mut slow) = (share(self.scenario.liars), share(self.scenario.slow));
        for i in 0..self.scenario.nodes {
            let left = (self.scenario.nodes - i) as f64;
            // Keep the first nodes honest so that the network can bootstrap.
            let draw = if i > 3 { self.network.world.random.unit() * left } else { left };
            if draw < liars as f64 {
                liars -= 1;
                self.spawn_liar();
            } else if draw < (liars + slow) as f64 {
                slow -= 1;
                self.network.spawn_random(Role::Slow);
            } else {
                self.network.spawn_random(Role::Honest);
            }
            self.network.run(1.0 / self.scenario.join_per_second);
        }
        self.network.run(self.scenario.settle_seconds);
        self.take_completions();
        self.network.world.take_traffic();
    }

    fn spawn_liar(&mut self) {
        let key = V::key(&mut self.network.world.random);
        let one = self.scenario.liars_in_one_group;
        let group = if one { ECLIPSE_GROUP } else { self.network.world.random.word() | 1 };
        let role = if self.scenario.liars_forge { Role::Forger } else { Role::Liar };
        self.network.spawn(key, group, role);
    }

    fn sybils(&mut self) {
        let honest = self.honest();
        let targets = honest.len().min(self.scenario.sybil_targets);
        for owner in &honest[..targets] {
            let target = self.network.node(*owner).agent;
            for _ in 0..self.scenario.sybils_per_target {
                self.network.spawn_near(&target, self.scenario.sybil_bits, Role::Liar);
                self.network.run(1.0 / self.scenario.join_per_second);
            }
        }
        if targets > 0 {
            self.network.run(self.scenario.settle_seconds);
        }
    }

    pub(super) fn honest(&self) -> Vec<u32> {
        let mut all = self.network.select(|node| node.role == Role::Honest);
        all.sort_unstable();
        all
    }

    fn publish(&mut self) {
        let honest = self.honest();
        let count = self.scenario.publishers.min(honest.len());
        if count == 0 {
            return;
        }
        self.take_completions();
        for owner in &honest[..count] {
            self.network.publish(*owner, *owner);
            self.network.run(0.02);
        }
        self.network.run(10.0);
        let mut ended = self.take_completions();
        ended.retain(|e| e.op == Op::Publish);
        let Placement { placed, placed_min, .. } = self.placement_of(honest[..count].iter());
        let (requests, latency_ms) = cost(&ended);
        self.measured.publish = Some(Publish { count, placed, placed_min, requests, latency_ms });
    }

    fn find_nodes(&mut self) {
        let count = self.scenario.find_nodes;
        if count == 0 {
            return;
        }

        // Completions of the earlier phases must not be counted.
        self.take_completions();
        let honest = self.honest();
        for _ in 0..count {
            let by = self.network.world.random.short_pick(&honest);
            let target = NodeId(self.network.world.random.bytes());
            self.network.command(by, Op::FindNode { target }, DhtCommand::FindNode { target });
            self.network.run(0.02);
        }
        self.network.run(10.0);

        // Each result is compared with the nodes that really are the closest.
        let ended = self.take_completions();
        let (mut recalls, mut closest) = (Vec::new(), 0);
        for lookup in &ended {
            let (Op::FindNode { target }, Outcome::Nodes(nodes)) = (lookup.op, &lookup.outcome)
            else {
                continue;
            };
            let truth = self.network.alive.closest(&target, self.scenario.k, Some(lookup.by));
            let found = |handle: &&u32| nodes.iter().any(|node| node.place.handle == **handle);
            recalls.push(truth.iter().filter(found).count() as f64 / truth.len() as f64);
            closest += usize::from(truth.first().as_ref().is_some_and(found));
        }

        let (recall, closest) = (mean(recalls), ratio(closest, count));
        let (hops, (requests, latency_ms)) =
            (mean(ended.iter().map(|lookup| lookup.report.hops)), cost(&ended));
        self.measured.find_node =
            Some(FindNode { count, recall, closest, requests, hops, latency_ms });
    }

    fn idle(&mut self) {
        if self.scenario.idle_seconds > 0.0 {
            self.network.world.take_traffic();
            self.network.run(self.scenario.idle_seconds);
            self.measured.idle = Some(upkeep(self.network.world.take_traffic()));
        }
    }

    /// Kills and adds nodes all at once, then looks up values before any repair.
    fn mass_event(&mut self) {
        let before = self.rounds();
        let joins = self.network.alive.len() as f64 * self.scenario.join;
        let published = self.honest();
        self.network.kill_share(self.scenario.kill);
        for _ in 0..joins as usize {
            self.network.spawn_random(Role::Honest);
        }
        let (start, at_once) = (self.network.world.time, self.leafsets_right());
        if self.scenario.finds > 0 && self.scenario.publishers > 0 {
            self.measured.find_value = Some(self.find_values(&published));
        }
        self.repair(&published);
        if self.scenario.converge_seconds > 0.0 {
            self.converge(start, at_once, &before);
        }
    }

    /// Measures placement and lookups again after the repair period.
    fn repair(&mut self, published: &[u32]) {
        if self.scenario.repair_seconds == 0.0 {
            return;
        }
        self.network.run(self.scenario.repair_seconds);
        self.measured.repaired = Some(self.placement(published));
        self.measured.found_repaired = Some(self.find_values(published));
    }

    pub(super) fn placement(&self, published: &[u32]) -> Placement {
        self.placement_of(published.iter().filter(|h| self.network.node(**h).published))
    }

    fn placement_of<'a>(&self, records: impl Iterator<Item = &'a u32>) -> Placement {
        let placed: Vec<_> = records.map(|h| self.network.replicas(*h)).collect();
        Placement {
            records: placed.len(),
            placed: ratio(placed.iter().sum(), placed.len()),
            placed_min: placed.iter().copied().min().unwrap_or(0),
            lost: placed.iter().filter(|p| **p == 0).count(),
        }
    }

    pub(super) fn find_values(&mut self, candidates: &[u32]) -> FindValue {
        let askers = self.honest();
        self.find_values_by(&askers, candidates)
    }

    /// Runs the configured number of lookups from random `askers`.
    pub(super) fn find_values_by(&mut self, askers: &[u32], candidates: &[u32]) -> FindValue {
        self.network.lookups.clear();
        let mut published: Vec<_> =
            candidates.iter().filter(|h| self.network.node(**h).published).copied().collect();
        if self.scenario.sybil_targets > 0 {
            published.truncate(self.scenario.sybil_targets);
        }
        for _ in 0..self.scenario.finds {
            let owner = self.network.world.random.short_pick(&published);
            let by = self.network.world.random.short_pick(askers);
            if by != owner {
                self.network.find(by, owner);
            }
            self.network.run(self.scenario.find_window_seconds / self.scenario.finds as f64);
        }
        self.network.run(31.0);
        FindValue::of(&self.network.lookups)
    }

    /// Returns each live node's count of exchange rounds.
    fn rounds(&self) -> BTreeMap<u32, u64> {
        let round = |h: &u32| Some((*h, self.network.node(*h).dht.as_ref()?.stats().exchanges));
        self.network.alive.handles().iter().filter_map(round).collect()
    }

    /// Returns the fraction of nodes whose leafset is exact.
    fn leafsets_right(&self) -> f64 {
        let views = self.network.sample_neighbours(LEAFSETS_CHECKED_MAX);
        mean(views.iter().map(|(known, truth)| {
            known.len() == truth.len() && truth.iter().all(|node| known.contains(node))
        }))
    }

    fn converge(&mut self, start: homing_types::Mono, at_once: f64, before: &BTreeMap<u32, u64>) {
        let mut result = Convergence { right_at_once: at_once, ..Convergence::default() };
        loop {
            let elapsed = self.network.world.time.since(start).as_secs_f64();
            result.right_at_end = self.leafsets_right();
            if result.right_at_end >= 0.99 {
                let now = self.rounds();
                let made = now.iter().map(|(h, r)| r - before.get(h).copied().unwrap_or(0));
                result.seconds = Some(elapsed);
                result.rounds = Some(made.sum::<u64>() as f64 / now.len().max(1) as f64);
                break;
            }
            if elapsed >= self.scenario.converge_seconds || self.network.has_diverged() {
                break;
            }
            self.network.run(1.0);
        }
        self.measured.converge = Some(result);
    }

    fn churn(&mut self) {
        if self.scenario.churn_seconds == 0.0 {
            return;
        }

        for owner in self.honest() {
            if !self.network.node(owner).published {
                self.network.publish(owner, owner);
            }
            self.network.run(0.5 / self.scenario.nodes as f64);
        }
        self.network.run(5.0);

        if self.scenario.reactive {
            self.network.settings.config.recovery = Recovery::Reactive;
            for dht in self.network.nodes.iter_mut().filter_map(|node| node.dht.as_mut()) {
                dht.set_recovery(Recovery::Reactive);
            }
        }

        self.network.start_churn(Lifetimes::draw);
        self.network.run(self.scenario.churn_warmup_seconds);
        self.network.start_measuring();

        let (mut total, mut all) = (Traffic::default(), Vec::new());
        let length = self.scenario.sample_seconds;
        let samples = (self.scenario.churn_seconds / length).ceil() as usize;
        for nth in 1..=samples {
            self.migrate(nth, samples);
            self.run_watching(length);

            let traffic = self.network.world.take_traffic();
            self.measured.samples.push(Sample {
                at: nth as f64 * length,
                bytes: traffic.bytes_per_node_second(),
                dropped: traffic.dropped,
                success: FindValue::of(&self.network.lookups).success,
            });
            total += traffic;

            // A lookup that finds nothing counts only if the record's owner is still alive.
            let lookups = self.network.lookups.drain(..);
            all.extend(
                lookups.filter(|lookup| lookup.owner_alive || lookup.found || lookup.poisoned),
            );

            if self.network.has_diverged() {
                break;
            }
        }

        self.network.enable_lookups(false);
        self.measured.churn = Some(FindValue::of(&all));
        self.measured.churn_placement = Some(self.placement(&self.honest()));
        self.measured.churn_upkeep = Some(upkeep(total));
    }

    fn run_watching(&mut self, seconds: f64) {
        let mut left = seconds;
        while left > 0.0 {
            let step = if self.scenario.cluster > 0 { left.min(WATCH_SECONDS) } else { left };
            self.network.run(step);
            self.network.observe_clusters();
            left -= step;
        }
    }

    fn finish(mut self) -> Measurements {
        self.network.world.take_traffic();
        let dhts = || self.network.machines();
        let contacts = quantiles(dhts().map(|dht| dht.table().len() as f64));
        let sizes = quantiles(dhts().map(|dht| dht.estimates().size().unwrap_or(0.0)));
        Measurements {
            nodes: self.network.alive.len(),
            seconds: self.network.world.elapsed_seconds(),
            events: self.network.world.events,
            messages: self.network.world.total.messages,
            bytes_per_node_second: self.network.world.total.bytes_per_node_second(),
            diverged: self.network.has_diverged(),
            clusters: self.clusters(),
            misses: self.network.misses,
            contacts: contacts(0.5) as usize,
            size_estimate: sizes(0.5),
            ..self.measured
        }
    }
}

/// Returns the mean number of requests and the latency of operations.
fn cost<V>(ended: &[Completion<V>]) -> (f64, Latencies) {
    let ms = ended.iter().map(|e| e.report.elapsed.as_secs_f64() * 1e3);
    (mean(ended.iter().map(|e| e.report.requests)), Latencies::of(ms))
}

pub(super) fn upkeep(traffic: Traffic) -> Upkeep {
    let per = |count| traffic.per_node_second(count);
    Upkeep {
        maintenance_bytes: per(traffic.maintenance_bytes),
        by_kind: KINDS.into_iter().zip(traffic.by_kind.map(per)).collect(),
        command_bytes: per(traffic.command_bytes),
        messages: per(traffic.messages),
        dropped: traffic.dropped,
    }
}
