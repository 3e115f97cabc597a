//! The relay's answers to HTTP requests, including the upgrade to a WebSocket.

use axum::body::Body;
use data_encoding::BASE64;
use homing_transport::{PADDING_HEADER, WELL_KNOWN_PATH};
use hyper::header::{
    CONNECTION, CONTENT_TYPE, HeaderName, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use iroh_relay::http::ProtocolVersion;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::sync::watch;

/// The version of iroh's relay protocol. In earlier ones, a relay could pose as its client at another.
pub(crate) const PROTOCOL: ProtocolVersion = ProtocolVersion::V3;
/// RFC 6455 §4.1.
const WEBSOCKET_VERSION: &str = "13";
/// RFC 6455 §1.3.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Answers a request. After a `101 Switching Protocols`, the connection speaks [`PROTOCOL`].
pub(crate) fn respond(request: &Parts, well_known: &watch::Receiver<Vec<u8>>) -> Response<Body> {
    let status = |status| Response::builder().status(status);
    let response = match (&request.method, request.uri.path()) {
        (&Method::GET, "/relay") => upgrade(request),
        (&Method::GET, "/ping") => status(StatusCode::OK).body(Body::empty()),
        (&Method::GET, "/generate_204") => status(StatusCode::NO_CONTENT).body(Body::empty()),
        (&Method::GET, WELL_KNOWN_PATH) => {
            let bytes = well_known.borrow().clone();
            let found = if bytes.is_empty() { StatusCode::NOT_FOUND } else { StatusCode::OK };
            status(found).header(CONTENT_TYPE, "application/cbor").body(bytes.into())
        }
        _ => status(StatusCode::NOT_FOUND).body("Not Found".into()),
    };
    let mut response = response.expect("the headers are valid");
    if let Some(padding) = request.headers.get(PADDING_HEADER) {
        response.headers_mut().insert(PADDING_HEADER, padding.clone());
    }
    response
}

/// Accepts a request for a WebSocket, or says what is wrong with it.
fn upgrade(request: &Parts) -> hyper::http::Result<Response<Body>> {
    let header = |name: HeaderName| request.headers.get(name)?.to_str().ok();
    let malformed = |reason: &'static str| {
        Response::builder()
            .status(StatusCode::BAD_REQUEST)
            .header(SEC_WEBSOCKET_VERSION, WEBSOCKET_VERSION)
            .body(reason.into())
    };
    if !header(UPGRADE).is_some_and(|upgrade| upgrade.eq_ignore_ascii_case("websocket")) {
        return malformed(
            "the request has no `Upgrade: websocket` header; a proxy may have removed it",
        );
    }
    if header(SEC_WEBSOCKET_VERSION) != Some(WEBSOCKET_VERSION) {
        return malformed("the relay supports only WebSocket version 13");
    }
    let Some(key) = header(SEC_WEBSOCKET_KEY) else {
        return malformed("the request has no `Sec-WebSocket-Key` header");
    };

    // Both answers name the protocol. From 426, Homing's and iroh's clients learn that they are too old.
    let response = Response::builder()
        .header(CONNECTION, "upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_PROTOCOL, PROTOCOL.to_str());
    let mut offered = header(SEC_WEBSOCKET_PROTOCOL).unwrap_or_default().split(',');
    if !offered.any(|name| name.trim() == PROTOCOL.to_str()) {
        let reason = format!("the relay requires {}; upgrade the client", PROTOCOL.to_str());
        return response.status(StatusCode::UPGRADE_REQUIRED).body(reason.into());
    }

    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{WEBSOCKET_GUID}").as_bytes());
    response
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(SEC_WEBSOCKET_ACCEPT, BASE64.encode(hash.as_ref()))
        .body(Body::empty())
}
