//! The distributed hash table as one node sees it: `dht peers`, `dht lookup`, `dht stats`.
//!
//! With `dht.enabled = false` these operations fail with [`crate::Code::DhtDisabled`].

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The response to `GET /v1/dht/peers`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtPeers {
    /// The schema tag, `homing.dht_peers/v1`.
    pub schema: Schema<DhtPeers>,
    /// The contacts, closest to this node's ID first.
    pub peers: Vec<DhtPeer>,
}

/// One contact of the routing table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtPeer {
    /// The identity of the peer.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The contact's `ip:port` or its relay's `host:port`; `None` if it cannot be dialled.
    pub place: Option<String>,
    /// Whether `place` is a relay.
    pub relayed: bool,
    /// The number of leading bits that its node ID shares with ours.
    pub bucket: u16,
    /// Whether the contact is among the k nodes closest to this one.
    pub leafset: bool,
    /// The round-trip time; `None` until it has been measured.
    pub rtt_ms: Option<f64>,
    /// When it last answered.
    pub heard: Stamp,
    /// The number of consecutive unanswered requests.
    pub failures: u32,
    /// The liveness of a contact.
    pub state: DhtPeerState,
    /// Whether a control link to the contact is open.
    pub linked: bool,
}

/// The liveness of a contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DhtPeerState {
    /// It answered the last request.
    Good,
    /// The contact missed a request; it is probed, and replaced if it stays silent.
    Suspect,
}

/// The request body of `POST /v1/dht/lookup`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DhtLookupRequest {
    /// Name, address, node ID or any other key of 64 hexadecimal digits.
    pub key: String,
    /// The timeout, at most 60,000 ms; defaults to 10,000.
    #[serde(default = "crate::default_timeout_ms")]
    pub timeout_ms: u64,
}

/// How the key was interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DhtKeyKind {
    /// A node ID, or another key of 32 bytes.
    NodeId,
    /// An address: the first 15 bytes of a node ID.
    Address,
    /// A name, whose claims are stored under its hash.
    Name,
}

/// The trace of a DHT lookup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtLookup {
    /// The schema tag, `homing.dht_lookup/v1`.
    pub schema: Schema<DhtLookup>,
    /// The key as given in the request.
    pub key: String,
    /// How the key was interpreted.
    pub kind: DhtKeyKind,
    /// Its position in the ID space.
    #[cfg_attr(test, schemars(with = "String"))]
    pub target: NodeId,
    /// The verified records that were found.
    pub values: Vec<DhtValue>,
    /// The number of nodes that returned a value before the lookup ended; others may hold it too.
    pub replicas: u32,
    /// Nodes that answered, closest to the target first.
    pub nodes: Vec<PeerSummary>,
    /// The number of hops from the local routing table.
    pub hops: u32,
    /// Requests sent.
    pub requests: u32,
    /// Requests not answered in time.
    pub timeouts: u32,
    /// The duration of the lookup.
    pub elapsed_ms: f64,
    /// The requests, in order of completion.
    pub steps: Vec<DhtStep>,
}

/// A verified record found under a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtValue {
    /// The record's owner.
    #[serde(flatten)]
    pub peer: PeerSummary,
    /// The record's sequence number.
    pub sequence: u64,
    /// When it was signed.
    pub issued: Stamp,
    /// When the record expires.
    pub expires: Stamp,
    /// Whether the record is a tombstone left by its owner.
    pub withdrawn: bool,
}

/// One request of a lookup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtStep {
    /// The node that was queried.
    pub peer: PeerSummary,
    /// The number of hops from the local routing table.
    pub hop: u32,
    /// The time from the start of the lookup to the end of this request.
    pub at_ms: f64,
    /// Whether the node responded in time.
    pub answered: bool,
}

