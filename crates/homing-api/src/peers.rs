//! Peers: `status`, `ping`, `resolve`, `peers`, aliases.

use homing_types::{Address, Name, NodeId, Service};
use serde::{Deserialize, Serialize};

use crate::schema::{Schema, described};
use crate::trust::TrustState;

/// The identity of a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerSummary {
    /// The peer's alias or, without one, the name it claims.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub name: Option<Name>,
    /// Its address.
    #[cfg_attr(test, schemars(with = "String"))]
    pub address: Address,
    /// Its node ID.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
}

impl PeerSummary {
    /// The name, or the short node ID.
    #[must_use]
    pub fn label(&self) -> String {
        self.name.as_ref().map_or_else(|| self.node_id.fmt_short(), Name::to_string)
    }

    /// Returns the environment variables that identify this peer to a service's process; a missing
    /// name is empty.
    #[must_use]
    pub fn environment(&self, service: &Service) -> [(&'static str, String); 4] {
        let name = self.name.as_ref().map_or_default(Name::to_string);
        [
            ("HOMING_PEER_NODE_ID", self.node_id.to_string()),
            ("HOMING_PEER_ADDRESS", self.address.to_string()),
            ("HOMING_PEER_NAME", name),
            ("HOMING_SERVICE", service.to_string()),
        ]
    }
}

/// How packets reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum PathKind {
    /// A direct UDP path.
    Direct,
    /// A path through a relay.
    Relay,
    /// A link is being established.
    Connecting,
    /// There is no link.
    Offline,
}

/// The path in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Path {
    /// The type of path.
    pub kind: PathKind,
    /// The `ip:port` of a direct path, or the relay's `host:port`.
    pub remote: Option<String>,
    /// The reason for this path, as a code from `docs/reference/paths.md` such as `punching`; absent if no
    /// direct path is attempted.
    #[serde(default)]
    pub reason: Option<String>,
    /// The human-readable form of `reason`.
    #[serde(default)]
    pub reason_text: Option<String>,
}

impl Path {
    /// The reason code of a direct path that port prediction or a hop-limited punch has found.
    pub const PORT_PREDICTION: &str = "port_prediction";

    /// Creates a path without a reason.
    #[must_use]
    pub fn new(kind: PathKind, remote: Option<String>) -> Self {
        Self { kind, remote, reason: None, reason_text: None }
    }

    /// Returns whether the path was found by fallback NAT traversal.
    #[must_use]
    pub fn is_predicted(&self) -> bool {
        self.reason.as_deref() == Some(Self::PORT_PREDICTION)
    }
}

/// Whether a peer is there, and how it is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// There is a direct path.
    Direct,
    /// There is a path through a relay.
    Relayed,
    /// A link is being established.
    Connecting,
    /// It is a fleet member that is running, and is connected only when needed.
    Idle,
    /// It is trusted, but neither this agent nor a neighbour in its fleet has a link to it.
    Offline,
    /// It is not trusted, so the lack of a link does not show whether it is running.
    #[serde(other)]
    Unlinked,
}

impl Presence {
    /// Decides a peer's presence. `online` is whether its fleet reports it to be connected.
    #[must_use]
    pub fn of(path: Option<&Path>, online: bool, trust: TrustState) -> Self {
        match path.map_or(PathKind::Offline, |path| path.kind) {
            PathKind::Offline if online => Self::Idle,
            PathKind::Offline if trust != TrustState::Mutual => Self::Unlinked,
            kind => kind.into(),
        }
    }
}

impl From<PathKind> for Presence {
    fn from(kind: PathKind) -> Self {
        match kind {
            PathKind::Direct => Self::Direct,
            PathKind::Relay => Self::Relayed,
            PathKind::Connecting => Self::Connecting,
            PathKind::Offline => Self::Offline,
        }
    }
}

/// The request body of `POST /v1/ping`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PingRequest {
    /// The name, address or node ID of the peer.
    pub peer: String,
    /// The timeout, at most 60,000 ms; defaults to 10,000.
    #[serde(default = "crate::default_timeout_ms")]
    pub timeout_ms: u64,
}

/// The result of a successful ping.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Pong {
    /// The schema tag, `homing.pong/v1`.
    pub schema: Schema<Pong>,
    /// The identity of the peer.
    pub peer: PeerSummary,
    /// The measured round-trip time.
    pub rtt_ms: f64,
    /// The path that the answer took.
    pub path: Path,
}

/// The request body of `POST /v1/resolve`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResolveRequest {
    /// The name, address or node ID of the peer.
    pub what: String,
    /// The timeout, at most 60,000 ms; defaults to 10,000.
    #[serde(default = "crate::default_timeout_ms")]
    pub timeout_ms: u64,
}

/// Time spent in one layer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LayerTime {
    /// The name of the lookup layer.
    pub layer: String,
    /// The time spent in the layer.
    pub elapsed_ms: f64,
}

/// The request body of `POST /v1/peers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddPeerRequest {
    /// A ticket, `ADDR@HOST:PORT`, `NODEID@HOST:PORT` or `HOST:PORT`.
    pub peer: String,
}

/// The response to `GET /v1/aliases`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Aliases {
    /// The schema tag, `homing.aliases/v1`.
    pub schema: Schema<Aliases>,
    /// The locally known aliases and pinned names.
    pub names: Vec<AliasEntry>,
}

/// A local mapping from a name to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AliasEntry {
    /// The name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// The peer that the name refers to.
    pub peer: PeerSummary,
    /// The origin of a name's mapping.
    pub kind: AliasKind,
}

/// The origin of a name's mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AliasKind {
    /// Set by the user.
    Alias,
    /// Pinned when the name was first used.
    Pin,
    /// Claimed by a trusted peer.
    Claim,
}

/// The request body of `POST /v1/aliases`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AliasRequest {
    /// The local name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub name: Name,
    /// Name, address or node ID of the peer; `null` removes the alias.
    pub peer: Option<String>,
}

described! {
    Pong => "homing.pong/v1",
    Aliases => "homing.aliases/v1",
}
