//! Closes an invitation to new members.
//!
//! A token holder can put any past date in its membership, so a closure lists the members that stay.

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::snapshot::PREFIX_BYTES;
use super::{FleetError, Invitation};
use crate::{NodeId, PublicKey, Wall};

/// The members that may go on using an invitation. Several closures of one invitation add up.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Closure {
    /// The invitation's key.
    #[n(1)]
    pub invitation: PublicKey,
    /// The invitation's expiry, after which the closure can be forgotten.
    #[n(2)]
    pub(super) expires: Wall,
    #[n(3)]
    members: ByteVec,
}

impl Closure {
    /// Packs members that are sorted.
    pub(super) fn new(invitation: &Invitation, members: &[NodeId]) -> Self {
        let members: Vec<u8> =
            members.iter().flat_map(|id| &id.0[..PREFIX_BYTES]).copied().collect();
        Self { invitation: invitation.key, expires: invitation.expires, members: members.into() }
    }

    pub(super) fn check(&self) -> Result<(), FleetError> {
        match self.members.as_chunks::<PREFIX_BYTES>() {
            (members, []) if members.is_sorted() => Ok(()),
            _ => Err(FleetError::Invalid("the closure is malformed".into())),
        }
    }

    pub(super) fn keeps(&self, member: NodeId) -> bool {
        let (members, _) = self.members.as_chunks::<PREFIX_BYTES>();
        members.binary_search_by(|prefix| prefix[..].cmp(&member.0[..PREFIX_BYTES])).is_ok()
    }
}
