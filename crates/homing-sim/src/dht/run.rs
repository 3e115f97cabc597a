//! Runs the phases of a DHT scenario and collects the results.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_base::{NodeId, Record};
use homing_core::dht::mode::Advisor;
use homing_core::dht::{Body, DhtCommand, Outcome, Recovery};
use rand_core::Rng;

use super::adversary::Role;
use super::machine::Kademlia;
use super::report::{
    Convergence, FindNode, FindValue, Latencies, Measurements, Placement, Publish, Sample, Upkeep,
    mean,
};
use super::scenario::Scenario;
use super::sessions::Lifetimes;
use super::traffic::Traffic;
use super::value::{SimValue, Token};
use super::world::{Completion, Op, World};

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
    pub(super) world: World<Kademlia<V>>,
    pub(super) measured: Measurements,
    pub(super) advisor: Advisor,
}

impl<'s, V: SimValue> Runner<'s, V> {
    fn new(scenario: &'s Scenario, seed: u64) -> Self {
        let world = World::new(scenario.settings(), seed);
        Self {
            scenario,
            world,
            measured: Measurements::default(),
            advisor: Advisor::new(MODE_CHANGE_DELAY),
        }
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
        std::mem::take(&mut self.world.completions)
    }

    fn join(&mut self) {
        let share = |share: f64| (self.scenario.nodes as f64 * share) as usize;
        let (mut liars, mut slow) = (share(self.scenario.liars), share(self.scenario.slow));
        for i in 0..self.scenario.nodes {
            let left = (self.scenario.nodes - i) as f64;
            // Keep the first nodes honest so that the network can bootstrap.
            let draw = if i > 3 { crate::random::unit(&mut self.world.rng) * left } else { left };
            if draw < liars as f64 {
                liars -= 1;
                self.spawn_liar();
            } else if draw < (liars + slow) as f64 {
                slow -= 1;
                self.world.spawn_random(Role::Slow);
            } else {
                self.world.spawn_random(Role::Honest);
            }
            self.world.run(1.0 / self.scenario.join_per_second);
        }
        self.world.run(self.scenario.settle_seconds);
        self.take_completions();
        self.world.take_traffic();
    }

    fn spawn_liar(&mut self) {
        let key = V::key(&mut self.world.rng);
        let one = self.scenario.liars_in_one_group;
        let group = if one { ECLIPSE_GROUP } else { self.world.rng.next_u32() | 1 };
        let role = if self.scenario.liars_forge { Role::Forger } else { Role::Liar };
        self.world.spawn(key, group, role);
    }

    fn sybils(&mut self) {
        let honest = self.honest();
        let targets = honest.len().min(self.scenario.sybil_targets);
        for owner in &honest[..targets] {
            let target = self.world.node(*owner).agent;
            for _ in 0..self.scenario.sybils_per_target {
                let key = V::key_near(&target, self.scenario.sybil_bits, &mut self.world.rng);
                let group = self.world.rng.next_u32() | 1;
                self.world.spawn(key, group, Role::Liar);
                self.world.run(1.0 / self.scenario.join_per_second);
            }
        }
        if targets > 0 {
            self.world.run(self.scenario.settle_seconds);
        }
    }

