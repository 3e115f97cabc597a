//! What a name or tag meant when it was saved.

use homing_types::fleet::FleetId;
use homing_types::{Name, NodeId};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// Whom a saved name or tag stood for. It keeps a later fleet, or a stranger who takes a freed name,
/// from getting what was meant for another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[cbor(map)]
pub struct Meaning {
    /// The fleets in which it is looked up; none for a peer that is not a member.
    #[n(1)]
    pub fleets: Vec<FleetId>,
    /// The agent that last had the name.
    #[n(2)]
    pub holder: Option<NodeId>,
    /// That member's tags, sorted.
    #[n(3)]
    pub tags: Vec<Name>,
}

impl Meaning {
    /// Describes a tag, or a name whose holder is not known yet.
    #[must_use]
    pub fn within(fleets: Vec<FleetId>) -> Self {
        Self { fleets, ..Self::default() }
    }

    /// Describes a name that has led to a peer without the help of a fleet.
    #[must_use]
    pub fn of_peer(peer: NodeId) -> Self {
        Self { holder: Some(peer), ..Self::default() }
    }

    /// Describes a member.
    #[must_use]
    pub fn of_member(fleet: FleetId, member: NodeId, tags: &[Name]) -> Self {
        let mut tags = tags.to_vec();
        tags.sort();
        Self { fleets: vec![fleet], holder: Some(member), tags }
    }

    /// Returns whether a member is the one that was meant, or a replacement with its tags.
    #[must_use]
    pub fn passes_to(&self, member: &Self) -> bool {
        let is_in_fleet = member.fleets.iter().any(|fleet| self.fleets.contains(fleet));
        self.holder == member.holder
            || (is_in_fleet && (self.holder.is_none() || self.tags == member.tags))
    }
}
