//! Recommends a strategy and settings for a fleet.
//!
//! Each candidate is simulated and scored from 0 to 10 on six weighted criteria. Large fleets are
//! simulated at two smaller sizes, and their latency and upkeep are extrapolated over log2 N.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::fleet::Fleet;
use super::relays::RelayPlan;
use super::run::Job;
use super::strategy::Strategy;
use super::table::{Row, rows};
use super::trial::Trial;
use crate::dht::sessions::{Lifetimes, Model};
use crate::span::Span;
use crate::statistics::ratio;

/// Largest fleet that is simulated at full size.
const WHOLE_AGENTS_MAX: usize = 1_000;
/// Score difference below which two strategies are tied.
const TIE: f64 = 0.1;
/// Sizes at which larger fleets are simulated.
const SIZES: [usize; 2] = [150, 1_000];
/// Acceptable probability of losing all k replicas between republishes.
const LOSS: f64 = 1e-6;
/// Range of the republish interval in seconds: the daemon's minimum and its default.
const REPUBLISH: (f64, f64) = (60.0, 3_600.0);
/// Range of the record lifetime in seconds.
const RECORD_LIFE: (f64, f64) = (600.0, 86_400.0);

/// The user's description of the fleet and its needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Requirements {
    /// The number of agents.
    pub agents: usize,
    /// The median session length.
    pub lifetime: Span,
    /// The distribution of session lengths.
    pub model: Model,
    /// Whether an audit trail is required.
    pub audit: bool,
    /// Whether agents share content, such as saved state or artifacts.
    pub content: bool,
    /// Whether external services, such as a blockchain, are ruled out.
    pub self_contained: bool,
    /// The weight of each criterion.
    pub weights: Weights,
}

/// Weights of the six criteria.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Weights(pub [f64; 6]);

/// The names of the six criteria in `--weights`.
pub const CRITERIA: [&str; 6] = ["churn", "update", "audit", "crypto", "overhead", "versions"];
const CRITERION_LABELS: [&str; 6] = [
    "churn resistance",
    "updateability",
    "auditability",
    "cryptographic identity",
    "topology overhead",
    "native versioning",
];

impl Weights {
    /// Returns the default weights, which favour churn resistance, identity and, if required,
    /// auditability.
    #[must_use]
    pub fn defaults(audit: bool) -> Self {
        Self([5.0, 2.0, if audit { 5.0 } else { 1.0 }, 5.0, 3.0, if audit { 2.0 } else { 1.0 }])
    }

    /// Applies overrides such as `churn=5,audit=0`.
    ///
    /// # Errors
    /// Fails if a criterion is unknown or repeated, or a weight is outside 0 to 100.
    pub fn changed(mut self, text: &str) -> Result<Self, String> {
        let mut reported = [false; CRITERIA.len()];
        for part in text.split(',').filter(|p| !p.trim().is_empty()) {
            let expected = format!("expected CRITERION=WEIGHT, such as churn=5, got {part:?}");
            let (name, weight) = part.split_once('=').ok_or(expected)?;
            let unknown =
                format!("unknown criterion {name:?}; expected one of {}", CRITERIA.join(", "));
            let at = CRITERIA.iter().position(|c| *c == name.trim()).ok_or(unknown)?;
            if std::mem::replace(&mut reported[at], true) {
                return Err(format!("{name} is listed twice"));
            }
            let value: f64 =
                weight.trim().parse().map_err(|_| format!("{weight:?} is not a number"))?;
            if !(0.0..=100.0).contains(&value) {
                return Err(format!("{name}={weight}: the weight must be between 0 and 100"));
            }
            self.0[at] = value;
        }
        if self.0.iter().sum::<f64>() > 0.0 { Ok(self) } else { Err("all weights are 0".into()) }
    }
}

/// A strategy's score on one criterion.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Score {
    /// The criterion's name.
    pub criterion: &'static str,
    /// The score, from 0 to 10.
    pub points: f64,
    /// The reason for the score.
    pub evidence: String,
}

/// A strategy and its scores.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Candidate {
    /// The discovery strategy.
    pub strategy: Strategy,
    /// Weighted mean of the scores, 0 to 10.
    pub total: f64,
    /// The scores, in the order of [`CRITERIA`].
    pub scores: Vec<Score>,
}

