//! Signed owner proofs and heartbeats, specified in `spec/10-registry.md`.
//!
//! ```text
//! owner proof  COSE_Sign1 by the owner,  AAD "homing owner proof v1":
//!              { 1 owner key bstr32 | 2 agent node ID bstr32 | 3 agent's name? | 4 issued ms | 5 expires ms }
//! heartbeat    COSE_Sign1 by the agent,  AAD "homing heartbeat v1":
//!              { 1 agent key bstr32 | 2 issued ms }
//! ```
//! A proof identifies its agent, so no other agent can reuse it. It is embedded in the agent's
//! card, whose digest is in the agent's record, so both parties have signed.

use homing_types::cbor::{self, CborError};
use homing_types::sign1::{self, Domain, Envelope};
use homing_types::{Generation, IdentityKey, Name, NodeId, Now, PublicKey, Wall};
use minicbor::{Decode, Encode};

use crate::limits::{
    HEARTBEAT_BYTES_MAX, HEARTBEAT_SKEW, OWNER_PROOF_BYTES_MAX, OWNER_PROOF_LIFETIME_MAX,
};

/// An owner's statement that an agent belongs to them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OwnerProof {
    /// The owner's public key.
    #[n(1)]
    pub owner: PublicKey,
    /// The agent's node ID.
    #[n(2)]
    pub agent: NodeId,
    /// The agent's name, which must match the record's name if both are present.
    #[n(3)]
    pub name: Option<Name>,
    /// When it was signed, by the owner's clock.
    #[n(4)]
    pub issued: Wall,
    /// The expiry time, at most [`OWNER_PROOF_LIFETIME_MAX`] after `issued`.
    #[n(5)]
    pub expires: Wall,
}

impl OwnerProof {
    /// Signs the proof.
    ///
    /// # Errors
    /// [`ProofError::Key`] when `key` is not the owner's; [`ProofError::Lifetime`].
    pub fn sign(&self, key: &IdentityKey) -> Result<Vec<u8>, ProofError> {
        if key.public() != self.owner {
            return Err(ProofError::Key);
        }
        self.check_lifetime()?;
        Ok(sign1::sign(key, Domain::OwnerProof, &cbor::encode(self)))
    }

    /// Decodes a proof and checks its signature, agent and lifetime.
    ///
    /// # Errors
    /// [`ProofError`] identifies the failed check.
    pub fn verify(bytes: &[u8], agent: &NodeId, now: Now) -> Result<Self, ProofError> {
        let envelope = Envelope::open(bytes, OWNER_PROOF_BYTES_MAX)?;
        let proof: Self = envelope.decode()?;
        if envelope.verify(&proof.owner, Domain::OwnerProof).is_err() {
            return Err(ProofError::Signature { key: proof.owner });
        }
        if proof.agent != *agent {
            return Err(ProofError::OtherAgent { named: proof.agent, shown_by: *agent });
        }
        proof.check_lifetime()?;
        if proof.expires <= now.wall {
            return Err(ProofError::Expired { expires: proof.expires, now: now.wall });
        }
        if proof.issued > now.wall.after(homing_types::limits::CLOCK_SKEW_MAX) {
            return Err(ProofError::Clock { issued: proof.issued, now: now.wall });
        }
        Ok(proof)
    }

    fn check_lifetime(&self) -> Result<(), ProofError> {
        let life = self.expires.since(self.issued);
        if self.expires <= self.issued || life > OWNER_PROOF_LIFETIME_MAX {
            return Err(ProofError::Lifetime { issued: self.issued, expires: self.expires });
        }
        Ok(())
    }
}

/// An agent's signed liveness signal.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Heartbeat {
    /// The agent's public key.
    #[n(1)]
    pub agent: PublicKey,
    /// The signing time, which must increase and be within [`HEARTBEAT_SKEW`] of the registry's.
    #[n(2)]
    pub issued: Wall,
}

impl Heartbeat {
    /// Signs a heartbeat with `key`, dated `issued`.
    #[must_use]
    pub fn sign(key: &IdentityKey, issued: Wall) -> Vec<u8> {
        let heartbeat = Self { agent: key.public(), issued };
        sign1::sign(key, Domain::Heartbeat, &cbor::encode(&heartbeat))
    }

    /// Decodes a heartbeat and checks its signature and age.
    ///
    /// # Errors
    /// [`ProofError`] identifies the failed check.
    pub fn verify(bytes: &[u8], now: Now) -> Result<Self, ProofError> {
        let heartbeat = Self::verify_past(bytes, now)?;
        if now.wall.since(heartbeat.issued) > HEARTBEAT_SKEW {
            return Err(ProofError::Clock { issued: heartbeat.issued, now: now.wall });
        }
        Ok(heartbeat)
    }

    /// Works like [`Heartbeat::verify`], but accepts any age.
    pub(crate) fn verify_past(bytes: &[u8], now: Now) -> Result<Self, ProofError> {
        let envelope = Envelope::open(bytes, HEARTBEAT_BYTES_MAX)?;
        let heartbeat: Self = envelope.decode()?;
        if envelope.verify(&heartbeat.agent, Domain::Heartbeat).is_err() {
            return Err(ProofError::Signature { key: heartbeat.agent });
        }
        if heartbeat.issued.since(now.wall) > HEARTBEAT_SKEW {
            return Err(ProofError::Clock { issued: heartbeat.issued, now: now.wall });
        }
        Ok(heartbeat)
    }
}

/// Returns the generation of the key that signed a proof or heartbeat, which the caller has verified.
pub(crate) fn generation_of(verified: &[u8]) -> Generation {
    Envelope::open(verified, verified.len()).map_or(Generation::ROOT, |it| it.claimed_generation())
}

/// The reason a proof or heartbeat was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The object is too long, is not deterministic CBOR or has the wrong type.
    #[error("malformed signed object: {0}")]
    Encoding(#[from] CborError),
    /// The signature is invalid.
    #[error("the signature does not match key {key}")]
    Signature {
        /// The key in the object.
        key: PublicKey,
    },
    /// The signing key is not the owner's key.
    #[error("the proof contains a different owner key")]
    Key,
    /// The proof was issued for a different agent.
    #[error("the proof is for {named} but was presented by {shown_by}")]
    OtherAgent {
        /// The agent in the proof.
        named: NodeId,
        /// The agent that presented it.
        shown_by: NodeId,
    },
    /// The lifetime is not positive or is too long.
    #[error("invalid proof lifetime from {issued} to {expires}; the maximum is 366 days")]
    Lifetime {
        /// The issue time.
        issued: Wall,
        /// The expiry time.
        expires: Wall,
    },
    /// The proof has expired.
    #[error("the proof expired at {expires} (current time: {now})")]
    Expired {
        /// The expiry time.
        expires: Wall,
        /// The reader's clock.
        now: Wall,
    },
    /// The issue time is too far from the local clock.
    #[error("issued at {issued}, but the local time is {now}; it was replayed or a clock is wrong")]
    Clock {
        /// The signer's clock.
        issued: Wall,
        /// The reader's clock.
        now: Wall,
    },
}

#[cfg(test)]
#[path = "proof/tests.rs"]
mod tests;
