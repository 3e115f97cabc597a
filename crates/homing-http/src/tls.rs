//! TLS with ring and the default protocol versions, for clients and servers.

use std::io;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::ServerName;
use rustls::server::ResolvesServerCert;
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Stream;

/// Returns ring's algorithms, with which every TLS and QUIC connection starts.
#[must_use]
#[expect(deprecated, reason = "it has no post-quantum key exchange, but iroh is built on ring too")]
pub fn provider() -> CryptoProvider {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() }
}

/// Returns the algorithms without the curve P-384, for servers and for both ends of a link.
///
/// A rustls server picks P-384 whenever both ends support it, in whatever order they list it. ring
/// computes that in portable code, which took over a third of the time of a relay that was admitting
/// a crowd. Test: `a_handshake_uses_the_fast_curves_and_needs_no_retry`.
#[must_use]
pub fn fast_provider() -> CryptoProvider {
    CryptoProvider { kx_groups: vec![kx_group::X25519, kx_group::SECP256R1], ..provider() }
}

/// Builds a client configuration that trusts `verifier` and offers `protocols` through ALPN.
#[must_use]
pub fn client_config(verifier: Arc<dyn ServerCertVerifier>, protocols: &[&[u8]]) -> ClientConfig {
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default protocol versions")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config
}

/// Builds a server configuration that presents the certificate from `resolver`.
#[must_use]
pub fn server_config(resolver: impl ResolvesServerCert + 'static) -> Arc<ServerConfig> {
    let config = ServerConfig::builder_with_provider(Arc::new(fast_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default protocol versions")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    Arc::new(config)
}

/// Performs a client's handshake with `host`.
///
/// # Errors
/// If `host` is not a valid server name, or the handshake fails.
pub async fn connect<S: Stream>(
    config: Arc<ClientConfig>,
    host: &str,
    stream: S,
) -> io::Result<TlsStream<S>> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(config).connect(name, stream).await
}
