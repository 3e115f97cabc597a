//! The messages between workloads, relays and signers, and the encryption that hides a token from
//! everyone but one signing key.

use ed25519_dalek::{SigningKey, VerifyingKey};
use homing_os::random::random_seed;
use homing_transport::{OwnRelay, relay_node};
use homing_types::fleet::FleetId;
use homing_types::{IdentityKey, PublicKey, RelayRef, Wall, cbor, sign1};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use zeroize::Zeroizing;

use super::limits::{
    APPLICATION_BYTES_MAX, BATCH_MAX, DECISION_BYTES_MAX, REPLY_BYTES_MAX, REQUEST_BYTES_MAX,
};

/// The path at which a relay takes a [`Request`].
pub const PATH: &str = "/.well-known/homing/join";
const POLL_AAD: &[u8] = b"homing join poll v1";
const CANDIDATE_AAD: &[u8] = b"homing join application v1";
const SALT: &[u8] = b"homing join channel v1";
const APPLICATION: &[u8] = b"application";
const DECISION: &[u8] = b"decision";

/// What a workload or a signer asks of a relay.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    /// Asks which of a fleet's signers are there.
    #[n(1)]
    Signers(#[n(0)] FleetId),
    /// Passes a sealed application to the signer with this key, and waits for its decision.
    #[n(2)]
    Apply(#[n(0)] FleetId, #[n(1)] PublicKey, #[n(2)] ByteVec),
    /// Proves a signing key, delivers its decisions and waits for applications.
    #[n(3)]
    Poll(#[n(0)] ByteVec, #[n(1)] Vec<Parcel>),
}

/// A relay's answer.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Reply {
    /// The signers' keys, and the notices that determine who may sign.
    #[n(1)]
    Signers(#[n(0)] Vec<PublicKey>, #[n(1)] Vec<ByteVec>),
    /// A sealed decision.
    #[n(2)]
    Decision(#[n(0)] ByteVec),
    /// Sealed applications.
    #[n(3)]
    Applications(#[n(0)] Vec<Parcel>),
    /// Why the relay cannot serve the request now.
    #[n(4)]
    Unavailable(#[n(0)] String),
}

/// A sealed application or decision.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Parcel {
    /// The relay's random number for the application.
    #[n(0)]
    pub id: ByteArray<16>,
    /// The encrypted contents.
    #[n(1)]
    pub sealed: ByteVec,
}

impl Request {
    /// Decodes a request, unless it is malformed or exceeds a limit.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, REQUEST_BYTES_MAX).ok().filter(|request| match request {
            Self::Signers(_) => true,
            Self::Apply(.., sealed) => sealed.len() <= APPLICATION_BYTES_MAX,
            Self::Poll(_, decisions) => is_batch(decisions, DECISION_BYTES_MAX),
        })
    }

    /// Sends the request to a relay, which may be this node's `own`. Errors are messages for the user.
    pub(super) async fn send(
        &self,
        relay: &RelayRef,
        own: Option<OwnRelay>,
        timeout: std::time::Duration,
    ) -> Result<Reply, String> {
        let posted = relay_node::post(relay, own, PATH, cbor::encode(self), REPLY_BYTES_MAX);
        let posted = tokio::time::timeout(timeout, posted).await;
        let (status, body) = posted.map_err(|_| "it did not answer in time")??;
        match (status.as_u16(), Reply::parse(&body)) {
            (200, Some(Reply::Unavailable(reason))) => Err(format!("{reason:.300}")),
            (200, Some(reply)) => Ok(reply),
            (200, None) => Err("its response is malformed".to_owned()),
            (404, _) => {
                Err(format!("it needs a newer version, or a proxy does not pass on {PATH}"))
            }
            _ => Err(format!("it returned HTTP {status}")),
        }
    }
}

impl Reply {
    /// Decodes a reply, unless it is malformed or exceeds a limit.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, REPLY_BYTES_MAX).ok().filter(|reply| match reply {
            Self::Applications(batch) => is_batch(batch, APPLICATION_BYTES_MAX),
            _ => true,
        })
    }
}

fn is_batch(parcels: &[Parcel], bytes_max: usize) -> bool {
    parcels.len() <= BATCH_MAX && parcels.iter().all(|parcel| parcel.sealed.len() <= bytes_max)
}

