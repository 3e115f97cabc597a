//! References: named, mutable pointers, each published under its own IPNS key.
//!
//! ```text
//! secret seed = HKDF-SHA-256(ikm: identity's seed, salt: "homing reference key v1",
//!                            info: name ‖ 00 ‖ generation u32 BE)                         → Ed25519
//! binding     = COSE_Sign1 by the identity, external AAD "homing reference binding v1", map {
//!               1 owner: public key | 2 name tstr | 3 IPNS key | 4 sequence | 5 issued ms | 6 withdrawn? }
//! reference   = map { 1 IPNS key bstr 32 | 2 IPNS record bstr | 3 binding bstr? }           ≤ 10,752 B
//! ```
//! A binding ties the IPNS name to an owner and a name, so peers can resolve `agent/NAME` as well
//! as `k51…`. A reference without one is a plain [`crate::ipns`] record. See
//! `spec/17-references.md`.

use std::cmp::Ordering;
use std::str::FromStr;

use minicbor::{Decode, Encode, Encoder};

use crate::cbor::{self, CborError};
use crate::certificate::Generation;
use crate::cid::Cid;
use crate::ipns::{IpnsError, IpnsName, IpnsRecord};
use crate::key::{IdentityKey, PublicKey};
use crate::limits::{
    BINDING_BYTES_MAX, CLOCK_SKEW_MAX, IPNS_BYTES_MAX, IPNS_VALUE_BYTES_MAX, REFERENCE_BYTES_MAX,
    REFERENCE_LIFETIME_MAX, REFERENCE_NAME_BYTES_MAX,
};
use crate::name::text_form;
use crate::node_id::NodeId;
use crate::record::Seq;
use crate::sign1::{self, Domain, Envelope};
use crate::time::{Now, Wall};

/// The path of the empty file, which withdrawn references point to.
pub const EMPTY_PATH: &str = "/ipfs/bafkqaaa";

/// A reference name: segments of a–z, 0–9, `.`, `_` and `-`, separated by `/`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReferenceName(String);

text_form!(ReferenceName);

impl ReferenceName {
    /// Derives the reference's key, so that only the identity needs a backup. The generation
    /// changes when the reference is withdrawn.
    #[must_use]
    pub fn derive_key(&self, identity: &IdentityKey, generation: u32) -> IdentityKey {
        let info = [self.0.as_bytes(), &[0], &generation.to_be_bytes()].concat();
        IdentityKey::from_seed(*identity.secrets().references.expand(&info))
    }

    /// Returns the DHT key of `owner`'s reference with this name.
    #[must_use]
    pub fn point(&self, owner: &NodeId) -> NodeId {
        NodeId::derived("homing reference v1", &[&owner.0, self.0.as_bytes()].concat())
    }
}

impl FromStr for ReferenceName {
    type Err = ReferenceNameError;

    fn from_str(text: &str) -> Result<Self, ReferenceNameError> {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-/".contains(c);
        if let Some(found) = text.chars().find(|c| !allowed(*c)) {
            return Err(ReferenceNameError::Character { found });
        }
        if !(1..=REFERENCE_NAME_BYTES_MAX).contains(&text.len()) {
            return Err(ReferenceNameError::Length { len: text.len() });
        }
        if text.split('/').any(|word| word.is_empty() || word == "." || word == "..") {
            return Err(ReferenceNameError::Word);
        }
        Ok(Self(text.to_owned()))
    }
}

/// An error parsing a [`ReferenceName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceNameError {
    /// The input is empty or too long.
    #[error("a reference name must be 1 to {REFERENCE_NAME_BYTES_MAX} characters long, got {len}")]
    Length {
        /// The length of the input.
        len: usize,
    },
    /// The input contains an invalid character.
    #[error("a reference name may contain only a-z, 0-9, `.`, `_`, `-` and `/`, found {found:?}")]
    Character {
        /// The first invalid character.
        found: char,
    },
    /// A segment is empty or consists of dots.
    #[error("a segment of a reference name cannot be empty, `.` or `..`")]
    Word,
}

