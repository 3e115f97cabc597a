//! The TLS settings of a light client, for the relay and for its node.
//!
//! A client takes the relay on trust. That saves it work, and changes nothing for the relay.

use std::sync::Arc;

use anyhow::{Context, Result};
use homing_http::tls::fast_provider;
use iroh::SecretKey;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption, WantsClientCert};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, SignatureScheme};

const ALPN_MESH: &[u8] = b"homing/mesh/1";
/// What precedes an Ed25519 seed in PKCS #8 (RFC 8410 §7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Returns the settings for the relay's HTTPS port.
pub fn for_relay() -> Result<ClientConfig> {
    let mut config = builder(Trusting { expects_raw_key: false })?.with_no_client_auth();
    // Otherwise the clients would resume each other's sessions.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Returns the settings for a link, on which both sides show a bare key (RFC 7250).
pub fn for_link(key: &SecretKey) -> Result<ClientConfig> {
    let signer = ring::sign::any_eddsa_type(&[PKCS8_PREFIX, &key.to_bytes()].concat().into())?;
    let public = signer.public_key().context("the key has no public half")?.to_vec();
    let key = Arc::new(CertifiedKey::new(vec![public.into()], signer));
    let mut config = builder(Trusting { expects_raw_key: true })?
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(key)));
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![ALPN_MESH.to_vec()];
    Ok(config)
}

fn builder(verifier: Trusting) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    Ok(ClientConfig::builder_with_provider(fast_provider().into())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

#[derive(Debug)]
struct Trusting {
    expects_raw_key: bool,
}

impl ServerCertVerifier for Trusting {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        fast_provider().signature_verification_algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        self.expects_raw_key
    }
}