/// A signer's statement that it takes applications.
#[derive(Encode, Decode)]
#[cbor(map)]
pub struct Poll {
    /// The fleet for which the signer takes applications.
    #[n(1)]
    pub fleet: FleetId,
    /// The key that signed the statement.
    #[n(2)]
    pub key: PublicKey,
    /// When the statement was made, by the signer's clock.
    #[n(3)]
    pub signed: Wall,
}

impl Poll {
    pub(super) fn sign(now: Wall, fleet: FleetId, key: &IdentityKey) -> ByteVec {
        let poll = Self { fleet, key: key.public(), signed: now };
        sign1::sign_with_aad(key, POLL_AAD, &cbor::encode(&poll)).into()
    }

    /// Verifies the signature, but not the key's authority.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (payload, signature) = sign1::parse(bytes, REQUEST_BYTES_MAX).ok()?;
        let poll: Self = cbor::decode(payload, REQUEST_BYTES_MAX).ok()?;
        sign1::verify_with_aad(&poll.key, POLL_AAD, payload, &signature).then_some(poll)
    }
}

/// The content of an application, which its member signs.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(super) struct Candidate {
    #[n(1)]
    pub(super) invitation: PublicKey,
    #[n(2)]
    pub(super) member: PublicKey,
    #[n(3)]
    pub(super) token: String,
    #[n(4)]
    pub(super) ephemeral: bool,
}

