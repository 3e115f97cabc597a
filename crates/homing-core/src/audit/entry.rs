//! Signed entries, which form the leaves of the log.
//!
//! ```text
//! COSE_Sign1, external AAD "homing audit entry v1", payload = map {
//!   1 log: SHA-256(origin) | 2 author: public key | 3 sequence: the author's entries in this log, from 0
//!   4 previous: the author's previous leaf? | 5 time ms | 6 fact [kind, {…}] }
//! ```
//! The sequence and previous leaf chain an author's entries, which reveals dropped, reordered or
//! replayed entries without the tree. The log digest prevents replay into another log. Endpoints
//! appear only as digests; see [`endpoints_digest`] and `spec/14-audit.md`.

use data_encoding::HEXLOWER;
use homing_types::cbor::{self, CborError};
use homing_types::derived::DerivedPublic;
use homing_types::sign1::{self, Domain, Envelope};
use homing_types::{AgentRecord, Certificate, IdentityKey, NodeId, PublicKey, Wall};
use minicbor::{Decode, Encode, Encoder};
use serde::{Serialize, Serializer};

use super::limits::{ENTRY_BYTES_MAX, FIELD_BYTES_MAX};
use super::tree::Hash;

/// An event recorded in the log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Fact {
    /// The author's agent record changed.
    #[n(1)]
    Record(#[n(0)] RecordChange),
    /// One of the author's references changed.
    #[n(2)]
    Reference(#[n(0)] ReferenceUpdate),
    /// Trust between the author and a peer changed.
    #[n(3)]
    Trust(#[n(0)] TrustChange),
    /// An event affected one of the author's keys.
    #[n(4)]
    Key(#[n(0)] KeyEvent),
    /// The author's verdict on a piece of evidence.
    #[n(5)]
    Evidence(#[n(0)] EvidenceVerdict),
    /// The author enabled or disabled a role.
    #[n(6)]
    Role(#[n(0)] RoleChange),
    /// The author accepted a change to a fleet.
    #[n(7)]
    Fleet(#[n(0)] FleetFact),
}

/// A new agent record; renewals that change nothing but times are not logged.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct RecordChange {
    /// The record's sequence number.
    #[n(1)]
    pub sequence: u64,
    /// The [`endpoints_digest`] of the previous record, if any.
    #[n(2)]
    pub old: Option<Hash>,
    /// The [`endpoints_digest`] of the new record.
    #[n(3)]
    pub new: Hash,
    /// SHA-256 of the signed record.
    #[n(4)]
    pub record: Hash,
    /// Whether the record is a tombstone.
    #[n(5)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub withdrawn: Option<bool>,
}

/// A new version of a reference.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct ReferenceUpdate {
    /// The reference's name: an IPNS name (CIDv1, base36).
    #[n(1)]
    pub name: String,
    /// The sequence of its record.
    #[n(2)]
    pub sequence: u64,
    /// The previous CID or path, if any.
    #[n(3)]
    pub previous: Option<String>,
    /// The new CID or path, which is empty for a withdrawal.
    #[n(4)]
    pub value: String,
    /// When its owner published it, by the owner's clock.
    #[n(5)]
    pub timestamp: Wall,
    /// The record's own signature (IPNS `signatureV2`).
    #[cbor(n(6), with = "minicbor::bytes")]
    #[serde(serialize_with = "hex")]
    pub signature: Vec<u8>,
    /// SHA-256 of the whole record.
    #[n(7)]
    pub record: Hash,
    /// The name that its owner has given it. Entries from before 0.5.0 have none.
    #[n(8)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// A transition between two trust states, or a change of a grant's limits.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct TrustChange {
    /// The affected peer.
    #[n(1)]
    pub peer: NodeId,
    /// The previous state.
    #[n(2)]
    pub from: String,
    /// The new state.
    #[n(3)]
    pub to: String,
    /// SHA-256 of the author's newest statement about the peer.
    #[n(4)]
    pub ours: Option<Hash>,
    /// SHA-256 of the peer's newest statement about the author.
    #[n(5)]
    pub theirs: Option<Hash>,
    /// The limits that the author's consent places on the peer's calls, in words.
    #[n(6)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<String>,
    /// The services that this consent opens to the peer, in words.
    #[n(7)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<String>,
}

/// A key event, such as `delegated`, `superseded` or `withdrawn`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct KeyEvent {
    /// A description of the event.
    #[n(1)]
    pub event: String,
    /// The key's purpose.
    #[n(2)]
    pub purpose: String,
    /// The key, or `None` if only its digest may be disclosed.
    #[n(3)]
    #[serde(serialize_with = "optional_text")]
    pub key: Option<DerivedPublic>,
    /// SHA-256 of the statement or instance behind it.
    #[n(4)]
    pub digest: Option<Hash>,
}

/// The author's verdict on an attestation, an equivocation or a forked log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct EvidenceVerdict {
    /// The identity that the evidence concerns.
    #[n(1)]
    pub subject: NodeId,
    /// The kind of evidence: `attestation`, `record_equivocation` or `log_fork`.
    #[n(2)]
    pub evidence: String,
    /// SHA-256 of the evidence.
    #[n(3)]
    pub digest: Hash,
    /// A short verdict.
    #[n(4)]
    pub verdict: String,
}

impl EvidenceVerdict {
    /// Creates the entry for an attestation statement, such as `rejected: REASON`.
    #[must_use]
    pub fn attestation(subject: NodeId, digest: Option<Hash>, state: &str, reason: &str) -> Self {
        let digest = digest.unwrap_or_else(|| Hash::digest(&[]));
        Self {
            subject,
            evidence: "attestation".into(),
            digest,
            verdict: format!("{state}: {reason}"),
        }
    }
}

/// A change of role, such as `relay`, `registry` or `dht_server`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct RoleChange {
    /// The role's name.
    #[n(1)]
    pub role: String,
    /// Whether the role is now enabled.
    #[n(2)]
    pub on: bool,
}

/// An admission, a removal or another change to a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
#[cbor(map)]
pub struct FleetFact {
    /// The fleet's ID.
    #[n(1)]
    pub fleet: PublicKey,
    /// The fleet's name.
    #[n(2)]
    pub name: String,
    /// The kind of change, such as `admitted` or `removed`.
    #[n(3)]
    pub event: String,
    /// The affected node ID or key, or `policy`.
    #[n(4)]
    pub subject: String,
    /// A description of the change.
    #[n(5)]
    pub detail: String,
}

fn hex<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
    s.serialize_str(&HEXLOWER.encode(bytes))
}

