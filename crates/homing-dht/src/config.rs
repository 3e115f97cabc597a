//! DHT settings and the maintenance intervals derived from churn.

use std::time::Duration;

use super::limits::{ALPHA, ALPHA_LAST, K, K_MAX, K_MIN, PATHS_MAX};
use super::store::Quota;
use crate::cluster::{Bounds, Unbounded};

/// How this agent takes part in the DHT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DhtSettings {
    /// The replica count, bucket size and lookup width: 2 to [`crate::limits::K_MAX`].
    pub k: usize,
    /// Requests in flight per lookup: 1 to `k`.
    pub alpha: usize,
    /// The interval at which this node republishes its records.
    pub republish: Duration,
    /// The longest time a replica is held; the value's own expiry also applies.
    pub expiry: Duration,
    /// Whether it serves others.
    pub role: DhtRole,
    /// Plain Kademlia or clusters.
    pub mode: Mode,
}

/// Selects whether an agent is a DHT server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DhtRole {
    /// Serves when the agent is reachable; see `docs/design/agent.md`.
    #[default]
    Auto,
    /// Always serves.
    Server,
    /// Only sends queries.
    Client,
}

/// The extent of a node's leafset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The k closest nodes.
    #[default]
    Kademlia,
    /// All members of the node's cluster ([`crate::cluster`]).
    Cluster(Bounds),
}

/// Maintenance intervals for a given mean session length `T̂`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Intervals {
    /// Leafset exchange.
    pub exchange: Duration,
    /// One round of probes.
    pub probe: Duration,
    /// The idle time after which an entry is probed.
    pub stale: Duration,
    /// Bucket refresh.
    pub refresh: Duration,
    /// Value sync with one sibling.
    pub sync: Duration,
}

/// The failure recovery strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Recovers on timers; a failure only marks the contact.
    Periodic,
    /// Evicts, searches and pushes the leafset on every failure. Used for comparison.
    Reactive,
}

/// An invalid DHT setting.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum ConfigError {
    /// `k` is below 2 or above [`K_MAX`].
    #[error("k is {k}, but must be between {K_MIN} and {K_MAX}")]
    Width {
        /// The rejected value.
        k: usize,
    },
    /// The lookup concurrency is zero or greater than k.
    #[error("{what} is {value}, but must be between 1 and k ({k})")]
    Parallelism {
        /// The name of the setting.
        what: &'static str,
        /// The rejected value.
        value: usize,
        /// The configured k.
        k: usize,
    },
    /// The number of paths is out of range.
    #[error("paths is {paths}, but must be between 1 and {PATHS_MAX}")]
    Paths {
        /// The rejected value.
        paths: usize,
    },
    /// The cluster size is too small for merging or too large for one member list.
    #[error(transparent)]
    Cluster(#[from] Unbounded),
    /// The pace is not a positive, finite number.
    #[error("pace is {pace}, but must be positive")]
    Pace {
        /// The rejected value.
        pace: f64,
    },
}

