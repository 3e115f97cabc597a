//! The interface through which a registry uses its node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use homing_http::Stream as Tunnel;
use homing_types::fleet::{FleetId, Membership};
use homing_types::{InstanceId, IpnsName, IpnsRecord, NodeId, Record, Service};
use serde::{Deserialize, Serialize};

use crate::entity::EntityKey;
use crate::members::Members;

/// The lookup layers, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = LayerView))]
#[serde(rename_all = "snake_case")]
pub enum Layer {
    /// Local storage.
    Local,
    /// Connected neighbours.
    Neighbours,
    /// The gossip table.
    Gossip,
    /// The DHT.
    Dht,
}

impl Layer {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Neighbours => "neighbours",
            Self::Gossip => "gossip",
            Self::Dht => "dht",
        }
    }
}

/// The verified result of a network lookup.
#[derive(Clone, Debug)]
pub struct Found {
    /// One record for a node ID or address, or one per claimant for a name.
    pub records: Vec<Record>,
    /// The layer that found the records.
    pub layer: Layer,
    /// Time spent in each layer queried.
    pub spent: Vec<(Layer, Duration)>,
}

/// A neighbour of the node, for `/v1/network/peers`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NetworkPeer {
    /// The peer's node ID.
    pub node_id: NodeId,
    /// The name it claims.
    pub name: Option<String>,
    /// Roles: `relay`, `registry`, `dht`.
    pub roles: Vec<String>,
    /// The path to the peer: `direct`, `relay`, or `none`.
    pub path: String,
}

/// Node statistics for `/v1/network/stats`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NetworkStats {
    /// Connected peers.
    pub peers: u64,
    /// Records in the gossip table.
    pub gossip_entries: u64,
    /// Contacts in the routing table, or `None` if the DHT is off.
    pub dht_contacts: Option<u64>,
    /// DHT values stored on this node, or `None` if the DHT is off.
    pub dht_values: Option<u64>,
}

/// An error from a network operation.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// No layer found the record.
    #[error("not found in any of {asked} lookup layers")]
    NotFound {
        /// The number of layers queried.
        asked: usize,
        /// Time spent in each layer.
        spent: Vec<(Layer, Duration)>,
    },
    /// The peer is not trusted, or does not offer the service.
    #[error("{peer} denied access to {service}")]
    Refused {
        /// The peer's node ID.
        peer: NodeId,
        /// The requested service.
        service: Service,
    },
    /// The peer is unreachable or timed out.
    #[error("{0}")]
    Unreachable(String),
}

/// An audit log checkpoint submitted for cosigning (C2SP tlog-witness).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submission {
    /// The delegation of the log's key; empty if the witness already knows the log.
    pub delegation: Vec<u8>,
    /// The signed head.
    pub note: String,
    /// The tree size that the witness is expected to hold.
    pub old: u64,
    /// The consistency proof from `old`.
    pub proof: Vec<[u8; 32]>,
}

/// The result of a [`Submission`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cosigning {
    /// The witness's signature line, without its newline.
    Line(String),
    /// The log is not known.
    Unknown,
    /// The checkpoint is not signed by the log's key.
    Signature,
    /// The old size exceeds the checkpoint's size.
    Malformed,
    /// The witness holds a different checkpoint, whose size is given.
    Conflict(u64),
    /// The consistency proof is invalid.
    Proof,
    /// The witness is unavailable or at capacity.
    Busy,
}