fn optional_text<S: Serializer>(key: &Option<DerivedPublic>, s: S) -> Result<S::Ok, S::Error> {
    match key {
        Some(key) => s.collect_str(key),
        None => s.serialize_none(),
    }
}

impl Fact {
    /// The names of all kinds, as used in filters.
    pub const KINDS: [&str; 7] =
        ["record", "reference", "trust", "key", "evidence", "role", "fleet"];

    /// Returns the name of the fact's kind.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Fact::Record(_) => Self::KINDS[0],
            Fact::Reference(_) => Self::KINDS[1],
            Fact::Trust(_) => Self::KINDS[2],
            Fact::Key(_) => Self::KINDS[3],
            Fact::Evidence(_) => Self::KINDS[4],
            Fact::Role(_) => Self::KINDS[5],
            Fact::Fleet(_) => Self::KINDS[6],
        }
    }

    /// Returns the node ID, reference name, key purpose or role that the fact concerns.
    #[must_use]
    pub fn subject(&self, author: &PublicKey) -> String {
        match self {
            Fact::Record(_) => author.node_id().to_string(),
            Fact::Reference(update) => update.name.clone(),
            Fact::Trust(change) => change.peer.to_string(),
            Fact::Key(event) => event.purpose.clone(),
            Fact::Evidence(verdict) => verdict.subject.to_string(),
            Fact::Role(change) => change.role.clone(),
            Fact::Fleet(change) => change.subject.clone(),
        }
    }

    fn texts(&self) -> Vec<&str> {
        match self {
            Fact::Record(_) => Vec::new(),
            Fact::Reference(u) => {
                let previous = u.previous.as_deref().unwrap_or_default();
                vec![&u.name, &u.value, previous]
            }
            Fact::Trust(c) => {
                let [limits, services] =
                    [&c.limits, &c.services].map(|it| it.as_deref().unwrap_or_default());
                vec![&c.from, &c.to, limits, services]
            }
            Fact::Key(e) => vec![&e.event, &e.purpose],
            Fact::Evidence(v) => vec![&v.evidence, &v.verdict],
            Fact::Role(c) => vec![&c.role],
            Fact::Fleet(c) => vec![&c.name, &c.event, &c.subject, &c.detail],
        }
    }

    /// Checks the lengths and characters of every text and the length of the signature.
    ///
    /// # Errors
    /// [`EntryError::Text`].
    pub fn check(&self) -> Result<(), EntryError> {
        let bad = |t: &&str| t.len() > FIELD_BYTES_MAX || t.chars().any(char::is_control);
        let long = matches!(self, Fact::Reference(u) if u.signature.len() > 128);
        if long || self.texts().iter().any(bad) { Err(EntryError::Text) } else { Ok(()) }
    }
}

/// Hashes a record's endpoints as the deterministic CBOR `[instance, [relay…], [direct…]]`. The
/// random instance key acts as a salt, so addresses cannot be guessed without the record.
#[must_use]
pub fn endpoints_digest(record: &AgentRecord) -> Hash {
    let mut bytes = Vec::new();
    let mut e = Encoder::new(&mut bytes);
    e.array(3)
        .and_then(|e| e.encode(record.instance))
        .and_then(|e| e.encode(&record.relays))
        .expect("encoding to memory cannot fail");
    homing_types::record::encode_direct(&record.direct, &mut e, &mut ())
        .expect("encoding to memory cannot fail");
    Hash::digest(&bytes)
}

