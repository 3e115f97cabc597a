//! The reasons for refusing a notice, token or membership.

use super::{NamePattern, short_key};
use crate::cbor::CborError;
use crate::{Name, PublicKey, Wall};

/// The reason a notice, token or membership was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FleetError {
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("invalid encoding: {0}")]
    Encoding(#[from] CborError),
    /// A signature is invalid.
    #[error("invalid signature")]
    Signature,
    /// A field is malformed or out of range.
    #[error("{0}")]
    Invalid(String),
    /// The text is not a token.
    #[error("invalid fleet token: {0}")]
    Token(String),
    /// The signer has no authority for this notice.
    #[error("key {} is not allowed to sign this for the fleet", short_key(signer))]
    Unauthorized {
        /// The signing key.
        signer: PublicKey,
    },
    /// The object belongs to another fleet.
    #[error("it belongs to another fleet")]
    OtherFleet,
    /// The membership claims more than its invitation allows.
    #[error("the membership exceeds its invitation's limit on {what}")]
    Widened {
        /// The field that exceeds the limit.
        what: &'static str,
    },
    /// The invitation is for other names.
    #[error("the invitation is for the name {pattern}, not {name}")]
    NameNotAllowed {
        /// The requested name.
        name: Name,
        /// The allowed names.
        pattern: NamePattern,
    },
    /// Another invitation reserves the name.
    #[error("the name {name} is reserved by another invitation")]
    NameReserved {
        /// The requested name.
        name: Name,
    },
    /// The signing time is further in the future than clock skew allows.
    #[error("it was signed at {issued}, but the local time is {now}: one of the clocks is wrong")]
    FromTheFuture {
        /// The time on the signer's clock.
        issued: Wall,
        /// The local time.
        now: Wall,
    },
    /// The membership was not renewed in time.
    #[error("the membership expired at {at}")]
    Expired {
        /// The expiry time.
        at: Wall,
    },
    /// The invitation has expired, along with its memberships.
    #[error("the invitation expired at {at}")]
    InvitationExpired {
        /// The expiry time.
        at: Wall,
    },
    /// The invitation was revoked, or its counter was removed.
    #[error("invitation {} was revoked", short_key(invitation))]
    Revoked {
        /// The invitation's key.
        invitation: PublicKey,
    },
    /// The invitation was closed before this identity joined.
    #[error("invitation {} is closed to new members", short_key(invitation))]
    Closed {
        /// The invitation's key.
        invitation: PublicKey,
    },
    /// The fleet has forgotten its older removals, and with them everything that they barred.
    #[error("the fleet no longer accepts invitations and confirmations from before {before}")]
    Outdated {
        /// The fleet's horizon.
        before: Wall,
    },
    /// The member was removed.
    #[error("the member was removed at {at}")]
    Removed {
        /// The time of the removal.
        at: Wall,
    },
    /// The member has been given another name or other tags, and does not use them yet.
    #[error("its name or tags were changed at {at}, and it has not received the new ones")]
    Reassigned {
        /// The time of the change.
        at: Wall,
    },
    /// The invitation's counter has not signed the membership.
    #[error("the member that counts this invitation's uses has not confirmed the membership")]
    Uncounted,
    /// The invitation has no uses left.
    #[error("the invitation has reached its use limit of {count}")]
    UsedUp {
        /// The limit.
        count: u32,
    },
    /// The member left of its own accord.
    #[error("the member has left the fleet")]
    Left,
    /// The ledger has reached its size limit.
    #[error("the fleet's ledger is full")]
    Full,
}

impl FleetError {
    /// Returns a stable name for reports and JSON.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Encoding(_) | Self::Invalid(_) | Self::Token(_) => "invalid",
            Self::Signature => "signature",
            Self::Unauthorized { .. } => "unauthorized",
            Self::OtherFleet => "other_fleet",
            Self::Widened { .. } => "widened",
            Self::NameNotAllowed { .. } => "name_not_allowed",
            Self::NameReserved { .. } => "name_reserved",
            Self::FromTheFuture { .. } => "from_the_future",
            Self::Expired { .. } => "expired",
            Self::InvitationExpired { .. } => "invitation_expired",
            Self::Revoked { .. } => "revoked",
            Self::Closed { .. } => "closed",
            Self::Outdated { .. } => "outdated",
            Self::Removed { .. } => "removed",
            Self::Reassigned { .. } => "reassigned",
            Self::Uncounted => "uncounted",
            Self::UsedUp { .. } => "used_up",
            Self::Left => "left",
            Self::Full => "full",
        }
    }
}

/// Fails if a list is longer than `max`.
pub(super) fn within(what: &str, len: usize, max: usize) -> Result<(), FleetError> {
    if len > max {
        return Err(FleetError::Invalid(format!("too many {what}: {len} (at most {max})")));
    }
    Ok(())
}
