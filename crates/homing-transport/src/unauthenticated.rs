//! Fetches a signed, public document from whoever answers at a relay's address.
//!
//! This is how a member learns the pin of a relay that has a new certificate. The connection is
//! worth no more than plain HTTP: it carries one `GET` without a pass, and is then closed. Nothing
//! is concluded from its certificate.

use std::sync::Arc;

use bytes::Bytes;
use homing_http::{Authorities, tls};
use homing_os::boxed;
use homing_types::RelayRef;
use hyper::{Request, StatusCode};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::choice::uplink::Segments;
use crate::https::{self, Http};
use crate::relay_node;

/// Reads at most `bytes_max` from `path`. Anyone may have sent them.
///
/// # Errors
/// Returns a message for the user.
#[boxed]
pub async fn get(relay: &RelayRef, path: &str, bytes_max: usize) -> Result<Bytes, String> {
    let server = relay_node::server(relay, None)?;
    let mut stream = https::connect(&server, Segments::Smallest).await?.stream;
    if relay.url.starts_with("https:") {
        let config = tls::client_config(Arc::new(Anyone(server.book.roots.clone())), &[]);
        let secured = tls::connect(Arc::new(config), &server.host, stream).await;
        stream = Box::new(secured.map_err(|error| error.to_string())?);
    }
    let mut http = Http::over(&server, stream).await?;
    match http.send(Request::get(path), Vec::new(), bytes_max).await? {
        (StatusCode::OK, body) => Ok(body),
        (status, _) => Err(format!("it returned HTTP {status}")),
    }
}

/// Accepts every certificate. It is private, so that no other connection can use it.
#[derive(Debug)]
struct Anyone(Arc<Authorities>);

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