/// The node operations that a registry needs.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// Queues a registered record for gossip and the DHT. Must not wait for the network.
    async fn announce(&self, record: Record);

    /// Finds records beyond the registry's own tables: neighbours, gossip, DHT, in this order.
    ///
    /// # Errors
    /// [`NetworkError::NotFound`] when every layer missed.
    async fn resolve(&self, key: &EntityKey, timeout: Duration) -> Result<Found, NetworkError>;

    /// Opens a stream to a service of a peer through the tunnel.
    ///
    /// # Errors
    /// [`NetworkError::Refused`], [`NetworkError::Unreachable`].
    async fn open(&self, peer: NodeId, service: &Service) -> Result<Box<dyn Tunnel>, NetworkError>;

    /// Returns the trusted peers that run a registry.
    async fn registries(&self) -> Vec<NodeId>;

    /// Returns the connected peers.
    async fn peers(&self) -> Vec<NetworkPeer>;

    /// Looks for a record that is newer than the stored one, for a few seconds.
    async fn newer_record(&self, _stored: &Record) -> Option<Record> {
        None
    }

    /// Returns whether an agent is this node, or one that it trusts.
    async fn trusts(&self, _peer: NodeId) -> bool {
        false
    }

    /// Replaces the registries to which the node keeps a link.
    async fn link_registries(&self, _wanted: BTreeSet<NodeId>) {}

    /// Lists the linked registries with their instances, the most wanted first.
    async fn linked_registries(&self) -> Vec<(NodeId, InstanceId)> {
        Vec::new()
    }

    /// Returns whether other registries decide which members of these fleets are shown.
    async fn leaves_to_mesh(&self, _fleets: Vec<FleetId>) -> bool {
        false
    }

    /// Sends a message of the mesh, and returns whether there is a link for it.
    async fn send(&self, _peer: NodeId, _message: Vec<u8>) -> bool {
        false
    }

    /// Returns the last record of an IPNS name that the node knows to be withdrawn.
    async fn withdrawal(&self, _name: &IpnsName) -> Option<IpnsRecord> {
        None
    }

    /// Looks up the latest record of an IPNS name, which may have expired.
    async fn reference(&self, _name: &IpnsName, _timeout: Duration) -> Option<IpnsRecord> {
        None
    }

    /// Stores a verified IPNS record and returns whether that succeeded.
    async fn offer_reference(&self, _record: IpnsRecord) -> bool {
        false
    }

    /// Cosigns a checkpoint if it is consistent with the previous one.
    async fn cosign(&self, _submission: Submission) -> Cosigning {
        Cosigning::Busy
    }

    /// Returns the key (vkey) that verifies the signatures of [`Network::cosign`].
    async fn witness_key(&self) -> Option<String> {
        None
    }

    /// Returns the memberships that are valid under each fleet's latest notices.
    async fn valid_memberships(&self, _claimed: Vec<Membership>) -> Vec<Membership> {
        Vec::new()
    }

    /// Returns the members of the node's own fleets, or `None` if the node is stopping.
    async fn members(&self) -> Option<Arc<Members>> {
        Some(Arc::default())
    }

    /// Returns node statistics.
    async fn stats(&self) -> NetworkStats;

    /// Returns this node's ID.
    fn node_id(&self) -> NodeId;
}

/// A [`Network`] without peers, for a standalone registry.
#[derive(Clone, Copy, Debug)]
pub struct StandaloneNetwork {
    /// The registry's node ID.
    pub node_id: NodeId,
}

#[async_trait]
impl Network for StandaloneNetwork {
    async fn announce(&self, _record: Record) {}

    async fn resolve(&self, _: &EntityKey, _: Duration) -> Result<Found, NetworkError> {
        Err(NetworkError::NotFound { asked: 0, spent: Vec::new() })
    }

    async fn open(&self, peer: NodeId, _: &Service) -> Result<Box<dyn Tunnel>, NetworkError> {
        Err(NetworkError::Unreachable(format!(
            "cannot reach {peer}: this registry is not connected to a network"
        )))
    }

    async fn registries(&self) -> Vec<NodeId> {
        Vec::new()
    }

    async fn peers(&self) -> Vec<NetworkPeer> {
        Vec::new()
    }

    async fn stats(&self) -> NetworkStats {
        NetworkStats::default()
    }

    fn node_id(&self) -> NodeId {
        self.node_id
    }
}
