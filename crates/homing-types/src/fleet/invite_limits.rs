//! What a delegate that can only invite may put into an invitation.

use std::time::Duration;

use minicbor::{Decode, Encode};

use super::Invitation;
use crate::{Name, Wall};

/// The limits of a delegate that can only invite.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct InviteLimits {
    /// The tags that its members may have.
    #[n(1)]
    pub tags: Vec<Name>,
    /// The longest time from an invitation to the end of its members.
    #[n(2)]
    pub lifetime_ms_max: u64,
}

/// The limit that an invitation exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InviteFault {
    /// It has no tag, or one that is not listed.
    Tags,
    /// Its members would stay too long.
    Lifetime,
    /// It reserves names.
    Names,
}

impl InviteLimits {
    /// Creates the limits.
    #[must_use]
    pub fn new(tags: Vec<Name>, lifetime_max: Duration) -> Self {
        Self { tags, lifetime_ms_max: Wall(0).after(lifetime_max).0 }
    }

    /// Returns the longest time from an invitation to the end of its members.
    #[must_use]
    pub fn lifetime_max(&self) -> Duration {
        Duration::from_millis(self.lifetime_ms_max)
    }

    /// Checks an invitation with this date.
    ///
    /// # Errors
    /// Returns the first limit that it exceeds.
    pub fn check(&self, issued: Wall, invitation: &Invitation) -> Result<(), InviteFault> {
        // A member without tags would escape the rules that deny something to these.
        if invitation.tags.is_empty() || invitation.tags.iter().any(|it| !self.tags.contains(it)) {
            return Err(InviteFault::Tags);
        }
        // Other signers confirm the members of a lasting invitation, and renew a confirmation.
        if invitation.is_lasting()
            || invitation.reissue.is_some()
            || invitation.expires.since(issued) > self.lifetime_max()
        {
            return Err(InviteFault::Lifetime);
        }
        // A reservation would take a name from its holder, together with the rules for that name.
        if invitation.names.is_some() {
            return Err(InviteFault::Names);
        }
        Ok(())
    }
}
