//! Decides which requests may carry the secret headers, and adds them.

use homing_gateway::hop;
use hyper::header::{ACCEPT_ENCODING, HeaderValue};
use hyper::{HeaderMap, Request, StatusCode};
use percent_encoding::percent_decode_str;

use super::limits::DECODINGS_MAX;
use super::syntax::SecretHeaders;
use crate::exposure::guard::Upgrade;
use crate::exposure::method_field::FieldScanner;
use crate::exposure::{origin, overrides};

/// A server answers these with the request itself (RFC 9110 §9.3.8). The second is Microsoft's.
const ECHOING_METHODS: [&str; 2] = ["trace", "track"];
/// Some fronts choose a site by these. `X-Forwarded-Host` is dropped for every service.
const HOST_HEADERS: [&str; 4] =
    ["x-host", "x-original-host", "x-host-override", "x-http-host-override"];
/// An API takes its key in several of these, so a client's dummy may be in another than the real one.
const KEY_HEADERS: [&str; 4] = ["authorization", "x-api-key", "api-key", "x-goog-api-key"];

/// Returns why a request, as its caller sent it, must not carry the headers.
pub(crate) fn refusal<B>(request: &Request<B>) -> Option<(StatusCode, String)> {
    let headers = request.headers();
    let (status, what) = if asks_for_echo(request) {
        (StatusCode::METHOD_NOT_ALLOWED, "TRACE")
    } else if origin::has_foreign_host(request) {
        (StatusCode::BAD_REQUEST, "a Host that could belong to a web site; send localhost")
    } else if origin::has_foreign_origin(request) {
        (StatusCode::FORBIDDEN, "requests from web pages on other sites")
    } else if matches!(Upgrade::of(request), Some(Upgrade::Other)) {
        (StatusCode::BAD_REQUEST, "upgrades other than to a WebSocket")
    } else if overrides::names_path(headers) || headers.contains_key("destination") {
        (StatusCode::BAD_REQUEST, "headers that name another URL")
    } else if may_escape(request.uri().path()) {
        (StatusCode::BAD_REQUEST, "a path that could lead outside its URL")
    } else {
        return None;
    };
    Some((status, format!("this service adds secret headers, so it refuses {what}")))
}

fn asks_for_echo<B>(request: &Request<B>) -> bool {
    let named = overrides::named_methods(request.headers());
    let is_asked =
        |it: &&str| request.method().as_str().eq_ignore_ascii_case(it) || named.contains(it);
    let in_query = |query: &str| {
        FieldScanner::of_query(ECHOING_METHODS.map(String::from).into()).finds(query.as_bytes())
    };
    ECHOING_METHODS.iter().any(is_asked) || request.uri().query().is_some_and(in_query)
}

/// Returns whether a chain of servers could find a parent folder or another host in the path.
fn may_escape(path: &str) -> bool {
    let decode = |path: String, _| percent_decode_str(&path).decode_utf8_lossy().into_owned();
    let mut plain = (0..DECODINGS_MAX).fold(path.to_owned(), decode).replace('\\', "/");
    // Parsers of URLs skip tabs and line breaks, and Windows ignores spaces at the end of a name.
    plain.retain(|c| !c.is_ascii_whitespace());
    let is_parent = |segment: &str| segment.split([';', '?', '#', '\0']).next() == Some("..");
    plain.starts_with("//") || plain.split('/').any(is_parent)
}

/// Replaces the caller's headers with the file's. The hop-by-hop headers must be gone already, or
/// `Connection` could name one of these.
pub(crate) fn add(secret: &SecretHeaders, headers: &mut HeaderMap) {
    let names = secret.0.keys().map(|name| name.as_str().replace(['_', '.'], "-"));
    let names: Vec<_> = names.collect();
    let mut replaced: Vec<_> = names.iter().map(String::as_str).chain(HOST_HEADERS).collect();
    if KEY_HEADERS.iter().any(|name| secret.0.contains_key(*name)) {
        replaced.extend(KEY_HEADERS);
    }
    hop::drop_named(headers, |name| overrides::is_among(name.as_str(), &replaced));
    headers.extend(secret.0.clone());
    // A compressed response could not be searched for the secret.
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.remove("grpc-accept-encoding");
}
