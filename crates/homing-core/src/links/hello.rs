//! Verifies a `Hello`, which ties a link's endpoint to an identity.
//!
//! The record names the identity's instance key, and the transport has authenticated the link's
//! endpoint key. Either they are equal, or an [`EndpointProof`] signed by the identity connects
//! them.

use homing_base::sign1::{self, Domain};
use homing_base::{
    IdentityKey, InstanceId, Now, PublicKey, Record, RecordError, UnverifiedRecord, cbor,
};

use crate::limits::SOFTWARE_CHARS_MAX;
use crate::message::{ByeReason, EndpointProof, Hello, MESH_VERSION};

/// Header, two keys and a signature: an honest proof has 153 bytes.
const PROOF_BYTES_MAX: usize = 256;

/// Signs a proof that `endpoint` belongs to `instance`.
pub(crate) fn sign_proof(key: &IdentityKey, instance: InstanceId, endpoint: InstanceId) -> Vec<u8> {
    let payload = cbor::encode(&EndpointProof { instance, endpoint });
    sign1::sign(key, Domain::EndpointProof, &payload)
}

/// Returns whether `endpoint` is `instance` itself or is bound to it by a proof from `key`.
pub(crate) fn binds(
    key: &PublicKey,
    instance: InstanceId,
    endpoint: InstanceId,
    proof: Option<&[u8]>,
) -> bool {
    let Some(bytes) = proof else { return endpoint == instance };
    let Ok((payload, signature)) = sign1::parse(bytes, PROOF_BYTES_MAX) else { return false };
    let Ok(claim) = cbor::decode::<EndpointProof>(payload, PROOF_BYTES_MAX) else { return false };
    claim == EndpointProof { instance, endpoint }
        && sign1::verify(key, Domain::EndpointProof, payload, &signature)
}

/// The reason a `Hello` is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("version {0} is not supported")]
    Version(u32),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the record does not match this link's endpoint")]
    Endpoint,
}

impl HelloError {
    /// Returns the reason to send to the peer.
    pub(crate) fn bye(&self) -> ByeReason {
        match self {
            HelloError::Version(_) => ByeReason::Version,
            HelloError::Record(RecordError::FromTheFuture { .. }) => ByeReason::ClockSkew,
            HelloError::Record(_) | HelloError::Endpoint => ByeReason::RecordRefused,
        }
    }

    /// Returns whether an honest peer could not have sent it.
    pub(crate) fn is_misbehaviour(&self) -> bool {
        match self {
            HelloError::Version(_) => false,
            HelloError::Record(e) => {
                !matches!(e, RecordError::Expired { .. } | RecordError::FromTheFuture { .. })
            }
            HelloError::Endpoint => true,
        }
    }
}

/// Performs the stateless checks on a `Hello`. The caller checks that the record is the newest.
pub(crate) fn verify(now: Now, hello: &Hello, remote: InstanceId) -> Result<Record, HelloError> {
    // Later versions remain compatible; version zero does not exist.
    if hello.version < MESH_VERSION {
        return Err(HelloError::Version(hello.version));
    }
    let record = UnverifiedRecord::parse(&hello.record)?.verify(now)?;
    let proof = hello.proof.as_deref();
    if !binds(&record.public_key, record.instance, remote, proof) {
        return Err(HelloError::Endpoint);
    }
    Ok(record)
}
/// Sanitises and truncates a peer's software version for display.
pub(crate) fn software(reported: &str) -> String {
    reported.chars().filter(|c| !c.is_control()).take(SOFTWARE_CHARS_MAX).collect()
}
