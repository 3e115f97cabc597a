//! IPNS records, as specified at <https://specs.ipfs.tech/ipns/ipns-record/>.
//!
//! ```text
//! record = protobuf IpnsEntry { legacy fields 1–6?, pubKey?, 8 signatureV2, 9 data }     ≤ 10 KiB
//! data   = DAG-CBOR { "TTL" ns, "Value" bytes, "Sequence", "Validity" RFC 3339 bytes, "ValidityType" 0 }
//! signatureV2 = Ed25519("ipns-signature:" ‖ data)
//! ```
//! Both V1+V2 and V2-only records with Ed25519 names are accepted. Records are written as V1+V2 for
//! older readers, but `signatureV1` is never trusted. See also `spec/17-references.md`.

mod name;
mod protobuf;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::time::Duration;

use minicbor::data::Type;
use minicbor::{Decoder, Encoder};

pub use name::{IpnsName, NameError};

use crate::key::{IdentityKey, Signature};
use crate::limits::{IPNS_BYTES_MAX, IPNS_VALUE_BYTES_MAX};
use crate::time::{Now, Wall};
use protobuf::Entry;

/// Prefix added to `data` before signing.
const SIGNED_HEAD: &[u8] = b"ipns-signature:";
/// The only defined validity type: end of life.
const VALIDITY_EOL: u64 = 0;
/// Maximum number of items in a third-party record's document.
const FIELDS_MAX: u64 = 64;
/// The extension field that says whether the value outlasts the record's validity.
const LASTING: &str = "_Lasting";

/// The extension field with a [`Trail`].
const TRAIL: &str = "_Trail";
/// The size of a trail, which leaves room for the longest value in a record.
const TRAIL_BYTES_MAX: usize = 6 * 1_024;

/// The sequences and values that a delegate's version follows, oldest first.
///
/// It begins with the last version that the owner has signed. An owner that was away learns from it
/// which versions readers have seen meanwhile.
pub type Trail = Vec<(u64, String)>;

/// The extension fields of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Marks {
    lasting: Option<bool>,
    trail: Option<Trail>,
}

/// The signed content of an IPNS record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpnsContent {
    /// The content path, such as `/ipfs/bafy…`.
    pub value: Vec<u8>,
    /// The version number; the highest wins.
    pub sequence: u64,
    /// The expiry in RFC 3339 format, with up to nanosecond precision.
    pub validity: String,
    /// How long a resolver may cache the record.
    pub ttl: Duration,
}

impl IpnsContent {
    /// Parses the expiry.
    ///
    /// # Errors
    /// Returns [`IpnsError::Validity`] if it is not a valid time.
    pub fn ends(&self) -> Result<Wall, IpnsError> {
        Ok(parse_validity(&self.validity)?.0)
    }

    /// Signs the content in the V1+V2 form.
    ///
    /// # Errors
    /// [`IpnsError::TooLong`], [`IpnsError::Malformed`] or [`IpnsError::Validity`] when the content is out of
    /// bounds.
    pub fn sign(self, key: &IdentityKey) -> Result<IpnsRecord, IpnsError> {
        self.sign_marked(key, None)
    }

    /// Works like [`Self::sign`], and states whether the value lasts until it is withdrawn.
    ///
    /// # Errors
    /// See [`Self::sign`].
    pub fn sign_marked(
        self,
        key: &IdentityKey,
        lasting: Option<bool>,
    ) -> Result<IpnsRecord, IpnsError> {
        self.sign_with(key, Marks { lasting, trail: None })
    }

    /// Works like [`Self::sign_marked`] for a delegate, which states the versions before this one.
    ///
    /// # Errors
    /// See [`Self::sign`]. [`IpnsError::TooLong`] also if the trail does not fit.
    pub fn sign_after(
        self,
        key: &IdentityKey,
        lasting: bool,
        trail: Trail,
    ) -> Result<IpnsRecord, IpnsError> {
        let len = crate::cbor::encode(&trail).len();
        if len > TRAIL_BYTES_MAX {
            return Err(IpnsError::TooLong { len, max: TRAIL_BYTES_MAX });
        }
        self.sign_with(key, Marks { lasting: Some(lasting), trail: Some(trail) })
    }

