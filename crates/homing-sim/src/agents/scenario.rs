//! Scenarios for the full-agent simulation; see `scenarios/` for examples.
//!
//! With `swarm = true`, each seed uses a random subset of faults and network types. This explores
//! unusual combinations and keeps common faults from masking rare ones.

use serde::Deserialize;

use super::nat::NatKind;
use crate::defaults::with_defaults;

/// A type of injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Kills an agent and restarts it on the same host.
    Kill,
    /// Kills an agent between two outputs and restarts it.
    CrashBetweenOutputs,
    /// Stops an agent cleanly and restarts it.
    Stop,
    /// Kills an agent and restarts it on another host with its store.
    Move,
    /// Kills an agent and restarts it on another host with only its key.
    MoveIdentityOnly,
    /// Starts a second instance while the first keeps running.
    Twin,
    /// Starts a second instance that takes over without a gap.
    Takeover,
    /// Kills a relay and restarts it.
    RelayRestart,
    /// Keeps a relay down until the faults end.
    RelayDeath,
    /// Temporarily splits the network in two.
    Partition,
    /// As [`Fault::Partition`], in one direction only.
    OneWay,
    /// Changes the address of a running host.
    Address,
    /// Temporarily disconnects a host.
    Unplug,
    /// Temporarily skews a clock by minutes.
    ClockMinutes,
    /// Temporarily skews a clock by an hour.
    ClockHour,
    /// Adds an adversary.
    Hostile,
    /// Revokes a grant.
    Revoke,
    /// Grants trust with a short expiry.
    Expire,
}

/// How links lose packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LossProfile {
    /// No packet loss.
    Calm,
    /// Bursty loss, as on a poor wireless link.
    Wireless,
    /// One of those two, depending on the seed.
    Either,
    /// One packet in a hundred is lost, without bursts.
    Lossy,
}

/// What a fleet does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// The hub calls all workers at once.
    FanOut,
    /// All workers call the hub at once.
    FanIn,
    /// They call it while it drains, stops and starts again, perhaps on another host.
    Restart,
    /// They call it as soon as it is back from a crash.
    Crash,
    /// New workers call it as they start.
    Join,
    /// The hub sends slow jobs to the workers' tag while one of them restarts with notice.
    ReplicaDrain,
    /// The same while one of them dies.
    ReplicaCrash,
    /// A worker is removed and goes on calling.
    Removal,
    /// A new rule denies a worker the service or its POSTs, and it goes on calling.
    Rule,
}

with_defaults! {
    /// Makes the agents a fleet: one hub and its workers.
    #[derive(Clone, Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct FleetScenario {
        /// The workloads to play in order, or to draw three from in a swarm; empty means all.
        pub workloads: Vec<Workload> = Vec::new(),
        /// The most processor time that a slow host needs for a message.
        pub input_ms_max: u64 = 0,
        /// The most time that a slow disk needs for a transaction.
        pub commit_ms_max: u64 = 0,
    }
}

with_defaults! {
    /// Parameters of a full-agent simulation.
    #[derive(Clone, Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct Scenario {
        /// Its name on the command line.
        pub name: String = "swarm".into(),
        /// Number of agents, excluding relays.
        pub agents: usize = 200,
        /// Number of relays; each agent is configured with two.
        pub relays: usize = 3,
        /// Whether to use a random subset of `faults` and `networks` for each seed.
        pub swarm: bool = true,
        /// The faults to inject; empty means all.
        pub faults: Vec<Fault> = Vec::new(),
        /// Faults per hundred agents.
        pub faults_per_hundred: u32 = 30,
        /// The network types to use; empty means all.
        pub networks: Vec<NatKind> = Vec::new(),
        /// How links lose packets.
        pub weather: LossProfile = LossProfile::Either,
        /// Whether agents take part in the DHT.
        pub dht: bool = false,
        /// Whether agents take part in gossip.
        pub gossip: bool = false,
        /// Length of the fault period in simulated seconds.
        pub misfortune_s: u64 = 8,
        /// Time limit for convergence in simulated seconds.
        pub bound_s: u64 = 60,
        /// The work of a fleet, which takes the place of trust requests and faults.
        pub fleet: Option<FleetScenario> = None,
    }
}

const BUILT_IN: [(&str, &str); 7] = [
    ("swarm", include_str!("../../../../scenarios/swarm.toml")),
    ("calm", include_str!("../../../../scenarios/calm.toml")),
    ("spot-fleet", include_str!("../../../../scenarios/spot-fleet.toml")),
    ("hostile", include_str!("../../../../scenarios/hostile.toml")),
    ("dht-fleet", include_str!("../../../../scenarios/dht-fleet.toml")),
    ("gossip-fleet", include_str!("../../../../scenarios/gossip-fleet.toml")),
    ("busy-fleet", include_str!("../../../../scenarios/busy-fleet.toml")),
];

impl Scenario {
    /// Loads a built-in scenario.
    ///
    /// # Errors
    /// Fails if the name is unknown.
    pub fn named(name: &str) -> anyhow::Result<Self> {
        let Some((_, text)) = BUILT_IN.iter().find(|(known, _)| *known == name) else {
            let known = BUILT_IN.map(|(name, _)| name).join(", ");
            anyhow::bail!("unknown scenario {name:?}; expected one of {known}");
        };
        Self::parse(text)
    }

    /// Parses a scenario.
    ///
    /// # Errors
    /// Fails on invalid TOML or out-of-range values.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let scenario: Self = toml::from_str(text)?;
        anyhow::ensure!(scenario.agents >= 2, "at least 2 agents are required");
        anyhow::ensure!((1..=8).contains(&scenario.relays), "relays must be between 1 and 8");
        let table: toml::Table = text.parse()?;
        for key in ["faults", "faults_per_hundred", "misfortune_s", "bound_s"] {
            let is_ignored = scenario.fleet.is_some() && table.contains_key(key);
            anyhow::ensure!(!is_ignored, "{key} does not apply to a fleet; use fleet.workloads");
        }
        Ok(scenario)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_scenario_parses_and_knows_its_name() {
        for (name, _) in BUILT_IN {
            assert_eq!(Scenario::named(name).unwrap().name, name);
        }
        assert!(Scenario::named("no-such").unwrap_err().to_string().contains("spot-fleet"));
    }

    #[test]
    fn unknown_fields_are_errors() {
        assert!(Scenario::parse("agnets = 3").is_err());
        assert!(Scenario::parse("agents = 1").is_err());
        assert!(Scenario::parse("faults = ['kill']\n[fleet]").is_err());
    }
}
