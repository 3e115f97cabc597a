//! Verifies a `Hello`, which ties a link's endpoint to an identity.
//!
//! The record names the identity's instance key, and the transport has authenticated the link's
//! endpoint key. Either they are equal, or an [`EndpointProof`] signed by the identity connects
//! them.

use homing_types::sign1::{self, Domain, Envelope};
use homing_types::{
    IdentityKey, InstanceId, NodeId, Now, Record, RecordError, UnverifiedRecord, cbor,
};

use crate::limits::SOFTWARE_CHARS_MAX;
use crate::message::{ByeReason, EndpointProof, Hello, MESH_VERSION};

/// Header, two keys and a signature: an honest proof has 153 bytes.
pub(crate) const PROOF_BYTES_MAX: usize = 256;

/// Signs a proof that `endpoint` belongs to `instance`.
pub(crate) fn sign_proof(key: &IdentityKey, instance: InstanceId, endpoint: InstanceId) -> Vec<u8> {
    let payload = cbor::encode(&EndpointProof { instance, endpoint });
    sign1::sign(key, Domain::EndpointProof, &payload)
}

/// Returns whether `endpoint` is the record's instance, or is bound to it by the record's key.
pub(crate) fn binds(record: &Record, endpoint: InstanceId, proof: Option<&[u8]>) -> bool {
    let Some(bytes) = proof else { return endpoint == record.instance };
    let Ok(envelope) = Envelope::open(bytes, PROOF_BYTES_MAX) else { return false };
    // A stolen key must not add an endpoint to the instance of its successor.
    envelope.decode() == Ok(EndpointProof { instance: record.instance, endpoint })
        && (envelope.verify(&record.public_key, Domain::EndpointProof))
            .is_ok_and(|certificate| certificate.as_ref() == record.certificate())
}

/// The reason a `Hello` is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("it speaks version {version} of the protocol, not {MESH_VERSION}")]
    Version { peer: NodeId, version: u32 },
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the record does not match this link's endpoint")]
    Endpoint,
}

impl HelloError {
    /// Returns the reason to send to the peer.
    pub(crate) fn bye(&self) -> ByeReason {
        match self {
            HelloError::Version { .. } => ByeReason::Version,
            HelloError::Record(RecordError::FromTheFuture { .. }) => ByeReason::ClockSkew,
            HelloError::Record(_) | HelloError::Endpoint => ByeReason::RecordRefused,
        }
    }

    /// Returns whether an honest peer could not have sent it.
    pub(crate) fn is_misbehaviour(&self) -> bool {
        match self {
            HelloError::Version { .. } => false,
            HelloError::Record(e) => {
                !matches!(e, RecordError::Expired { .. } | RecordError::FromTheFuture { .. })
            }
            HelloError::Endpoint => true,
        }
    }
}

/// Performs the stateless checks on a `Hello`. The caller checks that the record is the newest.
/// `valid` returns an identity's known record, whose signature needs no second check.
pub(crate) fn verify<'a>(
    now: Now,
    hello: &Hello,
    remote: InstanceId,
    valid: impl FnOnce(NodeId) -> Option<&'a Record>,
) -> Result<Record, HelloError> {
    let unverified = UnverifiedRecord::parse(&hello.record)?;
    let record = match valid(unverified.claimed_node_id()) {
        Some(known) if known.bytes() == hello.record => known.clone(),
        _ => unverified.verify(now)?,
    };
    let proof = hello.proof.as_deref();
    if record.is_retirement() || !binds(&record, remote, proof) {
        return Err(HelloError::Endpoint);
    }

    // This comes last, so that nobody can have another agent reported as outdated.
    if hello.version != MESH_VERSION {
        return Err(HelloError::Version { peer: record.node_id(), version: hello.version });
    }
    Ok(record)
}

/// Sanitises and truncates a peer's software version for display.
pub(crate) fn software(reported: &str) -> String {
    reported.chars().filter(|c| !c.is_control()).take(SOFTWARE_CHARS_MAX).collect()
}
