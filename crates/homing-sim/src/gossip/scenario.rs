//! Gossip scenario files.
//!
//! The optional phases run in this order: publish, attack, idle, partition, late joins.

use anyhow::{Context, Result, ensure};
use homing_gossip::limits::{ENTRIES_PUBLIC_MAX, ENTRY_BYTES_PUBLIC_MAX};
use homing_gossip::{Capacity, Config};
use serde::{Deserialize, Serialize};

use super::graph::Graph;
use crate::defaults::with_defaults;

with_defaults! {
    /// A scenario. Unknown fields are errors.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Scenario {
        /// A description for the report.
        pub about: String = String::new(),
        /// Nodes at the start.
        pub nodes: usize = 50,
        /// The network topology.
        pub graph: Graph = Graph::Random,
        /// Links opened by each node in a random graph.
        pub links: usize = 3,
        /// Minimum one-way latency of a link.
        pub latency_ms_min: u64 = 10,
        /// Maximum one-way latency of a link.
        pub latency_ms_max: u64 = 60,
        /// Fraction of messages lost.
        pub loss: f64 = 0.0,
        /// Number of records that random nodes publish.
        pub records: usize = 50,
        /// The period over which records are published.
        pub publish_seconds: f64 = 10.0,
        /// Time limit for delivering all records.
        pub patience_seconds: f64 = 600.0,
        /// The period over which idle traffic is measured.
        pub idle_seconds: f64 = 0.0,
        /// The duration of the partition.
        pub partition_seconds: f64 = 0.0,
        /// Records published during the partition, half on each side.
        pub partition_records: usize = 0,
        /// Number of nodes that join late.
        pub joiners: usize = 0,
        /// Delay before the late nodes join.
        pub join_after_seconds: f64 = 3_600.0,
        /// Links opened by each late node.
        pub join_links: usize = 3,
        /// The capacity of each node's table.
        pub capacity_entries: usize = ENTRIES_PUBLIC_MAX,
        /// Nodes that push forged records.
        pub forgers: usize = 0,
        /// Nodes that push outdated records.
        pub replayers: usize = 0,
        /// Nodes that push records of made-up identities.
        pub flooders: usize = 0,
        /// Nodes that forward nothing and always claim to be in sync.
        pub withholders: usize = 0,
        /// Messages per second from each attacker on each link, with 32 records each.
        pub attack_per_second: f64 = 10.0,
        /// The duration of the attack. Half the records are updated before the replay.
        pub attack_seconds: f64 = 0.0,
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
        let Self { loss, latency_ms_min: min, latency_ms_max: max, .. } = *self;
        ensure!((0.0..1.0).contains(&loss), "loss must be at least 0 and less than 1, got {loss}");
        ensure!(self.links > 0 && self.join_links > 0, "links must be at least 1");
        ensure!(min <= max, "latency_ms_min must not exceed latency_ms_max");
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