    fn sign_with(self, key: &IdentityKey, marks: Marks) -> Result<IpnsRecord, IpnsError> {
        parse_validity(&self.validity)?;
        if self.value.len() > IPNS_VALUE_BYTES_MAX {
            let (len, max) = (self.value.len(), IPNS_VALUE_BYTES_MAX);
            return Err(IpnsError::TooLong { len, max });
        }
        let ttl = self.ttl_ns();
        if self.sequence > i64::MAX as u64 {
            return Err(IpnsError::Malformed("the sequence exceeds 2^63 - 1"));
        }

        let data = encode_data(&self, ttl, &marks);
        let v2 = key.sign(&[SIGNED_HEAD, &data].concat());
        let v1 = key.sign(&[&self.value, self.validity.as_bytes(), b"EOL"].concat());

        // Older readers need the legacy fields, which repeat what `data` has.
        let entry = Entry {
            value: Some(&self.value),
            signature_v1: Some(&v1.0),
            validity_type: Some(VALIDITY_EOL),
            validity: Some(self.validity.as_bytes()),
            sequence: Some(self.sequence),
            ttl: Some(ttl),
            public_key: None,
            signature_v2: Some(&v2.0),
            data: Some(&data),
        };
        let bytes = entry.encode();
        let name = IpnsName::of(key.public());
        Ok(IpnsRecord { name, content: self, bytes, marks })
    }

    fn ttl_ns(&self) -> u64 {
        u64::try_from(self.ttl.as_nanos()).map_or(i64::MAX as u64, |ns| ns.min(i64::MAX as u64))
    }
}

/// Formats an expiry with nanoseconds, as other implementations do.
#[must_use]
pub fn validity_text(ends: Wall) -> String {
    ends.to_string().replace('Z', "000000Z")
}

/// A verified record, with the bytes that were signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IpnsRecord {
    name: IpnsName,
    content: IpnsContent,
    bytes: Vec<u8>,
    marks: Marks,
}

impl IpnsRecord {
    /// Parses a record and checks its size, signature, legacy fields and, last, its expiry.
    ///
    /// # Errors
    /// Returns [`IpnsError`] for the first check that fails.
    pub fn verify(bytes: &[u8], name: &IpnsName, now: Now) -> Result<Self, IpnsError> {
        let record = Self::verify_expired(bytes, name)?;
        let ends = record.content.ends()?;
        if ends <= now.wall {
            return Err(IpnsError::Expired { ends, now: now.wall });
        }
        Ok(record)
    }

    /// Verifies a record without checking its expiry, for stored records and diagnostics.
    ///
    /// # Errors
    /// See [`IpnsRecord::verify`].
    pub fn verify_expired(bytes: &[u8], name: &IpnsName) -> Result<Self, IpnsError> {
        if bytes.len() > IPNS_BYTES_MAX {
            return Err(IpnsError::TooLong { len: bytes.len(), max: IPNS_BYTES_MAX });
        }

        let entry = Entry::parse(bytes)?;
        let full = |field: Option<&'_ [u8]>| field.is_some_and(|f| !f.is_empty());
        let (Some(signature), Some(data)) = (entry.signature_v2, entry.data) else {
            let v1 = full(entry.signature_v1);
            return Err(if v1 { IpnsError::V1Only } else { IpnsError::Unsigned });
        };
        if !full(Some(signature)) || !full(Some(data)) {
            return Err(if full(entry.signature_v1) {
                IpnsError::V1Only
            } else {
                IpnsError::Unsigned
            });
        }

        if entry.public_key.is_some_and(|key| !key.is_empty() && key != name.key_bytes()) {
            return Err(IpnsError::Key);
        }
        let signature = signature.try_into().map(Signature);
        let signature = signature.map_err(|_| IpnsError::Signature { name: *name })?;
        if !name.key().verifies(&[SIGNED_HEAD, data].concat(), &signature) {
            return Err(IpnsError::Signature { name: *name });
        }

        // The data is decoded only once its signature is known to be good.
        let (content, ttl, marks) = decode_data(data)?;
        check_legacy(&entry, &content, ttl)?;
        parse_validity(&content.validity)?;
        Ok(Self { name: *name, content, bytes: bytes.to_vec(), marks })
    }

    /// Returns the record's IPNS name.
    #[must_use]
    pub fn name(&self) -> &IpnsName {
        &self.name
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the `signatureV2` field.
    #[must_use]
    pub fn signature(&self) -> &[u8] {
        let entry = Entry::parse(&self.bytes).expect("parsed when it was verified or signed");
        entry.signature_v2.unwrap_or_default()
    }

    /// Returns the expiry time.
    #[must_use]
    pub fn ends(&self) -> Wall {
        self.content.ends().expect("checked when it was verified or signed")
    }

    /// Returns what the signer has stated with [`IpnsContent::sign_marked`].
    #[must_use]
    pub fn lasting_mark(&self) -> Option<bool> {
        self.marks.lasting
    }

    /// Returns what a delegate has stated with [`IpnsContent::sign_after`].
    #[must_use]
    pub fn trail(&self) -> Option<&Trail> {
        self.marks.trail.as_ref()
    }

    /// Returns whether the publisher has chosen no lifetime.
    ///
    /// Records of 0.3.0 do not say. Their sequence is the time of publication, so a lifetime below
    /// the default of a week shows. Any other lasts, since a wrong guess would lose a user's data.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        const NEARLY_A_WEEK: Duration = Duration::from_secs(167 * 3_600);
        self.marks
            .lasting
            .unwrap_or_else(|| self.ends().since(Wall(self.sequence)) >= NEARLY_A_WEEK)
    }

