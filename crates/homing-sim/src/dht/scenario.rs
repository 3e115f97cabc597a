//! DHT scenario files.
//!
//! After the nodes join, the enabled phases run in this order: Sybils, publishing, forgery and
//! flooding, newcomers, name claims, partition, targeted churn, node lookups, idling, mass failure,
//! value lookups, repair, convergence, cluster loss, replica loss, join burst, churn.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use homing_core::cluster::Bounds;
use homing_core::dht::{Config, Mode};
use serde::{Deserialize, Serialize};

use super::sessions::Lifetimes;
use super::settings::Settings;
use super::topology::{Latency, Topology, Uplink};
use crate::span::Span;

/// Maximum initial number of nodes.
pub const NODES_MAX: usize = 200_000;
/// The value of the `world` field in DHT scenarios.
pub const WORLD: &str = "dht";

/// A scenario. Unknown fields are errors.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    /// Selects the simulator; always `"dht"`.
    pub world: String,
    /// A description for the report.
    pub about: String,
    /// Nodes at the start.
    pub nodes: usize,
    /// Whether to use real keys and signed records instead of tokens.
    pub signed: bool,
    /// The latency model.
    pub latency: Latency,
    /// The median round-trip time.
    pub rtt_ms: f64,
    /// Each node's uplink capacity, or `None` for unlimited.
    pub uplink_bytes_per_second: Option<f64>,
    /// Maximum queueing delay on an uplink.
    pub uplink_queue_ms: u64,
    /// Joins per second at the start.
    pub join_per_second: f64,
    /// Quiet time after the last join.
    pub settle_seconds: f64,
    /// The replication factor, bucket size and lookup width.
    pub k: usize,
    /// Requests in flight per lookup.
    pub alpha: usize,
    /// Requests in flight once a lookup gets no closer.
    pub alpha_last: usize,
    /// Number of disjoint paths per value lookup.
    pub paths: usize,
    /// Number of disjoint paths in the lookup before a store.
    pub put_paths: usize,
    /// Whether failed lookups are retried on disjoint paths.
    pub second_search: bool,
    /// Proximity neighbour selection.
    pub proximity: bool,
    /// Whether region queries are enabled.
    pub region_query: bool,
    /// Whether per-subnet limits apply.
    pub ip_caps: bool,
    /// The size above which a cluster splits, or 0 for Kademlia.
    pub cluster: u16,
    /// Whether to switch to reactive recovery when churn starts.
    pub reactive: bool,
    /// Multiplier for all churn-dependent intervals.
    pub pace: f64,
    /// The distribution of session lengths, or `None` for no churn.
    pub churn: Option<Lifetimes>,
    /// The median session length.
    pub median_session_seconds: f64,
    /// The duration of churn before measurement.
    pub churn_warmup_seconds: f64,
    /// The duration of churn during measurement.
    pub churn_seconds: f64,
    /// The lookup rate during churn.
    pub lookups_per_node_second: f64,
    /// Number of events after which the simulation stops as diverged.
    pub events_max: u64,
    /// Nodes that store their record.
    pub publishers: usize,
    /// Number of node lookups.
    pub find_nodes: usize,
    /// The period over which idle traffic is measured.
    pub idle_seconds: f64,
    /// Share of nodes that die at once.
    pub kill: f64,
    /// Nodes that join at once, as a fraction of the network size.
    pub join: f64,
    /// Fraction of one cluster to kill before looking up its records.
    pub kill_cluster: f64,
    /// Number of one record's replicas to spare when killing the rest; 0 skips this phase.
    pub spared_holders: usize,
    /// The size of the join burst, as a multiple of the network size.
    pub crowd: f64,
    /// The duration of the join burst.
    pub crowd_seconds: f64,
    /// Whether the oldest node chooses the mode from the churn it observes.
    pub auto: bool,
    /// Number of mode switches during churn, starting from Kademlia.
    pub migrations: usize,
    /// The period over which a mode switch reaches all nodes.
    pub migrate_seconds: f64,
    /// Number of value lookups.
    pub finds: usize,
    /// The period over which the lookups start.
    pub find_window_seconds: f64,
    /// Time limit for 99 % of leafsets to converge.
    pub converge_seconds: f64,
    /// Time allowed for repair before placement and lookups are measured again.
    pub repair_seconds: f64,
    /// Length of one sample under churn.
    pub sample_seconds: f64,
    /// Number of seeds given to a joining node.
    pub seeds_per_join: usize,
    /// Nodes that join late, through poisoned seeds.
    pub newcomers: usize,
    /// Number of malicious seeds per newcomer.
    pub poisoned_seeds: usize,
    /// Fraction of nodes that reply late.
    pub slow: f64,
    /// The extra delay of slow nodes.
    pub slow_ms: u64,
    /// Maximum clock error in either direction.
    pub skew_seconds: f64,
    /// Honest claimants of one name.
    pub claimants: usize,
    /// Number of Sybil claims to the same name.
    pub claim_flood: usize,
    /// Whether the Sybil claims precede the honest ones.
    pub flood_first: bool,
    /// The duration of the partition.
    pub partition_seconds: f64,
    /// Delay between the end of the partition and the lookups.
    pub heal_seconds: f64,
    /// Number of concurrent attacker nodes at one prefix.
    pub churners: usize,
    /// The session length of those nodes.
    pub churner_seconds: f64,
    /// The duration of the targeted churn.
    pub churned_seconds: f64,
    /// Fraction of malicious nodes.
    pub liars: f64,
    /// Whether malicious nodes return forged values.
    pub liars_forge: bool,
    /// Whether all malicious nodes share one /24.
    pub liars_in_one_group: bool,
    /// Number of keys under Sybil attack.
    pub sybil_targets: usize,
    /// Number of Sybil nodes per key.
    pub sybils_per_target: usize,
    /// Number of leading bits that an attacker's ID shares with the target.
    pub sybil_bits: usize,
    /// Forged stores per publisher, sent to the nodes closest to its key.
    pub forged_stores: usize,
    /// Number of valid stores used to flood one node.
    pub flood_stores: usize,
}

