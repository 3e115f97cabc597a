//! Entities: the latest record of each identity, as stored by a registry.
//!
//! ```text
//! key  = node ID (64 hex) | address (fd…) | name (a DNS label, may be ambiguous) | name.fleet
//! record  signed by the agent, ≤ 1 000 bytes, expires ≤ 24 h after it was issued
//! status  active: not expired, not withdrawn · expired · withdrawn (a tombstone outlives what it withdraws)
//! ```

use std::str::FromStr;

use homing_types::fleet::MemberName;
use homing_types::name::LabelError;
use homing_types::{Address, Name, NodeId, Now, Record, Wall};
use serde::{Deserialize, Serialize};

use crate::listing::Listing;

/// The key used to look up an entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityKey {
    /// The entity's node ID.
    NodeId(NodeId),
    /// The entity's address.
    Address(Address),
    /// A name that the entity claims.
    Name(Name),
    /// The name that the entity holds in one of the registry's fleets.
    Member(MemberName),
}

impl EntityKey {
    /// Returns whether the key is this node ID or its address. A name proves nothing.
    #[must_use]
    pub fn identifies(&self, id: &NodeId) -> bool {
        match self {
            Self::NodeId(own) => own == id,
            Self::Address(address) => address.matches(id),
            Self::Name(_) | Self::Member(_) => false,
        }
    }
}

impl FromStr for EntityKey {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        if let Ok(id) = text.parse() {
            return Ok(Self::NodeId(id));
        }
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        if text.contains('.') {
            text.parse().map(Self::Member)
        } else {
            text.parse().map(Self::Name)
        }
    }
}

/// The way a record reached this registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// Registered directly with this registry.
    Registered,
    /// Received from a peer.
    Gossip,
    /// Found by a DHT lookup.
    Dht,
}

/// The current state of an entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = StatusView))]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The record is valid, and the agent sent a recent heartbeat or has never sent one.
    Active,
    /// Its record is valid, but its heartbeats have stopped.
    Inactive,
    /// The record has expired.
    Expired,
    /// Its agent has withdrawn it.
    Withdrawn,
}

/// An agent card exactly as received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCard {
    /// The card's bytes, passed through unchanged.
    pub bytes: Vec<u8>,
    /// SHA-256 of `bytes`.
    pub sha256: [u8; 32],
    /// When it was received.
    pub fetched: Wall,
}

/// The data that a registry stores for one identity.
#[derive(Clone, Debug, PartialEq)]
pub struct Entity {
    /// The latest verified record.
    pub record: Record,
    /// The searchable description derived from the record and card.
    pub listing: Listing,
    /// The card referenced by the record, if it has been received.
    pub card: Option<StoredCard>,
    /// The origin of the record.
    pub source: Source,
    /// Time of first registration.
    pub registered: Wall,
    /// Arrival time of the current record.
    pub updated: Wall,
    /// The newest signed heartbeat.
    pub heartbeat: Option<Wall>,
}

/// Time after its last heartbeat at which an entity becomes inactive.
pub const HEARTBEAT_LIFE_MS: u64 = 90_000;

impl Entity {
    /// Returns the agent's node ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.record.node_id()
    }

    /// Returns the entity's status at `now`.
    #[must_use]
    pub fn status(&self, now: Now) -> Status {
        if self.record.withdrawn == Some(true) {
            return Status::Withdrawn;
        }
        if self.record.check_lifetime(now).is_err() {
            return Status::Expired;
        }
        match self.heartbeat {
            Some(at) if now.wall.0.saturating_sub(at.0) > HEARTBEAT_LIFE_MS => Status::Inactive,
            _ => Status::Active,
        }
    }
}