    /// Returns the value as text, replacing invalid UTF-8 and control characters.
    #[must_use]
    pub fn value_text(&self) -> String {
        let text = String::from_utf8_lossy(&self.content.value);
        text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
    }

    /// Orders two records for one name by sequence, then expiry, then bytes.
    #[must_use]
    pub fn precedence(&self, other: &Self) -> Ordering {
        let end = |r: &Self| parse_validity(&r.content.validity).unwrap_or_default();
        (self.content.sequence.cmp(&other.content.sequence))
            .then_with(|| end(self).cmp(&end(other)))
            .then_with(|| self.bytes.cmp(&other.bytes))
    }
}

impl std::ops::Deref for IpnsRecord {
    type Target = IpnsContent;
    fn deref(&self) -> &IpnsContent {
        &self.content
    }
}

/// Encodes DAG-CBOR, which sorts keys by length and then by bytes.
fn encode_data(content: &IpnsContent, ttl: u64, marks: &Marks) -> Vec<u8> {
    let Marks { lasting, trail } = marks;
    let mut bytes = Vec::with_capacity(content.value.len() + 96);
    let mut e = Encoder::new(&mut bytes);
    e.map(5 + u64::from(lasting.is_some()) + u64::from(trail.is_some()))
        .and_then(|e| e.str("TTL")?.u64(ttl))
        .and_then(|e| e.str("Value")?.bytes(&content.value))
        .and_then(|e| match trail {
            Some(trail) => e.str(TRAIL)?.encode(trail),
            None => Ok(e),
        })
        .and_then(|e| e.str("Sequence")?.u64(content.sequence))
        .and_then(|e| e.str("Validity")?.bytes(content.validity.as_bytes()))
        .and_then(|e| match lasting {
            Some(lasting) => e.str(LASTING)?.bool(*lasting),
            None => Ok(e),
        })
        .and_then(|e| e.str("ValidityType")?.u64(VALIDITY_EOL))
        .expect("encoding to memory cannot fail");
    bytes
}

/// Decodes the signed document, its TTL in nanoseconds and its marks, skipping unknown fields.
fn decode_data(data: &[u8]) -> Result<(IpnsContent, u64, Marks), IpnsError> {
    const SHAPE: IpnsError = IpnsError::Malformed("the data field is not valid IPNS DAG-CBOR");
    let shape = |_| SHAPE;
    let mut d = Decoder::new(data);
    let fields = d.map().map_err(shape)?.filter(|n| *n <= FIELDS_MAX).ok_or(SHAPE)?;

    let (mut ttl, mut value, mut sequence, mut validity, mut kind) = (None, None, None, None, None);
    let mut marks = Marks::default();
    for _ in 0..fields {
        match d.str().map_err(shape)? {
            "TTL" => put_once(&mut ttl, d.u64().map_err(shape)?)?,
            "Value" => put_once(&mut value, d.bytes().map_err(shape)?)?,
            "Sequence" => put_once(&mut sequence, d.u64().map_err(shape)?)?,
            "Validity" => put_once(&mut validity, d.bytes().map_err(shape)?)?,
            "ValidityType" => put_once(&mut kind, d.u64().map_err(shape)?)?,
            LASTING if matches!(d.datatype(), Ok(Type::Bool)) => marks.lasting = d.bool().ok(),
            // A trail that cannot be read is ignored like an unknown field, so a copy of the
            // decoder tries it.
            TRAIL => {
                marks.trail = d.clone().decode().ok();
                skip(&mut d)?;
            }
            _ => skip(&mut d)?,
        }
    }
    if d.position() != data.len() {
        return Err(SHAPE);
    }

    let (Some(ttl), Some(value), Some(sequence)) = (ttl, value, sequence) else {
        return Err(IpnsError::Malformed("its data lacks TTL, Value or Sequence"));
    };
    let (Some(validity), Some(kind)) = (validity, kind) else {
        return Err(IpnsError::Malformed("its data lacks Validity or ValidityType"));
    };
    if kind != VALIDITY_EOL {
        return Err(IpnsError::ValidityType(kind));
    }

    let validity = std::str::from_utf8(validity).map_err(|_| IpnsError::Validity)?.to_owned();
    let content =
        IpnsContent { value: value.to_vec(), sequence, validity, ttl: Duration::from_nanos(ttl) };
    Ok((content, ttl, marks))
}

