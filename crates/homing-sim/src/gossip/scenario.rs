//! Gossip scenario files.
//!
//! The optional phases run in this order: publish, attack, idle, partition, late joins.

use anyhow::{Context, Result, ensure};
use homing_core::gossip::limits::{ENTRIES_PUBLIC_MAX, ENTRY_BYTES_PUBLIC_MAX};
use homing_core::gossip::{Capacity, Config};
use serde::{Deserialize, Serialize};

use super::graph::Graph;

/// A scenario. Unknown fields are errors.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    /// A description for the report.
    pub about: String,
    /// Nodes at the start.
    pub nodes: usize,
    /// The network topology.
    pub graph: Graph,
    /// Links opened by each node in a random graph.
    pub links: usize,
    /// Minimum one-way latency of a link.
    pub latency_ms_min: u64,
    /// Maximum one-way latency of a link.
    pub latency_ms_max: u64,
    /// Fraction of messages lost.
    pub loss: f64,
    /// Number of records that random nodes publish.
    pub records: usize,
    /// The period over which records are published.
    pub publish_seconds: f64,
    /// Time limit for delivering all records.
    pub patience_seconds: f64,
    /// The period over which idle traffic is measured.
    pub idle_seconds: f64,
    /// The duration of the partition.
    pub partition_seconds: f64,
    /// Records published during the partition, half on each side.
    pub partition_records: usize,
    /// Number of nodes that join late.
    pub joiners: usize,
    /// Delay before the late nodes join.
    pub join_after_seconds: f64,
    /// Links opened by each late node.
    pub join_links: usize,
    /// The capacity of each node's table.
    pub capacity_entries: usize,
    /// Nodes that push forged records.
    pub forgers: usize,
    /// Nodes that push outdated records.
    pub replayers: usize,
    /// Nodes that push records of made-up identities.
    pub flooders: usize,
    /// Nodes that forward nothing and always claim to be in sync.
    pub withholders: usize,
    /// Messages per second from each attacker on each link, with 32 records each.
    pub attack_per_second: f64,
    /// The duration of the attack. Half the records are updated before the replay.
    pub attack_seconds: f64,
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            about: String::new(),
            nodes: 50,
            graph: Graph::Random,
            links: 3,
            latency_ms_min: 10,
            latency_ms_max: 60,
            loss: 0.0,
            records: 50,
            publish_seconds: 10.0,
            patience_seconds: 600.0,
            idle_seconds: 0.0,
            partition_seconds: 0.0,
            partition_records: 0,
            joiners: 0,
            join_after_seconds: 3_600.0,
            join_links: 3,
            capacity_entries: ENTRIES_PUBLIC_MAX,
            forgers: 0,
            replayers: 0,
            flooders: 0,
            withholders: 0,
            attack_per_second: 10.0,
            attack_seconds: 0.0,
        }
    }
}

impl Scenario {
    /// Parses a scenario and applies `field=value` overrides.
    ///
    /// # Errors
    /// Fails on invalid TOML, unknown fields or out-of-range values.
    pub fn parse(text: &str, changes: &[String]) -> Result<Self> {
        let mut table = crate::scenario_file::parse(text, changes)?;
        table.remove("world");
        let scenario: Self = table.try_into().context("not a gossip scenario")?;
        scenario.check()?;
        Ok(scenario)
    }

    fn check(&self) -> Result<()> {
        let hostile = self.forgers + self.replayers + self.flooders + self.withholders;
        ensure!((2..=100_000).contains(&self.nodes), "nodes must be between 2 and 100000");
        ensure!(hostile < self.nodes, "at least one node must be honest");
        ensure!(
            (0.0..1.0).contains(&self.loss),
            "loss must be at least 0 and less than 1, got {}",
            self.loss
        );
        ensure!(self.links > 0 && self.join_links > 0, "links must be at least 1");
        ensure!(
            self.latency_ms_min <= self.latency_ms_max,
            "latency_ms_min must not exceed latency_ms_max"
        );
        ensure!(self.capacity_entries > 0, "capacity_entries must be at least 1");
        ensure!(self.attack_per_second > 0.0, "attack_per_second must be positive");
        Ok(())
    }

    /// Returns the gossip configuration used by every node.
    #[must_use]
    pub fn config(&self) -> Config {
        let capacity = Capacity { entries: self.capacity_entries, bytes: ENTRY_BYTES_PUBLIC_MAX };
        Config { capacity, ..Config::of(true) }
    }
}
