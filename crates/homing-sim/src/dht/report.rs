//! The results of DHT scenarios, as text and JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use serde::Serialize;

use super::clusters::Clusters;
use crate::statistics::{mean, quantiles};

/// The results of a scenario. Phases that did not run are omitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Measurements {
    /// Nodes alive at the end.
    pub nodes: usize,
    /// Simulated seconds.
    pub seconds: f64,
    /// Events handled.
    pub events: u64,
    /// Messages sent.
    pub messages: u64,
    /// Total traffic per node per second.
    pub bytes_per_node_second: f64,
    /// The median estimate of the network size.
    pub size_estimate: f64,
    /// The median routing table size.
    pub contacts: usize,
    /// Statistics for node lookups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub find_node: Option<FindNode>,
    /// Statistics for stores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<Publish>,
    /// Statistics for value lookups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub find_value: Option<FindValue>,
    /// Maintenance traffic while idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle: Option<Upkeep>,
    /// Convergence after a mass event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub converge: Option<Convergence>,
    /// Value lookups under churn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub churn: Option<FindValue>,
    /// Maintenance under churn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub churn_upkeep: Option<Upkeep>,
    /// The time series during churn.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub samples: Vec<Sample>,
    /// Whether the churn phase exceeded the event limit.
    pub diverged: bool,
    /// Forged and excessive stores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attack: Option<Attack>,
    /// Value lookups by nodes that joined through poisoned seeds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newcomers: Option<FindValue>,
    /// Claims of one name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims: Option<Claims>,
    /// Lookups after the partition heals.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healed: Option<FindValue>,
    /// Network-wide maintenance during targeted churn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub churned_upkeep: Option<Upkeep>,
    /// Lookups of the record at the churned prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub churned: Option<FindValue>,
    /// Placement of live agents' records after churn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub churn_placement: Option<Placement>,
    /// Lookups of a cluster's records just after most of its nodes fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_loss: Option<FindValue>,
    /// Lookups of a record just after most of its replicas fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder_loss: Option<FindValue>,
    /// Placement of that record after the repair period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder_repaired: Option<Placement>,
    /// Lookups during the join burst and the following minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crowd: Option<FindValue>,
    /// Modes that were selected automatically.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Choice>,
    /// Cluster statistics under churn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clusters: Option<Clusters>,
    /// Placement one repair period after a mass event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repaired: Option<Placement>,
    /// Value lookups one repair period after a mass event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found_repaired: Option<FindValue>,
    /// Diagnostics for the first 100 failed lookups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub misses: Vec<Miss>,
}

/// A mode that the network chose.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Choice {
    /// Simulated seconds since the start.
    pub at_s: f64,
    /// The mode in its published form.
    pub mode: String,
}

/// How well records are replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Placement {
    /// Number of records checked.
    pub records: usize,
    /// Mean number of replicas on the k closest live nodes.
    pub placed: f64,
    /// The lowest replica count of any record.
    pub placed_min: usize,
    /// Records with no replica on the k closest nodes.
    pub lost: usize,
}

/// The outcome of competing claims to a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Claims {
    /// Honest claimants.
    pub honest: usize,
    /// Number of Sybil claims to the same name.
    pub flood: usize,
    /// Lookups of the name.
    pub lookups: usize,
    /// Lookups that returned all honest claims.
    pub complete: usize,
    /// Claims in the fullest slot of any node.
    pub held_max: usize,
}

/// A lookup that found nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Miss {
    /// Uptime of the requesting node in seconds.
    pub asker_age: f64,
    /// Seconds since the record was last stored.
    pub record_age: f64,
    /// Number of the k closest live nodes that hold the record.
    pub holders: usize,
    /// Requests sent.
    pub requests: u32,
    /// Requests that timed out.
    pub timeouts: u32,
    /// Nodes that acknowledged the last store.
    pub replicas: usize,
    /// Whether the publisher is still running.
    pub owner_alive: bool,
}

/// Percentiles of a latency, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Latencies {
    /// The 50th percentile.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 95th percentile.
    pub p95: f64,
    /// The 99th percentile.
    pub p99: f64,
}

impl Latencies {
    pub(crate) fn of(ms: impl Iterator<Item = f64>) -> Self {
        let at = quantiles(ms);
        Self { p50: at(0.5), p90: at(0.9), p95: at(0.95), p99: at(0.99) }
    }
}

