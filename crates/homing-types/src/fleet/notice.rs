//! Notices: everything that a fleet's key or one of its delegates signs.
//!
//! ```text
//! COSE_Sign1, external AAD "homing fleet notice v1", payload = map {
//!   1 fleet | 2 fleet name | 3 signer? (absent: the fleet's first key) | 4 issued ms | 5 body
//!   | 6 newer body? }
//! ```
//! Version 0.1 knows only the first seven kinds of body, and would not pass on others. So field 6
//! holds a newer kind, and field 5 the nearest old one.

use std::sync::Arc;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::error::{FleetError, within};
use super::limits::{
    CONFIRMER_TAGS_MAX, INVITATION_BYTES_MAX, NOTICE_BYTES_MAX, REMOVAL_MEMBERS_MAX,
};
use super::signed::Payload;
use super::snapshot::{Mark, Snapshot, Subject};
use super::{Closure, FleetId, Invitation, InviteLimits, Issuer, Policy, RelayEntry};
use crate::limits::CLOCK_SKEW_MAX;
use crate::{IdentityKey, Name, NodeId, PublicKey, Wall, cbor};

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

/// The content of a notice. Only the fleet key can sign the kinds that change who may sign.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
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
    /// Takes the place of any policy that was issued earlier, which conflicts unless it is named.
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
    /// Bars identities from all invitations, including future ones.
    #[n(8)]
    Exclusion {
        /// The identities.
        #[n(0)]
        members: Vec<NodeId>,
    },
    /// Cancels the earlier removals and exclusions of identities.
    #[n(9)]
    Readmission {
        /// The identities.
        #[n(0)]
        members: Vec<NodeId>,
    },
    /// Closes an invitation to new members.
    #[n(10)]
    Closure(#[n(0)] Closure),
    /// Replaces removals, readmissions and revocations with a compact list.
    #[n(11)]
    Snapshot(#[n(0)] Snapshot),
    /// Keeps confirmations valid after their signer has been replaced or dismissed.
    #[n(12)]
    Retention {
        /// The confirmations.
        #[n(0)]
        keep: Vec<NoticeId>,
    },
    /// Lets another key confirm members, and nothing else.
    #[n(13)]
    Confirmer {
        /// The delegate's key.
        #[n(0)]
        key: PublicKey,
        /// A name for display.
        #[n(1)]
        name: Name,
        /// The tags that those members may have.
        #[n(2)]
        tags: Vec<Name>,
    },
    /// Adds relays to the fleet's list, or removes them.
    #[n(14)]
    Relays {
        /// One statement for each relay.
        #[n(0)]
        entries: Vec<RelayEntry>,
    },
    /// Lets the holders of certain OIDC tokens join under an invitation.
    #[n(15)]
    Issuer(#[n(0)] Issuer),
    /// Ends the names and tags that identities have under earlier invitations.
    #[n(16)]
    Reassignment {
        /// The identities.
        #[n(0)]
        members: Vec<NodeId>,
    },
    /// Lets another key invite members within limits, and nothing else.
    #[n(17)]
    Inviter {
        /// The delegate's key.
        #[n(0)]
        key: PublicKey,
        /// A name for display.
        #[n(1)]
        name: Name,
        /// What its invitations may grant.
        #[n(2)]
        limits: InviteLimits,
    },
    /// Ends a relay's key that is not stolen. The confirmations that it has signed so far stand.
    #[n(18)]
    Retirement {
        /// The key with which the relay confirmed members.
        #[n(0)]
        key: PublicKey,
    },
}

impl Body {
    /// Returns what version 0.1 reads instead, or `None` if it knows this kind.
    fn older_form(&self, fleet: FleetId) -> Option<Self> {
        Some(match self {
            Self::Exclusion { members } => Self::Removal { members: members.clone() },
            Self::Readmission { .. }
            | Self::Closure(_)
            | Self::Snapshot(_)
            | Self::Relays { .. }
            | Self::Reassignment { .. }
            | Self::Issuer(_) => Self::Removal { members: Vec::new() },
            // The fleet's first key is never a delegate, so dismissing it has no other effect.
            Self::Retention { keep } => Self::Dismissal { key: fleet.0, keep: keep.clone() },
            Self::Confirmer { key, name, .. } => Self::Delegation { key: *key, name: name.clone() },
            // A reader that cannot apply the limits must refuse whatever the key signs.
            Self::Inviter { key, .. } | Self::Retirement { key } => {
                Self::Dismissal { key: *key, keep: Vec::new() }
            }
            _ => return None,
        })
    }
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
    #[n(6)]
    newer: Option<ByteVec>,
}

impl Content {
    /// Moves field 6 into the body. A kind that this version does not know leaves the older form.
    fn read_newer(&mut self) -> Result<(), FleetError> {
        let newer = self.newer.take().and_then(|bytes| cbor::decode(&bytes, NOTICE_BYTES_MAX).ok());
        let expected = newer.as_ref().unwrap_or(&self.body).older_form(self.fleet);
        // Old and new readers must never be told different things.
        if expected.as_ref() != newer.as_ref().map(|_| &self.body) {
            return Err(FleetError::Invalid("the notice's two forms do not agree".into()));
        }
        if let Some(newer) = newer {
            self.body = newer;
        }
        Ok(())
    }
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
        let (body, newer) = match body.older_form(fleet) {
            Some(older) => (older, Some(cbor::encode(&body).into())),
            None => (body, None),
        };
        Self::parse(&Content { fleet, name, signer, issued, body, newer }.signed_by(key))
    }

    /// Parses a notice and verifies its signature.
    ///
    /// # Errors
    /// Fails if it is malformed, exceeds a limit or has an invalid signature.
    pub fn parse(bytes: &[u8]) -> Result<Self, FleetError> {
        let (mut content, proof) = Content::open(bytes)?;
        content.read_newer()?;

        match &content.body {
            Body::Removal { members }
            | Body::Exclusion { members }
            | Body::Readmission { members }
            | Body::Reassignment { members } => {
                within("members", members.len(), REMOVAL_MEMBERS_MAX)?;
            }
            Body::Closure(closure) => closure.check()?,
            Body::Relays { entries } => RelayEntry::check_all(entries)?,
            Body::Issuer(issuer) => issuer.check()?,
            Body::Snapshot(snapshot) => snapshot.check(content.issued)?,
            Body::Confirmer { tags, .. } => within("tags", tags.len(), CONFIRMER_TAGS_MAX)?,
            Body::Inviter { limits, .. } => within("tags", limits.tags.len(), CONFIRMER_TAGS_MAX)?,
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

    /// Returns the real signing time. An extension or confirmation is issued with its original's.
    #[must_use]
    pub fn signed(&self) -> Wall {
        let reissue = self.invitation().and_then(|invitation| invitation.reissue);
        reissue.map_or(self.issued(), |reissue| reissue.at.max(self.issued()))
    }

    /// Returns the key that signed the original of an invitation. A copy names only a delegate.
    #[must_use]
    pub fn inviter(&self) -> Option<PublicKey> {
        self.invitation()?.reissue.map_or(Some(self.signer()), |reissue| reissue.delegate)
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

    pub(super) fn as_invitation(&self) -> Result<&Invitation, FleetError> {
        self.invitation()
            .ok_or_else(|| FleetError::Invalid("the notice is not an invitation".into()))
    }

    pub(super) fn snapshot(&self) -> Option<&Snapshot> {
        if let Body::Snapshot(snapshot) = self.body() { Some(snapshot) } else { None }
    }

    /// Lists whom the notice removes, readmits or reassigns, or what it revokes.
    pub(super) fn marks(&self) -> impl Iterator<Item = Subject> {
        let (members, key, mark) = match self.body() {
            Body::Removal { members } => (&members[..], None, Mark::Removed),
            Body::Exclusion { members } => (&members[..], None, Mark::Excluded),
            Body::Readmission { members } => (&members[..], None, Mark::Readmitted),
            Body::Reassignment { members } => (&members[..], None, Mark::Reassigned),
            Body::Revocation { invitation } => (&[][..], Some(&invitation.0), Mark::Revoked),
            _ => (&[][..], None, Mark::Revoked),
        };
        members.iter().map(|member| &member.0).chain(key).map(move |id| Subject::new(id, mark))
    }

    /// Returns whether the notice ends a key, and with it the notices that it does not keep.
    #[must_use]
    pub fn retires_key(&self) -> bool {
        matches!(
            self.body(),
            Body::Rotation { .. } | Body::Dismissal { .. } | Body::Retirement { .. }
        )
    }

    /// Returns whether nodes refuse the notice for its date. A rotation is ordered by its
    /// generation and cannot be signed again, so its date is never held against it.
    #[must_use]
    pub fn is_from_the_future(&self, now: Wall) -> bool {
        self.signed() > now.after(CLOCK_SKEW_MAX) && !matches!(self.body(), Body::Rotation { .. })
    }

    /// Returns whether the notice changes who may sign.
    pub(super) fn changes_authority(&self) -> bool {
        matches!(
            self.body(),
            Body::Rotation { .. }
                | Body::Dismissal { .. }
                | Body::Retirement { .. }
                | Body::Delegation { .. }
                | Body::Confirmer { .. }
                | Body::Inviter { .. }
                | Body::Retention { .. }
        )
    }

    /// Returns a sort key that puts each notice after those it depends on.
    pub(super) fn order(&self) -> (u8, u64, NoticeId) {
        let rank = match self.body() {
            Body::Rotation { generation, .. } => return (0, (*generation).into(), self.id),
            Body::Dismissal { .. } | Body::Retirement { .. } | Body::Retention { .. } => 1,
            Body::Delegation { .. } | Body::Confirmer { .. } | Body::Inviter { .. } => 2,
            Body::Snapshot(_) => 3,
            Body::Revocation { .. } => 4,
            Body::Invitation(_) => 5,
            Body::Removal { .. }
            | Body::Exclusion { .. }
            | Body::Readmission { .. }
            | Body::Reassignment { .. }
            | Body::Closure(_)
            | Body::Relays { .. }
            | Body::Issuer(_) => 6,
            Body::Policy { .. } => 7,
        };
        (rank, self.issued().0, self.id)
    }
}