/// Normalises a value to a path, prefixing a bare CID with `/ipfs/` and an IPNS name with `/ipns/`.
///
/// # Errors
/// Returns [`PathError`] if the value is invalid.
pub fn content_path(text: &str) -> Result<String, PathError> {
    if text.len() > IPNS_VALUE_BYTES_MAX {
        return Err(PathError::Length { len: text.len() });
    }
    if text.chars().any(char::is_control) {
        return Err(PathError::Control);
    }
    if let Some(rest) = text.strip_prefix("ipfs://").or_else(|| text.strip_prefix("/ipfs/")) {
        let cid = rest.split('/').next().unwrap_or_default();
        cid.parse::<Cid>().map_err(|_| PathError::Neither)?;
        return Ok(format!("/ipfs/{rest}"));
    }
    if text.starts_with('/') && text.len() > 1 {
        return Ok(text.to_owned());
    }
    if let Ok(name) = text.parse::<IpnsName>() {
        return Ok(format!("/ipns/{name}"));
    }
    let cid = text.parse::<Cid>().map_err(|_| PathError::Neither)?;
    Ok(format!("/ipfs/{cid}"))
}

/// An error parsing a reference's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The input exceeds the size limit.
    #[error("a value must be at most {IPNS_VALUE_BYTES_MAX} bytes long, got {len}")]
    Length {
        /// The actual size in bytes.
        len: usize,
    },
    /// The text contains control characters, which could garble a terminal.
    #[error("a value cannot contain control characters")]
    Control,
    /// The value is neither an identifier nor a path.
    #[error("a value must be a CID (bafy…, Qm…), an IPNS name (k51…) or a path starting with `/`")]
    Neither,
}

/// The content of a binding; sign it with [`Binding::sign`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Binding {
    /// The owner's public key.
    #[n(1)]
    pub owner: PublicKey,
    /// The name chosen by the owner.
    #[n(2)]
    pub name: ReferenceName,
    /// The key of its IPNS name.
    #[n(3)]
    pub key: PublicKey,
    /// The version number; the highest wins for each owner and name.
    #[n(4)]
    pub sequence: Seq,
    /// The signing time according to the signer's clock.
    #[n(5)]
    pub issued: Wall,
    /// `Some(true)` if the reference is permanently withdrawn.
    #[n(6)]
    pub withdrawn: Option<bool>,
    /// `Some(true)` if it continues the reference of an earlier holder of the owner's fleet name.
    #[n(7)]
    pub adopted: Option<bool>,
}

impl Binding {
    /// Signs the binding.
    ///
    /// # Panics
    /// Panics if `key` is not the owner's key.
    #[must_use]
    pub fn sign(self, key: &IdentityKey) -> SignedBinding {
        assert_eq!(key.public(), self.owner, "a binding is signed by its owner");
        let bytes = sign1::sign(key, Domain::ReferenceBinding, &cbor::encode(&self));
        SignedBinding { content: self, bytes, generation: key.generation() }
    }
}

/// A verified binding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedBinding {
    content: Binding,
    generation: Generation,
    bytes: Vec<u8>,
}

impl SignedBinding {
    /// Parses and verifies a binding.
    ///
    /// # Errors
    /// Returns [`ReferenceError`] if it is invalid.
    pub fn verify(bytes: &[u8], now: Now) -> Result<Self, ReferenceError> {
        let envelope = Envelope::open(bytes, BINDING_BYTES_MAX)?;
        let content: Binding = envelope.decode()?;
        let certificate = envelope
            .verify(&content.owner, Domain::ReferenceBinding)
            .map_err(|_| ReferenceError::Binding)?;
        if content.issued > now.wall.after(CLOCK_SKEW_MAX) {
            return Err(ReferenceError::FromTheFuture { issued: content.issued, now: now.wall });
        }
        Ok(Self {
            content,
            bytes: bytes.to_vec(),
            generation: Generation::of(certificate.as_ref()),
        })
    }