/// Statistics for node lookups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct FindNode {
    /// The number of operations.
    pub count: usize,
    /// Fraction of the k closest live nodes that the lookup returned.
    pub recall: f64,
    /// Share of operations that found the closest node.
    pub closest: f64,
    /// Requests per operation.
    pub requests: f64,
    /// Mean hops per successful lookup.
    pub hops: f64,
    /// The latency distribution.
    pub latency_ms: Latencies,
}

/// Statistics for stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Publish {
    /// The number of operations.
    pub count: usize,
    /// Mean number of replicas on the k closest live nodes.
    pub placed: f64,
    /// The lowest replica count of any record.
    pub placed_min: usize,
    /// Requests per operation, stores included.
    pub requests: f64,
    /// The latency distribution.
    pub latency_ms: Latencies,
}

/// Statistics for value lookups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct FindValue {
    /// The number of operations.
    pub count: usize,
    /// Lookups that found a genuine value.
    pub found: usize,
    /// The success rate.
    pub success: f64,
    /// Lookups that returned only forged values.
    pub poisoned: usize,
    /// Lookups that found the latest version.
    pub newest: usize,
    /// Mean hops per successful lookup.
    pub hops: f64,
    /// Requests per operation.
    pub requests: f64,
    /// Timeouts per operation.
    pub timeouts: f64,
    /// Fraction of lookups that needed a region query.
    pub regions: f64,
    /// The latency of successful lookups.
    pub latency_ms: Latencies,
}

/// The result of one record lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lookup {
    pub(crate) owner_alive: bool,
    pub(crate) found: bool,
    pub(crate) poisoned: bool,
    pub(crate) newest: bool,
    pub(crate) region: bool,
    pub(crate) hops: u8,
    pub(crate) requests: u32,
    pub(crate) timeouts: u32,
    pub(crate) ms: f64,
}

impl FindValue {
    pub(crate) fn of(lookups: &[Lookup]) -> Self {
        let successful = || lookups.iter().filter(|l| l.found);
        Self {
            count: lookups.len(),
            found: successful().count(),
            success: mean(lookups.iter().map(|l| l.found)),
            poisoned: lookups.iter().filter(|l| l.poisoned).count(),
            newest: lookups.iter().filter(|l| l.newest).count(),
            hops: mean(successful().map(|l| l.hops)),
            requests: mean(lookups.iter().map(|l| l.requests)),
            timeouts: mean(lookups.iter().map(|l| l.timeouts)),
            regions: mean(lookups.iter().map(|l| l.region)),
            latency_ms: Latencies::of(successful().map(|l| l.ms)),
        }
    }
}

/// Traffic rates per node.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Upkeep {
    /// Maintenance bytes per node per second.
    pub maintenance_bytes: f64,
    /// Maintenance traffic for each of [`homing_dht::Body::KINDS`].
    pub by_kind: BTreeMap<&'static str, f64>,
    /// Lookup and store bytes per node per second.
    pub command_bytes: f64,
    /// Messages per node per second.
    pub messages: f64,
    /// Messages dropped at full uplinks.
    pub dropped: u64,
}

/// How quickly leafsets converge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Convergence {
    /// Fraction of correct leafsets immediately after the event.
    pub right_at_once: f64,
    /// Time until 99 % were correct, or `None` if the limit passed first.
    pub seconds: Option<f64>,
    /// Exchange rounds per node by then.
    pub rounds: Option<f64>,
    /// Fraction of correct leafsets at the end.
    pub right_at_end: f64,
}

/// The measurements for one interval of churn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Sample {
    /// The end of the interval, in seconds since measurement began.
    pub at: f64,
    /// Total traffic per node per second.
    pub bytes: f64,
    /// Dropped messages.
    pub dropped: u64,
    /// Share of lookups that succeeded.
    pub success: f64,
}

/// The effects of the attack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Attack {
    /// Forged values sent in store requests.
    pub forged_sent: usize,
    /// Forged values that a node keeps.
    pub forged_kept: usize,
    /// Number of valid stores used to flood one node.
    pub flood_sent: usize,
    /// Number of flooded values that the node kept.
    pub flood_kept: usize,
}

