//! Pointers, which say where an agent on a public relay runs now, and the codes that name them.
//!
//! ```text
//! signature (64) ‖ time in µs (8) ‖ DNS packet:  _homing.KEY  TXT  "i=INSTANCE" "r=RELAY" …
//! ```
//! This is what a pkarr server stores. It is only a hint, because `Hello` proves the identity. See
//! `spec/30-pointers.md`.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use crate::derived::DerivedPublic;
use crate::{IdentityKey, InstanceId, RelayRef, Signature};

/// The text with which every code begins.
pub const CODE_PREFIX: &str = "homingcode1";
/// The largest payload that a pkarr server stores.
pub const PAYLOAD_BYTES_MAX: usize = 64 + 8 + 1_000;
/// One more relay of the greatest length would not fit.
pub const POINTER_RELAYS_MAX: usize = 3;
/// Catches typing errors, and makes a code too long to be anyone's name.
const CHECKSUM_BYTES: usize = 3;
const PURPOSE: &str = "pointer";
const Z_BASE_32: &[u8; 32] = b"ybndrfg8ejkmcpqxot1uwisza345h769";
/// A response with one answer (RFC 1035 §4.1.1).
const DNS_HEADER: [u8; 12] = [0, 0, 0x80, 0, 0, 0, 0, 1, 0, 0, 0, 0];
/// Type TXT, class IN, and one second to live, because a cached pointer delays a reunion.
const DNS_TXT: [u8; 8] = [0, 16, 0, 1, 0, 0, 0, 1];

/// The key under which an agent publishes its pointer. Its text form is the agent's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct PointerKey(#[n(0)] DerivedPublic);

impl PointerKey {
    /// Derives an identity's pointer key.
    #[must_use]
    pub fn of(identity: &IdentityKey) -> Self {
        Self(identity.derive(PURPOSE).public())
    }

    /// Returns the key in z-base-32, as a pkarr server names it.
    #[must_use]
    pub fn label(&self) -> String {
        let value = |digit: u8| if digit >= b'A' { digit - b'A' } else { digit - b'2' + 26 };
        let digits = BASE32_NOPAD.encode(&self.0.0);
        digits.bytes().map(|digit| char::from(Z_BASE_32[usize::from(value(digit))])).collect()
    }

    fn with_checksum(&self) -> Vec<u8> {
        [&self.0.0[..], &Sha256::digest(self.0.0)[..CHECKSUM_BYTES]].concat()
    }

    /// Returns the DNS packet up to the length of the record's data.
    fn packet_head(&self) -> Vec<u8> {
        [&DNS_HEADER[..], &counted("_homing"), &counted(&self.label()), &[0], &DNS_TXT].concat()
    }
}

impl fmt::Display for PointerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = BASE32_NOPAD.encode(&self.with_checksum()).to_ascii_lowercase();
        write!(f, "{CODE_PREFIX}{body}")
    }
}

impl FromStr for PointerKey {
    type Err = CodeError;

    fn from_str(text: &str) -> Result<Self, CodeError> {
        let body = text.strip_prefix(CODE_PREFIX).ok_or(CodeError)?.to_ascii_uppercase();
        let bytes = BASE32_NOPAD.decode(body.as_bytes()).map_err(|_| CodeError)?;
        let key = Self(DerivedPublic(*bytes.first_chunk().ok_or(CodeError)?));
        if key.with_checksum() == bytes { Ok(key) } else { Err(CodeError) }
    }
}

/// The error for a text that is not a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the code is incomplete or mistyped")]
pub struct CodeError;

/// Where an agent runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pointer {
    /// The instance in its record.
    pub instance: InstanceId,
    /// The relays that it is connected to; those beyond [`POINTER_RELAYS_MAX`] are not published.
    pub relays: Vec<RelayRef>,
}

impl Pointer {
    /// Returns the payload for a pkarr server, which keeps the one with the highest time.
    #[must_use]
    pub fn sign(&self, identity: &IdentityKey, time_us: u64) -> Vec<u8> {
        let mut data = counted(&format!("i={}", self.instance));
        for relay in self.relays.iter().take(POINTER_RELAYS_MAX) {
            data.extend(counted(&format!("r={relay}")));
        }
        let length = u16::try_from(data.len()).expect("four strings of at most 256 bytes");
        let head = PointerKey::of(identity).packet_head();
        let packet = [&head[..], &length.to_be_bytes(), &data].concat();
        let signature = identity.derive(PURPOSE).sign(&signed_bytes(time_us, &packet));
        [&signature.0[..], &time_us.to_be_bytes(), &packet].concat()
    }

    /// Verifies a payload, and returns its pointer and its time in microseconds.
    #[must_use]
    pub fn verify(key: &PointerKey, payload: &[u8]) -> Option<(Self, u64)> {
        let (signature, rest) = payload.split_first_chunk::<64>()?;
        let (time, packet) = rest.split_first_chunk::<8>()?;
        let time_us = u64::from_be_bytes(*time);
        let record = packet.strip_prefix(key.packet_head().as_slice())?;
        let (length, data) = record.split_first_chunk::<2>()?;
        let is_valid = payload.len() <= PAYLOAD_BYTES_MAX
            && usize::from(u16::from_be_bytes(*length)) == data.len()
            && key.0.verifies(&signed_bytes(time_us, packet), &Signature(*signature));
        if is_valid { Some((Self::from_txt(data)?, time_us)) } else { None }
    }

    /// Reads the strings of a TXT record, and skips those of later versions.
    #[must_use]
    pub fn from_txt(mut data: &[u8]) -> Option<Self> {
        let mut instance = None;
        let mut relays = Vec::new();
        while let Some((length, rest)) = data.split_first() {
            let (text, rest) = rest.split_at_checked(usize::from(*length))?;
            match std::str::from_utf8(text).ok()?.split_once('=') {
                Some(("i", id)) => instance = Some(id.parse().ok()?),
                Some(("r", url)) => relays.push(url.parse().ok()?),
                _ => {}
            }
            data = rest;
        }
        let has_relays = (1..=POINTER_RELAYS_MAX).contains(&relays.len());
        has_relays.then_some(Self { instance: instance?, relays })
    }
}

/// Encodes a DNS label or string.
fn counted(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).expect("a well-formed relay has at most 211 bytes");
    [&[length][..], text.as_bytes()].concat()
}

/// Returns what the signature covers (BEP 44).
fn signed_bytes(time_us: u64, packet: &[u8]) -> Vec<u8> {
    [format!("3:seqi{time_us}e1:v{}:", packet.len()).as_bytes(), packet].concat()
}
