//! What a name or tag meant when it was saved.

use homing_types::fleet::{FleetId, Role};
use homing_types::{Name, NodeId, PublicKey};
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
    /// The key of that member's invitation.
    #[n(4)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<PublicKey>,
    /// `Some(true)` if the administrator has given that member its name.
    #[n(5)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_given_name: Option<bool>,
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
    pub fn of_member(fleet: FleetId, member: NodeId, role: Role<'_>) -> Self {
        let mut tags = role.tags.to_vec();
        tags.sort();
        Self {
            fleets: vec![fleet],
            holder: Some(member),
            tags,
            invitation: role.invitation,
            is_given_name: role.is_given_name.then_some(true),
        }
    }

    /// Returns whether a member is the one that was meant, or one to which its name may pass.
    #[must_use]
    pub fn passes_to(&self, member: &Self) -> bool {
        let is_in_fleet = member.fleets.iter().any(|fleet| self.fleets.contains(fleet));
        self.holder == member.holder
            || (is_in_fleet && (self.holder.is_none() || self.role().passes_name_to(member.role())))
    }

    fn role(&self) -> Role<'_> {
        let is_given_name = self.is_given_name == Some(true);
        Role { invitation: self.invitation, tags: &self.tags, is_given_name }
    }
}
