//! Commands, stored state and views of references as plain data.
//!
//! The protocol is in [`crate::references`], the formats in [`homing_types::reference`].

use std::time::Duration;

use homing_types::{IpnsName, NodeId, Reference, ReferenceName, Wall};

use super::{Kind, Slot};

/// The lifetime of the records of a lasting reference, for the DHT and IPFS tools.
pub const LIFETIME_LASTING: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Identifies a reference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReferenceKey {
    /// By owner and name.
    Bound {
        /// Its owner.
        owner: NodeId,
        /// Its name.
        name: ReferenceName,
    },
    /// By its IPNS name.
    Ipns(IpnsName),
}

impl ReferenceKey {
    /// Returns its DHT slot.
    #[must_use]
    pub fn slot(&self) -> Slot {
        match self {
            Self::Bound { owner, name } => Slot { kind: Kind::Bound, key: name.point(owner) },
            Self::Ipns(name) => Slot { kind: Kind::Reference, key: name.point() },
        }
    }
}

impl std::fmt::Display for ReferenceKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bound { owner, name } => write!(f, "{}/{name}", owner.fmt_short()),
            Self::Ipns(name) => name.fmt(f),
        }
    }
}

/// The key under which a tracker lists the holders of something: 64 bits of a hash.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode,
)]
#[cbor(transparent)]
pub struct Holding(#[n(0)] pub u64);

impl Holding {
    /// The key of the keepers that have had no room for a version.
    pub const FULL_KEEPER: Self = Self(0);
}

/// A local command for references.
#[derive(Clone, Debug)]
pub enum ReferenceCommand {
    /// Sets the value of one of this agent's references.
    Publish {
        /// The name of the reference.
        name: ReferenceName,
        /// A content path.
        value: String,
        /// How long it outlasts its last renewal, or zero for ever; `None` keeps the previous value.
        lifetime: Option<Duration>,
        /// How long readers may cache it; `None` keeps the previous value or the default.
        ttl: Option<Duration>,
        /// The peers asked to keep it available; `None` keeps the previous list.
        keepers: Option<Vec<NodeId>>,
        /// The sequence of a predecessor's binding, if the value is taken over from that reference.
        adopts: Option<homing_types::Seq>,
    },
    /// Signs and announces it again immediately.
    Renew(ReferenceName),
    /// Withdraws it permanently; its key is never reused.
    Withdraw(ReferenceName),
    /// Starts or stops keeping another agent's reference available.
    Keep {
        /// The key of the reference.
        key: ReferenceKey,
        /// Whether to keep it.
        keep: bool,
    },
    /// Caches a verified record from a registry client and stores it in the DHT.
    Offer(Box<Reference>),
}

/// A durable change to the reference store.
#[derive(Clone, Debug, PartialEq)]
pub enum ReferenceWrite {
    /// Adds or replaces one of this agent's references.
    Own(Box<OwnReference>),
    /// Appends a version to a reference's history.
    Version {
        /// The name of the reference.
        name: ReferenceName,
        /// The new version.
        version: Version,
    },
    /// Removes one of this agent's references, with its history.
    ForgetOwn {
        /// This agent.
        owner: NodeId,
        /// The name of the reference.
        name: ReferenceName,
    },
    /// Stores the latest known version of another agent's reference.
    Known(Box<KnownReference>),
    /// Removes another agent's reference.
    Forget(Slot),
}

/// A reference of this identity.
#[derive(Clone, Debug, PartialEq)]
pub struct OwnReference {
    /// The number of times its name has been given a new key.
    pub generation: u32,
    /// How long each record is valid; [`LIFETIME_LASTING`] unless its publisher has chosen.
    pub lifetime: Duration,
    /// How long readers may cache it.
    pub ttl: Duration,
    /// The peers asked to keep it available.
    pub keepers: Vec<NodeId>,
    /// The latest record with its binding.
    pub reference: Reference,
    /// Previous targets, oldest first, at most [`crate::references::limits::HISTORY_MAX`].
    pub history: Vec<Version>,
}

/// A version in a reference's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// Its sequence.
    pub sequence: u64,
    /// The content path.
    pub value: String,
    /// The previous value; `None` for the first version.
    pub previous: Option<String>,
    /// When it was published, by our clock.
    pub at: Wall,
    /// The IPNS name that it was published under.
    pub ipns: IpnsName,
    /// Whether this version withdraws the reference.
    pub withdrawn: bool,
}

/// A cached or kept reference of another agent.
#[derive(Clone, Debug, PartialEq)]
pub struct KnownReference {
    /// Its DHT slot.
    pub slot: Slot,
    /// The latest version; `None` for a kept reference that has not been found yet.
    pub reference: Option<Reference>,
    /// The time this version was first seen.
    pub since: Wall,
    /// The reason for keeping it; `None` if it is only cached.
    pub kept: Option<Keep>,
}

/// The reason for keeping another agent's reference available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keep {
    /// The key of the reference.
    pub key: ReferenceKey,
    /// Whether its owner requested this, rather than the local user.
    pub asked: bool,
}

