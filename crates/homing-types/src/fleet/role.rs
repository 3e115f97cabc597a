//! Roles: what an administrator has said about a member, as far as its name depends on it.
//!
//! Members type their own names, and calls, rules, messages and copies follow a name. So a name must
//! not pass to whoever types it next, but only to a member that the administrator meant for it.

use super::Invitation;
use crate::{Name, PublicKey};

/// The terms on which a member was admitted.
#[derive(Clone, Copy, Debug)]
pub struct Role<'a> {
    /// The key of its invitation, if that is known.
    pub invitation: Option<PublicKey>,
    /// Its tags, in any order.
    pub tags: &'a [Name],
    /// Whether the administrator has given it its name, by a reservation or by a rename.
    pub is_given_name: bool,
}

impl Role<'_> {
    /// Returns whether a name that belongs to this role may pass to a member in the role `heir`.
    ///
    /// Having no tags is not a role: a worker and a guest may both have none.
    #[must_use]
    pub fn passes_name_to(self, heir: Role<'_>) -> bool {
        let has_same_invitation = self.invitation.is_some() && self.invitation == heir.invitation;
        heir.is_given_name
            || has_same_invitation
            || (!self.tags.is_empty() && self.has_tags(heir.tags))
    }

    /// Returns whether `other` may take the name while this member is still in the fleet, as a
    /// replacement or a standby. A retag ends that, because the two no longer do the same job.
    #[must_use]
    pub fn is_replaceable_by(self, other: Role<'_>) -> bool {
        self.has_tags(other.tags) && self.passes_name_to(other)
    }

    fn has_tags(self, tags: &[Name]) -> bool {
        self.tags.iter().all(|tag| tags.contains(tag))
            && tags.iter().all(|tag| self.tags.contains(tag))
    }
}

impl Invitation {
    /// Returns the role of its members.
    #[must_use]
    pub fn role(&self) -> Role<'_> {
        Role { invitation: Some(self.key), tags: &self.tags, is_given_name: self.names.is_some() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_passes_only_within_a_role_or_by_a_handover() {
        let (none, worker) = (&[][..], &["worker".parse::<Name>().unwrap()][..]);
        let role = |invitation, tags| Role {
            invitation: Some(PublicKey([invitation; 32])),
            tags,
            is_given_name: false,
        };
        let renamed = Role { is_given_name: true, ..role(2, none) };

        // The holder, the heir, whether the name passes, and whether it does while the holder stays.
        let cases = [
            (role(1, none), role(1, none), true, true),
            (role(1, worker), role(2, worker), true, true),
            (role(1, worker), role(1, none), true, false),
            (role(1, worker), renamed, true, false),
            (role(1, none), role(2, none), false, false),
            (role(1, worker), role(2, none), false, false),
            (role(1, none), role(2, worker), false, false),
        ];
        for (holder, heir, passes, replaces) in cases {
            assert_eq!(holder.passes_name_to(heir), passes, "{holder:?} {heir:?}");
            assert_eq!(holder.is_replaceable_by(heir), replaces, "{holder:?} {heir:?}");
        }
    }
}