/// The settings of one node.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The replica count, bucket size and lookup width: [`K_MIN`] to [`K_MAX`].
    pub k: usize,
    /// Requests in flight per lookup.
    pub alpha: usize,
    /// Requests in flight once a lookup gets no closer.
    pub alpha_last: usize,
    /// Disjoint paths of value lookups, 1–8.
    pub paths: usize,
    /// Disjoint paths for the lookup that precedes a store, 1–8. Stores are rare, and no later
    /// lookup can find a misplaced copy.
    pub put_paths: usize,
    /// Whether to retry a failed value lookup on 8 disjoint paths from other contacts. This finds
    /// values hidden by malicious nodes and does not slow successful lookups.
    pub second_search: bool,
    /// Plain Kademlia or clusters.
    pub mode: Mode,
    /// The failure recovery strategy.
    pub recovery: Recovery,
    /// Proximity neighbour selection: prefer fast contacts where several would do.
    pub proximity: bool,
    /// Whether subnet limits apply.
    pub ip_caps: bool,
    /// Whether to search the whole region when the closest nodes are suspiciously dense.
    pub region_query: bool,
    /// The interval at which this node republishes its own values.
    pub republish: Duration,
    /// The maximum time a replica is kept, regardless of its signed expiry.
    pub expiry: Duration,
    /// Expired values are dropped this often.
    pub sweep: Duration,
    /// A multiplier for all churn-dependent intervals; 1 except in experiments.
    pub pace: f64,
    /// Storage limits for replicas.
    pub quota: Quota,
    /// Trace every step of a lookup in its report.
    pub trace: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            k: K,
            alpha: ALPHA,
            alpha_last: ALPHA_LAST,
            paths: 1,
            put_paths: PATHS_MAX,
            second_search: true,
            mode: Mode::Kademlia,
            recovery: Recovery::Periodic,
            proximity: true,
            ip_caps: true,
            region_query: true,
            republish: Duration::from_secs(3_600),
            expiry: Duration::from_secs(24 * 3_600),
            sweep: Duration::from_secs(600),
            pace: 1.0,
            quota: Quota::default(),
            trace: false,
        }
    }
}

impl Config {
    /// Validates the settings.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] for the first setting that is out of range.
    pub fn check(&self) -> Result<(), ConfigError> {
        if !(K_MIN..=K_MAX).contains(&self.k) {
            return Err(ConfigError::Width { k: self.k });
        }
        for (what, value) in [("alpha", self.alpha), ("alpha_last", self.alpha_last)] {
            if !(1..=self.k).contains(&value) {
                return Err(ConfigError::Parallelism { what, value, k: self.k });
            }
        }
        for paths in [self.paths, self.put_paths] {
            if !(1..=PATHS_MAX).contains(&paths) {
                return Err(ConfigError::Paths { paths });
            }
        }
        if let Mode::Cluster(bounds) = self.mode {
            bounds.check()?;
        }
        if !(self.pace.is_finite() && self.pace > 0.0) {
            return Err(ConfigError::Pace { pace: self.pace });
        }
        Ok(())
    }
}

impl Default for DhtSettings {
    fn default() -> Self {
        Self {
            k: K,
            alpha: ALPHA,
            republish: Duration::from_secs(3_600),
            expiry: Duration::from_secs(24 * 3_600),
            role: DhtRole::Auto,
            mode: Mode::Kademlia,
        }
    }
}

impl Intervals {
    /// The fraction of a session within which an entry is checked: 2·p for p = 10 % dead entries.
    const STALE_SHARE: f64 = 0.2;

    /// The factor by which exchanges slow down in a cluster, whose members share their
    /// observations.
    const SHARED: f64 = 1.6;

    /// Computes the intervals for monitoring `entries` contacts with the given mean session length.
    #[must_use]
    pub fn of(session: Duration, entries: usize, config: &Config) -> Self {
        let s = session.as_secs_f64() * config.pace;
        let within = |seconds: f64, low: f64, high: f64| {
            Duration::from_secs_f64(
                seconds.clamp(low * config.pace.min(1.0), high * config.pace.max(1.0)),
            )
        };
        let stale = within(s * Self::STALE_SHARE, 20.0, 7_200.0);
        let exchange = s / (4.0 * config.k.max(1) as f64);
        Self {
            exchange: within(exchange, 4.0, 300.0),
            probe: within(stale.as_secs_f64() / entries.max(1) as f64, 0.5, 100.0),
            stale,
            refresh: within(s / 50.0, 10.0, 600.0),
            sync: within(s / 10.0, 30.0, 3_600.0),
        }
    }

    /// Adjusts the intervals for a cluster with more than k members.
    #[must_use]
    pub fn shared(self) -> Self {
        Self { exchange: self.exchange.mul_f64(Self::SHARED), ..self }
    }
}
