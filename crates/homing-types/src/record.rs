//! Agent records: signed statements of an agent's current location and metadata.
//!
//! ```text
//! COSE_Sign1, external AAD "homing agent record v1", payload = map {
//!   1 public key bstr32 | 2 instance bstr32 | 3 sequence | 4 issued ms | 5 expires ms | 6 name?
//!   7 relays [{1 url, 2 pin?, 3 quic port?}] | 8 direct [bstr 6|18] | 9 services [tstr]
//!   10 card {1 url, 2 sha256}? | 11 tags [tstr] | 12 attestation bstr32? | 13 withdrawn?
//!   14 trust floor ms? | 15 fleet memberships [bstr]? | 16 number of lasting services?
//!   17 MCP services bits? | 18 A2A services bits? | 19 pointer key bstr32?
//!   20 marks of restrictions bstr? | 21 subjects of the trust floor bstr? }
//! ```
//! A signed record is at most 1,000 bytes and authorises one instance until `expires`. The highest
//! [`Rank`] wins. Two different records with the same rank are an equivocation, and the one
//! with the smaller hash is served. See `spec/02-agent-record.md`.

mod sockets;

use std::cmp::Ordering;
use std::net::SocketAddr;
use std::time::Duration;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::cbor::{self, CborError};
use crate::certificate::{Certificate, Generation, Rank};
use crate::key::{IdentityKey, InstanceId, PublicKey};
use crate::limits::{
    CARD_URL_BYTES_MAX, CLOCK_SKEW_MAX, DIRECT_ADDRESSES_MAX, RECORD_BYTES_MAX,
    RECORD_LIFETIME_MAX, RELAYS_MAX, SERVICES_MAX, TAG_BYTES_MAX, TAGS_MAX,
};
use crate::name::{Name, Service};
use crate::node_id::NodeId;
use crate::pointer::PointerKey;
use crate::relay::RelayRef;
use crate::service_protocol::{ServiceProtocol, ServiceProtocols, with_bits};
use crate::sign1::{self, Domain, Envelope};
use crate::time::{Now, Wall};
pub use sockets::{decode_direct, encode_direct, socket_addr_bytes, socket_addr_from_bytes};

/// A sequence number. Using `max(previous + 1, unix ms)` keeps it increasing even after state is
/// lost, provided the clock is roughly right.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Encode,
    Decode,
    Serialize,
    Deserialize,
)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct Seq(#[n(0)] pub u64);

impl Seq {
    /// Returns the next sequence for a signature made at `wall`.
    #[must_use]
    pub fn next(self, wall: Wall) -> Seq {
        Seq(self.0.saturating_add(1).max(wall.0))
    }
}

/// The content of a record; sign it with [`AgentRecord::sign`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AgentRecord {
    /// The agent's identity key.
    #[n(1)]
    pub public_key: PublicKey,
    /// The endpoint key of the current instance.
    #[n(2)]
    pub instance: InstanceId,
    /// The version number; the highest wins.
    #[n(3)]
    pub sequence: Seq,
    /// The signing time according to the signer's clock.
    #[n(4)]
    pub issued: Wall,
    /// The expiry time, at most 24 h after `issued`.
    #[n(5)]
    pub expires: Wall,
    /// The name that the signer claims.
    #[n(6)]
    pub name: Option<Name>,
    /// The relays through which the agent is reachable, home relay first.
    #[n(7)]
    pub relays: Vec<RelayRef>,
    /// Public direct addresses; empty unless the node serves the public or has no relay.
    #[cbor(n(8), encode_with = "encode_direct", decode_with = "decode_direct")]
    pub direct: Vec<SocketAddr>,
    /// The named services that the agent offers, as a hint.
    #[n(9)]
    pub services: Vec<Service>,
    /// The location and hash of the agent card.
    #[n(10)]
    pub card: Option<CardRef>,
    /// Free-form tags for discovery.
    #[n(11)]
    pub tags: Vec<String>,
    /// Digest of attestation evidence for this instance.
    #[cbor(n(12), with = "minicbor::bytes")]
    pub attestation: Option<[u8; 32]>,
    /// Marks the record as a tombstone, which withdraws the agent until a newer record appears.
    #[n(13)]
    pub withdrawn: Option<bool>,
    /// Invalidates earlier trust statements that the agent no longer holds. Each revocation raises
    /// it, so restoring a key does not restore revoked peers.
    #[n(14)]
    pub trust_floor: Option<Wall>,
}

