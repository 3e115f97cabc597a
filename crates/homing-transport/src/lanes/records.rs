//! Protects a lane's bytes as TLS 1.3 protects records (RFC 8446 §5.2, §5.3), in place.
//!
//! ```text
//! length u32 BE ‖ AES-128-GCM ciphertext ‖ tag 16        nonce: IV XOR record number; AAD: the length
//! ```
//! The keys come from the TLS 1.3 session of the stream's QUIC connection (RFC 8446 §7.5), which has
//! authenticated both instance keys. See decision 014.

use bytes::{Buf, BytesMut};
use iroh::endpoint::Connection;
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk};
use zeroize::Zeroizing;

use super::limits::{RECORD_BYTES_MAX, RECORDS_PER_KEY};

pub(super) const HEAD_BYTES: usize = 4;
const TAG_BYTES: usize = 16;
/// The size of the largest record.
pub(super) const SEALED_BYTES_MAX: usize = HEAD_BYTES + RECORD_BYTES_MAX + TAG_BYTES;

/// What one side sends first on the TCP connection.
pub(super) type Token = [u8; 32];

/// The keys of one direction, and the number of its next record.
pub(super) struct Cipher {
    secret: Prk,
    protection: Protection,
    next: u64,
}

/// The part that a lane has in common with TLS 1.3: one key, and a nonce for each record number.
struct Protection {
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
}

/// A sealed record. Its parts are apart, so that the plaintext need not be moved.
pub(super) struct Record {
    head: [u8; HEAD_BYTES],
    body: BytesMut,
    tag: [u8; TAG_BYTES],
}

/// The peer has broken the protocol, or someone has changed its bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Invalid;

impl Record {
    pub(super) fn parts(&self) -> [&[u8]; 3] {
        [&self.head, &self.body, &self.tag]
    }

    pub(super) fn size(&self) -> u64 {
        (HEAD_BYTES + self.body.len() + TAG_BYTES) as u64
    }

    /// Returns the size of the record that `bytes` begin with, if they have its head.
    pub(super) fn size_of(bytes: &[u8]) -> Result<Option<usize>, Invalid> {
        match bytes.first_chunk().map(|head| u32::from_be_bytes(*head) as usize) {
            Some(length @ 1..=RECORD_BYTES_MAX) => Ok(Some(HEAD_BYTES + length + TAG_BYTES)),
            Some(_) => Err(Invalid),
            None => Ok(None),
        }
    }
}

impl Cipher {
    /// Derives the opener's and the host's keys. QUIC never reuses the control stream's ID.
    pub(super) fn pair(connection: &Connection, control: u64) -> Option<[Self; 2]> {
        let (mut secrets, label) = (Zeroizing::new([0; 64]), b"EXPORTER-homing-lane-v1");
        connection.export_keying_material(&mut *secrets, label, &control.to_be_bytes()).ok()?;
        Some([Self::new(&secrets[..32]), Self::new(&secrets[32..])])
    }

    pub(super) fn new(secret: &[u8]) -> Self {
        let secret = Prk::new_less_safe(HKDF_SHA256, secret);
        let iv = *expand(&secret, b"iv").first_chunk().expect("a hash is longer than an IV");
        Self { protection: Protection { key: key_of(&secret, 0), iv }, secret, next: 0 }
    }

    pub(super) fn token(&self) -> Token {
        expand(&self.secret, b"token")
    }

    /// Encrypts 1 to [`RECORD_BYTES_MAX`] bytes.
    pub(super) fn seal(&mut self, mut body: BytesMut) -> Record {
        let head = (body.len() as u32).to_be_bytes();
        let tag = self.protection.seal(self.next, &head, &mut body);
        self.advance();
        Record { head, body, tag }
    }

    /// Decrypts one whole record. After a failure, the same record can be tried again.
    pub(super) fn open(&mut self, mut record: BytesMut) -> Result<BytesMut, Invalid> {
        let head = record.get_u32().to_be_bytes();
        let body = self.protection.open(self.next, &head, record)?;
        self.advance();
        Ok(body)
    }

    fn advance(&mut self) {
        // A number that wrapped would repeat a nonce (RFC 8446 §5.3).
        self.next = self.next.checked_add(1).expect("no lane lasts for 2^64 records");
        if self.next.is_multiple_of(RECORDS_PER_KEY) {
            self.protection.key = key_of(&self.secret, self.next / RECORDS_PER_KEY);
        }
    }
}

impl Protection {
    /// Encrypts `body`, and returns the tag that covers it and `head`.
    fn seal(&self, number: u64, head: &[u8], body: &mut [u8]) -> [u8; TAG_BYTES] {
        let tag = self.key.seal_in_place_separate_tag(self.nonce(number), Aad::from(head), body);
        let tag = tag.expect("a record is within the limit of AES-GCM");
        tag.as_ref().try_into().expect("the tag of AES-GCM")
    }

    /// Decrypts a body that is followed by its tag.
    fn open(&self, number: u64, head: &[u8], mut body: BytesMut) -> Result<BytesMut, Invalid> {
        let opened = self.key.open_in_place(self.nonce(number), Aad::from(head), &mut body);
        let length = opened.map_err(|_| Invalid)?.len();
        body.truncate(length);
        Ok(body)
    }

    fn nonce(&self, number: u64) -> Nonce {
        let number = u128::from(number).to_be_bytes();
        Nonce::assume_unique_for_key(std::array::from_fn(|at| self.iv[at] ^ number[4 + at]))
    }
}

fn expand(secret: &Prk, label: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    let filled = secret.expand(&[label], HKDF_SHA256).and_then(|output| output.fill(&mut bytes));
    filled.expect("the output is as long as the hash");
    bytes
}

fn key_of(secret: &Prk, index: u64) -> LessSafeKey {
    let info = [&b"key"[..], &index.to_be_bytes()];
    LessSafeKey::new(secret.expand(&info, &AES_128_GCM).expect("a key is a valid length").into())
}

#[cfg(test)]
mod tests;