/// The predicted performance of the recommended strategy at full size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Expected {
    /// Upper bound on the lookup failure rate, with 95 % confidence.
    pub failure_below: f64,
    /// Median latency.
    pub latency_p50_ms: f64,
    /// The 95th-percentile latency.
    pub latency_p95_ms: f64,
    /// Fraction of lookups that an agent answers from its own store.
    pub local_share: f64,
    /// Median latency of the other lookups.
    pub network_p50_ms: f64,
    /// Upkeep per agent-second.
    pub upkeep_bytes: f64,
    /// Whether latency and upkeep are extrapolated.
    pub extrapolated: bool,
}

/// The recommended daemon settings.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Settings {
    /// The value for `dht.mode`.
    pub mode: &'static str,
    /// The value for `dht.cluster_size`.
    pub cluster_size: u16,
    /// The value for `dht.k`.
    pub k: usize,
    /// The value for `dht.alpha`.
    pub alpha: usize,
    /// The value for `dht.republish_interval_seconds`.
    pub republish_s: u64,
    /// `record_lifetime` and `dht.expiry_seconds`.
    pub record_lifetime_s: u64,
    /// `references.lifetime`, in days.
    pub reference_days: u64,
    /// The value for `audit.enabled`.
    pub audit: bool,
}

/// A recommendation and the evidence for it.
#[derive(Clone, Debug, Serialize)]
pub struct Advice {
    /// The user's description of the fleet and its needs.
    pub wish: Requirements,
    /// Fraction of nodes that leave per hour.
    pub turnover_per_hour: f64,
    /// What the agents need if they are members of a fleet.
    pub in_fleet: RelayPlan,
    /// The recommended strategy. The default wins a tie.
    pub strategy: Strategy,
    /// The candidates, highest score first.
    pub candidates: Vec<Candidate>,
    /// The predicted performance of the recommended strategy at full size.
    pub expected: Expected,
    /// The recommended daemon settings.
    pub settings: Settings,
    /// The numbers of finished and planned trials.
    pub trials: (usize, usize),
    /// The steps of the decision, as sentences.
    pub steps: Vec<String>,
    /// Caveats about the results.
    pub limits: Vec<String>,
}

impl Requirements {
    /// Returns the distribution of session lengths.
    pub(crate) fn lifetimes(&self) -> Lifetimes {
        Lifetimes { model: self.model, shape: None, median: Some(self.lifetime), mean: None }
    }

    /// Returns the largest fleet to simulate.
    #[must_use]
    pub fn fleet(&self) -> Fleet {
        let sizes = self.sizes();
        let warmup = self.lifetimes().mean_seconds().clamp(120.0, 600.0);
        Fleet {
            name: "plan".into(),
            agents: sizes[sizes.len() - 1],
            sessions: Some(self.lifetimes()),
            warmup: Span::seconds(warmup),
            duration: Span::seconds(600.0),
            ..Fleet::default()
        }
    }

    fn sizes(&self) -> Vec<usize> {
        if self.agents <= WHOLE_AGENTS_MAX { vec![self.agents] } else { SIZES.to_vec() }
    }

    /// Returns the trials to run, most informative first.
    #[must_use]
    pub fn jobs(&self) -> Vec<Job> {
        let job = |strategy, agents, seed| Job { strategy, turnover: None, agents, seed };
        let mut jobs = Vec::new();
        for seed in 1..=2 {
            for size in self.sizes().into_iter().rev() {
                for strategy in [Strategy::Kademlia, Strategy::Cluster] {
                    jobs.push(job(strategy, Some(size), seed));
                }
            }
            if seed == 1 {
                jobs.push(job(Strategy::IpnsKept, None, seed));
                jobs.push(job(Strategy::Ipns, None, seed));
            }
        }
        jobs
    }

