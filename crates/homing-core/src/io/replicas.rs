//! Whether an agent takes calls, and the members that can stand for a tag.

use homing_types::{Name, NodeId, Service};
use minicbor::{Decode, Encode};

use super::{LinkId, Presence};

/// What a running agent says about the calls that it takes. The default is all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Availability {
    /// Whether it finishes its running requests and takes no new ones.
    #[n(1)]
    pub draining: bool,
    /// The services in its record whose target is down.
    #[n(2)]
    pub down: Vec<Service>,
}

/// A member that may be called for a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The member.
    pub peer: NodeId,
    /// The name in its membership.
    pub name: Option<Name>,
    /// Whether it can take a call now.
    pub health: ReplicaHealth,
    /// Whether its record lists the service. It may still offer one that is not listed.
    pub lists_service: bool,
    /// The link that shows it to be ready for streams, if there is one.
    pub link: Option<LinkId>,
}

/// Whether a replica can take a call, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaHealth {
    /// It is running.
    Ready,
    /// It is running, but the program behind the service is not.
    TargetDown,
    /// It is about to stop.
    Draining,
    /// It has stopped or cannot be reached.
    Offline,
}

impl Presence {
    /// Returns whether the member can take a call to `service`, as far as its observer knows.
    #[must_use]
    pub fn health(&self, service: &Service) -> ReplicaHealth {
        if !self.online {
            ReplicaHealth::Offline
        } else if self.draining == Some(true) {
            ReplicaHealth::Draining
        } else if self.down.as_ref().is_some_and(|down| down.contains(service)) {
            ReplicaHealth::TargetDown
        } else {
            ReplicaHealth::Ready
        }
    }
}
