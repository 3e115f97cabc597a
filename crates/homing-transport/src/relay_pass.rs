//! The bearer token that proves a client's identity to a relay with an allow-list.
//!
//! The format is `<64 hex: identity public key>.<base64url: COSE_Sign1>`, signed over
//! `EndpointProof {1 instance, 2 endpoint}` with the domain "homing endpoint proof v1". It needs no
//! expiry, because it is useless without the endpoint key, which exists only in memory. It reveals
//! the client's identity, so it is sent only to configured relays.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE64URL_NOPAD;
use homing_core::message::EndpointProof;
use homing_types::sign1::{Domain, Envelope};
use homing_types::{Generation, InstanceId, NodeId, PublicKey};

/// The maximum length of an encoded pass.
pub const PASS_CHARS_MAX: usize = 640;
const PROOF_BYTES_MAX: usize = 256;

/// An identity's statement that an endpoint is its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayPass {
    /// The identity's public key.
    pub key: PublicKey,
    /// COSE_Sign1 over [`EndpointProof`].
    pub proof: Vec<u8>,
}

impl RelayPass {
    /// Verifies the pass for `endpoint` and returns its holder.
    ///
    /// # Errors
    /// See [`PassError`].
    pub fn holder(&self, endpoint: InstanceId) -> Result<NodeId, PassError> {
        self.signer(endpoint).map(|(holder, _)| holder)
    }

    /// Works like [`RelayPass::holder`], and also returns the generation of the key that signed.
    pub fn signer(&self, endpoint: InstanceId) -> Result<(NodeId, Generation), PassError> {
        let envelope =
            Envelope::open(&self.proof, PROOF_BYTES_MAX).map_err(|_| PassError::Malformed)?;
        let certificate =
            envelope.verify(&self.key, Domain::EndpointProof).map_err(|_| PassError::Signature)?;
        let proof: EndpointProof = envelope.decode().map_err(|_| PassError::Malformed)?;
        if proof.endpoint != endpoint {
            return Err(PassError::Endpoint);
        }
        Ok((self.key.node_id(), Generation::of(certificate.as_ref())))
    }
}

impl fmt::Display for RelayPass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.key, BASE64URL_NOPAD.encode(&self.proof))
    }
}

impl FromStr for RelayPass {
    type Err = PassError;

    fn from_str(text: &str) -> Result<Self, PassError> {
        if text.len() > PASS_CHARS_MAX {
            return Err(PassError::Malformed);
        }
        let (key, proof) = text.split_once('.').ok_or(PassError::Malformed)?;
        let key = key.parse().map_err(|_| PassError::Malformed)?;
        let proof = BASE64URL_NOPAD.decode(proof.as_bytes()).map_err(|_| PassError::Malformed)?;
        Ok(Self { key, proof })
    }
}

/// The reason a pass was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PassError {
    /// The pass cannot be parsed.
    #[error("the pass is malformed")]
    Malformed,
    /// The signature does not match the key.
    #[error("the pass is not signed by the identity it claims")]
    Signature,
    /// The pass was issued for another endpoint.
    #[error("the pass belongs to another endpoint")]
    Endpoint,
}

#[cfg(test)]
mod tests {
    use homing_types::{IdentityKey, sign1};

    use super::*;

    fn pass(key: &IdentityKey, endpoint: InstanceId) -> RelayPass {
        let proof = EndpointProof { instance: InstanceId([1; 32]), endpoint };
        let proof = sign1::sign(key, Domain::EndpointProof, &homing_types::cbor::encode(&proof));
        RelayPass { key: key.public(), proof }
    }

    #[test]
    fn a_pass_speaks_for_one_endpoint_of_one_identity() {
        let key = IdentityKey::from_seed([3; 32]);
        let pass = pass(&key, InstanceId([2; 32]));
        assert_eq!(pass.to_string().parse(), Ok(pass.clone()));
        assert!(pass.to_string().len() < PASS_CHARS_MAX);
        assert_eq!(pass.holder(InstanceId([2; 32])), Ok(key.node_id()));
        assert_eq!(pass.holder(InstanceId([9; 32])), Err(PassError::Endpoint));
        let stolen = RelayPass { key: IdentityKey::from_seed([4; 32]).public(), ..pass };
        assert_eq!(stolen.holder(InstanceId([2; 32])), Err(PassError::Signature));
    }

    #[test]
    fn perturbed_passes_never_panic() {
        let text = pass(&IdentityKey::from_seed([3; 32]), InstanceId([2; 32])).to_string();
        for at in 0..text.len() {
            let bad = format!("{}x{}", &text[..at], &text[at + 1..]);
            if let Ok(pass) = bad.parse::<RelayPass>() {
                pass.holder(InstanceId([2; 32])).ok();
            }
        }
    }
}