/// A signer's answer to an application.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
pub enum Decision {
    /// The confirmation, further notices, and the fleet's relays.
    #[n(1)]
    Admitted(#[n(0)] ByteVec, #[n(1)] Vec<ByteVec>, #[n(2)] Vec<RelayRef>),
    /// No signer will accept this token.
    #[n(2)]
    Refused(#[n(0)] String),
    /// The token has admitted another identity.
    #[n(3)]
    Used,
    /// This signer cannot decide now.
    #[n(4)]
    Undecided(#[n(0)] String),
}

/// The keys that one workload shares with one signer for one application.
pub(super) struct Channel {
    application: LessSafeKey,
    decision: LessSafeKey,
}

impl Channel {
    /// Seals an application for `signer`, with a key that is used `once`.
    pub(super) fn apply(
        once: &IdentityKey,
        signer: &PublicKey,
        identity: &IdentityKey,
        candidate: &Candidate,
    ) -> Option<(Self, ByteVec)> {
        let channel = Self::agree(once, signer, [&once.public(), signer])?;
        let signed = sign1::sign_with_aad(identity, CANDIDATE_AAD, &cbor::encode(candidate));
        let sealed = seal(&channel.application, [0; NONCE_LEN], signed);
        Some((channel, [&once.public().0[..], &sealed].concat().into()))
    }

    /// Opens an application, and verifies its member's signature.
    pub(super) fn accept(signer: &IdentityKey, bytes: &[u8]) -> Option<(Self, Candidate)> {
        let (once, sealed) = bytes.split_first_chunk()?;
        let once = PublicKey(*once);
        let channel = Self::agree(signer, &once, [&once, &signer.public()])?;
        let signed = open(&channel.application, sealed)?;
        let envelope = sign1::Envelope::open(&signed, APPLICATION_BYTES_MAX).ok()?;
        let candidate: Candidate = envelope.decode().ok()?;
        envelope.verify_with_aad(&candidate.member, CANDIDATE_AAD).ok()?;
        Some((channel, candidate))
    }

    pub(super) fn seal_decision(&self, decision: &Decision) -> ByteVec {
        // A relay can repeat an application, and so get several decisions under one key.
        let nonce = *random_seed().first_chunk().expect("a seed is longer than a nonce");
        seal(&self.decision, nonce, cbor::encode(decision)).into()
    }

    pub(super) fn open_decision(&self, bytes: &[u8]) -> Option<Decision> {
        cbor::decode(&open(&self.decision, bytes)?, DECISION_BYTES_MAX).ok()
    }

    /// Runs X25519 on the Montgomery forms of two Ed25519 keys, neither of which is an agent's.
    fn agree(own: &IdentityKey, other: &PublicKey, ends: [&PublicKey; 2]) -> Option<Self> {
        let other = VerifyingKey::from_bytes(&other.0).ok().filter(|key| !key.is_weak())?;
        let scalar = SigningKey::from_bytes(&own.to_secret_seed()).to_scalar_bytes();
        let shared = Zeroizing::new(other.to_montgomery().mul_clamped(scalar).to_bytes());
        let secret = Salt::new(HKDF_SHA256, SALT).extract(&shared[..]);
        let key = |purpose: &[u8]| {
            let info = [&ends[0].0[..], &ends[1].0[..], purpose];
            Some(LessSafeKey::new(secret.expand(&info, &CHACHA20_POLY1305).ok()?.into()))
        };
        Some(Self { application: key(APPLICATION)?, decision: key(DECISION)? })
    }
}

fn seal(key: &LessSafeKey, nonce: [u8; NONCE_LEN], mut bytes: Vec<u8>) -> Vec<u8> {
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
        .expect("the message is short");
    [&nonce[..], &bytes].concat()
}

fn open(key: &LessSafeKey, bytes: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, sealed) = bytes.split_first_chunk()?;
    let mut bytes = Zeroizing::new(sealed.to_vec());
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let len = key.open_in_place(nonce, Aad::empty(), &mut bytes[..]).ok()?.len();
    bytes.truncate(len);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use serde_json::Value;

    use super::*;

    fn key(n: u8) -> IdentityKey {
        IdentityKey::from_seed([n; 32])
    }

    fn apply(identity: u8) -> (Channel, ByteVec) {
        let (invitation, member) = (key(3).public(), key(4).public());
        let candidate = Candidate { invitation, member, token: "a.b.c".into(), ephemeral: true };
        Channel::apply(&key(5), &key(1).public(), &key(identity), &candidate).unwrap()
    }

    #[test]
    fn messages_match_their_vectors() {
        let file = include_str!("../../../../spec/vectors/fleet-join.json");
        let file: Value = serde_json::from_str(file).unwrap();
        let bytes =
            |name: &str| HEXLOWER.decode(file["valid"][0][name].as_str().unwrap().as_bytes());
        let (fleet, (channel, sealed)) = (FleetId(key(1).public()), apply(4));
        let request = Request::Apply(fleet, fleet.0, sealed);
        assert_eq!(Request::parse(&bytes("apply").unwrap()), Some(request));
        let Some(Reply::Decision(used)) = Reply::parse(&bytes("used").unwrap()) else { panic!() };
        assert_eq!(channel.open_decision(&used), Some(Decision::Used));
        let poll = Poll::sign(Wall(file["now"].as_u64().unwrap()), fleet, &key(1));
        let parcel = Parcel { id: [7; 16].into(), sealed: used };
        assert_eq!(
            Request::parse(&bytes("poll").unwrap()),
            Some(Request::Poll(poll, vec![parcel]))
        );
    }

    #[test]
    fn a_working_key_applies_for_its_root_with_the_largest_token() {
        let root = homing_types::RootKey::from_seed([4; 32]);
        let theft = homing_types::root::Predecessor { stolen: true, ..Default::default() };
        let working = root.issue(Wall(1 << 41), [6; 32], theft).unwrap();
        for (member, is_accepted) in [(root.public(), true), (working.signing_key(), false)] {
            let token = "a".repeat(super::super::limits::TOKEN_BYTES_MAX);
            let candidate =
                Candidate { invitation: key(3).public(), member, token, ephemeral: true };
            let (_, sealed) =
                Channel::apply(&key(5), &key(1).public(), &working, &candidate).unwrap();
            assert!(sealed.len() <= APPLICATION_BYTES_MAX);
            assert_eq!(Channel::accept(&key(1), &sealed).is_some(), is_accepted);
        }
    }

    #[test]
    fn only_its_signer_opens_an_application_and_only_as_its_member_signed_it() {
        let (_, sealed) = apply(4);
        assert_eq!(Channel::accept(&key(1), &sealed).unwrap().1.token, "a.b.c");
        assert!(Channel::accept(&key(2), &sealed).is_none());
        assert!(Channel::accept(&key(1), &apply(9).1).is_none());
        for at in (0..sealed.len()).step_by(7) {
            let mut damaged = sealed.to_vec();
            damaged[at] ^= 1;
            assert!(Channel::accept(&key(1), &damaged).is_none());
            assert!(Channel::accept(&key(1), &sealed[..at]).is_none());
        }
    }
}
