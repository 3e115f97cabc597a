//! A peer's status, record and path.

use std::net::SocketAddr;

use homing_types::{InstanceId, Name, PublicKey, RelayRef, Service};
use serde::{Deserialize, Serialize};

use crate::agent::{HealthItem, RelayLink, TunFacts};
use crate::cards::CardFacts;
use crate::events::Event;
use crate::keys::KeyCertificate;
use crate::network::{Lanes, NetworkFacts};
use crate::peers::{LayerTime, Path, PeerSummary, Presence};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::trust::TrustFacts;

/// The response to `GET /v1/status[?peer=]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// The schema tag, `homing.status/v1`.
    pub schema: Schema<Status>,
    /// This agent.
    pub agent: PeerSummary,
    /// Whether this agent is reachable.
    pub online: bool,
    /// Peers with a link or a trust relationship; only the requested one if `peer` was given.
    pub peers: Vec<PeerStatus>,
    /// The current health conditions.
    pub health: Vec<HealthItem>,
    /// The network interface, when there is one.
    #[serde(default)]
    pub tun: Option<TunFacts>,
    /// The members that answer for the relays of this agent's fleets while those are away.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stand_ins: Vec<StandIn>,
    /// The setting `public_address`, if it is a DNS name, which new tokens then carry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_name: Option<String>,
}

/// A member that answers for a fleet's relays while they are away, or for its founder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StandIn {
    /// The name of the fleet.
    pub fleet: String,
    /// The member, which may be this agent.
    #[serde(flatten)]
    pub member: PeerSummary,
    /// Whether the fleet's relays have named it. Otherwise only this agent's new tokens lead to it.
    pub for_relay: bool,
    /// The UDP address that this agent's new tokens have for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub direct: Option<std::net::SocketAddr>,
}

/// One peer, from this agent's view.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerStatus {
    /// The identity of the peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// How packets reach it.
    pub path: Path,
    /// The measured round-trip time.
    pub rtt_ms: Option<f64>,
    /// When the peer was last heard from, if ever.
    pub last_seen: Option<Stamp>,
    /// The state of trust between this agent and a peer.
    pub trust: TrustFacts,
    /// Bytes received from it in this run.
    pub received_bytes: u64,
    /// Bytes sent to it in this run.
    pub sent_bytes: u64,
    /// Application streams open now.
    pub streams: u32,
    /// Why the path is not direct.
    pub why: Option<String>,
    /// The same as `path.reason`, but absent for a direct path.
    #[serde(default)]
    pub why_code: Option<String>,
    /// A suggested next step.
    pub hint: Option<String>,
    /// The endpoint key of its current run.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub instance: Option<InstanceId>,
    /// The sequence of its newest known record.
    pub sequence: Option<u64>,
    /// When the record expires.
    pub record_expires: Option<Stamp>,
    /// The relays listed in the peer's record.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub relays: Vec<RelayRef>,
    /// The program version that the peer reported; `None` without a link.
    pub software: Option<String>,
    /// Whether the peer is in the DHT routing table.
    #[serde(default)]
    pub dht: bool,
    /// Whether the peer is there, which `path` cannot tell without a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presence: Option<Presence>,
    /// The TCP lanes with the peer; absent unless it is trusted and has a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lanes: Option<Lanes>,
    /// The `host:port` of the relay, if this is a relay's own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<String>,
}

