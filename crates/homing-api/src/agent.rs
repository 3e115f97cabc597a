//! Types that describe this agent: its identity, version, configuration and health.

use std::net::SocketAddr;

use homing_types::{Address, InstanceId, Name, NodeId, PublicKey, RelayRef, Service};
use serde::{Deserialize, Serialize};

use crate::dht::DhtBrief;
use crate::network::NetworkFacts;
use crate::plan::Plan;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The response to `GET /v1/info`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Info {
    /// The schema tag, `homing.info/v1`.
    pub schema: Schema<Info>,
    /// The permanent address.
    #[cfg_attr(test, schemars(with = "String"))]
    pub address: Address,
    /// The name that the agent claims.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub name: Option<Name>,
    /// The node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// The identity's public key.
    #[cfg_attr(test, schemars(with = "String"))]
    pub public_key: PublicKey,
    /// The published endpoint key of this run.
    #[cfg_attr(test, schemars(with = "String"))]
    pub instance: InstanceId,
    /// The endpoint key that trusted peers connect to; equals `instance` if there is only one
    /// endpoint.
    #[cfg_attr(test, schemars(with = "String"))]
    pub main_instance: InstanceId,
    /// Whether the agent is reachable: a relay is connected, or none is configured.
    pub online: bool,
    /// Whether a newer instance of this identity has taken over publishing.
    pub superseded: bool,
    /// The configured relays, home relay first.
    pub relays: Vec<RelayLink>,
    /// This node's local, reflexive and mapped UDP addresses.
    pub direct: Vec<SocketAddr>,
    /// Whether the public record includes the `direct` addresses.
    pub publishes_addresses: bool,
    /// Services that the record advertises.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
    /// The published record; `None` until the first one is made.
    pub record: Option<RecordFacts>,
    /// A ticket for connecting to this node without a lookup; `None` until there is a record.
    pub ticket: Option<String>,
    /// Measured facts about the network.
    pub network: NetworkFacts,
    /// A summary of the DHT's state; `None` if the DHT is disabled.
    #[serde(default)]
    pub dht: Option<DhtBrief>,
    /// The relay role, when this node has it.
    pub serving_relay: Option<ServedRelay>,
    /// The registry role, when this node has it.
    pub serving_registry: Option<ServedRegistry>,
    /// The gateway for programs on this machine, when there is one.
    #[serde(default)]
    pub gateway: Option<ServedGateway>,
    /// The address of the DNS server for agent names, if it is enabled.
    #[serde(default)]
    pub dns: Option<SocketAddr>,
    /// The current health conditions.
    pub health: Vec<HealthItem>,
    /// The daemon's process ID.
    pub pid: u32,
    /// Program version of the daemon.
    pub version: String,
    /// When the daemon started.
    pub started: Stamp,
    /// The time since the daemon started.
    pub uptime_s: u64,
    /// The home directory, `$HOMING_HOME`.
    pub home: String,
    /// The identity file.
    pub identity_file: String,
    /// The UDP port of the main endpoint.
    pub udp_port: Option<u16>,
}

/// The state of this node's connection to a relay.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RelayLink {
    /// The relay's URL and certificate pin.
    #[cfg_attr(test, schemars(with = "String"))]
    pub relay: RelayRef,
    /// Short form for tables: host and port.
    pub label: String,
    /// Whether the relay is connected.
    pub connected: bool,
    /// Whether this is the home relay, which the record lists first.
    pub home: bool,
    /// The measured round-trip time.
    pub latency_ms: Option<f64>,
    /// Why it is not connected.
    pub error: Option<String>,
}

/// The published agent record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecordFacts {
    /// The sequence number; the highest one takes precedence.
    pub sequence: u64,
    /// When it was signed.
    pub issued: Stamp,
    /// When the record expires.
    pub expires: Stamp,
}

/// The relay that this node runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServedRelay {
    /// The value that clients pass to `--relay`, including the pin.
    #[cfg_attr(test, schemars(with = "String"))]
    pub relay: RelayRef,
    /// The listening address.
    pub listen: SocketAddr,
    /// Where QUIC address discovery listens.
    pub quic_listen: Option<SocketAddr>,
    /// Connected clients.
    pub clients: u64,
    /// The node IDs that may use the relay; empty allows all.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub allowed: Vec<NodeId>,
}

/// The registry that this node runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServedRegistry {
    /// The registry's base URL.
    pub url: String,
    /// The listening address.
    pub listen: SocketAddr,
    /// The database location, without its password.
    pub database: String,
}

/// The port through which programs on this machine reach peers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServedGateway {
    /// The base URL, which is also the proxy URL, such as `http://127.0.0.1:7420`.
    pub url: String,
    /// The listening address.
    pub listen: SocketAddr,
    /// Whether the proxies refuse hosts outside the mesh.
    pub mesh_only: bool,
}

/// This node's TUN interface and its traffic since the daemon started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TunFacts {
    /// Its name, such as `homing0`.
    pub name: String,
    /// The largest packet size, in bytes.
    pub mtu: u16,
    /// Packets sent to peers.
    pub sent_packets: u64,
    /// Bytes sent to peers.
    pub sent_bytes: u64,
    /// Packets received from peers.
    pub received_packets: u64,
    /// Bytes received from peers.
    pub received_bytes: u64,
    /// Packets dropped, by reason.
    pub dropped: std::collections::BTreeMap<String, u64>,
}

/// The severity of a health condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// No action is needed.
    Info,
    /// The feature works, with a limitation.
    Warning,
    /// The feature does not work.
    Error,
}

/// An ongoing condition that affects the agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HealthItem {
    /// A stable identifier, such as `identity_in_use`.
    pub code: String,
    /// The severity of a health condition.
    pub severity: Severity,
    /// A one-line summary.
    pub title: String,
    /// The details and a suggested fix.
    pub text: String,
    /// When the condition began.
    pub since: Stamp,
}

/// The response to `GET /v1/version`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Version {
    /// The schema tag, `homing.version/v1`.
    pub schema: Schema<Version>,
    /// Program version.
    pub version: String,
    /// The major version of the local API.
    pub api_major: u32,
}

/// The response to operations that return no data, such as `POST /v1/stop`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Done {
    /// The schema tag, `homing.done/v1`.
    pub schema: Schema<Done>,
    /// Whether anything changed.
    pub changed: bool,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

impl Done {
    /// Reports an operation that has no plan.
    #[must_use]
    pub fn new(changed: bool) -> Self {
        Self { schema: Schema::new(), changed, plan: None }
    }

    /// Reports the change in `plan`.
    #[must_use]
    pub fn after(plan: Plan) -> Self {
        Self { schema: Schema::new(), changed: plan.changed, plan: Some(plan) }
    }
}

/// The response to `GET /v1/config`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConfigView {
    /// The schema tag, `homing.config/v1`.
    pub schema: Schema<ConfigView>,
    /// The path of the configuration file, which may not exist.
    pub file: String,
    /// The value of every configuration key.
    pub values: Vec<ConfigValue>,
}

/// One configuration value and where it came from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ConfigValue {
    /// The dotted key, such as `relay.enabled`.
    pub key: String,
    /// The value; secrets are redacted.
    pub value: serde_json::Value,
    /// The source of the value.
    pub origin: Origin,
}

/// The source of a configuration value, in increasing order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The built-in default.
    Default,
    /// The file `config.toml`.
    File,
    /// A `HOMING_*` variable.
    Env,
    /// The command line.
    Flag,
}

described! {
    Info => "homing.info/v1",
    Version => "homing.version/v1",
    Done => "homing.done/v1",
    ConfigView => "homing.config/v1",
}