    pub(super) fn honest(&self) -> Vec<u32> {
        let honest = |h: &&u32| self.world.node(**h).role == Role::Honest;
        let mut all: Vec<_> = self.world.alive.handles().iter().filter(honest).copied().collect();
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
            self.world.publish(*owner, *owner);
            self.world.run(0.02);
        }
        self.world.run(10.0);
        let ended = self.take_completions();
        let placed: Vec<_> =
            honest[..count].iter().map(|owner| self.world.replicas(*owner)).collect();
        let of = |f: &dyn Fn(&Completion<V>) -> f64| {
            ended.iter().filter(|e| e.op == Op::Publish).map(f).collect::<Vec<_>>()
        };
        self.measured.publish = Some(Publish {
            count,
            placed: placed.iter().sum::<usize>() as f64 / count as f64,
            placed_min: placed.iter().copied().min().unwrap_or(0),
            requests: mean(of(&|e| f64::from(e.report.requests))),
            latency_ms: Latencies::of(of(&|e| e.report.elapsed.as_secs_f64() * 1e3)),
        });
    }

    fn find_nodes(&mut self) {
        let count = self.scenario.find_nodes;
        if count == 0 {
            return;
        }
        self.take_completions();
        let honest = self.honest();
        for _ in 0..count {
            let by = honest[self.world.below(honest.len())];
            let mut target = NodeId([0; 32]);
            self.world.rng.fill_bytes(&mut target.0);
            self.world.command(by, Op::FindNode { target }, DhtCommand::FindNode { target });
            self.world.run(0.02);
        }
        self.world.run(10.0);
        let ended = self.take_completions();
        let (mut recalls, mut closest) = (Vec::new(), 0);
        for e in &ended {
            let (Op::FindNode { target }, Outcome::Nodes(nodes)) = (e.op, &e.outcome) else {
                continue;
            };
            let truth = self.world.alive.closest(&target, self.scenario.k, Some(e.by));
            let found = |h: &&u32| nodes.iter().any(|c| c.place.handle == **h);
            recalls.push(truth.iter().filter(found).count() as f64 / truth.len() as f64);
            closest += usize::from(truth.first().as_ref().is_some_and(found));
        }
        let of = |f: &dyn Fn(&Completion<V>) -> f64| ended.iter().map(f).collect::<Vec<_>>();
        self.measured.find_node = Some(FindNode {
            count,
            recall: mean(recalls),
            closest: closest as f64 / count as f64,
            requests: mean(of(&|e| f64::from(e.report.requests))),
            hops: mean(of(&|e| f64::from(e.report.hops))),
            latency_ms: Latencies::of(of(&|e| e.report.elapsed.as_secs_f64() * 1e3)),
        });
    }

    fn idle(&mut self) {
        if self.scenario.idle_seconds > 0.0 {
            self.world.take_traffic();
            self.world.run(self.scenario.idle_seconds);
            self.measured.idle = Some(upkeep(self.world.take_traffic()));
        }
    }

    /// Kills and adds nodes all at once, then looks up values before any repair.
    fn mass_event(&mut self) {
        let before = self.rounds();
        let joins = self.world.alive.len() as f64 * self.scenario.join;
        let published = self.honest();
        self.world.kill_share(self.scenario.kill);
        for _ in 0..joins as usize {
            self.world.spawn_random(Role::Honest);
        }
        let (start, at_once) = (self.world.now().mono, self.leafsets_right());
        if self.scenario.finds > 0 && self.scenario.publishers > 0 {
            let found = self.find_values(&published);
            self.measured.find_value = Some(found);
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
        self.world.run(self.scenario.repair_seconds);
        self.measured.repaired = Some(self.placement(published));
        let found = self.find_values(published);
        self.measured.found_repaired = Some(found);
    }

    pub(super) fn placement(&self, published: &[u32]) -> Placement {
        let records = published.iter().filter(|h| self.world.node(**h).published);
        let placed: Vec<_> = records.map(|h| self.world.replicas(*h)).collect();
        Placement {
            records: placed.len(),
            placed: placed.iter().sum::<usize>() as f64 / placed.len().max(1) as f64,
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
        self.world.lookups.clear();
        let published: Vec<_> =
            candidates.iter().filter(|h| self.world.node(**h).published).copied().collect();
        let sybils = self.scenario.sybil_targets;
        let published =
            if sybils > 0 { &published[..sybils.min(published.len())] } else { &published[..] };
        for _ in 0..self.scenario.finds {
            let owner = published[self.world.below(published.len())];
            let by = askers[self.world.below(askers.len())];
            if by != owner {
                self.world.find(by, owner);
            }
            self.world.run(self.scenario.find_window_seconds / self.scenario.finds as f64);
        }
        self.world.run(31.0);
        FindValue::of(&self.world.lookups)
    }

    /// Returns each live node's count of exchange rounds.
    fn rounds(&self) -> BTreeMap<u32, u64> {
        let round = |h: &u32| {
            let dht = self.world.node(*h).dht.as_ref()?;
            Some((*h, dht.stats().exchanges))
        };
        self.world.alive.handles().iter().filter_map(round).collect()
    }

    /// Returns the fraction of nodes whose leafset is exact.
    fn leafsets_right(&self) -> f64 {
        let views = self.world.sample_neighbours(LEAFSETS_CHECKED_MAX);
        mean(views.iter().map(|(known, truth)| {
            known.len() == truth.len() && truth.iter().all(|node| known.contains(node))
        }))
    }

    fn converge(&mut self, start: homing_base::Mono, at_once: f64, before: &BTreeMap<u32, u64>) {
        let mut result = Convergence { right_at_once: at_once, ..Convergence::default() };
        loop {
            let elapsed = self.world.now().mono.since(start).as_secs_f64();
            result.right_at_end = self.leafsets_right();
            if result.right_at_end >= 0.99 {
                let now = self.rounds();
                let made = now.iter().map(|(h, r)| r - before.get(h).copied().unwrap_or(0));
                result.seconds = Some(elapsed);
                result.rounds = Some(made.sum::<u64>() as f64 / now.len().max(1) as f64);
                break;
            }
            if elapsed >= self.scenario.converge_seconds || self.world.has_diverged() {
                break;
            }
            self.world.run(1.0);
        }
        self.measured.converge = Some(result);
    }

    fn churn(&mut self) {
        if self.scenario.churn_seconds == 0.0 {
            return;
        }
        for owner in self.honest() {
            if !self.world.node(owner).published {
                self.world.publish(owner, owner);
            }
            self.world.run(0.5 / self.scenario.nodes as f64);
        }
        self.world.run(5.0);
        if self.scenario.reactive {
            self.world.settings.config.recovery = Recovery::Reactive;
            let running = self.world.nodes.iter_mut().filter_map(|node| node.dht.as_mut());
            running.for_each(|dht| dht.set_recovery(Recovery::Reactive));
        }
        self.world.start_churn(Lifetimes::draw);
        self.world.run(self.scenario.churn_warmup_seconds);
        self.world.start_measuring();
        let (mut total, mut all) = (Traffic::default(), Vec::new());
        let length = self.scenario.sample_seconds;
        let samples = (self.scenario.churn_seconds / length).ceil() as usize;
        for nth in 1..=samples {
            self.migrate(nth, samples);
            self.run_watching(length);
            let traffic = self.world.take_traffic();
            self.measured.samples.push(Sample {
                at: nth as f64 * length,
                bytes: traffic.bytes_per_node_second(),
                dropped: traffic.dropped,
                success: FindValue::of(&self.world.lookups).success,
            });
            total += traffic;
            all.extend(
                self.world.lookups.drain(..).filter(|l| l.owner_alive || l.found || l.poisoned),
            );
            if self.world.has_diverged() {
                break;
            }
        }
        self.world.enable_lookups(false);
        self.measured.churn = Some(FindValue::of(&all));
        self.measured.churn_placement = Some(self.placement(&self.honest()));
        self.measured.churn_upkeep = Some(upkeep(total));
    }

    fn run_watching(&mut self, seconds: f64) {
        let mut left = seconds;
        while left > 0.0 {
            let step = if self.scenario.cluster > 0 { left.min(WATCH_SECONDS) } else { left };
            self.world.run(step);
            self.world.observe_clusters();
            left -= step;
        }
    }

    fn finish(mut self) -> Measurements {
        self.world.take_traffic();
        self.measured.clusters = self.clusters();
        let dhts: Vec<_> = self.world.nodes.iter().filter_map(|n| n.dht.as_ref()).collect();
        let mut contacts: Vec<_> = dhts.iter().map(|d| d.table().len()).collect();
        let mut sizes: Vec<_> = dhts.iter().map(|d| d.estimates().size().unwrap_or(0.0)).collect();
        contacts.sort_unstable();
        sizes.sort_unstable_by(f64::total_cmp);
        Measurements {
            nodes: self.world.alive.len(),
            seconds: self.world.elapsed_seconds(),
            events: self.world.total.events,
            messages: self.world.total.messages,
            bytes_per_node_second: self.world.total.bytes_per_node_second(),
            diverged: self.world.has_diverged(),
            misses: std::mem::take(&mut self.world.misses),
            contacts: contacts.get(contacts.len() / 2).copied().unwrap_or(0),
            size_estimate: sizes.get(sizes.len() / 2).copied().unwrap_or(0.0),
            ..self.measured
        }
    }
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