/// The state loaded at startup.
#[derive(Clone, Debug, Default)]
pub struct StoredReferences {
    /// References of this identity.
    pub own: Vec<OwnReference>,
    /// References of other agents.
    pub known: Vec<KnownReference>,
}

impl StoredReferences {
    /// Performs one change, as a store would.
    pub fn apply(&mut self, write: ReferenceWrite) {
        match write {
            ReferenceWrite::Own(own) => {
                let place = |o: &OwnReference| o.reference.point();
                self.own.retain(|o| place(o) != place(&own));
                self.own.push(*own);
            }
            ReferenceWrite::ForgetOwn { owner, name } => {
                self.own.retain(|it| it.reference.owner() != Some((owner, &name)));
            }
            // The preceding write already contains this version.
            ReferenceWrite::Version { .. } => {}
            ReferenceWrite::Known(known) => {
                self.known.retain(|k| k.slot != known.slot);
                self.known.push(*known);
            }
            ReferenceWrite::Forget(slot) => self.known.retain(|k| k.slot != slot),
        }
    }
}

/// A resolved reference and its sources.
#[derive(Clone, Debug, PartialEq)]
pub struct ReferenceResolution {
    /// The latest version found.
    pub reference: Reference,
    /// The layer that returned it.
    pub layer: super::Layer,
    /// The number of DHT replicas that returned a version.
    pub replicas: u32,
    /// The number of those that had the latest version.
    pub agreed: u32,
    /// Directly queried peers that had the latest version.
    pub peers: Vec<NodeId>,
    /// The duration of the lookup.
    pub elapsed: Duration,
}

/// One reference, as its owner or keeper sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct ReferenceView {
    /// The key of the reference.
    pub key: ReferenceKey,
    /// The latest version; `None` for a kept reference that has not been found yet.
    pub reference: Option<Reference>,
    /// Whether this identity owns it.
    pub own: bool,
    /// The record's lifetime, from signing (own references) or from when it was first seen.
    pub lifetime: Duration,
    /// The keepers, each with the expiry of the copy it holds.
    pub keepers: Vec<(NodeId, Option<Wall>)>,
    /// How many DHT nodes stored the last copy and how many were asked; `None` before the first
    /// store.
    pub replicas: Option<(usize, usize)>,
    /// The expiry of the latest record known to be held by another node.
    pub outside: Option<Wall>,
    /// The time of the next renewal or announcement.
    pub next: Option<Wall>,
    /// Versions so far, oldest first (own only).
    pub history: Vec<Version>,
    /// How long the owner was offline before this start, if the reference has no keeper.
    pub away: Option<Duration>,
    /// Whether it is still too early to report missing replicas.
    pub in_grace_period: bool,
    /// Whether so many others are newer that it is only sent to those who ask for it.
    pub is_resting: bool,
}

impl ReferenceView {
    /// Returns how long it remains resolvable without a renewal.
    #[must_use]
    pub fn remaining(&self, now: Wall) -> Duration {
        self.outside.map_or(Duration::ZERO, |ends| ends.since(now))
    }

    /// Returns whether it lasts until its owner withdraws it.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        self.reference.as_ref().is_some_and(Reference::is_lasting)
    }

    /// Returns whether its owner has withdrawn it.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.reference.as_ref().is_some_and(Reference::is_withdrawn)
    }
}

/// A change to a reference.
#[derive(Clone, Debug, PartialEq)]
pub enum ReferenceEvent {
    /// One of this agent's references has a new value.
    Updated {
        /// The name of the reference.
        name: ReferenceName,
        /// The new version.
        version: Version,
        /// The signed record.
        reference: Box<Reference>,
    },
    /// One of this agent's references was renewed or is replicated again.
    Renewed {
        /// The name of the reference.
        name: ReferenceName,
        /// The new expiry.
        ends: Wall,
    },
    /// A reference kept for another agent has a new version.
    Moved {
        /// The key of the reference.
        key: ReferenceKey,
        /// Its sequence.
        sequence: u64,
    },
}

/// Settings for references.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReferenceSettings {
    /// Whether trusted peers may ask this agent to keep their references.
    pub keep_for_trusted: bool,
    /// The longest interval between renewals; short lifetimes shorten it.
    pub renew: Duration,
    /// The interval at which kept references are announced.
    pub announce: Duration,
    /// The default lifetime of a record.
    pub lifetime: Duration,
    /// Whether references are gossiped between trusted peers; follows the agent's gossip setting.
    pub gossip: bool,
    /// When the store was created or restored. It may lack what was announced before.
    pub stored_since: Wall,
}

impl Default for ReferenceSettings {
    fn default() -> Self {
        Self {
            keep_for_trusted: true,
            renew: Duration::from_secs(4 * 3_600),
            announce: Duration::from_secs(3_600),
            lifetime: LIFETIME_LASTING,
            stored_since: Wall(0),
            gossip: true,
        }
    }
}