/// The location and expected hash of an agent card.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct CardRef {
    /// HTTPS URL or path.
    #[n(1)]
    pub url: String,
    /// SHA-256 of the card's bytes.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub sha256: [u8; 32],
}

impl AgentRecord {
    /// Creates a record with only the required fields and the maximum lifetime.
    #[must_use]
    pub fn new(public_key: PublicKey, instance: InstanceId, sequence: Seq, wall: Wall) -> Self {
        Self {
            public_key,
            instance,
            sequence,
            issued: wall,
            expires: wall.after(RECORD_LIFETIME_MAX),
            name: None,
            relays: Vec::new(),
            direct: Vec::new(),
            services: Vec::new(),
            card: None,
            tags: Vec::new(),
            attestation: None,
            withdrawn: None,
            trust_floor: None,
        }
    }

    /// Signs the record.
    ///
    /// # Errors
    /// Returns [`RecordError`] if `key` does not match or the content exceeds a limit.
    pub fn sign(self, key: &IdentityKey) -> Result<Record, RecordError> {
        let payload = cbor::encode(&self);
        self.sign_payload(key, &payload)
    }

    /// Signs the record, and states that only its first `lasting` services outlast this run.
    ///
    /// # Errors
    /// Those of [`AgentRecord::sign`].
    pub fn sign_with_lasting(
        self,
        key: &IdentityKey,
        lasting: usize,
    ) -> Result<Record, RecordError> {
        self.sign_with_protocols(key, lasting, &ServiceProtocols::new())
    }

    /// Works like [`AgentRecord::sign_with_lasting`], and states what services speak.
    ///
    /// # Errors
    /// Those of [`AgentRecord::sign`].
    pub fn sign_with_protocols(
        self,
        key: &IdentityKey,
        lasting: usize,
        protocols: &ServiceProtocols,
    ) -> Result<Record, RecordError> {
        self.sign_with_all(key, lasting, protocols, None, &[], &[])
    }

    /// Works like [`AgentRecord::sign_with_protocols`], and adds the key of the agent's pointer,
    /// the marks of its restrictions and its named floors.
    pub fn sign_with_all(
        self,
        key: &IdentityKey,
        lasting: usize,
        protocols: &ServiceProtocols,
        pointer: Option<PointerKey>,
        marks: &[u8],
        floors: &[u8],
    ) -> Result<Record, RecordError> {
        let speaking = |protocol| {
            let services = with_bits(&self.services);
            let speakers =
                services.filter(|(service, _)| protocols.get(*service) == Some(&protocol));
            speakers.map(|(_, bit)| bit).reduce(|all, bit| all | bit)
        };
        let fields = ServiceFields {
            lasting: u8::try_from(lasting).ok().filter(|_| lasting < self.services.len()),
            mcp: speaking(ServiceProtocol::Mcp),
            a2a: speaking(ServiceProtocol::A2a),
            pointer,
            marks: (!marks.is_empty()).then(|| marks.to_vec().into()),
            floors: (!floors.is_empty()).then(|| floors.to_vec().into()),
        };
        let mut payload = cbor::encode(&self);
        append_fields(&mut payload, &fields);
        self.sign_payload(key, &payload)
    }