    /// Derives a recommendation from finished trials.
    ///
    /// # Errors
    /// Fails if either DHT mode has no trial.
    pub fn advice(&self, trials: &[(Job, Trial)]) -> Result<Advice, String> {
        let rows = rows(trials);
        let turnover = self.lifetimes().turnover_per_hour();

        let mut candidates = Vec::new();
        for strategy in [Strategy::Kademlia, Strategy::Cluster, Strategy::IpnsKept, Strategy::Ipns]
        {
            let mine: Vec<&Row> = rows.iter().filter(|r| r.strategy == strategy).collect();
            let Some(largest) = mine.iter().max_by_key(|r| r.agents) else {
                // The choice is between the two DHT modes, so it can do without a reference's
                // trials.
                if strategy.is_reference() {
                    continue;
                }
                return Err(format!("no {strategy} trial finished in time"));
            };
            candidates.push(self.candidate(strategy, largest, expected(self.agents, &mine)));
        }

        candidates.sort_by(|a, b| b.total.total_cmp(&a.total));
        let (strategy, lead) = chosen(&candidates);
        let mine: Vec<&Row> = rows.iter().filter(|r| r.strategy == strategy).collect();
        let expected = expected(self.agents, &mine);

        Ok(Advice {
            wish: self.clone(),
            turnover_per_hour: turnover,
            in_fleet: RelayPlan::of(self.agents),
            strategy,
            candidates,
            expected,
            settings: self.settings(strategy, &mine),
            trials: (trials.len(), self.jobs().len()),
            steps: self.steps(turnover, strategy, lead),
            limits: self.limits(&expected, &mine),
        })
    }

    fn candidate(&self, strategy: Strategy, row: &Row, expected: Expected) -> Candidate {
        let (failed, of, overhead, versions) = if strategy.is_reference() {
            (
                // By the rule of three, even a sample without failures counts as having three.
                ratio(row.failed.max(3), row.lookups).min(1.0),
                "ten simulated days, of which the owner is away for the last eight",
                (9.0, "little traffic beyond that of the underlying DHT".into()),
                (6.0, "sequence numbers, plus a history if the audit log is enabled".into()),
            )
        } else {
            let bytes = expected.upkeep_bytes.max(1.0);
            let points = (10.0 - 3.0 * (bytes / 100.0).log10()).clamp(0.0, 10.0);
            let overhead = (points, format!("{bytes:.0} bytes of upkeep per agent-second"));
            (
                expected.failure_below,
                "trials",
                overhead,
                (2.0, "only the latest record is kept".into()),
            )
        };

        // Each nine of reliability earns two points, so five nines earn all ten.
        let nines = (-(failed.max(1e-5)).log10() * 2.0).clamp(0.0, 10.0);
        let newest = format!("{:.2} % of results were the latest version", 100.0 * row.newest);
        let audit =
            "the daemon's audit log: a signed Merkle log with witnesses; anchors are optional";

        let points = [
            (nines, format!("{} of {} lookups failed in {of}", row.failed, row.lookups)),
            (10.0 * row.newest, newest),
            (8.0, audit.into()),
            (10.0, "addresses derive from keys, and every replica verifies signatures".into()),
            overhead,
            versions,
        ];
        let scores: Vec<Score> = CRITERION_LABELS
            .into_iter()
            .zip(points)
            .map(|(criterion, (points, evidence))| Score { criterion, points, evidence })
            .collect();

        let weights = self.weights.0;
        let sum: f64 = scores.iter().zip(weights).map(|(s, w)| s.points * w).sum();
        Candidate { strategy, total: sum / weights.iter().sum::<f64>(), scores }
    }

    fn settings(&self, strategy: Strategy, rows: &[&Row]) -> Settings {
        let mean = self.lifetimes().mean_seconds();
        let timeouts = rows.iter().map(|r| r.timeouts.mean).fold(0.0, f64::max);
        let lost = rows.iter().any(|r| r.records_lost > 0);
        let k = if lost { 30 } else { 20 };
        // All k copies are gone after Δ with probability (1 − e^(−Δ/T))^k.
        let bound = -mean * (1.0 - LOSS.powf(1.0 / k as f64)).ln();
        let republish = bound.clamp(REPUBLISH.0, REPUBLISH.1);
        let life = (2.0 * mean).max(4.0 * republish).clamp(RECORD_LIFE.0, RECORD_LIFE.1);
        Settings {
            mode: if strategy == Strategy::Cluster { "cluster" } else { "kademlia" },
            cluster_size: Fleet::default().cluster_size,
            k,
            alpha: if timeouts > 0.5 { 5 } else { 3 },
            republish_s: republish as u64,
            record_lifetime_s: life as u64,
            reference_days: 7,
            audit: true,
        }
    }

