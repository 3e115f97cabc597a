//! A minimal HTTP/1.1 client for checking relays and fetching their node's record.
//!
//! Requests are sequential and response sizes are limited. They are short, so they use the smallest
//! TCP segments, which no MTU black hole stops. Errors are messages for the user.

use std::net::SocketAddr;

use homing_core::io::DialError;
use homing_http::dial::Dial;
use homing_http::{Stream, client};
use homing_types::{Mono, Now, Record, UnverifiedRecord};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode, header};
use minicbor::{Decode, Encode};

use crate::choice::uplink::Segments;
use crate::limits;
use crate::relay_server::{RelayServer, Socket};
use crate::relays::causes;

/// The header that makes a request fill a packet. A Homing relay returns it, which tests both ways.
pub const PADDING_HEADER: &str = "homing-padding";
const PADDING_BYTES: usize = 1_500;
/// The path at which a Homing relay serves its node's record.
pub const WELL_KNOWN_PATH: &str = "/.well-known/homing";
/// The health check path, which every relay serves.
pub(crate) const PING_PATH: &str = "/ping";

/// The node that runs a relay.
pub(crate) struct RelayNode {
    pub(crate) record: Record,
    pub(crate) direct: Vec<SocketAddr>,
}

/// A kept-alive connection with a relay.
pub(crate) struct Http {
    sender: SendRequest<Full<Bytes>>,
    authority: String,
}

impl Http {
    /// Starts TLS, if the relay uses it, and HTTP.
    pub(crate) async fn start(server: &RelayServer, socket: Socket) -> Result<Self, String> {
        let (socket, _) = server.secure(socket, &[]).await.map_err(|e| causes::of_tls(&e))?;
        Self::over(server, socket.stream).await
    }

    pub(crate) async fn over(
        server: &RelayServer,
        stream: Box<dyn Stream>,
    ) -> Result<Self, String> {
        let sender = client::handshake(stream).await.map_err(|e| e.to_string())?;
        Ok(Self { sender, authority: server.authority().to_owned() })
    }

    /// Sends a request, and reads a body of at most `bytes_max`.
    pub(crate) async fn send(
        &mut self,
        request: Builder,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), String> {
        let answer = self.request(request, body).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), bytes_max).collect().await;
        let body = body.map_err(|e| format!("its response is too long or incomplete: {e}"))?;
        Ok((status, body.to_bytes()))
    }

    /// Sends a request, and waits for the response's headers.
    pub(crate) async fn request(
        &mut self,
        request: Builder,
        body: Vec<u8>,
    ) -> Result<Response<Incoming>, String> {
        let request = request
            .header(header::HOST, &self.authority)
            .body(Full::from(body))
            .map_err(|e| e.to_string())?;
        self.sender.ready().await.map_err(|e| e.to_string())?;
        self.sender.send_request(request).await.map_err(|error| {
            if error.is_parse() {
                "its reply is not HTTP; check the URL's scheme and port".to_owned()
            } else {
                error.to_string()
            }
        })
    }
}

/// Connects to a relay's port for a few requests.
pub(crate) async fn connect(server: &RelayServer, segments: Segments) -> Result<Socket, String> {
    let dial = Dial {
        segment_bytes: segments.bytes(),
        timeout: Some(limits::WELL_KNOWN_TIMEOUT),
        ..Dial::keeping_addresses()
    };
    server.connect(dial, None).await
}

/// Starts a `GET` request with [`PADDING_HEADER`].
pub(crate) fn padded(path: &str) -> Builder {
    Request::get(path).header(PADDING_HEADER, "0".repeat(PADDING_BYTES))
}

/// Fetches the verified record and direct addresses of the node that runs a relay.
pub(crate) async fn well_known(server: &RelayServer) -> Result<RelayNode, DialError> {
    let socket = connect(server, Segments::Smallest).await.map_err(DialError::Relay)?;
    let allowed = limits::WELL_KNOWN_TIMEOUT + socket.took * 3;
    let fetched = async {
        let mut http = Http::start(server, socket).await?;
        let request = Request::get(WELL_KNOWN_PATH);
        match http.send(request, Vec::new(), limits::WELL_KNOWN_BYTES_MAX).await? {
            (StatusCode::OK, body) => read_well_known(&body),
            (StatusCode::NOT_FOUND, _) => Err("no homing node behind it".into()),
            (status, _) => Err(causes::of_status(status)),
        }
    };
    let (record, direct) = tokio::time::timeout(allowed, fetched)
        .await
        .unwrap_or_else(|_| Err(server.silence()))
        .map_err(DialError::Relay)?;
    match record.check_lifetime(Now { mono: Mono::default(), wall: homing_os::clock::wall() }) {
        Ok(()) => Ok(RelayNode { record, direct }),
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
        encode_with = "homing_types::record::encode_direct",
        decode_with = "homing_types::record::decode_direct"
    )]
    pub direct: Vec<SocketAddr>,
}

/// Reads the body of `/.well-known/homing`.
fn read_well_known(body: &[u8]) -> Result<(Record, Vec<SocketAddr>), String> {
    let answer: WellKnown = homing_types::cbor::decode(body, limits::WELL_KNOWN_BYTES_MAX)
        .map_err(|e| format!("its response is malformed: {e}"))?;
    let record =
        UnverifiedRecord::parse(&answer.record).and_then(UnverifiedRecord::verify_signature);
    let record = record.map_err(|e| format!("its record is invalid: {e}"))?;
    if record.is_withdrawn() {
        return Err("its record is withdrawn".into());
    }
    Ok((record, answer.direct))
}