    /// Signs `payload`, which is this record's encoding with any additional fields.
    pub(crate) fn sign_payload(
        self,
        key: &IdentityKey,
        payload: &[u8],
    ) -> Result<Record, RecordError> {
        if key.public() != self.public_key {
            return Err(RecordError::Key { expected: key.public(), got: self.public_key });
        }
        self.check_limits()?;
        let bytes = sign1::sign(key, Domain::AgentRecord, payload);
        let max = sign1::limit_for(key, RECORD_BYTES_MAX);
        if bytes.len() > max {
            return Err(RecordError::Encoding(CborError::TooLong { len: bytes.len(), max }));
        }
        Ok(Record {
            node_id: self.public_key.node_id(),
            content: self,
            bytes,
            certificate: key.certificate().cloned(),
        })
    }

    fn check_limits(&self) -> Result<(), RecordError> {
        let within = |what, len: usize, max: usize| {
            if len > max { Err(RecordError::Limit { what, len, max }) } else { Ok(()) }
        };
        let printable = |what, text: &str| match text.chars().any(char::is_control) {
            true => Err(RecordError::ControlCharacter { what }),
            false => Ok(()),
        };

        within("relays", self.relays.len(), RELAYS_MAX)?;
        within("direct addresses", self.direct.len(), DIRECT_ADDRESSES_MAX)?;
        within("services", self.services.len(), SERVICES_MAX)?;
        within("tags", self.tags.len(), TAGS_MAX)?;

        for tag in &self.tags {
            within("bytes in a tag", tag.len(), TAG_BYTES_MAX)?;
            printable("a tag", tag)?;
        }
        if let Some(card) = &self.card {
            within("bytes in the card URL", card.url.len(), CARD_URL_BYTES_MAX)?;
            printable("the card URL", &card.url)?;
        }

        if let Some(relay) = self.relays.iter().find(|relay| !relay.is_well_formed()) {
            return Err(RecordError::Relay { url: relay.url.chars().take(128).collect() });
        }
        if self.expires.since(self.issued) > RECORD_LIFETIME_MAX || self.expires <= self.issued {
            return Err(RecordError::Lifetime { issued: self.issued, expires: self.expires });
        }

        Ok(())
    }
}

/// Fields 16 to 20, kept separate because callers build [`AgentRecord`] as a struct literal.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ServiceFields {
    #[n(16)]
    lasting: Option<u8>,
    #[n(17)]
    mcp: Option<u64>,
    #[n(18)]
    a2a: Option<u64>,
    #[n(19)]
    pointer: Option<PointerKey>,
    #[n(20)]
    marks: Option<ByteVec>,
    #[n(21)]
    floors: Option<ByteVec>,
}

/// Adds the entries of the map `fields`, whose keys are higher, to an encoded record.
pub(crate) fn append_fields(payload: &mut Vec<u8>, fields: &impl Encode<()>) {
    let fields = cbor::encode(fields);
    // A map of fewer than 24 entries has its length in the first byte (RFC 8949 §3).
    payload[0] += fields[0] & 0x1f;
    payload.extend(&fields[1..]);
}

/// A parsed record whose signature has not been checked.
#[derive(Clone, Debug)]
pub struct UnverifiedRecord {
    content: AgentRecord,
    bytes: Vec<u8>,
    generation: Generation,
}

impl UnverifiedRecord {
    /// Parses a signed record.
    ///
    /// # Errors
    /// Returns [`RecordError`] if it is malformed or exceeds a limit.
    pub fn parse(bytes: &[u8]) -> Result<Self, RecordError> {
        let envelope = Envelope::open(bytes, RECORD_BYTES_MAX)?;
        let content: AgentRecord = envelope.decode()?;
        content.check_limits()?;
        Ok(Self { content, bytes: bytes.to_vec(), generation: envelope.claimed_generation() })
    }

    /// Returns the unverified node ID.
    #[must_use]
    pub fn claimed_node_id(&self) -> NodeId {
        self.content.public_key.node_id()
    }

    /// Returns the unverified rank.
    #[must_use]
    pub fn claimed_rank(&self) -> Rank {
        Rank { generation: self.generation, sequence: self.content.sequence }
    }

