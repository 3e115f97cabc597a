//! Notices: everything that a fleet's key or one of its delegates signs.
//!
//! ```text
//! COSE_Sign1, external AAD "homing fleet notice v1", payload = map {
//!   1 fleet | 2 fleet name | 3 signer? (absent: the fleet's first key) | 4 issued ms | 5 body }
//! ```

use std::sync::Arc;

use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::error::{FleetError, within};
use super::limits::{INVITATION_BYTES_MAX, NOTICE_BYTES_MAX, REMOVAL_MEMBERS_MAX};
use super::signed::Payload;
use super::{FleetId, Invitation, Policy};
use crate::{IdentityKey, Name, NodeId, PublicKey, Wall};

/// The first 16 bytes of the SHA-256 of a signed notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct NoticeId(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 16]);

impl NoticeId {
    /// Hashes an encoded notice.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes)[..16].try_into().expect("a digest has 32 bytes"))
    }
}

/// The content of a notice. Delegates cannot sign the first three kinds.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum Body {
    /// Replaces the fleet's key.
    #[n(1)]
    Rotation {
        /// The new key.
        #[n(0)]
        key: PublicKey,
        /// The number of rotations, including this one.
        #[n(1)]
        generation: u32,
        /// The old key's notices that stay valid. A cut-off date would let a thief backdate others.
        #[n(2)]
        keep: Vec<NoticeId>,
    },
    /// Ends a delegation permanently.
    #[n(2)]
    Dismissal {
        /// The delegate's key.
        #[n(0)]
        key: PublicKey,
        /// The delegate's notices that stay valid.
        #[n(1)]
        keep: Vec<NoticeId>,
    },
    /// Lets another key sign for the fleet.
    #[n(3)]
    Delegation {
        /// The delegate's key.
        #[n(0)]
        key: PublicKey,
        /// A name for display.
        #[n(1)]
        name: Name,
    },
    /// Ends an invitation and all its memberships.
    #[n(4)]
    Revocation {
        /// The invitation's key.
        #[n(0)]
        invitation: PublicKey,
    },
    /// Bars identities from all invitations issued so far.
    #[n(5)]
    Removal {
        /// The identities.
        #[n(0)]
        members: Vec<NodeId>,
    },
    /// Replaces any policy that was issued earlier.
    #[n(6)]
    Policy {
        /// A counter for display.
        #[n(0)]
        version: u32,
        /// The rules.
        #[n(1)]
        policy: Policy,
    },
    /// Lets the holders of a token join.
    #[n(7)]
    Invitation(#[n(0)] Invitation),
}

#[derive(Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
struct Content {
    #[n(1)]
    fleet: FleetId,
    #[n(2)]
    name: Name,
    #[n(3)]
    signer: Option<PublicKey>,
    #[n(4)]
    issued: Wall,
    #[n(5)]
    body: Body,
}

impl Payload for Content {
    const AAD: &'static [u8] = b"homing fleet notice v1";
    const BYTES_MAX: usize = NOTICE_BYTES_MAX;
}

/// A notice with a valid signature. A [`Ledger`](super::Ledger) checks the signer's authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    id: NoticeId,
    content: Arc<Content>,
    bytes: Arc<[u8]>,
}

impl Notice {
    /// Signs a notice without checking the key's authority, unlike [`super::Ledger::sign`].
    ///
    /// # Errors
    /// Fails if the content exceeds a limit.
    pub fn sign(
        issued: Wall,
        key: &IdentityKey,
        fleet: FleetId,
        name: Name,
        body: Body,
    ) -> Result<Self, FleetError> {
        let signer = Some(key.public()).filter(|signer| *signer != fleet.0);
        Self::parse(&Content { fleet, name, signer, issued, body }.signed_by(key))
    }

    /// Parses a notice and verifies its signature.
    ///
    /// # Errors
    /// Fails if it is malformed, exceeds a limit or has an invalid signature.
    pub fn parse(bytes: &[u8]) -> Result<Self, FleetError> {
        let (content, proof) = Content::open(bytes)?;
        match &content.body {
            Body::Removal { members } => within("members", members.len(), REMOVAL_MEMBERS_MAX)?,
            Body::Policy { policy, .. } => policy.check_limits()?,
            Body::Invitation(invitation) => {
                invitation.check()?;
                within("bytes in the invitation", bytes.len(), INVITATION_BYTES_MAX)?;
            }
            _ => {}
        }
        let notice = Self { id: NoticeId::of(bytes), content: content.into(), bytes: bytes.into() };
        proof.verify(&notice.signer())?;
        Ok(notice)
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the hash of the signed encoding.
    #[must_use]
    pub fn id(&self) -> NoticeId {
        self.id
    }

    /// Returns the fleet that the notice concerns.
    #[must_use]
    pub fn fleet(&self) -> FleetId {
        self.content.fleet
    }

    /// Returns the name that the signer gives for the fleet.
    #[must_use]
    pub fn fleet_name(&self) -> &Name {
        &self.content.name
    }

    /// Returns the signing key.
    #[must_use]
    pub fn signer(&self) -> PublicKey {
        self.content.signer.unwrap_or(self.content.fleet.0)
    }

    /// Returns the signing time according to the signer's clock.
    #[must_use]
    pub fn issued(&self) -> Wall {
        self.content.issued
    }

    /// Returns the content.
    #[must_use]
    pub fn body(&self) -> &Body {
        &self.content.body
    }

    /// Returns the content if it is an invitation.
    #[must_use]
    pub fn invitation(&self) -> Option<&Invitation> {
        if let Body::Invitation(invitation) = self.body() { Some(invitation) } else { None }
    }

    /// Returns whether the notice changes who may sign.
    pub(super) fn changes_authority(&self) -> bool {
        matches!(
            self.body(),
            Body::Rotation { .. } | Body::Dismissal { .. } | Body::Delegation { .. }
        )
    }

    /// Returns a sort key that puts each notice after those it depends on.
    pub(super) fn order(&self) -> (u8, u64, NoticeId) {
        let rank = match self.body() {
            Body::Rotation { generation, .. } => return (0, (*generation).into(), self.id),
            Body::Dismissal { .. } => 1,
            Body::Delegation { .. } => 2,
            Body::Revocation { .. } => 3,
            Body::Invitation(_) => 4,
            Body::Removal { .. } => 5,
            Body::Policy { .. } => 6,
        };
        (rank, self.issued().0, self.id)
    }
}
