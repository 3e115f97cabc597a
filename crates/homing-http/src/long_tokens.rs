//! Ends a QUIC connection whose peer has sent a token that fills an Initial packet.
//!
//! A client repeats the server's token in each Initial packet (RFC 9000 §8.1). noq 1.7 does not check
//! that anything else fits, and panics when it adds an acknowledgement (RUSTSEC-2026-0524 for quinn).
//! Any address that an agent dials could so end its process.
//!
//! iroh owns the sockets, so the token cannot be dropped on arrival. But the packet keys see each
//! header, and every QUIC client must therefore use [`provider`]:
//!
//! * A key that has protected too long a header declares itself used up, and noq ends the connection
//!   (RFC 9001 §6.6).
//! * That first packet must have nothing to acknowledge. A Retry brings new keys, and a server cannot
//!   answer a packet that has not been sent. So a client reads nothing until it has used them.

use std::cell::RefCell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use rustls::crypto::cipher::{AeadKey, Iv};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, ring};
use rustls::quic::{Algorithm, HeaderProtectionKey, PacketKey, Tag, Version};
use rustls::{CipherSuite, Error, Side, SupportedCipherSuite, Tls13CipherSuite};

/// This leaves room for the longest acknowledgement. noq's own tokens have under 100 bytes.
const HEADER_BYTES_MAX: usize = 256;

/// The length of the longest header that a key has protected.
type Longest = Arc<AtomicUsize>;

thread_local! {
    /// That of the key which was made last. rustls makes a reading key right after its writing one.
    static LATEST: RefCell<Longest> = RefCell::default();
}

/// Returns ring's provider, with a guard on the suite of Initial packets (RFC 9001 §5.2).
pub fn provider() -> Arc<CryptoProvider> {
    // rustls wants suites that live for ever, so they are made once.
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = crate::tls::fast_provider();
        for suite in &mut provider.cipher_suites {
            if suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256 {
                *suite = wrap(*suite, GuardedAlgorithm).unwrap_or(*suite);
            }
        }
        Arc::new(provider)
    });
    PROVIDER.clone()
}

/// Puts a wrapper around a suite's algorithm. Returns `None` for a suite that QUIC cannot use.
pub fn wrap<A: Algorithm + 'static>(
    suite: SupportedCipherSuite,
    wrapper: fn(&'static dyn Algorithm) -> A,
) -> Option<SupportedCipherSuite> {
    let suite = suite.tls13()?;
    let quic: &'static dyn Algorithm = Box::leak(Box::new(wrapper(suite.quic?)));
    let CipherSuiteCommon { suite: id, hash_provider, confidentiality_limit } = suite.common;
    let common = CipherSuiteCommon { suite: id, hash_provider, confidentiality_limit };
    let wrapped = Tls13CipherSuite { common, quic: Some(quic), ..*suite };
    Some(SupportedCipherSuite::Tls13(Box::leak(Box::new(wrapped))))
}

struct GuardedAlgorithm(&'static dyn Algorithm);

impl Algorithm for GuardedAlgorithm {
    fn packet_key(&self, key: AeadKey, iv: Iv) -> Box<dyn PacketKey> {
        let longest = Longest::default();
        let writer = LATEST.replace(longest.clone());
        Box::new(GuardedKey { inner: self.0.packet_key(key, iv), longest, writer })
    }

    fn header_protection_key(&self, key: AeadKey) -> Box<dyn HeaderProtectionKey> {
        self.0.header_protection_key(key)
    }

    fn aead_key_len(&self) -> usize {
        self.0.aead_key_len()
    }
}

struct GuardedKey {
    inner: Box<dyn PacketKey>,
    longest: Longest,
    /// If this key reads, that of the key for the other direction.
    writer: Longest,
}

/// Returns whether a packet has the header of an Initial, but not the key of a client's first one.
fn is_initial_of_server(number: u64, header: &[u8], payload: &[u8]) -> bool {
    // The first byte has the type, and the sixth the length of the destination (RFC 9000 §17.2.2).
    let [first, _, _, _, _, length, rest @ ..] = header else { return false };
    let suite = ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13();
    first & 0xb0 == 0x80
        && (suite.and_then(Tls13CipherSuite::quic_suite).zip(rest.get(..usize::from(*length))))
            .map(|(suite, id)| suite.keys(id, Side::Server, Version::V1).remote.packet)
            .is_none_or(|key| key.decrypt_in_place(number, header, &mut payload.to_vec()).is_err())
}

impl PacketKey for GuardedKey {
    fn encrypt_in_place_for_path(
        &self,
        path: u32,
        number: u64,
        header: &[u8],
        payload: &mut [u8],
    ) -> Result<Tag, Error> {
        self.longest.fetch_max(header.len(), Ordering::Relaxed);
        self.inner.encrypt_in_place_for_path(path, number, header, payload)
    }

    fn encrypt_in_place(
        &self,
        number: u64,
        header: &[u8],
        payload: &mut [u8],
    ) -> Result<Tag, Error> {
        self.inner.encrypt_in_place(number, header, payload)
    }

    fn decrypt_in_place_for_path<'a>(
        &self,
        path: u32,
        number: u64,
        header: &[u8],
        payload: &'a mut [u8],
    ) -> Result<&'a [u8], Error> {
        let has_written = self.writer.load(Ordering::Relaxed) > 0;
        if !has_written && is_initial_of_server(number, header, payload) {
            return Err(Error::DecryptError);
        }
        self.inner.decrypt_in_place_for_path(path, number, header, payload)
    }

    fn decrypt_in_place<'a>(
        &self,
        number: u64,
        header: &[u8],
        payload: &'a mut [u8],
    ) -> Result<&'a [u8], Error> {
        self.inner.decrypt_in_place(number, header, payload)
    }

    fn tag_len(&self) -> usize {
        self.inner.tag_len()
    }

    fn confidentiality_limit(&self) -> u64 {
        let is_used_up = self.longest.load(Ordering::Relaxed) > HEADER_BYTES_MAX;
        if is_used_up { 0 } else { self.inner.confidentiality_limit() }
    }

    fn integrity_limit(&self) -> u64 {
        self.inner.integrity_limit()
    }
}
