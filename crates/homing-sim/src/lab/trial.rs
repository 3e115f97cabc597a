//! Simulates one fleet with one strategy and seed.
//!
//! The phases are joining, settling, warm-up, measurement and recovery from a mass failure. All
//! results except CPU time and memory are deterministic.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use serde::{Deserialize, Serialize};

use super::events::EventLog;
use super::fleet::Fleet;
use super::limits::{EVENTS_MIN, EVENTS_PER_AGENT_SECOND_MAX, SAMPLED_AGENTS_MAX};
use super::strategy::Strategy;
use crate::dht::adversary::Role;
use crate::dht::machine::{Kademlia, Machine};
use crate::dht::network::{Network, STEP_SECONDS};
use crate::dht::report::{FindValue, Lookup};
use crate::dht::sessions::Lifetimes;
use crate::dht::value::Token;
use crate::resource_usage::{memory_peak_bytes, timed};
use crate::statistics::{mean, quantiles};
use crate::strategies::chord::Chord;
use crate::world::Traffic;

/// Quiet time after the last join.
const SETTLE_SECONDS: f64 = 60.0;
/// Joins are spread over this time.
const JOIN_SECONDS: f64 = 100.0;
/// Interval between progress updates and cluster observations.
const OBSERVE_SECONDS: f64 = 5.0;
/// Maximum number of samples in the measurement period.
const SAMPLES: f64 = 30.0;
/// How long recovery is observed after the mass failure.
const CONVERGE_SECONDS: f64 = 300.0;
const CHECK_SECONDS: f64 = 10.0;
/// Period after the mass failure for which lookup success is reported separately.
const SHOCK_SECONDS: f64 = 30.0;
/// Number of intervals in the latency distribution.
const QUANTILES: u32 = 40;
/// Fraction of neighbours that must be known for convergence.
const CONVERGED: f64 = 0.99;

/// The deterministic results of a trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Agents alive at the end of the measured time.
    pub agents: usize,
    /// Total simulated time.
    pub simulated_seconds: f64,
    /// Fraction of nodes that leave per hour.
    pub turnover_per_hour: f64,
    /// Joins during the measurement period.
    pub joins: u64,
    /// Leaves during the measurement period.
    pub leaves: u64,
    /// Lookups whose target was still online when they completed.
    pub lookups: usize,
    /// Lookups that found any version of the record.
    pub found: usize,
    /// The success rate, or 1 if there were no lookups.
    pub success: f64,
    /// Lookups that found the latest version.
    pub newest: usize,
    /// Lookups that returned only forged records.
    pub poisoned: usize,
    /// Mean hops per successful lookup.
    pub hops: f64,
    /// Requests per lookup.
    pub requests: f64,
    /// Timeouts per lookup.
    pub timeouts: f64,
    /// Latency quantiles of successful lookups, in steps of 1/40.
    pub latency_ms: Vec<f64>,
    /// Median latency.
    pub latency_p50_ms: f64,
    /// The 95th-percentile latency.
    pub latency_p95_ms: f64,
    /// The 99th-percentile latency.
    pub latency_p99_ms: f64,
    /// Maintenance bytes that an agent sends per second, with its links. It receives as many.
    pub upkeep_bytes: f64,
    /// Lookup and store traffic per agent per second.
    pub command_bytes: f64,
    /// Messages per agent-second.
    pub messages: f64,
    /// Messages dropped at full uplinks.
    pub dropped: u64,
    /// Cluster splits and merges or, without clusters, all joins and leaves.
    pub topology_changes: u64,
    /// Joins and leaves per change of topology.
    pub events_per_change: f64,
    /// Number of live agents whose record has no replica.
    pub records_lost: usize,
    /// The time series for the measurement period.
    pub samples: Vec<Sample>,
    /// Seconds since the mass failure, paired with the fraction of neighbours known.
    pub convergence: Vec<(f64, f64)>,
    /// Seconds until 99 % of true neighbours were known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub converged_seconds: Option<f64>,
    /// The success rate in the 30 s after the mass failure.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub shock_success: Option<f64>,
    /// Whether the trial was stopped for exceeding the event limit.
    pub diverged: bool,
    /// Whether the trial was interrupted, so the figures cover only part of it.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub partial: bool,
    /// Number of simulator events processed.
    pub simulator_events: u64,
    /// A hash of all events, which identifies the run.
    pub trace: String,
}

/// The measurements for one interval of a trial.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The end of the interval, in seconds since measurement began.
    pub at: f64,
    /// Agents online at the end of the interval.
    pub agents: usize,
    /// All bytes per agent-second.
    pub bytes: f64,
    /// Share of lookups that succeeded.
    pub success: f64,
    /// Joins and leaves so far.
    pub events: u64,
    /// Changes of topology so far.
    pub changes: u64,
}