impl Default for Scenario {
    fn default() -> Self {
        let config = Config::default();
        Self {
            world: WORLD.into(),
            about: String::new(),
            nodes: 100,
            signed: false,
            latency: Latency::Constant,
            rtt_ms: 50.0,
            uplink_bytes_per_second: None,
            uplink_queue_ms: 2_000,
            join_per_second: 20.0,
            settle_seconds: 120.0,
            k: config.k,
            alpha: config.alpha,
            alpha_last: config.alpha_last,
            paths: config.paths,
            put_paths: config.put_paths,
            second_search: config.second_search,
            proximity: true,
            region_query: true,
            ip_caps: true,
            cluster: 0,
            reactive: false,
            pace: 1.0,
            churn: None,
            median_session_seconds: 3_600.0,
            churn_warmup_seconds: 0.0,
            churn_seconds: 0.0,
            lookups_per_node_second: 1.0 / 60.0,
            events_max: u64::MAX,
            publishers: 0,
            find_nodes: 0,
            idle_seconds: 0.0,
            kill: 0.0,
            join: 0.0,
            kill_cluster: 0.0,
            spared_holders: 0,
            crowd: 0.0,
            crowd_seconds: 60.0,
            auto: false,
            migrations: 0,
            migrate_seconds: 60.0,
            finds: 0,
            find_window_seconds: 1.0,
            converge_seconds: 0.0,
            repair_seconds: 0.0,
            sample_seconds: 60.0,
            seeds_per_join: 3,
            newcomers: 0,
            poisoned_seeds: 0,
            slow: 0.0,
            slow_ms: 900,
            skew_seconds: 0.0,
            claimants: 0,
            claim_flood: 0,
            flood_first: false,
            partition_seconds: 0.0,
            heal_seconds: 60.0,
            churners: 0,
            churner_seconds: 20.0,
            churned_seconds: 600.0,
            liars: 0.0,
            liars_forge: false,
            liars_in_one_group: false,
            sybil_targets: 0,
            sybils_per_target: 25,
            sybil_bits: 24,
            forged_stores: 0,
            flood_stores: 0,
        }
    }
}

impl Scenario {
    /// Parses a scenario and applies `field=value` overrides.
    ///
    /// # Errors
    /// Fails on invalid TOML, unknown fields or out-of-range values.
    pub fn parse(text: &str, changes: &[String]) -> Result<Self> {
        let table = crate::scenario_file::parse(text, changes)?;
        let scenario: Self = table.try_into().context("not a DHT scenario")?;
        scenario.check()?;
        Ok(scenario)
    }