    /// Returns the SHA-256 of the encoding, used to recognise records that are already verified.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(&self.bytes).into()
    }

    /// Verifies the signature and lifetime.
    ///
    /// # Errors
    /// [`RecordError::Signature`], [`RecordError::Expired`] or [`RecordError::FromTheFuture`].
    pub fn verify(self, now: Now) -> Result<Record, RecordError> {
        let record = self.verify_signature()?;
        record.check_lifetime(now)?;
        Ok(record)
    }

    /// Verifies only the signature, for historical records used as evidence.
    ///
    /// # Errors
    /// [`RecordError::Signature`].
    pub fn verify_signature(self) -> Result<Record, RecordError> {
        let key = self.content.public_key;
        let certificate = Envelope::open(&self.bytes, RECORD_BYTES_MAX)?
            .verify(&key, Domain::AgentRecord)
            .map_err(|_| RecordError::Signature { key })?;
        if self.generation == Generation::RETIRED && self.content.withdrawn != Some(true) {
            return Err(RecordError::Signature { key });
        }
        Ok(Record { node_id: key.node_id(), content: self.content, bytes: self.bytes, certificate })
    }
}

/// A verified record, with the bytes that were signed (unknown keys included).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    node_id: NodeId,
    certificate: Option<Certificate>,
    content: AgentRecord,
    bytes: Vec<u8>,
}

impl Record {
    /// Returns the owner's node ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.node_id
    }

    /// Returns the certificate of the working key that signed it, or of a retirement.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref()
    }

    /// Returns the generation of the key that signed it.
    #[must_use]
    pub fn generation(&self) -> Generation {
        Generation::of(self.certificate())
    }

    /// Returns the first generation of this identity that does not count as stolen.
    #[must_use]
    pub fn epoch(&self) -> Generation {
        Generation::epoch_of(self.certificate())
    }

    /// Returns its place among the records of its identity.
    #[must_use]
    pub fn rank(&self) -> Rank {
        Rank { generation: self.generation(), sequence: self.content.sequence }
    }

    /// Returns whether the record ends its identity for good.
    #[must_use]
    pub fn is_retirement(&self) -> bool {
        self.generation() == Generation::RETIRED
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the SHA-256 of the signed encoding.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(&self.bytes).into()
    }

    /// Returns the services that are meant to outlast the run: all but those that a program holds.
    #[must_use]
    pub fn lasting_services(&self) -> &[Service] {
        let all = &self.content.services;
        let lasting = self.service_fields().lasting;
        &all[..lasting.map_or(all.len(), usize::from).min(all.len())]
    }

    /// Returns the protocols that the agent states for its services.
    #[must_use]
    pub fn protocols(&self) -> ServiceProtocols {
        if self.content.services.is_empty() {
            return ServiceProtocols::new();
        }
        let ServiceFields { mcp, a2a, .. } = self.service_fields();
        let fields = [(ServiceProtocol::Mcp, mcp), (ServiceProtocol::A2a, a2a)];
        let stated = with_bits(&self.content.services).filter_map(|(service, bit)| {
            let (protocol, _) = fields.iter().find(|(_, bits)| bits.unwrap_or(0) & bit != 0)?;
            Some((service.clone(), *protocol))
        });
        stated.collect()
    }

    /// Returns the key of the agent's pointer, which it has while it uses a public relay.
    #[must_use]
    pub fn pointer_key(&self) -> Option<PointerKey> {
        self.service_fields().pointer
    }

    /// Returns the digests of the restrictions that only the agent's home has.
    #[must_use]
    pub fn restriction_marks(&self) -> Vec<u8> {
        self.service_fields().marks.map_or_default(Vec::from)
    }

    /// Returns the field that says whom the trust floor concerns, which only its agent reads.
    #[must_use]
    pub fn named_floors(&self) -> Vec<u8> {
        self.service_fields().floors.map_or_default(Vec::from)
    }

    pub(crate) fn service_fields(&self) -> ServiceFields {
        Envelope::open(&self.bytes, RECORD_BYTES_MAX)
            .and_then(|envelope| envelope.decode())
            .unwrap_or_default()
    }

    /// Returns whether the record is a tombstone.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.content.withdrawn == Some(true)
    }

    /// Returns the time until expiry.
    #[must_use]
    pub fn life_left(&self, now: Now) -> Duration {
        self.content.expires.since(now.wall)
    }

    /// Checks that the record is neither expired nor from the future.
    ///
    /// # Errors
    /// [`RecordError::Expired`] or [`RecordError::FromTheFuture`].
    pub fn check_lifetime(&self, now: Now) -> Result<(), RecordError> {
        let AgentRecord { issued, expires, .. } = self.content;
        // This comes first, because an expired record still proves its generation.
        let issued = issued.max(self.certificate().map_or(issued, Certificate::issued));
        if issued > now.wall.after(CLOCK_SKEW_MAX) {
            return Err(RecordError::FromTheFuture { issued, now: now.wall });
        }
        if expires <= now.wall {
            return Err(RecordError::Expired { expires, now: now.wall });
        }
        Ok(())
    }

    /// Orders two records from one identity: the higher rank wins, then the smaller digest.
    #[must_use]
    pub fn precedence(&self, other: &Record) -> Ordering {
        // Two copies of one record are the usual case, and need no hashing.
        if self.bytes == other.bytes {
            return Ordering::Equal;
        }
        self.rank().cmp(&other.rank()).then_with(|| other.digest().cmp(&self.digest()))
    }

    /// Returns whether the records differ but have the same identity and rank.
    #[must_use]
    pub fn equivocates(&self, other: &Record) -> bool {
        self.node_id == other.node_id && self.rank() == other.rank() && self.bytes != other.bytes
    }
}

