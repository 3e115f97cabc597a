//! Parameters of a DHT world, derived from a scenario file or a lab fleet.

use std::time::Duration;

use homing_dht::Config;

use super::sessions::Lifetimes;
use super::topology::{Topology, Uplink};

#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    pub(crate) topology: Topology,
    pub(crate) uplink: Option<Uplink>,
    /// Number of bootstrap contacts given to a joining node.
    pub(crate) seeds: usize,
    /// Whether nodes behind a NAT also act as servers.
    pub(crate) all_serve: bool,
    pub(crate) sessions: Option<Lifetimes>,
    /// Expected session length, for implementations that do not estimate it.
    pub(crate) session_hint: Duration,
    pub(crate) lookups_per_node_second: f64,
    /// Number of future nodes that publish a record after joining.
    pub(crate) publishers: usize,
    /// Probability that a new server is malicious.
    pub(crate) adversaries: f64,
    /// Whether those servers also return forged records.
    pub(crate) forge: bool,
    /// Extra delay on replies from slow nodes.
    pub(crate) slow: Duration,
    /// Maximum clock error in either direction.
    pub(crate) skew_ms: i64,
    /// Number of events after which the world counts as diverged and stops.
    pub(crate) events_max: u64,
}
