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

/// The versions of iroh's relay protocol that the relay speaks, best first. Later ones have
/// another handshake, so a newer library must not add to this list by itself.
const PROTOCOLS: [ProtocolVersion; 2] = [ProtocolVersion::V2, ProtocolVersion::V1];
/// RFC 6455 §4.1.
const WEBSOCKET_VERSION: &str = "13";
/// RFC 6455 §1.3.
const WEBSOCKET_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Returns the response, and the protocol that follows it if the connection is upgraded.
pub(crate) fn respond(
    request: &Parts,
    well_known: &watch::Receiver<Vec<u8>>,
) -> (Response<Body>, Option<ProtocolVersion>) {
    let status = |status| Response::builder().status(status);
    let mut protocol = None;
    let response = match (&request.method, request.uri.path()) {
        (&Method::GET, "/relay") => match negotiate(request) {
            Ok((version, accept)) => {
                protocol = Some(version);
                status(StatusCode::SWITCHING_PROTOCOLS)
                    .header(CONNECTION, "upgrade")
                    .header(UPGRADE, "websocket")
                    .header(SEC_WEBSOCKET_ACCEPT, accept)
                    .header(SEC_WEBSOCKET_PROTOCOL, version.to_str())
                    .body(Body::empty())
            }
            Err(reason) => status(StatusCode::BAD_REQUEST)
                .header(SEC_WEBSOCKET_VERSION, WEBSOCKET_VERSION)
                .body(reason.into()),
        },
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
    (response, protocol)
}

/// Checks an upgrade request, and returns the protocol and the value of `Sec-WebSocket-Accept`.
fn negotiate(request: &Parts) -> Result<(ProtocolVersion, String), &'static str> {
    let header = |name: HeaderName| request.headers.get(name)?.to_str().ok();
    if !header(UPGRADE).is_some_and(|upgrade| upgrade.eq_ignore_ascii_case("websocket")) {
        return Err("the request has no `Upgrade: websocket` header; a proxy may have removed it");
    }
    if header(SEC_WEBSOCKET_VERSION) != Some(WEBSOCKET_VERSION) {
        return Err("the relay supports only WebSocket version 13");
    }
    let key = header(SEC_WEBSOCKET_KEY).ok_or("the request has no `Sec-WebSocket-Key` header")?;
    let offered = header(SEC_WEBSOCKET_PROTOCOL).unwrap_or_default();
    let is_offered =
        |version: &ProtocolVersion| offered.split(',').any(|name| name.trim() == version.to_str());
    let version = PROTOCOLS.into_iter().find(is_offered);
    let version = version.ok_or("the relay supports only iroh-relay-v2 and iroh-relay-v1")?;
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{WEBSOCKET_GUID}").as_bytes());
    Ok((version, BASE64.encode(hash.as_ref())))
}
