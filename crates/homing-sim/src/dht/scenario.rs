//! DHT scenario files.
//!
//! After the nodes join, the enabled phases run in this order: Sybils, publishing, forgery and
//! flooding, newcomers, name claims, partition, targeted churn, node lookups, idling, mass failure,
//! value lookups, repair, convergence, cluster loss, replica loss, join burst, churn.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use homing_dht::cluster::Bounds;
use homing_dht::{Config, Mode};
use serde::{Deserialize, Serialize};

use super::sessions::Lifetimes;
use super::settings::Settings;
use super::topology::{Latency, Topology, Uplink};
use crate::defaults::with_defaults;
use crate::span::Span;

/// Maximum initial number of nodes.
pub const NODES_MAX: usize = 200_000;
/// The value of the `world` field in DHT scenarios.
pub const WORLD: &str = "dht";

with_defaults! {
    /// A scenario. Unknown fields are errors.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Scenario {
        /// Selects the simulator; always `"dht"`.
        pub world: String = WORLD.into(),
        /// A description for the report.
        pub about: String = String::new(),
        /// Nodes at the start.
        pub nodes: usize = 100,
        /// Whether to use real keys and signed records instead of tokens.
        pub signed: bool = false,
        /// The latency model.
        pub latency: Latency = Latency::Constant,
        /// The median round-trip time.
        pub rtt_ms: f64 = 50.0,
        /// Each node's uplink capacity, or `None` for unlimited.
        pub uplink_bytes_per_second: Option<f64> = None,
        /// Maximum queueing delay on an uplink.
        pub uplink_queue_ms: u64 = 2_000,
        /// Joins per second at the start.
        pub join_per_second: f64 = 20.0,
        /// Quiet time after the last join.
        pub settle_seconds: f64 = 120.0,
        /// The replication factor, bucket size and lookup width.
        pub k: usize = Config::default().k,
        /// Requests in flight per lookup.
        pub alpha: usize = Config::default().alpha,
        /// Requests in flight once a lookup gets no closer.
        pub alpha_last: usize = Config::default().alpha_last,
        /// Number of disjoint paths per value lookup.
        pub paths: usize = Config::default().paths,
        /// Number of disjoint paths in the lookup before a store.
        pub put_paths: usize = Config::default().put_paths,
        /// Whether failed lookups are retried on disjoint paths.
        pub second_search: bool = Config::default().second_search,
        /// Proximity neighbour selection.
        pub proximity: bool = true,
        /// Whether region queries are enabled.
        pub region_query: bool = true,
        /// Whether per-subnet limits apply.
        pub ip_caps: bool = true,
        /// The size above which a cluster splits, or 0 for Kademlia.
        pub cluster: u16 = 0,
        /// Whether to switch to reactive recovery when churn starts.
        pub reactive: bool = false,
        /// Multiplier for all churn-dependent intervals.
        pub pace: f64 = 1.0,
        /// The distribution of session lengths, or `None` for no churn.
        pub churn: Option<Lifetimes> = None,
        /// The median session length.
        pub median_session_seconds: f64 = 3_600.0,
        /// The duration of churn before measurement.
        pub churn_warmup_seconds: f64 = 0.0,
        /// The duration of churn during measurement.
        pub churn_seconds: f64 = 0.0,
        /// The lookup rate during churn.
        pub lookups_per_node_second: f64 = 1.0 / 60.0,
        /// Number of events after which the simulation stops as diverged.
        pub events_max: u64 = u64::MAX,
        /// Nodes that store their record.
        pub publishers: usize = 0,
        /// Number of node lookups.
        pub find_nodes: usize = 0,
        /// The period over which idle traffic is measured.
        pub idle_seconds: f64 = 0.0,
        /// Share of nodes that die at once.
        pub kill: f64 = 0.0,
        /// Nodes that join at once, as a fraction of the network size.
        pub join: f64 = 0.0,
        /// Fraction of one cluster to kill before looking up its records.
        pub kill_cluster: f64 = 0.0,
        /// Number of one record's replicas to spare when killing the rest; 0 skips this phase.
        pub spared_holders: usize = 0,
        /// The size of the join burst, as a multiple of the network size.
        pub crowd: f64 = 0.0,
        /// The duration of the join burst.
        pub crowd_seconds: f64 = 60.0,
        /// Whether the oldest node chooses the mode from the churn it observes.
        pub auto: bool = false,
        /// Number of mode switches during churn, starting from Kademlia.
        pub migrations: usize = 0,
        /// The period over which a mode switch reaches all nodes.
        pub migrate_seconds: f64 = 60.0,
        /// Number of value lookups.
        pub finds: usize = 0,
        /// The period over which the lookups start.
        pub find_window_seconds: f64 = 1.0,
        /// Time limit for 99 % of leafsets to converge.
        pub converge_seconds: f64 = 0.0,
        /// Time allowed for repair before placement and lookups are measured again.
        pub repair_seconds: f64 = 0.0,
        /// Length of one sample under churn.
        pub sample_seconds: f64 = 60.0,
        /// Number of seeds given to a joining node.
        pub seeds_per_join: usize = 3,
        /// Nodes that join late, through poisoned seeds.
        pub newcomers: usize = 0,
        /// Number of malicious seeds per newcomer.
        pub poisoned_seeds: usize = 0,
        /// Fraction of nodes that reply late.
        pub slow: f64 = 0.0,
        /// The extra delay of slow nodes.
        pub slow_ms: u64 = 900,
        /// Maximum clock error in either direction.
        pub skew_seconds: f64 = 0.0,
        /// Honest claimants of one name.
        pub claimants: usize = 0,
        /// Number of Sybil claims to the same name.
        pub claim_flood: usize = 0,
        /// Whether the Sybil claims precede the honest ones.
        pub flood_first: bool = false,
        /// The duration of the partition.
        pub partition_seconds: f64 = 0.0,
        /// Delay between the end of the partition and the lookups.
        pub heal_seconds: f64 = 60.0,
        /// Number of concurrent attacker nodes at one prefix.
        pub churners: usize = 0,
        /// The session length of those nodes.
        pub churner_seconds: f64 = 20.0,
        /// The duration of the targeted churn.
        pub churned_seconds: f64 = 600.0,
        /// Fraction of malicious nodes.
        pub liars: f64 = 0.0,
        /// Whether malicious nodes return forged values.
        pub liars_forge: bool = false,
        /// Whether all malicious nodes share one /24.
        pub liars_in_one_group: bool = false,
        /// Number of keys under Sybil attack.
        pub sybil_targets: usize = 0,
        /// Number of Sybil nodes per key.
        pub sybils_per_target: usize = 25,
        /// Number of leading bits that an attacker's ID shares with the target.
        pub sybil_bits: usize = 24,
        /// Forged stores per publisher, sent to the nodes closest to its key.
        pub forged_stores: usize = 0,
        /// Number of valid stores used to flood one node.
        pub flood_stores: usize = 0,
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
        ensure!((2..=NODES_MAX).contains(&self.nodes), "nodes must be between 2 and {NODES_MAX}");
        ensure!(self.world == WORLD, "world is {:?}, not {WORLD:?}", self.world);
        self.config().check()?;

        ensure!((1..=32).contains(&self.seeds_per_join), "seeds_per_join must be between 1 and 32");
        let seeds = self.seeds_per_join;
        ensure!(self.poisoned_seeds <= seeds, "poisoned_seeds must not exceed seeds_per_join");
        ensure!(self.poisoned_seeds == 0 || self.liars > 0.0, "poisoned_seeds requires liars > 0");
        ensure!(self.newcomers == 0 || self.publishers > 0, "newcomers requires publishers > 0");

        ensure!(self.sample_seconds >= 1.0, "sample_seconds must be at least 1");
        ensure!(self.join_per_second > 0.0, "join_per_second must be positive");
        ensure!(self.rtt_ms >= 2.0, "rtt_ms must be at least 2");
        let has_churn = self.churn.is_some();
        ensure!(self.churn_seconds == 0.0 || has_churn, "churn_seconds requires churn to be set");

        ensure!(self.publishers <= self.nodes, "publishers must not exceed nodes");
        let names = self.claimants + self.claim_flood > 0;
        ensure!(
            self.finds == 0 || self.publishers > 0 || names,
            "finds requires publishers, claimants or claim_flood to be greater than 0"
        );
        ensure!(2 * self.claimants <= self.nodes, "claimants must not exceed half of the nodes");

        ensure!(self.kill_cluster == 0.0 || self.cluster > 0, "kill_cluster requires cluster > 0");
        let is_fixed = self.migrations > 0 || self.cluster > 0;
        ensure!(!(self.auto && is_fixed), "auto cannot be combined with cluster or migrations");
        ensure!(self.migrations == 0 || self.cluster > 0, "migrations require a cluster size");

        ensure!((0.0..=20.0).contains(&self.crowd), "crowd must be between 0 and 20");
        ensure!(self.crowd_seconds >= 1.0, "crowd_seconds must be at least 1");

        let shares = [self.kill_cluster, self.kill, self.liars, self.slow, self.join];
        for (what, value) in
            ["kill_cluster", "kill", "liars", "slow", "join"].into_iter().zip(shares)
        {
            ensure!((0.0..=1.0).contains(&value), "{what} must be between 0 and 1, got {value}");
        }

        Ok(())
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
    pub(crate) fn clustered(&self) -> Mode {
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
        let Self { latency, rtt_ms, .. } = *self;
        Settings {
            config: self.config(),
            topology: Topology { latency, rtt_ms, ..Topology::default() },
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