fn put_once<T>(place: &mut Option<T>, value: T) -> Result<(), IpnsError> {
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(IpnsError::Malformed("its data contains a duplicate field")),
    }
}

/// Skips an unknown field, rejecting indefinite lengths, which DAG-CBOR forbids.
fn skip(d: &mut Decoder<'_>) -> Result<(), IpnsError> {
    const SHAPE: IpnsError = IpnsError::Malformed("its data contains an invalid extension field");
    let indefinite = |t: Type| {
        matches!(t, Type::BytesIndef | Type::StringIndef | Type::ArrayIndef | Type::MapIndef)
    };
    if d.datatype().map_or(true, indefinite) {
        return Err(SHAPE);
    }
    d.skip().map_err(|_| SHAPE)
}

/// Checks that the legacy fields match the signed data if a value or V1 signature is present.
fn check_legacy(entry: &Entry<'_>, content: &IpnsContent, ttl: u64) -> Result<(), IpnsError> {
    let full = |field: Option<&[u8]>| field.is_some_and(|f| !f.is_empty());
    if !full(entry.signature_v1) && !full(entry.value) {
        return Ok(());
    }
    let same = [
        ("value", entry.value.unwrap_or_default() == content.value),
        ("validity", entry.validity.unwrap_or_default() == content.validity.as_bytes()),
        ("validityType", entry.validity_type.unwrap_or_default() == VALIDITY_EOL),
        ("sequence", entry.sequence.unwrap_or_default() == content.sequence),
        ("ttl", entry.ttl.unwrap_or_default() == ttl),
    ];
    same.iter().find(|(_, same)| !same).map_or(Ok(()), |(field, _)| Err(IpnsError::Legacy(field)))
}

/// The start of the year 10000, which RFC 3339 and HTTP dates cannot represent.
const ENDS_MAX: Wall = Wall(253_402_300_800_000);

/// Parses an expiry into milliseconds and the remaining nanoseconds.
fn parse_validity(text: &str) -> Result<(Wall, u32), IpnsError> {
    let (head, fraction) = match text.strip_suffix('Z').ok_or(IpnsError::Validity)?.split_once('.')
    {
        Some((head, fraction)) => (head, fraction),
        None => (text.trim_end_matches('Z'), "0"),
    };
    let digits = fraction.bytes().all(|b| b.is_ascii_digit());
    if !digits || !(1..=9).contains(&fraction.len()) {
        return Err(IpnsError::Validity);
    }
    let whole: Wall = format!("{head}Z").parse().map_err(|_| IpnsError::Validity)?;
    let ns: u32 = format!("{fraction:0<9}").parse().map_err(|_| IpnsError::Validity)?;
    let ends = Wall(whole.0.saturating_add(u64::from(ns / 1_000_000)));
    if ends >= ENDS_MAX {
        return Err(IpnsError::Validity);
    }
    Ok((ends, ns % 1_000_000))
}

/// The reason a record was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IpnsError {
    /// The input exceeds the size limit.
    #[error("{len} bytes exceeds the limit of {max}")]
    TooLong {
        /// The actual size in bytes.
        len: usize,
        /// The maximum size in bytes.
        max: usize,
    },
    /// The record cannot be parsed.
    #[error("not an IPNS record: {0}")]
    Malformed(&'static str),
    /// The record has only a V1 signature, which does not cover all fields.
    #[error("the record has only the old V1 signature, which is no longer accepted")]
    V1Only,
    /// The record has no signature.
    #[error("the record has no signature")]
    Unsigned,
    /// The embedded key does not match the name.
    #[error("the record's public key does not match the name")]
    Key,
    /// The signature is invalid.
    #[error("the signature is not valid for {name}")]
    Signature {
        /// The requested name.
        name: IpnsName,
    },
    /// A legacy field differs from the signed data.
    #[error("the legacy field `{0}` differs from the signed data")]
    Legacy(&'static str),
    /// The validity type is unsupported.
    #[error("unsupported validity type {0}, expected 0 (end of life)")]
    ValidityType(u64),
    /// The expiry cannot be parsed.
    #[error("the expiry is not an RFC 3339 time in UTC")]
    Validity,
    /// The record has expired.
    #[error("the record expired at {ends} (current time: {now})")]
    Expired {
        /// The expiry time.
        ends: Wall,
        /// The local time at verification.
        now: Wall,
    },
    /// A newer record is already known.
    #[error("sequence {found} is older than the known sequence {known}")]
    Stale {
        /// The sequence of the rejected record.
        found: u64,
        /// The highest known sequence.
        known: u64,
    },
}