/// A trial and its figures.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    /// The discovery strategy.
    pub strategy: Strategy,
    /// The random seed.
    pub seed: u64,
    /// The requested turnover per hour, if overridden.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub turnover: Option<f64>,
    /// The deterministic results of a trial.
    pub figures: Figures,
    /// CPU time used by the trial.
    pub cpu_seconds: f64,
    /// Peak memory of the whole process.
    pub memory_peak_bytes: u64,
}

impl Trial {
    /// Returns the simulator's speed in events per CPU-second.
    #[must_use]
    pub fn speed(&self) -> f64 {
        self.figures.simulator_events as f64 / self.cpu_seconds.max(0.01)
    }
}

/// A trial's stop flag and progress counter.
#[derive(Debug, Default)]
pub struct Stop {
    /// Stops the trial at its next step.
    pub now: AtomicBool,
    /// Progress in thousandths.
    pub progress: AtomicU32,
}

/// Runs one trial of a validated fleet. Returns `None` if it is stopped before measurement begins.
#[must_use]
pub fn play(fleet: &Fleet, log: Option<&EventLog>, seed: u64, stop: &Stop) -> Option<Trial> {
    let (figures, cpu_seconds) = timed(|| match fleet.strategy {
        Strategy::Chord => Runner::<Chord>::new(fleet, log, seed, stop).run(),
        _ => Runner::<Kademlia<Token>>::new(fleet, log, seed, stop).run(),
    });
    let (strategy, memory_peak_bytes) = (fleet.strategy, memory_peak_bytes());
    Some(Trial {
        strategy,
        seed,
        turnover: None,
        figures: figures?,
        cpu_seconds,
        memory_peak_bytes,
    })
}

/// Runs the phases of a trial. Each phase returns `None` if it is interrupted.
struct Runner<'a, M: Machine> {
    fleet: &'a Fleet,
    log: Option<&'a EventLog>,
    stop: &'a Stop,
    network: Network<M>,
    figures: Figures,
    total_seconds: f64,
    next_observation: f64,
}

impl<'a, M: Machine> Runner<'a, M> {
    fn new(fleet: &'a Fleet, log: Option<&'a EventLog>, seed: u64, stop: &'a Stop) -> Self {
        let converge = if fleet.reclaim > 0.0 { CONVERGE_SECONDS } else { 0.0 };
        let total_seconds = JOIN_SECONDS + SETTLE_SECONDS + fleet.total_seconds() + converge;
        let events_max = total_seconds * fleet.agents as f64 * EVENTS_PER_AGENT_SECOND_MAX;
        let network = Network::new(fleet.settings(log, (events_max as u64).max(EVENTS_MIN)), seed);
        let figures = Figures::default();
        Self { fleet, log, stop, network, figures, total_seconds, next_observation: 0.0 }
    }

    fn run(mut self) -> Option<Figures> {
        let finished = self.warm_up().and_then(|()| self.measure()).and_then(|()| self.shock());
        self.network.world.take_traffic();
        let figures = Figures {
            simulated_seconds: self.network.world.elapsed_seconds(),
            simulator_events: self.network.world.events,
            diverged: self.network.has_diverged(),
            partial: finished.is_none(),
            trace: self.network.world.trace.hash(),
            ..self.figures
        };
        if figures.partial {
            // The process is about to exit, and freeing a large world would delay it by seconds.
            std::mem::forget(self.network);
        }
        (!figures.samples.is_empty()).then_some(figures)
    }

    /// Advances the world in short steps, reporting progress and checking for interruption.
    fn advance(&mut self, mut seconds: f64) -> Option<()> {
        while seconds > 0.0 && !self.network.has_diverged() {
            if self.stop.now.load(Ordering::Relaxed) {
                return None;
            }
            self.network.run(seconds.min(STEP_SECONDS));
            seconds -= STEP_SECONDS;
            let elapsed = self.network.world.elapsed_seconds();
            if elapsed >= self.next_observation {
                self.next_observation += OBSERVE_SECONDS;
                self.network.observe_clusters();
                self.network.completions.clear();
                let progress = (1_000.0 * elapsed / self.total_seconds).min(999.0);
                self.stop.progress.store(progress as u32, Ordering::Relaxed);
            }
        }
        Some(())
    }

