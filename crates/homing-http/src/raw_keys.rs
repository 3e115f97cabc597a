//! A TLS client that accepts any Ed25519 raw public key (RFC 7250), in order to learn a server's key.

use std::sync::{Arc, OnceLock};

use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, SignatureScheme};

use crate::long_tokens::provider;

/// DER of a SubjectPublicKeyInfo for Ed25519 up to the key itself (RFC 8410 §4).
const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];
/// DER of a PKCS#8 private key for Ed25519 up to the seed (RFC 8410 §7).
const PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// Accepts any Ed25519 raw public key and remembers it.
#[derive(Debug)]
pub struct AnyRawKey {
    provider: Arc<CryptoProvider>,
    seen: OnceLock<[u8; 32]>,
}

impl AnyRawKey {
    /// Creates a verifier for one handshake.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self { provider: provider(), seen: OnceLock::new() })
    }

    /// Configures a client with this verifier, and with the key pair of `seed` and `public` as its own.
    ///
    /// # Errors
    /// Fails if the cryptographic provider lacks TLS 1.3 or Ed25519.
    pub fn client_config(
        self: &Arc<Self>,
        seed: &[u8; 32],
        public: &[u8; 32],
    ) -> Result<rustls::ClientConfig, rustls::Error> {
        let pkcs8 = PrivatePkcs8KeyDer::from([&PKCS8_PREFIX[..], seed].concat());
        let signer = rustls::crypto::ring::sign::any_eddsa_type(&pkcs8)?;
        let spki = CertificateDer::from([&SPKI_PREFIX[..], public].concat());
        let own = Arc::new(CertifiedKey::new(vec![spki], signer));

        let mut config = rustls::ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(self.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
        config.enable_sni = false;
        Ok(config)
    }

    /// Returns the key that the server has shown. It has proven that key once the handshake has ended.
    #[must_use]
    pub fn seen(&self) -> Option<[u8; 32]> {
        self.seen.get().copied()
    }
}

impl ServerCertVerifier for AnyRawKey {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let key = end_entity.as_ref().strip_prefix(&SPKI_PREFIX[..]);
        let key: [u8; 32] = key
            .and_then(|k| k.try_into().ok())
            .ok_or_else(|| rustls::Error::General("not an Ed25519 raw public key".into()))?;
        self.seen.set(key).ok();
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let spki = SubjectPublicKeyInfoDer::from(cert.as_ref());
        let known = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &spki, dss, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
