//! A publisher's signed word on who may get its content (`spec/16-content.md`).
//!
//! It has what a holder of a copy cannot read from the fleet's policy: the publisher's own grants,
//! refusals and requirement, and the name and tags by which the policy knows it. It never expires,
//! because kept content outlives its publisher.

use std::sync::Arc;

use data_encoding::BASE64;
use homing_types::attestation::Requirement;
use homing_types::fleet::FleetId;
use homing_types::sign1::{self, Envelope};
use homing_types::{Generation, IdentityKey, Name, NodeId, PublicKey, Wall, cbor};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

const AAD: &[u8] = b"homing audience v1";
/// The terms fit into one frame of the `content` service, with a signature and a certificate.
const TERMS_BYTES_MAX: usize = 7_000;
const BYTES_MAX: usize = TERMS_BYTES_MAX + 256;

/// A verified audience.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audience {
    payload: Arc<Payload>,
    generation: Generation,
    bytes: Arc<[u8]>,
}

#[derive(Debug, PartialEq, Eq, Encode, Decode)]
struct Payload {
    #[n(0)]
    publisher: PublicKey,
    #[n(1)]
    issued: Wall,
    #[n(2)]
    terms: Terms,
}

#[derive(Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Terms {
    #[n(1)]
    pub places: Vec<Place>,
    #[n(2)]
    pub peers: Vec<Listed>,
    /// Whether a peer that is not listed is refused, whatever the policy says.
    #[n(3)]
    pub only_listed: bool,
    /// What every caller has to prove.
    #[n(4)]
    pub requirements: Vec<Requirement>,
    /// The marks of the peers whose restrictions the publisher has lost. They are refused.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub lost: Vec<u8>,
}

/// The publisher as one fleet's policy sees it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Place {
    #[n(1)]
    pub fleet: FleetId,
    /// When the invitation with these tags was issued. A later reassignment ends them.
    #[n(2)]
    pub issued: Wall,
    #[n(3)]
    pub name: Option<Name>,
    #[n(4)]
    pub tags: Vec<Name>,
    /// Whether its membership lets it offer content.
    #[n(5)]
    pub offers: bool,
}

/// A peer for which the publisher's statements matter.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Listed {
    /// See [`pseudonym`].
    #[cbor(n(1), with = "minicbor::bytes")]
    pub peer: [u8; 16],
    #[n(2)]
    pub right: Right,
    /// From when the peer is refused.
    #[n(3)]
    pub until: Option<Wall>,
    #[n(4)]
    pub requirement: Option<Requirement>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Right {
    #[n(0)]
    Refused,
    #[n(1)]
    WithinPolicy,
    /// Granted, until the two share a fleet.
    #[n(2)]
    UntilJoin,
    #[n(3)]
    Granted,
}

/// Hashes a peer's ID, so that a reader does not get a list of the publisher's peers.
pub(crate) fn pseudonym(publisher: NodeId, peer: NodeId) -> [u8; 16] {
    let digest: [u8; 32] = Sha256::digest([publisher.0, peer.0].concat()).into();
    *digest.first_chunk().expect("it has 32")
}

impl Terms {
    /// Cuts the list of peers to fit. Nobody gains by being left out.
    fn bounded(mut self) -> Self {
        while cbor::encode(&self).len() > TERMS_BYTES_MAX && !self.peers.is_empty() {
            if self.only_listed {
                self.peers.truncate(self.peers.len() * 7 / 8);
            }
            self.only_listed = true;
            self.peers.retain(|it| it.right != Right::Refused);
        }
        self
    }
}

impl Audience {
    /// Signs the terms, unless they are those of `last`.
    pub(crate) fn sign(now: Wall, key: &IdentityKey, terms: Terms, last: Option<&Self>) -> Self {
        let terms = terms.bounded();
        if let Some(last) = last.filter(|last| *last.terms() == terms) {
            return last.clone();
        }
        let issued = last.map_or(now, |last| now.max(Wall(last.payload.issued.0 + 1)));
        let payload = Payload { publisher: key.public(), issued, terms };
        let bytes = sign1::sign_with_aad(key, AAD, &cbor::encode(&payload));
        Self { payload: Arc::new(payload), generation: key.generation(), bytes: bytes.into() }
    }

    /// Checks the signature. It refuses unknown fields, since skipping a condition would weaken it.
    #[must_use]
    pub fn verify(bytes: &[u8]) -> Option<Self> {
        let envelope = Envelope::open(bytes, BYTES_MAX).ok()?;
        let payload: Payload = envelope.decode().ok()?;
        envelope.verify_with_aad(&payload.publisher, AAD).ok()?;
        (cbor::encode(&payload) == envelope.payload).then(|| Self {
            payload: Arc::new(payload),
            generation: envelope.claimed_generation(),
            bytes: bytes.into(),
        })
    }

    /// Returns the signed form.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the agent that has signed it.
    #[must_use]
    pub fn publisher(&self) -> NodeId {
        self.payload.publisher.node_id()
    }

    /// Returns whether it replaces another of the same publisher.
    #[must_use]
    pub fn outranks(&self, other: &Self) -> bool {
        (self.generation, self.payload.issued) > (other.generation, other.payload.issued)
    }

    pub(crate) fn terms(&self) -> &Terms {
        &self.payload.terms
    }
}

impl serde::Serialize for Audience {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&BASE64.encode(&self.bytes))
    }
}

impl<'de> serde::Deserialize<'de> for Audience {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let bytes = BASE64.decode(String::deserialize(d)?.as_bytes()).unwrap_or_default();
        Self::verify(&bytes).ok_or_else(|| serde::de::Error::custom("the audience is invalid"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed(refused: u16, last: Option<&Audience>) -> Audience {
        let listed = |n: u16| Listed {
            peer: u128::from(n).to_be_bytes(),
            right: if n == 0 { Right::Granted } else { Right::Refused },
            until: None,
            requirement: (n == 0).then(|| "tdx,mrtd=01".parse().unwrap()),
        };
        let peers = (0..=refused).map(listed).collect();
        let terms = Terms { peers, ..Terms::default() };
        Audience::sign(Wall(1), &IdentityKey::from_seed([1; 32]), terms, last)
    }

    #[test]
    fn only_a_change_is_signed_and_it_outranks_the_last() {
        let first = signed(1, None);
        assert_eq!(signed(1, Some(&first)), first);
        assert!(signed(2, Some(&first)).outranks(&first));
    }

    #[test]
    fn a_list_that_is_too_long_admits_only_those_that_fit() {
        for (refused, expected) in [(300, (301, false)), (2_000, (1, true))] {
            let audience = Audience::verify(signed(refused, None).bytes()).unwrap();
            assert_eq!((audience.terms().peers.len(), audience.terms().only_listed), expected);
        }
    }

    #[test]
    fn a_changed_byte_is_refused() {
        let good = signed(1, None).bytes().to_vec();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert_eq!(Audience::verify(&bad), None, "{at}");
        }
    }
}