    fn steps(&self, turnover: f64, strategy: Strategy, lead: f64) -> Vec<String> {
        let why = if lead.abs() < TIE {
            "it is the default, and the trials show no difference between the modes"
        } else {
            "it scored higher with the given weights"
        };

        let content = if self.content {
            "publish saved state and artifacts as references, and set references.keep on peers so \
             that they resolve while the owner is offline"
        } else {
            "not requested. References cost nothing until you publish one"
        };

        let audit = match (self.audit, self.self_contained) {
            (true, false) => {
                "the log is enabled. Configure audit.anchor to anchor it where your auditor can \
                 verify it"
            }
            (true, true) => {
                "the log is enabled, with trusted peers as witnesses; in a fleet, name some members in \
                 audit.witnesses. Anchoring is off because it \
                 needs an external service"
            }
            (false, _) => "not required. The log stays enabled because it costs little",
        };

        let (lifetime, agents, digits) = (self.lifetime, self.agents, usize::from(turnover < 0.1));
        let (percent, leaving) = (100.0 * turnover, turnover * agents as f64);
        vec![
            format!(
                "Churn: with a median lifetime of {lifetime}, {percent:.digits$} % of the fleet \
                 leaves per hour ({leaving:.0} of {agents} agents)."
            ),
            format!("Discovery without a relay: use the DHT in {strategy} mode, because {why}."),
            format!("Content: {content}."),
            format!("Audit: {audit}."),
            format!(
                "Infrastructure: a fleet needs {}, so that one may fail. Other agents need a relay \
                 only if they are behind NATs.",
                RelayPlan::of(agents).phrase()
            ),
        ]
    }

    fn limits(&self, expected: &Expected, rows: &[&Row]) -> Vec<String> {
        let sizes: Vec<_> = rows.iter().map(|r| r.agents.to_string()).collect();
        let (sizes, agents) = (sizes.join(" and "), self.agents);
        let size = format!(
            "The trials simulated {sizes} agents. Latency and upkeep for {agents} are extrapolated \
             over log2 N; the success rate is assumed to stay the same."
        );
        let rates = "Failure rates below one in a few thousand are too small to compare. \
                     Run homing lab compare with more seeds to measure them.";
        let network = "The trials assume 80 ms round trips and no NATs, packet loss or malicious \
                       nodes. Use homing lab simulate to model your own network.";
        let members = "The trials, scores and settings are about agents that use the DHT. To simulate \
                       a fleet with relays, run homing lab fleet.";
        let size = expected.extrapolated.then_some(size);
        size.into_iter().chain([members, rates, network].map(str::to_owned)).collect()
    }
}

/// Returns the winning mode and the score advantage of clusters.
fn chosen(candidates: &[Candidate]) -> (Strategy, f64) {
    let total = |strategy| candidates.iter().find(|c| c.strategy == strategy).map(|c| c.total);
    let [kademlia, cluster] = [Strategy::Kademlia, Strategy::Cluster].map(total);
    let lead = cluster.unwrap_or_default() - kademlia.unwrap_or_default();
    (if lead >= TIE { Strategy::Cluster } else { Strategy::Kademlia }, lead)
}