    /// Returns the generation of the owner's key that signed it.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::ops::Deref for SignedBinding {
    type Target = Binding;
    fn deref(&self) -> &Binding {
        &self.content
    }
}

/// A verified reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The IPNS record that holds the value.
    pub record: IpnsRecord,
    /// The owner and name, or `None` for a plain IPNS record.
    pub binding: Option<SignedBinding>,
}

impl Reference {
    /// Returns whether this reference has adopted the work of `other`, which a member with the same
    /// name and role owns. An adoption retires every reference that was begun before it.
    #[must_use]
    pub fn retires(&self, other: &Self) -> bool {
        let (Some(ours), Some(theirs)) = (&self.binding, &other.binding) else { return false };
        ours.adopted == Some(true) && ours.sequence > theirs.sequence
    }

    /// Encodes the reference in its wire format.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let binding = self.binding.as_ref().map(|b| b.bytes());
        let mut bytes = Vec::with_capacity(self.record.bytes().len() + 320);
        let mut e = Encoder::new(&mut bytes);
        let written = e
            .map(2 + u64::from(binding.is_some()))
            .and_then(|e| e.u8(1)?.bytes(&self.record.name().key().0))
            .and_then(|e| e.u8(2)?.bytes(self.record.bytes()));
        let e = written.expect("encoding to memory cannot fail");
        if let Some(binding) = binding {
            e.u8(3).and_then(|e| e.bytes(binding)).expect("encoding to memory cannot fail");
        }
        bytes
    }

    /// Parses a reference and verifies both signatures, their consistency and the expiry.
    ///
    /// # Errors
    /// Returns [`ReferenceError`] if it is invalid.
    pub fn verify(bytes: &[u8], now: Now) -> Result<Self, ReferenceError> {
        let reference = Self::verify_standing(bytes, now)?;
        let ends = reference.record.ends();
        if ends <= now.wall {
            return Err(IpnsError::Expired { ends, now: now.wall }.into());
        }
        Ok(reference)
    }

    /// Works like [`Self::verify`], but accepts an expired record that still [stands](Self::stands).
    ///
    /// # Errors
    /// See [`Reference::verify`].
    pub fn verify_standing(bytes: &[u8], now: Now) -> Result<Self, ReferenceError> {
        let reference = Self::verify_expired(bytes, now)?;
        let ends = reference.record.ends();
        if !reference.stands(now.wall) {
            return Err(IpnsError::Expired { ends, now: now.wall }.into());
        }
        let last = now.wall.after(REFERENCE_LIFETIME_MAX).after(CLOCK_SKEW_MAX);
        if reference.binding.is_some() && ends > last {
            return Err(ReferenceError::TooLong { ends });
        }
        Ok(reference)
    }

    /// Verifies a stored reference, accepting it even if it has expired.
    ///
    /// # Errors
    /// See [`Reference::verify`].
    pub fn verify_expired(bytes: &[u8], now: Now) -> Result<Self, ReferenceError> {
        let parts: Parts<'_> = cbor::decode(bytes, REFERENCE_BYTES_MAX)?;
        if parts.record.len() > IPNS_BYTES_MAX {
            return Err(IpnsError::TooLong { len: parts.record.len(), max: IPNS_BYTES_MAX }.into());
        }
        let record = IpnsRecord::verify_expired(parts.record, &IpnsName::of(parts.key))?;
        let binding = parts.binding.map(|b| SignedBinding::verify(b, now)).transpose()?;
        if binding.as_ref().is_some_and(|b| b.key != parts.key) {
            return Err(ReferenceError::OtherName);
        }
        Ok(Self { record, binding })
    }

    /// Returns a copy without the binding.
    #[must_use]
    pub fn unbound(&self) -> Self {
        Self { record: self.record.clone(), binding: None }
    }

    /// Returns the owner and name, if there is a binding.
    #[must_use]
    pub fn owner(&self) -> Option<(NodeId, &ReferenceName)> {
        self.binding.as_ref().map(|b| (b.owner.node_id(), &b.name))
    }

    /// Returns the DHT key, derived from the binding or else from the IPNS name.
    #[must_use]
    pub fn point(&self) -> NodeId {
        match self.owner() {
            Some((owner, name)) => name.point(&owner),
            None => self.record.name().point(),
        }
    }

    /// Returns the ID that controls the DHT slot: the owner or, without a binding, the IPNS key.
    #[must_use]
    pub fn signer(&self) -> NodeId {
        let owner = self.binding.as_ref().map(|b| b.owner);
        owner.unwrap_or(self.record.name().key()).node_id()
    }

    /// Returns whether the owner has withdrawn the reference.
    #[must_use]
    pub fn is_withdrawn(&self) -> bool {
        self.binding.as_ref().is_some_and(|b| b.withdrawn == Some(true))
    }

    /// Returns whether it lasts until it is withdrawn. A plain IPNS record never does.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        self.binding.is_some() && !self.is_withdrawn() && self.record.is_lasting()
    }

    /// Returns whether it still counts. A withdrawal always does, as it must outlast what it ends.
    #[must_use]
    pub fn stands(&self, now: Wall) -> bool {
        self.is_withdrawn() || self.is_lasting() || self.record.ends() > now
    }

    /// Returns the generation of the owner's key that bound it; the root's if it is unbound.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.binding.as_ref().map_or(Generation::ROOT, SignedBinding::generation)
    }

    /// Orders two versions by binding, then by record.
    #[must_use]
    pub fn precedence(&self, other: &Self) -> Ordering {
        let bound = |r: &Self| r.binding.as_ref().map(|b| (b.generation, b.sequence));
        (bound(self).cmp(&bound(other))).then_with(|| self.record.precedence(&other.record))
    }
}