/// The contents of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Entry {
    /// SHA-256 of the log's origin.
    #[n(1)]
    pub log: Hash,
    /// The key that signs the entry.
    #[n(2)]
    pub author: PublicKey,
    /// The number of earlier entries by this author in this log.
    #[n(3)]
    pub sequence: u64,
    /// The leaf hash of the author's previous entry.
    #[n(4)]
    pub previous: Option<Hash>,
    /// The time on the author's clock, never earlier than that of the previous entry.
    #[n(5)]
    pub time: Wall,
    /// The recorded event.
    #[n(6)]
    pub fact: Fact,
}

impl Entry {
    /// Signs the entry.
    ///
    /// # Errors
    /// [`EntryError::Key`] if the key is not the author's; [`EntryError::Text`] or
    /// [`EntryError::Encoding`] if the entry exceeds a limit.
    pub fn sign(self, key: &IdentityKey) -> Result<SignedEntry, EntryError> {
        if key.public() != self.author {
            return Err(EntryError::Key);
        }
        self.fact.check()?;
        let bytes = sign1::sign(key, Domain::AuditEntry, &cbor::encode(&self));
        check_size(&bytes)?;
        Ok(SignedEntry { content: self, bytes, certificate: key.certificate().cloned() })
    }
}

/// Checks the limit, which for an entry includes the certificate.
fn check_size(bytes: &[u8]) -> Result<(), CborError> {
    if bytes.len() > ENTRY_BYTES_MAX {
        return Err(CborError::TooLong { len: bytes.len(), max: ENTRY_BYTES_MAX });
    }
    Ok(())
}

/// Returns the kind of a correctly signed entry that only a newer version can read.
fn unknown_kind(envelope: &Envelope<'_>) -> Option<usize> {
    #[derive(Decode)]
    struct Kind(#[n(0)] usize);
    #[derive(Decode)]
    #[cbor(map)]
    struct Header(#[n(2)] PublicKey, #[n(6)] Kind);

    let Header(author, Kind(kind)) = envelope.decode().ok()?;
    (kind > Fact::KINDS.len() && envelope.verify(&author, Domain::AuditEntry).is_ok())
        .then_some(kind)
}

/// A parsed entry whose signature has not been checked.
#[derive(Clone, Debug)]
pub struct UnverifiedEntry {
    content: Entry,
    bytes: Vec<u8>,
}

impl UnverifiedEntry {
    /// Parses a signed entry.
    ///
    /// # Errors
    /// [`EntryError::Encoding`], [`EntryError::Text`] or [`EntryError::UnknownKind`].
    pub fn parse(bytes: &[u8]) -> Result<Self, EntryError> {
        check_size(bytes)?;
        let envelope = Envelope::open(bytes, ENTRY_BYTES_MAX)?;
        let content: Entry = envelope.decode().map_err(|error| {
            unknown_kind(&envelope).map_or(error.into(), EntryError::UnknownKind)
        })?;
        content.fact.check()?;
        Ok(Self { content, bytes: bytes.to_vec() })
    }

    /// Verifies the signature, which is the only way to get a [`SignedEntry`] from bytes.
    ///
    /// # Errors
    /// [`EntryError::Signature`].
    pub fn verify(self) -> Result<SignedEntry, EntryError> {
        let author = self.content.author;
        let certificate = Envelope::open(&self.bytes, ENTRY_BYTES_MAX)?
            .verify(&author, Domain::AuditEntry)
            .map_err(|_| EntryError::Signature { author })?;
        Ok(SignedEntry { content: self.content, bytes: self.bytes, certificate })
    }

    /// Returns the unverified contents.
    #[must_use]
    pub fn claimed(&self) -> &Entry {
        &self.content
    }

    /// Returns the encoded entry.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// A verified entry, with the bytes that were signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedEntry {
    content: Entry,
    bytes: Vec<u8>,
    certificate: Option<Certificate>,
}

impl SignedEntry {
    /// Returns the certificate of the working key that signed it.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_ref()
    }

    /// Returns the signed bytes, from which the leaf hash is computed.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Converts the entry into its signed bytes.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Returns the leaf hash.
    #[must_use]
    pub fn leaf(&self) -> Hash {
        Hash::leaf(&self.bytes)
    }
}

impl std::ops::Deref for SignedEntry {
    type Target = Entry;
    fn deref(&self) -> &Entry {
        &self.content
    }
}

/// An error from parsing, signing or verifying an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The encoding is invalid or too long.
    #[error("not an audit entry: {0}")]
    Encoding(#[from] CborError),
    /// A field is too long or contains control characters.
    #[error("a field is longer than {FIELD_BYTES_MAX} bytes or has control characters")]
    Text,
    /// The entry is correctly signed, but its kind of fact is unknown.
    #[error("kind {0} is unknown, so the entry is either forged or too new; try a newer version")]
    UnknownKind(usize),
    /// The signing key is not the author's.
    #[error("the signing key is not the author's key")]
    Key,
    /// The signature is invalid.
    #[error("invalid signature for author {author}")]
    Signature {
        /// The claimed author.
        author: PublicKey,
    },
}
