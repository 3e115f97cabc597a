//! Wraps ring's packet keys, to see each packet on its way in or out. No cryptography changes.

use std::sync::{Arc, LazyLock};

use homing_congestion::last_packets;
use homing_http::long_tokens;
use homing_os::clock;
use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::crypto::cipher::{AeadKey, Iv};
use rustls::quic::{Algorithm, HeaderProtectionKey, PacketKey, Tag};

use super::Rule;
use super::backlog::Backlog;
use super::exemptions::EXEMPTIONS;
use crate::pauses::{PAUSES, Pauses};

/// Returns the provider for the main door.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    // rustls wants suites that live for ever, so they are made once.
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = CryptoProvider::clone(&long_tokens::provider());
        for suite in &mut provider.cipher_suites {
            *suite = long_tokens::wrap(*suite, WrappedAlgorithm).unwrap_or(*suite);
        }
        Arc::new(provider)
    });
    PROVIDER.clone()
}

struct WrappedAlgorithm(&'static dyn Algorithm);

impl Algorithm for WrappedAlgorithm {
    fn packet_key(&self, key: AeadKey, iv: Iv) -> Box<dyn PacketKey> {
        let backlog = Backlog::new(&PAUSES, clock::since_boot());
        Box::new(WrappedKey { inner: self.0.packet_key(key, iv), pauses: &PAUSES, backlog })
    }

    fn header_protection_key(&self, key: AeadKey) -> Box<dyn HeaderProtectionKey> {
        Box::new(WrappedHeaderKey(self.0.header_protection_key(key)))
    }

    fn aead_key_len(&self) -> usize {
        self.0.aead_key_len()
    }
}

struct WrappedHeaderKey(Box<dyn HeaderProtectionKey>);

impl HeaderProtectionKey for WrappedHeaderKey {
    fn encrypt_in_place(
        &self,
        sample: &[u8],
        first: &mut u8,
        number: &mut [u8],
    ) -> Result<(), Error> {
        self.0.encrypt_in_place(sample, first, number)?;
        last_packets::on_header_protected(*first, number);
        Ok(())
    }

    fn decrypt_in_place(
        &self,
        sample: &[u8],
        first: &mut u8,
        number: &mut [u8],
    ) -> Result<(), Error> {
        self.0.decrypt_in_place(sample, first, number)
    }

    fn sample_len(&self) -> usize {
        self.0.sample_len()
    }
}

struct WrappedKey {
    inner: Box<dyn PacketKey>,
    pauses: &'static Pauses,
    backlog: Backlog,
}

impl PacketKey for WrappedKey {
    fn encrypt_in_place_for_path(
        &self,
        path: u32,
        number: u64,
        header: &[u8],
        payload: &mut [u8],
    ) -> Result<Tag, Error> {
        let now = clock::since_boot();
        let awake = now.since(self.pauses.note(now).ended);
        let is_awaited = |path, age| EXEMPTIONS.contains(now, path, age);
        Rule { path: path.into(), awake, is_awaited }.blank(payload);
        let tag = self.inner.encrypt_in_place_for_path(path, number, header, payload)?;
        last_packets::on_encrypted(number, header, payload, tag.as_ref());
        Ok(tag)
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
        if self.backlog.has_waited(self.pauses, clock::since_boot()) {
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
        self.inner.confidentiality_limit()
    }

    fn integrity_limit(&self) -> u64 {
        self.inner.integrity_limit()
    }
}

#[cfg(test)]
mod tests {
    use homing_types::Mono;
    use rustls::crypto::ring;

    use super::*;
    use crate::stale_acks::PADDING;
    use crate::stale_acks::tests::STALE;

    fn plain_key() -> Box<dyn PacketKey> {
        let suite = ring::cipher_suite::TLS13_AES_256_GCM_SHA384.tls13().unwrap();
        suite.quic.unwrap().packet_key([1; 32].into(), [2; 12].into())
    }

    /// Returns a key in a process that has not run since `last_active`.
    fn wrapped_key(last_active: Mono) -> WrappedKey {
        let pauses: &Pauses = Box::leak(Box::new(Pauses::new()));
        WrappedKey { inner: plain_key(), pauses, backlog: Backlog::new(pauses, last_active) }
    }

    #[test]
    fn a_valid_packet_is_discarded_only_after_a_pause() {
        for (last_active, is_read) in [(clock::since_boot(), true), (Mono(0), false)] {
            let tag = plain_key().encrypt_in_place_for_path(0, 7, &[], &mut []).unwrap();
            let mut packet = tag.as_ref().to_vec();
            let read = wrapped_key(last_active).decrypt_in_place_for_path(0, 7, &[], &mut packet);
            assert_eq!(read.is_ok(), is_read);
        }
    }

    #[test]
    fn an_acknowledgement_from_before_a_pause_is_left_out_on_its_own_path() {
        let mut packet = STALE.to_vec();
        let tag = wrapped_key(Mono(0)).encrypt_in_place_for_path(0, 7, &[], &mut packet).unwrap();
        packet.extend(tag.as_ref());
        let frames = plain_key().decrypt_in_place_for_path(0, 7, &[], &mut packet).unwrap();
        assert_eq!(frames, [PADDING; STALE.len()]);
    }
}