/// Extrapolates the measured rows to a fleet of `agents`.
fn expected(agents: usize, rows: &[&Row]) -> Expected {
    let (small, large) =
        (rows.iter().min_by_key(|r| r.agents), rows.iter().max_by_key(|r| r.agents));
    let Some((small, large)) = small.zip(large) else { return Expected::default() };

    // A fleet within a tenth of the largest simulated one takes its figures as they are.
    let log = |n: usize| (n.max(2) as f64).log2();
    let extrapolated = agents > large.agents + large.agents / 10;
    let along = |f: fn(&Row) -> f64| {
        let (at_small, at_large) = (f(small), f(large));
        let steps = log(large.agents) - log(small.agents);
        let slope = if steps > 0.1 { (at_large - at_small) / steps } else { 0.0 };
        let rest = if extrapolated { log(agents) - log(large.agents) } else { 0.0 };
        (at_large + slope * rest).max(0.0)
    };

    let (lookups, failed): (usize, usize) =
        rows.iter().fold((0, 0), |(l, f), r| (l + r.lookups, f + r.failed));
    // Add two standard deviations, with the rule of three as a minimum.
    let bound = (failed as f64 + 2.0 * (failed as f64).sqrt()).max(3.0);

    Expected {
        failure_below: (bound / lookups.max(1) as f64).min(1.0),
        latency_p50_ms: along(|r| r.latency_p50_ms.mean),
        latency_p95_ms: along(|r| r.latency_p95_ms.mean),
        local_share: if extrapolated { 0.0 } else { large.local_share },
        network_p50_ms: along(|r| r.network_p50_ms),
        upkeep_bytes: along(|r| r.upkeep_bytes.mean),
        extrapolated,
    }
}

impl Expected {
    /// Describes the latency. In a small DHT an agent stores many of the records itself, so the
    /// median of all lookups would promise far less than a round trip.
    fn latency(&self) -> String {
        let (percent, median) = (100.0 * self.local_share, self.network_p50_ms);
        if median <= 0.0 {
            "Each agent stores nearly all records itself.".to_owned()
        } else if percent < 10.0 {
            format!("A lookup takes a median of {median:.0} ms.")
        } else {
            format!(
                "A lookup over the network takes a median of {median:.0} ms; for about \
                 {percent:.0} % of lookups, the agent stores the record itself."
            )
        }
    }
}

impl Advice {
    /// Summarises the recommendation.
    #[must_use]
    pub fn sentence(&self) -> String {
        let references = if self.wish.content { ", keep references on peers" } else { "" };
        let audit = if self.wish.audit { ", enable the audit log" } else { "" };
        format!(
            "In a fleet with relays, the agents need {} and no DHT settings: a lookup is one round \
             trip to a relay.\n\
             Otherwise, run the DHT in {} mode (k = {}, α = {}){references}{audit}. Expect \
             under {:.2} % failed lookups and {:.0} B/s of upkeep per agent. {}",
            self.in_fleet.phrase(),
            self.settings.mode,
            self.settings.k,
            self.settings.alpha,
            100.0 * self.expected.failure_below,
            self.expected.upkeep_bytes,
            self.expected.latency()
        )
    }

    /// Renders the settings as a `config.toml`.
    #[must_use]
    pub fn config(&self) -> String {
        let s = &self.settings;
        let mut text = format!(
            "# homing lab plan: {} agents\n# median lifetime {}, {:.0} % turnover per hour\n",
            self.wish.agents,
            self.wish.lifetime,
            100.0 * self.turnover_per_hour
        );
        text.push_str("# for agents that use the DHT; a fleet with relays leaves it to them\n");
        let (done, all) = self.trials;
        if done < all {
            let _ = writeln!(text, "# only {done} of {all} trials finished");
        }

        let _ = writeln!(text, "record_lifetime = \"{}s\"\n", s.record_lifetime_s);
        let _ = writeln!(text, "[dht]\nenabled = true\nmode = \"{}\"", s.mode);
        if s.mode == "cluster" {
            let _ = writeln!(text, "cluster_size = {}", s.cluster_size);
        }
        let _ = writeln!(text, "k = {}\nalpha = {}", s.k, s.alpha);
        let _ = writeln!(text, "republish_interval_seconds = {}", s.republish_s);
        let _ = writeln!(text, "expiry_seconds = {}\n", s.record_lifetime_s);

        let _ = writeln!(text, "[gossip]\nenabled = true\n");
        let _ = writeln!(text, "[references]\nlifetime = \"{}d\"", s.reference_days);
        let _ = writeln!(text, "keep_for_trusted = true\n");

        let _ = writeln!(text, "[audit]\nenabled = {}", s.audit);
        if self.wish.audit && !self.wish.self_contained {
            text.push_str(
                "# to anchor: audit.anchor.kind = \"rfc3161\" or \"evm\", and its keys\n",
            );
        }

        text
    }
}