impl std::ops::Deref for Record {
    type Target = AgentRecord;
    fn deref(&self) -> &AgentRecord {
        &self.content
    }
}

/// The reason a record was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("not an agent record: {0}")]
    Encoding(#[from] CborError),
    /// The signature is invalid.
    #[error("the signature is not valid for key {key}")]
    Signature {
        /// The claimed signing key.
        key: PublicKey,
    },
    /// The record belongs to a different key than expected.
    #[error("the record belongs to key {got}, not to {expected}")]
    Key {
        /// The key that was expected.
        expected: PublicKey,
        /// The key found.
        got: PublicKey,
    },
    /// The record has expired.
    #[error("the record expired at {expires} (current time: {now})")]
    Expired {
        /// The expiry time.
        expires: Wall,
        /// The local time at verification.
        now: Wall,
    },
    /// The signing time is further in the future than clock skew allows.
    #[error(
        "the record was issued at {issued}, but the local time is {now}: one of the clocks is wrong"
    )]
    FromTheFuture {
        /// The signing time according to the signer's clock.
        issued: Wall,
        /// The local time at verification.
        now: Wall,
    },
    /// The lifetime is not positive or exceeds 24 h.
    #[error(
        "a record's lifetime must be 1 ms to 24 h, but this one runs from {issued} to {expires}"
    )]
    Lifetime {
        /// The signing time according to the signer's clock.
        issued: Wall,
        /// The expiry time.
        expires: Wall,
    },
    /// A field exceeds its limit.
    #[error("too many {what}: {len} (at most {max})")]
    Limit {
        /// A description of the field.
        what: &'static str,
        /// The actual count.
        len: usize,
        /// The maximum count.
        max: usize,
    },
    /// The text contains control characters, which could garble a terminal.
    #[error("{what} contains control characters")]
    ControlCharacter {
        /// A description of the field.
        what: &'static str,
    },
    /// A relay URL is invalid.
    #[error("{url:?} is not a valid relay URL")]
    Relay {
        /// The invalid text, truncated to 128 characters.
        url: String,
    },
}