#[derive(Decode)]
#[cbor(map)]
struct Parts<'b> {
    #[n(1)]
    key: PublicKey,
    #[cbor(n(2), with = "minicbor::bytes")]
    record: &'b [u8],
    #[cbor(n(3), with = "minicbor::bytes")]
    binding: Option<&'b [u8]>,
}

/// The reason a reference was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("not a reference: {0}")]
    Encoding(#[from] CborError),
    /// The IPNS record is invalid.
    #[error(transparent)]
    Record(#[from] IpnsError),
    /// The binding is not signed by its owner.
    #[error("the name binding is not signed by the owner")]
    Binding,
    /// The binding is for a different IPNS name.
    #[error("the name binding is for a different IPNS name")]
    OtherName,
    /// The lifetime exceeds [`REFERENCE_LIFETIME_MAX`].
    #[error("the expiry {ends} exceeds the maximum lifetime of 366 days")]
    TooLong {
        /// The expiry time.
        ends: Wall,
    },
    /// The signing time is further in the future than clock skew allows.
    #[error(
        "the reference was signed at {issued}, but the local time is {now}: one of the clocks is wrong"
    )]
    FromTheFuture {
        /// The signing time according to the signer's clock.
        issued: Wall,
        /// The local time at verification.
        now: Wall,
    },
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;
    use crate::ipns::{IpnsContent, validity_text};
    use proptest::prelude::*;

    fn at(ms: u64) -> Now {
        Now { mono: Default::default(), wall: Wall(ms) }
    }

    fn identity() -> IdentityKey {
        IdentityKey::from_seed([1; 32])
    }

    fn reference(name: &str, sequence: u64) -> Reference {
        let name: ReferenceName = name.parse().unwrap();
        let key = name.derive_key(&identity(), 0);
        let record = IpnsContent {
            value: EMPTY_PATH.into(),
            sequence,
            validity: validity_text(Wall(10_000)),
            ttl: Duration::from_secs(300),
        };
        let binding = Binding {
            owner: identity().public(),
            name,
            key: key.public(),
            sequence: Seq(1),
            issued: Wall(0),
            withdrawn: None,
            adopted: None,
        };
        Reference { record: record.sign(&key).unwrap(), binding: Some(binding.sign(&identity())) }
    }

    #[test]
    fn each_name_and_generation_has_a_key_of_its_own() {
        let name = |text: &str| text.parse::<ReferenceName>().unwrap();
        let key = |text: &str, generation| name(text).derive_key(&identity(), generation).public();
        assert_eq!(key("a/b", 0), key("a/b", 0));
        assert_ne!(key("a/b", 0), key("a/c", 0));
        assert_ne!(key("a/b", 0), key("a/b", 1));
        assert_ne!(key("a/b", 0), identity().public());
    }

    #[test]
    fn a_bound_reference_that_would_live_for_centuries_is_refused() {
        let Reference { record, binding } = reference("a", 3);
        let key = "a".parse::<ReferenceName>().unwrap().derive_key(&identity(), 0);
        let ends = Wall(0).after(400 * REFERENCE_LIFETIME_MAX);
        let content = IpnsContent { validity: validity_text(ends), ..(*record).clone() };
        let reference = Reference { record: content.sign(&key).unwrap(), binding };
        let refused = Reference::verify(&reference.to_bytes(), at(5_000));
        assert_matches!(refused, Err(ReferenceError::TooLong { .. }));
        // The lifetime limit does not apply to plain IPNS records.
        let plain = reference.unbound();
        assert_eq!(Reference::verify(&plain.to_bytes(), at(5_000)), Ok(plain));
    }

    #[test]
    fn a_reference_reads_back_and_an_ended_one_is_refused() {
        let reference = reference("planner/checkpoint", 3);
        let bytes = reference.to_bytes();
        assert_eq!(Reference::verify(&bytes, at(5_000)), Ok(reference.clone()));
        let ended = Reference::verify(&bytes, at(10_000));
        assert_matches!(ended, Err(ReferenceError::Record(IpnsError::Expired { .. })));
        assert_eq!(Reference::verify_expired(&bytes, at(10_000)), Ok(reference));
    }

    #[test]
    fn a_binding_for_another_name_or_signer_is_rejected() {
        let (a, b) = (reference("a", 1), reference("b", 1));
        let mixed = Reference { record: a.record.clone(), binding: b.binding };
        assert_eq!(Reference::verify(&mixed.to_bytes(), at(1)), Err(ReferenceError::OtherName));
        let mut bytes = a.to_bytes();
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        assert_eq!(Reference::verify(&bytes, at(1)), Err(ReferenceError::Binding));
    }

    #[test]
    fn values_are_identifiers_names_or_paths() {
        assert_eq!(content_path("bafkqaaa").unwrap(), "/ipfs/bafkqaaa");
        assert_eq!(content_path("ipfs://bafkqaaa/x").unwrap(), "/ipfs/bafkqaaa/x");
        assert_eq!(content_path("/models/7").unwrap(), "/models/7");
        let name = IpnsName::of(identity().public());
        assert_eq!(content_path(&name.to_string()).unwrap(), format!("/ipns/{name}"));
        for bad in ["", "/", "hello", "/ipfs/nothing", "a\nb"] {
            assert!(content_path(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn names_are_words_with_slashes_between() {
        for good in ["checkpoint", "planner/checkpoint", "a.b_c-1/2"] {
            assert_eq!(good.parse::<ReferenceName>().unwrap().to_string(), good);
        }
        for bad in ["", "/a", "a/", "a//b", "A", "a b", "../a", &"a".repeat(65)] {
            assert!(bad.parse::<ReferenceName>().is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic_and_no_flipped_byte_is_believed(at_byte in 0_usize..700, bit in 0_u8..8) {
            let bytes = reference("planner/checkpoint", 3).to_bytes();
            let mut flipped = bytes.clone();
            let at_byte = at_byte % bytes.len();
            flipped[at_byte] ^= 1 << bit;
            // The V1 signature is never verified, so it can change without affecting the content.
            if let Ok(read) = Reference::verify(&flipped, at(1)) {
                let original = reference("planner/checkpoint", 3);
                prop_assert_eq!(&*read.record, &*original.record);
                // Corrupting the binding's map key leaves a plain IPNS record.
                prop_assert!(read.binding.is_none() || read.binding == original.binding);
            }
        }
    }
}
