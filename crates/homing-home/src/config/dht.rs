//! The `[dht]` settings, explained in `docs/design/dht.md`. Intervals derived from measured churn
//! are not configurable.

use std::time::Duration;

use homing_core::io::{DhtRole, DhtSettings};
use homing_dht::Mode;
use homing_dht::cluster::Bounds;
use homing_dht::limits::{ALPHA_LAST, K, K_MAX, K_MIN};
use homing_types::NodeId;

use super::error::ConfigError;
use super::layers::{Layers, one_of};

/// A shorter interval would flood the network.
const REPUBLISH_SECONDS_MIN: u64 = 60;
/// A stored record cannot outlive its signed lifetime, which is at most 24 h.
const EXPIRY_SECONDS_MAX: u64 = 86_400;

/// Settings of the distributed hash table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DhtConfig {
    /// Whether this node joins the DHT. Default `true`; otherwise lookups reach only neighbours.
    pub enabled: bool,
    /// The routing mode. Default `kademlia`.
    pub mode: Mode,
    /// The agent that chooses the mode; `None` unless `dht.mode` is `auto`.
    pub network_key: Option<NodeId>,
    /// How long a condition must persist before the `network_key` agent changes the mode (10 s to
    /// 24 h, normally 10 min). Default `None`: the mode is set manually.
    pub decide_after: Option<Duration>,
    /// Whether this node serves others. Default `auto`.
    pub server: DhtServer,
    /// The replication factor, bucket size and lookup width, [`K_MIN`] to [`K_MAX`]. Default [`K`].
    pub k: usize,
    /// Concurrent requests per lookup, 1 to 10 and at most `k`. Default 3, as in Kademlia.
    pub alpha: usize,
    /// How often this agent republishes its record; at least 60 s. Default 1 h.
    pub republish: Duration,
    /// How long a record outlasts its agent. The default and maximum is 24 h.
    pub expiry: Duration,
}

/// Whether a node answers DHT queries and stores records for others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DhtServer {
    /// Serves if the node is publicly reachable.
    Auto,
    /// Always serves, which suits private networks and relayed fleets.
    Always,
    /// Only sends queries and publishes its own record.
    Never,
}

impl DhtConfig {
    /// Returns the settings for the core, or `None` if the DHT is disabled.
    #[must_use]
    pub fn settings(&self) -> Option<DhtSettings> {
        let role = match self.server {
            DhtServer::Auto => DhtRole::Auto,
            DhtServer::Always => DhtRole::Server,
            DhtServer::Never => DhtRole::Client,
        };
        let Self { k, alpha, republish, expiry, mode, .. } = *self;
        self.enabled.then_some(DhtSettings { k, alpha, republish, expiry, role, mode })
    }
}

impl DhtServer {
    /// Returns the value as written in the configuration.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Always => "always",
            Self::Never => "never",
        }
    }
}

impl Layers {
    /// Rejects `dht.decide` unless this agent holds the key that signs the choice.
    pub fn check_owner(&self, dht: &DhtConfig, me: NodeId) -> Result<(), ConfigError> {
        match (dht.decide_after, dht.network_key) {
            (Some(_), Some(owner)) if owner != me => {
                Err(self.refuse(DECIDE, format!("{NETWORK_KEY} is not this agent's ID, {me}")))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn dht(&self) -> Result<DhtConfig, ConfigError> {
        let k = self.number("dht.k", K_MIN as u64, K_MAX as u64)?;
        let republish = self.number(REPUBLISH, REPUBLISH_SECONDS_MIN, EXPIRY_SECONDS_MAX)?;
        let expiry =
            self.number("dht.expiry_seconds", REPUBLISH_SECONDS_MIN, EXPIRY_SECONDS_MAX)?;
        if republish > expiry {
            let why = format!("it is longer than dht.expiry_seconds = {expiry}");
            return Err(self.refuse(REPUBLISH, why));
        }
        Ok(DhtConfig {
            enabled: self.bool("dht.enabled"),
            mode: self.mode()?,
            network_key: self.network_key()?,
            decide_after: self.decide_after()?,
            server: self.one("dht.server", one_of(SERVERS))?,
            k: k as usize,
            alpha: self.alpha(k)? as usize,
            republish: Duration::from_secs(republish),
            expiry: Duration::from_secs(expiry),
        })
    }

    fn mode(&self) -> Result<Mode, ConfigError> {
        let (min, max) = (u64::from(Bounds::MIN), u64::from(Bounds::MAX));
        let split_above = self.number("dht.cluster_size", min, max)? as u16;
        Ok(match self.one("dht.mode", one_of(FORMS))? {
            // `auto` uses Kademlia until the network's choice is known.
            Form::Kademlia | Form::Auto => Mode::Kademlia,
            Form::Cluster => Mode::Cluster(Bounds { split_above }),
        })
    }

    fn network_key(&self) -> Result<Option<NodeId>, ConfigError> {
        let key = self.optional(NETWORK_KEY)?;
        match (self.one("dht.mode", one_of(FORMS))?, key) {
            (Form::Auto, None) => Err(self.refuse(
                "dht.mode",
                format!("it needs {NETWORK_KEY}, the agent that chooses the mode"),
            )),
            (Form::Auto, key) => Ok(key),
            (_, _) => Ok(None),
        }
    }

    fn decide_after(&self) -> Result<Option<Duration>, ConfigError> {
        let after = self.number("dht.decide_after_seconds", 10, EXPIRY_SECONDS_MAX)?;
        match (self.bool(DECIDE), self.one("dht.mode", one_of(FORMS))?) {
            (true, Form::Auto) => Ok(Some(Duration::from_secs(after))),
            (true, _) => Err(self.refuse(DECIDE, "it needs dht.mode = auto")),
            (false, _) => Ok(None),
        }
    }

    /// Caps the default at `k`, but rejects an explicit value above it.
    fn alpha(&self, k: u64) -> Result<u64, ConfigError> {
        match self.is_set("dht.alpha") {
            true => self.number("dht.alpha", 1, k.min(ALPHA_LAST as u64)),
            false => Ok(self.number("dht.alpha", 1, K as u64)?.min(k)),
        }
    }
}

const DECIDE: &str = "dht.decide";
const NETWORK_KEY: &str = "dht.network_key";
const REPUBLISH: &str = "dht.republish_interval_seconds";
const FORMS: &[(&str, Form)] =
    &[("kademlia", Form::Kademlia), ("cluster", Form::Cluster), ("auto", Form::Auto)];
const SERVERS: &[(&str, DhtServer)] =
    &[("auto", DhtServer::Auto), ("always", DhtServer::Always), ("never", DhtServer::Never)];

#[derive(Clone, Copy)]
enum Form {
    Kademlia,
    Cluster,
    Auto,
}
