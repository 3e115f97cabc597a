//! Restores a request's head to HTTP/1.1, and fits that of its response into HTTP/2.

use hyper::ext::ReasonPhrase;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, HeaderName, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE,
};
use hyper::http::{request, response};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};

use crate::hop::{self, KEEP_ALIVE, PROXY_CONNECTION};

const PROTOCOL: &str = "homing-shared";

/// The start of the fields that say what HTTP/2 cannot. A program's own are dropped.
const PREFIX: &str = "homing-http1-";
const REASON: HeaderName = HeaderName::from_static("homing-http1-reason");
/// The trailer that ends an incomplete body.
pub(super) const TRUNCATED: HeaderName = HeaderName::from_static("homing-http1-truncated");
/// The fields of a response that pass under another name.
static RENAMED: [(HeaderName, HeaderName); 2] = [
    (TRANSFER_ENCODING, HeaderName::from_static("homing-http1-transfer-encoding")),
    (UPGRADE, HeaderName::from_static("homing-http1-upgrade")),
];
/// The fields that HTTP/2 forbids (RFC 9113 §8.2.2).
static FORBIDDEN: [HeaderName; 6] =
    [CONNECTION, KEEP_ALIVE, PROXY_CONNECTION, TE, TRANSFER_ENCODING, UPGRADE];
/// The longest `Content-Length` that `h2` reads.
const LENGTH_DIGITS_MAX: usize = 19;

/// Returns whether a caller asks to share its stream from here on.
pub fn is_upgrade<B>(request: &Request<B>) -> bool {
    request.method() == Method::OPTIONS
        && request.version() == Version::HTTP_11
        && request.uri().path() == "*"
        && request.headers().get(UPGRADE).is_some_and(|to| to == PROTOCOL)
}

/// Builds the response that agrees to [such a request](is_upgrade).
pub fn switching<B>(empty: B) -> Response<B> {
    let mut response = Response::new(empty);
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    hop::switch(response.headers_mut(), HeaderValue::from_static(PROTOCOL));
    response
}

/// Builds the response that declines it. This ends the stream, on which frames may follow.
pub fn declining<B>(empty: B) -> Response<B> {
    let mut response = Response::new(empty);
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Restores a request, whose `Host` has passed as an ordinary field.
pub(super) fn unpack_request(head: &mut request::Parts) {
    head.version = Version::HTTP_11;
    head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
}

/// Prepares a response. `length` is that of its body, if it has one and that is known.
pub(super) fn pack_response(head: &mut response::Parts, length: Option<u64>) {
    let headers = &mut head.headers;
    if let Some(length) = length {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    if headers.keys().any(is_reserved) {
        let values = RENAMED.each_ref().map(|(name, alias)| (alias, headers.remove(name)));
        drop_reserved(headers);
        for (alias, value) in values {
            headers.extend(value.map(|value| (alias.clone(), value)));
        }
    }
    // Nobody has checked the length of a response without a body, and `h2` would refuse it.
    if content_length(headers).is_none() {
        headers.remove(CONTENT_LENGTH);
    }
    if let Some(reason) = head.extensions.get::<ReasonPhrase>()
        && let Ok(reason) = HeaderValue::from_bytes(reason.as_bytes())
    {
        headers.insert(REASON, reason);
    }
}

/// Returns whether a response has no body, whatever its length says (RFC 9112 §6.3).
pub(super) fn is_bodiless(is_head: bool, status: StatusCode) -> bool {
    is_head || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

pub(super) fn drop_reserved(fields: &mut HeaderMap) {
    hop::drop_named(fields, is_reserved);
}

pub(super) fn content_length(headers: &HeaderMap) -> Option<u64> {
    parse_length(headers.get(CONTENT_LENGTH)?)
}

fn is_reserved(name: &HeaderName) -> bool {
    FORBIDDEN.contains(name) || name.as_str().starts_with(PREFIX)
}

fn parse_length(value: &HeaderValue) -> Option<u64> {
    let is_plain = |text: &&str| text.len() <= LENGTH_DIGITS_MAX && !text.starts_with('+');
    value.to_str().ok().filter(is_plain)?.parse().ok()
}
