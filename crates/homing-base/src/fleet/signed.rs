//! The COSE_Sign1 envelopes of the fleet formats.

use minicbor::{Decode, Encode};

use super::FleetError;
use crate::{IdentityKey, PublicKey, Signature, cbor, sign1};

/// A payload with its own signature domain.
pub(super) trait Payload: Encode<()> + for<'b> Decode<'b, ()> {
    const AAD: &'static [u8];
    const BYTES_MAX: usize;

    fn signed_by(&self, key: &IdentityKey) -> Vec<u8> {
        sign1::sign_with_aad(key, Self::AAD, &cbor::encode(self))
    }

    /// Decodes an envelope without verifying it.
    fn open(bytes: &[u8]) -> Result<(Self, Proof), FleetError> {
        let (payload, signature) = sign1::parse(bytes, Self::BYTES_MAX)?;
        let proof = Proof { message: sign1::to_be_signed(Self::AAD, payload), signature };
        Ok((cbor::decode(payload, Self::BYTES_MAX)?, proof))
    }
}

/// A signature and the bytes that it covers.
#[must_use]
pub(super) struct Proof {
    message: Vec<u8>,
    signature: Signature,
}

impl Proof {
    pub(super) fn verify(&self, key: &PublicKey) -> Result<(), FleetError> {
        key.verifies(&self.message, &self.signature).then_some(()).ok_or(FleetError::Signature)
    }
}