    fn warm_up(&mut self) -> Option<()> {
        let agents = self.log.map_or(self.fleet.agents, |log| log.present.len());
        for index in 0..agents {
            match self.log {
                Some(log) => self.network.replay(log.present[index], true),
                None => _ = self.network.spawn_random(Role::Honest),
            }
            self.advance((JOIN_SECONDS / agents as f64).min(1.0))?;
        }
        self.advance(SETTLE_SECONDS)?;
        self.network.start_churn(Lifetimes::draw_remaining);
        let Some(log) = self.log else { return self.advance(self.fleet.warmup.as_seconds()) };
        for change in &log.changes {
            self.network.schedule_replay(change.at, change.agent, change.joins);
        }
        Some(())
    }

    fn measure(&mut self) -> Option<()> {
        self.network.start_measuring();
        let (start, length) =
            (self.network.world.elapsed_seconds(), self.fleet.duration.as_seconds());
        let samples = (length / OBSERVE_SECONDS).floor().clamp(1.0, SAMPLES);
        let (mut total, mut all, mut finished) = (Traffic::default(), Vec::new(), Some(()));
        for _ in 0..samples as u32 {
            finished = self.advance(length / samples);
            let (traffic, lookups) = (self.network.world.take_traffic(), self.take_lookups());
            total += traffic;
            self.figures.samples.push(Sample {
                at: ((self.network.world.elapsed_seconds() - start) * 1e3).round() / 1e3,
                agents: self.network.alive.len(),
                bytes: traffic.bytes_per_node_second(),
                success: success(&lookups).unwrap_or(1.0),
                events: total.joins + total.leaves,
                changes: self.topology_changes(total),
            });
            all.extend(lookups);
            if finished.is_none() || self.network.has_diverged() {
                break;
            }
        }
        self.summarise(total, &all);
        finished
    }

    /// Takes the completed lookups, ignoring those whose target left in the meantime.
    fn take_lookups(&mut self) -> Vec<Lookup> {
        self.network.lookups.drain(..).filter(|lookup| lookup.owner_alive).collect()
    }

    fn topology_changes(&self, total: Traffic) -> u64 {
        self.network.regions.as_ref().map_or(total.joins + total.leaves, |r| r.changes)
    }

    fn summarise(&mut self, total: Traffic, lookups: &[Lookup]) {
        let (summary, changes) = (FindValue::of(lookups), self.topology_changes(total));
        let latency = quantiles(lookups.iter().filter(|l| l.found).map(|l| l.ms));
        self.figures = Figures {
            agents: self.network.alive.len(),
            turnover_per_hour: total.per_node_second(total.leaves) * 3_600.0,
            joins: total.joins,
            leaves: total.leaves,
            lookups: summary.count,
            found: summary.found,
            success: success(lookups).unwrap_or(1.0),
            newest: summary.newest,
            poisoned: summary.poisoned,
            hops: summary.hops,
            requests: summary.requests,
            timeouts: summary.timeouts,
            latency_ms: (0..=QUANTILES)
                .map(|q| latency(f64::from(q) / f64::from(QUANTILES)))
                .collect(),
            latency_p50_ms: summary.latency_ms.p50,
            latency_p95_ms: summary.latency_ms.p95,
            latency_p99_ms: summary.latency_ms.p99,
            upkeep_bytes: total.upkeep_per_node_second(),
            command_bytes: total.commands_per_node_second(),
            messages: total.per_node_second(total.messages),
            dropped: total.dropped,
            topology_changes: changes,
            events_per_change: (total.joins + total.leaves) as f64 / changes.max(1) as f64,
            records_lost: self.network.records_lost(),
            ..std::mem::take(&mut self.figures)
        };
    }

    /// Kills part of the fleet at once and measures how quickly the rest recovers.
    fn shock(&mut self) -> Option<()> {
        if self.fleet.reclaim == 0.0 || self.network.has_diverged() {
            return Some(());
        }
        self.network.stop_churn();
        self.network.kill_share(self.fleet.reclaim);
        let mut at = 0.0;
        while at < CONVERGE_SECONDS {
            let views = self.network.sample_neighbours(SAMPLED_AGENTS_MAX);
            let missing =
                views.iter().flat_map(|(known, all)| all.iter().map(|n| !known.contains(n)));
            let share = 1.0 - mean(missing);
            self.figures.convergence.push((at, share));
            if share >= CONVERGED {
                self.figures.converged_seconds.get_or_insert(at);
            }
            self.advance(CHECK_SECONDS)?;
            at += CHECK_SECONDS;
            if at == SHOCK_SECONDS {
                self.figures.shock_success = success(&self.take_lookups());
            }
        }
        Some(())
    }
}

fn success(lookups: &[Lookup]) -> Option<f64> {
    (!lookups.is_empty()).then(|| mean(lookups.iter().map(|lookup| lookup.found)))
}
