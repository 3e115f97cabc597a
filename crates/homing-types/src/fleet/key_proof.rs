//! The proof that an agent holds one of a fleet's signing keys (`spec/24-reports.md`).

use minicbor::{Decode, Encode};

use super::signed::Payload;
use super::{FleetError, FleetId};
use crate::{IdentityKey, NodeId, PublicKey, Wall};

/// A signing key's statement about who holds it. A ledger says what that key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct KeyProof {
    /// The fleet.
    #[n(1)]
    pub fleet: FleetId,
    /// The fleet key or a delegate's.
    #[n(2)]
    pub key: PublicKey,
    /// The only agent that may present the proof.
    #[n(3)]
    pub holder: NodeId,
    /// When it was signed.
    #[n(4)]
    pub signed: Wall,
}

impl Payload for KeyProof {
    const AAD: &'static [u8] = b"homing call summary reader v1";
    const BYTES_MAX: usize = 256;
}

impl KeyProof {
    /// Signs and encodes a proof for `holder`.
    #[must_use]
    pub fn sign(now: Wall, fleet: FleetId, key: &IdentityKey, holder: NodeId) -> Vec<u8> {
        Self { fleet, key: key.public(), holder, signed: now }.signed_by(key)
    }

    /// Parses a proof, and checks that it is signed, and is for this fleet and this presenter.
    ///
    /// # Errors
    /// Fails if any of that is not so.
    pub fn verify(bytes: &[u8], fleet: FleetId, presenter: NodeId) -> Result<Self, FleetError> {
        let (proof, signature) = Self::open(bytes)?;
        if proof.fleet != fleet || proof.holder != presenter {
            return Err(FleetError::Unauthorized { signer: proof.key });
        }
        signature.verify(&proof.key)?;
        Ok(proof)
    }
}
