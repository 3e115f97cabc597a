//! A minimal HTTP/1.1 client for checking relays and fetching their node's record.
//!
//! TLS is verified by the [`RelayBook`]. Requests are sequential and response sizes are limited.

use std::net::SocketAddr;
use std::sync::Arc;

use data_encoding::BASE64;
use homing_base::{Mono, Now, Record, RelayRef, UnverifiedRecord};
use homing_core::io::DialError;
use homing_http::{UnknownAuthority, client, tls};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, StatusCode, header};
use iroh_relay::http::{ProtocolVersion, RELAY_PATH};
use minicbor::{Decode, Encode};

use crate::relay_book::{RelayBook, bare_host};
use crate::{limits, proxy};

/// The path at which a Homing relay serves its node's record.
pub const WELL_KNOWN_PATH: &str = "/.well-known/homing";
/// The health check path, which every relay serves.
pub(crate) const PING_PATH: &str = "/ping";

/// A kept-alive connection with a relay.
pub(crate) struct Http {
    sender: SendRequest<Full<Bytes>>,
    authority: String,
}

impl Http {
    /// Connects to a relay. Errors are messages for the user.
    pub(crate) async fn connect(book: &Arc<RelayBook>, relay: &RelayRef) -> Result<Self, String> {
        let url = book.url_to_connect(relay).ok_or("its URL is invalid")?;
        let port = url.port_or_known_default().ok_or("its URL has no port")?;
        let host = url.host().map(|h| bare_host(&h)).unwrap_or_default();
        let mut stream = proxy::reach(book, &host, port).await?;
        if url.scheme() == "https" {
            let secured = tls::connect(Arc::new(book.client_config()), &host, stream).await;
            stream = Box::new(secured.map_err(|e| explain_tls(&e))?);
        }
        let sender = client::handshake(stream).await.map_err(|e| e.to_string())?;
        Ok(Self { sender, authority: book.as_configured(relay).authority().to_owned() })
    }

    /// Fetches a path, with a body of at most `bytes_max`. Errors are messages for the user.
    pub(crate) async fn get(
        &mut self,
        path: &str,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), String> {
        self.send(Request::get(path), Vec::new(), bytes_max).await
    }

    /// Works like [`Http::get`] for any request.
    pub(crate) async fn send(
        &mut self,
        request: hyper::http::request::Builder,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), String> {
        let request = request
            .header(header::HOST, &self.authority)
            .body(Full::from(body))
            .map_err(|e| e.to_string())?;
        self.sender.ready().await.map_err(|e| e.to_string())?;
        let answer = self.sender.send_request(request).await.map_err(|e| match e.is_parse() {
            true => "its reply is not HTTP; check the URL's scheme and port".to_owned(),
            false => e.to_string(),
        })?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), bytes_max).collect().await;
        let body = body.map_err(|e| format!("its response is too long or incomplete: {e}"))?;
        Ok((status, body.to_bytes()))
    }

    /// Asks for a WebSocket, as iroh does, and abandons it. Returns the status of the answer.
    pub(crate) async fn upgrade(mut self) -> Result<StatusCode, hyper::Error> {
        let protocols = [ProtocolVersion::V2, ProtocolVersion::V1].map(|version| version.to_str());
        let request = Request::get(RELAY_PATH)
            .header(header::HOST, &self.authority)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, BASE64.encode(&[0; 16]))
            .header(header::SEC_WEBSOCKET_PROTOCOL, protocols.join(", "))
            .body(Full::default())
            .expect("an earlier request has used the same host");
        self.sender.ready().await?;
        Ok(self.sender.send_request(request).await?.status())
    }
}

/// Explains a failed TLS handshake with a relay and how to fix it.
fn explain_tls(error: &std::io::Error) -> String {
    use rustls::CertificateError as Certificate;
    use rustls::Error::{General, InvalidCertificate, InvalidMessage, Other};
    const SELF_SIGNED: &str = "its certificate is self-signed and the URL has no pin; use the full \
        URL that `homing relay serve` prints, including #sha256=…, or set SSL_CERT_FILE to the \
        certificate; behind a proxy, the pin is the SHA-256 of the proxy's certificate in DER";
    let text = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Other(other)) => match other.0.downcast_ref() {
            Some(UnknownAuthority { self_signed: true }) => SELF_SIGNED,
            _ => return other.to_string(),
        },
        Some(InvalidCertificate(Certificate::Other(_))) => {
            "its certificate cannot be verified, for example because it is an authority's own; give \
             the relay one that an authority in SSL_CERT_FILE issued, or add its #sha256=… pin to the URL"
        }
        Some(InvalidCertificate(Certificate::Expired | Certificate::ExpiredContext { .. })) => {
            "its certificate has expired; renew it, or check this machine's clock"
        }
        Some(InvalidCertificate(
            Certificate::NotValidYet | Certificate::NotValidYetContext { .. },
        )) => "its certificate is not valid yet; check this machine's clock",
        Some(InvalidCertificate(
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. },
        )) => "its certificate is for a different host name; check the host in the relay URL",
        Some(InvalidMessage(_)) => "the server does not use TLS; check the URL's scheme and port",
        Some(General(reason)) => reason.as_str(),
        _ => return format!("the TLS handshake failed: {error}"),
    };
    text.to_owned()
}

/// Fetches the verified record and direct addresses of the node that runs a relay.
pub(crate) async fn well_known(
    book: &Arc<RelayBook>,
    relay: &RelayRef,
) -> Result<(Record, Vec<SocketAddr>), DialError> {
    let fetched = async {
        let mut http = Http::connect(book, relay).await?;
        match http.get(WELL_KNOWN_PATH, limits::WELL_KNOWN_BYTES_MAX).await? {
            (StatusCode::OK, body) => read_well_known(&body),
            (StatusCode::NOT_FOUND, _) => Err("no homing node behind it".into()),
            (status, _) => Err(format!("it returned HTTP {status}")),
        }
    };
    let (record, direct) = tokio::time::timeout(limits::WELL_KNOWN_TIMEOUT, fetched)
        .await
        .unwrap_or_else(|_| Err("no answer within 3 s".into()))
        .map_err(DialError::Relay)?;
    match record.check_lifetime(Now { mono: Mono::default(), wall: homing_system::clock::wall() }) {
        Ok(()) => Ok((record, direct)),
        Err(_) => Err(DialError::ClockSkew { peer: record.node_id(), issued: record.issued }),
    }
}

/// The response body of `/.well-known/homing`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct WellKnown {
    /// The signed agent record of the node behind the relay.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub record: Vec<u8>,
    /// The node's direct addresses, if it publishes any.
    #[cbor(
        n(2),
        encode_with = "homing_base::record::encode_direct",
        decode_with = "homing_base::record::decode_direct"
    )]
    pub direct: Vec<SocketAddr>,
}

/// Reads the body of `/.well-known/homing`.
fn read_well_known(body: &[u8]) -> Result<(Record, Vec<SocketAddr>), String> {
    let answer: WellKnown = homing_base::cbor::decode(body, limits::WELL_KNOWN_BYTES_MAX)
        .map_err(|e| format!("its response is malformed: {e}"))?;
    let record =
        UnverifiedRecord::parse(&answer.record).and_then(UnverifiedRecord::verify_signature);
    let record = record.map_err(|e| format!("its record is invalid: {e}"))?;
    if record.is_withdrawn() {
        return Err("its record is withdrawn".into());
    }
    Ok((record, answer.direct))
}