/// An agent's current verified record, and how it was found.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Resolution {
    /// The schema tag, `homing.resolution/v1`.
    pub schema: Schema<Resolution>,
    /// The identity of the peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The key that signed the record.
    #[cfg_attr(test, schemars(with = "String"))]
    pub public_key: PublicKey,
    /// The endpoint key of its current run.
    #[cfg_attr(test, schemars(with = "String"))]
    pub instance: InstanceId,
    /// The record's sequence.
    pub sequence: u64,
    /// When the record was signed.
    pub issued: Stamp,
    /// When the record expires.
    pub expires: Stamp,
    /// The relays listed in the peer's record.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub relays: Vec<RelayRef>,
    /// Direct addresses that it publishes; usually none.
    pub direct: Vec<SocketAddr>,
    /// Services it advertises.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
    /// The source of the record: `local`, `neighbours`, `gossip` or `dht`. With `fleet`, it is a member
    /// that is offline and has no record; the times are those of its membership, and `instance` is zero.
    pub layer: String,
    /// The neighbour that answered.
    pub answered_by: Option<PeerSummary>,
    /// How long ago the record was issued.
    pub age_ms: u64,
    /// The time spent in each lookup layer, in the order queried.
    pub spent: Vec<LayerTime>,
    /// Its agent card.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub card: Option<CardFacts>,
    /// The number of DHT nodes that had returned the record; set only if `layer` is `dht`.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// The digest of the evidence that the agent publishes. It has not been verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attestation: Option<String>,
    /// The certificate of the working key that signed the record; absent if the root did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<KeyCertificate>,
}

/// The response to `GET /v1/agents/{peer}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AgentDetails {
    /// The schema tag, `homing.agent/v1`.
    pub schema: Schema<AgentDetails>,
    /// The path, trust and traffic.
    pub status: PeerStatus,
    /// The fleets that it shares with this agent.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub fleets: Vec<Name>,
    /// The network properties that the peer reported.
    pub their_network: Option<NetworkFacts>,
    /// Why the path is relayed from the peer's point of view, derived from what it reported.
    pub their_why: Option<String>,
    /// The services in its record.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
    /// Its signed record, in base64.
    pub record: Option<String>,
    /// Its agent card, if the peer is connected and the card matches the digest in its record.
    pub card: Option<serde_json::Value>,
    /// Its recent connections, paths and moves, oldest first.
    pub history: Vec<Event>,
}

/// The response to `GET /v1/netcheck[?peer=]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Netcheck {
    /// The schema tag, `homing.netcheck/v1`.
    pub schema: Schema<Netcheck>,
    /// This node's network.
    pub network: NetworkFacts,
    /// Public IPv4 address and port as seen from outside.
    pub global_v4: Option<SocketAddr>,
    /// Public IPv6 address and port as seen from outside.
    pub global_v6: Option<SocketAddr>,
    /// The NAT type: `none`, `cone`, `symmetric`, `udp blocked` or `unknown`.
    pub nat: String,
    /// Local and learnt UDP addresses.
    pub direct: Vec<SocketAddr>,
    /// Relays, nearest first.
    pub relays: Vec<RelayLink>,
    /// The diagnosis of the path to one peer.
    pub peer: Option<PeerDiagnosis>,
    /// The health conditions that name a fault of DNS, IPv6, UDP or the MTU.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<HealthItem>,
    /// The number of open TCP lanes with all peers; absent if lanes are turned off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lanes_open: Option<usize>,
}

/// The diagnosis of the path to one peer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerDiagnosis {
    /// The identity of the peer.
    pub peer: PeerSummary,
    /// The path in use.
    pub path: Path,
    /// Why the path is not direct.
    pub why: Option<String>,
    /// The machine-readable form of `why`.
    #[serde(default)]
    pub why_code: Option<String>,
    /// A suggested next step.
    pub hint: Option<String>,
    /// The network properties that the peer reported.
    pub their_network: Option<NetworkFacts>,
    /// The peer's direct addresses, which only trusted peers report.
    pub candidates: Vec<SocketAddr>,
    /// Whether the peer is there, which `path` cannot tell without a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presence: Option<Presence>,
    /// The TCP lanes with the peer; absent unless it is trusted and has a link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lanes: Option<Lanes>,
    /// The `host:port` of the relay, if this is a relay's own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<String>,
}

described! {
    Status => "homing.status/v1",
    Resolution => "homing.resolution/v1",
    AgentDetails => "homing.agent/v1",
    Netcheck => "homing.netcheck/v1",
}