/// The response to `GET /v1/dht/stats`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtStats {
    /// The schema tag, `homing.dht_stats/v1`.
    pub schema: Schema<DhtStats>,
    /// The summary that `homing info` shows.
    #[serde(flatten)]
    pub brief: DhtBrief,
    /// `kademlia` or `cluster`.
    pub mode: String,
    /// The node whose choice of mode is followed when `dht.mode = auto`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub chosen_by: Option<NodeId>,
    /// This node's cluster, if known.
    pub cluster: Option<DhtCluster>,
    /// When this node is configured to serve others: `auto`, `always` or `never`.
    pub server: String,
    /// The replication factor and bucket size.
    pub k: u32,
    /// Requests in flight per lookup.
    pub alpha: u32,
    /// The number of contacts that missed their last request.
    pub suspects: u64,
    /// Control links that only the DHT uses.
    pub links: u64,
    /// The estimated number of nodes in the network, once known.
    pub size_estimate: Option<u64>,
    /// The mean session length of nodes, as measured by this node and its closest neighbours.
    pub session_estimate_s: u64,
    /// The current maintenance intervals, derived from the measured churn.
    pub intervals: DhtIntervals,
    /// Records held for others.
    pub values: u64,
    /// The total size of the stored records.
    pub values_bytes: u64,
    /// Traffic counters since the daemon started.
    pub traffic: DhtTraffic,
    /// How fast the nodes closest to this one settle after a change.
    pub convergence: DhtConvergence,
}

/// A region of the DHT whose members all know each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtCluster {
    /// The length in bits of the ID prefix that its members share.
    pub depth: u32,
    /// The number of known members, including this node.
    pub members: u32,
    /// The member count above which the cluster splits.
    pub split_above: u32,
    /// Splits triggered by this node's own member count since the daemon started.
    pub splits: u64,
    /// Merges triggered by this node's own member count since the daemon started.
    pub merges: u64,
    /// Splits and merges adopted from other members since the daemon started.
    pub follows: u64,
}

/// The one-line DHT summary in `homing info`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtBrief {
    /// Whether it serves others.
    pub role: DhtRole,
    /// Contacts in the routing table.
    pub contacts: u64,
    /// Whether the node has joined the network, that is, received a response.
    pub joined: bool,
}

/// A node's role in the DHT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DhtRole {
    /// The node answers queries and stores records.
    Server,
    /// The node only queries and publishes its own record.
    Client,
}

impl DhtRole {
    /// Returns the name used in JSON and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
        }
    }
}

/// The current maintenance intervals, derived from the measured churn.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtIntervals {
    /// The interval between leafset exchanges.
    pub exchange_s: f64,
    /// The interval between probes.
    pub probe_s: f64,
    /// The idle time after which a contact is probed.
    pub stale_s: f64,
    /// The interval between bucket refreshes.
    pub refresh_s: f64,
    /// The interval between synchronisations with a sibling.
    pub sync_s: f64,
    /// The interval at which this node republishes its record.
    pub republish_s: f64,
    /// The maximum time for which a record is kept.
    pub expiry_s: f64,
}

/// Traffic counters since the daemon started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtTraffic {
    /// Messages received.
    pub received_messages: u64,
    /// Messages sent.
    pub sent_messages: u64,
    /// Bytes received, as encoded.
    pub received_bytes: u64,
    /// Bytes sent, as encoded.
    pub sent_bytes: u64,
    /// Requests sent.
    pub requests: u64,
    /// Requests not answered in time.
    pub timeouts: u64,
    /// Responses that matched no request.
    pub unsolicited: u64,
    /// Values that did not verify.
    pub unverified: u64,
    /// Incoming requests rejected by a rate limit or quota.
    pub shed: u64,
    /// Contacts evicted for not responding.
    pub evicted: u64,
}

/// How long the leafset (the k closest nodes) takes to converge after a node joins or leaves.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DhtConvergence {
    /// The exchange rounds that the last convergence took; `None` before the first change.
    pub last_rounds: Option<f64>,
    /// The duration of the last convergence.
    pub last_s: Option<f64>,
    /// The number of rounds so far, while the leafset is converging.
    pub ongoing_rounds: Option<f64>,
    /// The maximum number of rounds expected for O(log N) convergence.
    pub rounds_max: f64,
    /// Whether the current or last convergence exceeded `rounds_max`.
    pub slow: bool,
}

described! {
    DhtPeers => "homing.dht_peers/v1",
    DhtLookup => "homing.dht_lookup/v1",
    DhtStats => "homing.dht_stats/v1",
}