impl Display for Measurements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "nodes {}  simulated {:.0} s  events {}  messages {}  {:.0} bytes per node-second",
            self.nodes, self.seconds, self.events, self.messages, self.bytes_per_node_second
        )?;
        let Self { contacts, size_estimate, .. } = self;
        writeln!(f, "median node: {contacts} contacts, estimates {size_estimate:.0} nodes")?;

        section(f, "publish", self.publish)?;
        section(f, "attack", self.attack)?;
        section(f, "find node", self.find_node)?;
        section(f, "idle", &self.idle)?;
        section(f, "find value", self.find_value)?;
        section(f, "repaired", self.repaired)?;
        section(f, "after repair", self.found_repaired)?;
        section(f, "newcomers", self.newcomers)?;
        section(f, "claims", self.claims)?;
        section(f, "healed", self.healed)?;
        section(f, "at prefix", self.churned)?;
        section(f, "everywhere", &self.churned_upkeep)?;
        section(f, "converge", self.converge)?;
        section(f, "cluster loss", self.cluster_loss)?;
        section(f, "replica loss", self.holder_loss)?;
        section(f, "repaired", self.holder_repaired)?;
        section(f, "join burst", self.crowd)?;
        section(f, "mode", &self.choices)?;
        section(f, "under churn", self.churn)?;
        section(f, "records", self.churn_placement)?;
        section(f, "upkeep", &self.churn_upkeep)?;
        section(f, "clusters", self.clusters)?;

        if self.diverged {
            writeln!(f, "diverged: stopped at the event limit")?;
        }
        Ok(())
    }
}

/// Writes one labelled line for each result that is present.
fn section(
    f: &mut fmt::Formatter<'_>,
    label: &str,
    results: impl IntoIterator<Item = impl Display>,
) -> fmt::Result {
    results.into_iter().try_for_each(|result| writeln!(f, "{label:<12} {result}"))
}

impl Display for Publish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, requests, placed, placed_min, latency_ms } = self;
        write!(
            f,
            "{count} × {requests:.1} requests, {placed:.2} replicas (worst {placed_min}), {latency_ms}"
        )
    }
}

impl Display for Attack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { forged_sent, forged_kept, flood_sent, flood_kept } = self;
        write!(f, "stored {forged_kept}/{forged_sent} forged, {flood_kept}/{flood_sent} flooded")
    }
}

impl Display for FindNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, requests, recall, closest, hops, latency_ms } = self;
        write!(
            f,
            "{count} × {requests:.1} requests, recall {recall:.4}, closest {closest:.4}, {hops:.2} hops, {latency_ms}"
        )
    }
}

impl Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { records, placed, placed_min, lost } = self;
        write!(f, "{placed:.2} replicas (worst {placed_min}), {lost} of {records} records lost")
    }
}

impl Display for Claims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { honest, flood, lookups, complete, held_max } = self;
        write!(
            f,
            "{honest} honest, {flood} Sybil: {complete}/{lookups} lookups complete, up to {held_max} per slot"
        )
    }
}

impl Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at_s, mode } = self;
        write!(f, "{mode} after {at_s:.0} s")
    }
}

impl Display for Latencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { p50, p90, p95, p99 } = self;
        write!(f, "p50 {p50:.0} p90 {p90:.0} p95 {p95:.0} p99 {p99:.0} ms")
    }
}

impl Display for FindValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { found, count, success, newest, poisoned, hops, requests, timeouts, .. } = self;
        write!(
            f,
            "{found}/{count} = {success:.4}, newest {newest}, poisoned {poisoned}, {hops:.2} hops, \
             {requests:.1} requests, {timeouts:.2} timeouts, regions {:.3}, {}",
            self.regions, self.latency_ms
        )
    }
}

impl Display for Upkeep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.1} maintenance and {:.1} command bytes, {:.2} messages per node-second, {} dropped",
            self.maintenance_bytes, self.command_bytes, self.messages, self.dropped
        )
    }
}

impl Display for Convergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} correct at first, {:.4} at end", self.right_at_once, self.right_at_end)?;
        match (self.seconds, self.rounds) {
            (Some(s), Some(r)) => write!(f, ", 99 % after {s:.0} s = {r:.1} exchange rounds"),
            _ => write!(f, ", 99 % never"),
        }
    }
}
