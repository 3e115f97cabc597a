//! Fits a request to the version of HTTP in which it goes to the target.

use hyper::body::Body;
use hyper::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HOST, HeaderValue};
use hyper::http::uri::Authority;
use hyper::{Method, Request, Uri, Version};

/// Prepares a request for HTTP/1.1. `is_waiting` says that its client waits for `100 Continue`.
pub(super) fn for_http1(request: &mut Request<impl Body>, is_waiting: bool) {
    let was_http2 = std::mem::replace(request.version_mut(), Version::HTTP_11) == Version::HTTP_2;
    // HTTP/1.0 has no need for a host.
    if !request.headers().contains_key(HOST)
        && let Some(Ok(host)) = request.uri().authority().map(|own| own.as_str().parse())
    {
        request.headers_mut().insert(HOST, host);
    }
    let takes_body = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
    let has_body = !request.body().is_end_stream();
    let headers = request.headers_mut();
    if was_http2 && takes_body && !has_body {
        // Some servers answer 411 otherwise (RFC 9110 §8.6).
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    if has_body && is_waiting {
        headers.insert(EXPECT, HeaderValue::from_static("100-continue"));
    }
    // A server that leaves such a body unread would take it for the next request (RFC 9110 §9.3.1).
    if has_body && (is_waiting || !takes_body) {
        headers.append(CONNECTION, HeaderValue::from_static("close"));
    }
}

/// Prepares a request for HTTP/2, where the URI must agree with `Host` (RFC 9113 §8.3.1).
pub(super) fn for_http2(request: &mut Request<impl Body>) {
    let own = request.uri().authority().map_or("", Authority::as_str);
    let Some(host) = request.headers().get(HOST).filter(|host| **host != own) else { return };
    let mut parts = request.uri().clone().into_parts();
    parts.authority = Authority::try_from(host.as_bytes()).ok();
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
}