    fn check(&self) -> Result<()> {
        let share = |what, value: f64| {
            ensure!((0.0..=1.0).contains(&value), "{what} must be between 0 and 1, got {value}");
            Ok(())
        };
        ensure!((2..=NODES_MAX).contains(&self.nodes), "nodes must be between 2 and {NODES_MAX}");
        ensure!(self.world == WORLD, "world is {:?}, not {WORLD:?}", self.world);
        self.config().check()?;
        ensure!((1..=32).contains(&self.seeds_per_join), "seeds_per_join must be between 1 and 32");
        ensure!(
            self.poisoned_seeds <= self.seeds_per_join,
            "poisoned_seeds must not exceed seeds_per_join"
        );
        ensure!(self.poisoned_seeds == 0 || self.liars > 0.0, "poisoned_seeds requires liars > 0");
        ensure!(self.newcomers == 0 || self.publishers > 0, "newcomers requires publishers > 0");
        ensure!(self.sample_seconds >= 1.0, "sample_seconds must be at least 1");
        ensure!(self.join_per_second > 0.0, "join_per_second must be positive");
        ensure!(self.rtt_ms >= 2.0, "rtt_ms must be at least 2");
        ensure!(
            self.churn_seconds == 0.0 || self.churn.is_some(),
            "churn_seconds requires churn to be set"
        );
        ensure!(self.publishers <= self.nodes, "publishers must not exceed nodes");
        let names = self.claimants + self.claim_flood > 0;
        ensure!(
            self.finds == 0 || self.publishers > 0 || names,
            "finds requires publishers, claimants or claim_flood to be greater than 0"
        );
        ensure!(2 * self.claimants <= self.nodes, "claimants must not exceed half of the nodes");
        ensure!(self.kill_cluster == 0.0 || self.cluster > 0, "kill_cluster requires cluster > 0");
        ensure!(
            !self.auto || self.migrations == 0 && self.cluster == 0,
            "auto cannot be combined with cluster or migrations"
        );
        ensure!(self.migrations == 0 || self.cluster > 0, "migrations require a cluster size");
        ensure!((0.0..=20.0).contains(&self.crowd), "crowd must be between 0 and 20");
        ensure!(self.crowd_seconds >= 1.0, "crowd_seconds must be at least 1");
        share("kill_cluster", self.kill_cluster)?;
        share("kill", self.kill)?;
        share("liars", self.liars)?;
        share("slow", self.slow)?;
        share("join", self.join)
    }

    fn config(&self) -> Config {
        Config {
            k: self.k,
            alpha: self.alpha,
            alpha_last: self.alpha_last,
            paths: self.paths,
            put_paths: self.put_paths,
            second_search: self.second_search,
            proximity: self.proximity,
            ip_caps: self.ip_caps,
            region_query: self.region_query,
            pace: self.pace,
            mode: if self.migrations > 0 { Mode::Kademlia } else { self.clustered() },
            ..Config::default()
        }
    }

    /// Returns the mode selected by `cluster`.
    #[must_use]
    pub fn clustered(&self) -> Mode {
        match self.cluster {
            0 => Mode::Kademlia,
            split_above => Mode::Cluster(Bounds { split_above }),
        }
    }

    pub(crate) fn settings(&self) -> Settings {
        let queue = Duration::from_millis(self.uplink_queue_ms);
        let median = Some(Span::seconds(self.median_session_seconds));
        let with_median = |sessions: Lifetimes| match sessions.median.or(sessions.mean) {
            Some(_) => sessions,
            None => Lifetimes { median, ..sessions },
        };
        Settings {
            config: self.config(),
            topology: Topology {
                latency: self.latency,
                rtt_ms: self.rtt_ms,
                ..Topology::default()
            },
            uplink: self.uplink_bytes_per_second.map(|rate| Uplink { rate, queue }),
            seeds: self.seeds_per_join,
            sessions: self.churn.map(with_median),
            lookups_per_node_second: self.lookups_per_node_second,
            publishers: if self.churn_seconds > 0.0 { usize::MAX } else { 0 },
            slow: Duration::from_millis(self.slow_ms),
            skew_ms: (self.skew_seconds * 1e3) as i64,
            events_max: self.events_max,
            ..Settings::default()
        }
    }
}
