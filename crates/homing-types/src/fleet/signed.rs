//! The COSE_Sign1 envelopes of the fleet formats.

use minicbor::{Decode, Encode};

use super::FleetError;
use crate::sign1::{self, Envelope};
use crate::{Certificate, IdentityKey, PublicKey, cbor};

/// A payload with its own signature domain.
pub(super) trait Payload: Encode<()> + for<'b> Decode<'b, ()> {
    const AAD: &'static [u8];
    const BYTES_MAX: usize;

    fn signed_by(&self, key: &IdentityKey) -> Vec<u8> {
        sign1::sign_with_aad(key, Self::AAD, &cbor::encode(self))
    }

    /// Decodes an envelope without verifying it.
    fn open(bytes: &[u8]) -> Result<(Self, Proof<'_>), FleetError> {
        let envelope = Envelope::open(bytes, Self::BYTES_MAX)?;
        Ok((envelope.decode()?, Proof { envelope, aad: Self::AAD }))
    }
}

/// A signature and the bytes that it covers.
#[must_use]
pub(super) struct Proof<'a> {
    envelope: Envelope<'a>,
    aad: &'static [u8],
}

impl Proof<'_> {
    /// Verifies the signature of a fleet's or an invitation's key, which has no working keys.
    pub(super) fn verify(&self, key: &PublicKey) -> Result<(), FleetError> {
        self.verify_agent(key)?.is_none().then_some(()).ok_or(FleetError::Signature)
    }

    /// Verifies the signature of an agent, and returns the certificate of its working key.
    pub(super) fn verify_agent(&self, root: &PublicKey) -> Result<Option<Certificate>, FleetError> {
        self.envelope.verify_with_aad(root, self.aad).map_err(|_| FleetError::Signature)
    }
}
