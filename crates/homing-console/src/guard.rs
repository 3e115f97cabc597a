//! Keeps other web sites out of the console.
//!
//! A page can make a browser send requests to loopback, but it cannot forge `Host`, `Origin` or
//! `Sec-Fetch-Site`. The checks also apply in the tunnel, where a forward or the gateway lends the
//! agent's identity to any request that reaches it.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue};
use homing_api::{ApiError, Code};

const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; object-src 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// Adds the security headers to a response.
pub(crate) fn protect(headers: &mut HeaderMap) {
    for (name, value) in RESPONSE_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// Rejects host names that a web site could point at this machine (DNS rebinding). Any port is
/// accepted, because port forwarding changes it.
pub(crate) fn check_host(headers: &HeaderMap, in_tunnel: bool) -> Result<(), ApiError> {
    let is_local = |authority: Authority| {
        let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
        match host.parse::<IpAddr>() {
            Ok(ip) => ip.is_loopback() || in_tunnel,
            Err(_) => host == "localhost" || (in_tunnel && host.ends_with(".agent.internal")),
        }
    };
    let host = text(headers, "host").filter(|host| !host.contains('@'));
    if host.and_then(|host| host.parse().ok()).is_some_and(is_local) {
        return Ok(());
    }
    Err(denied("the console does not accept this host name").hint("use 127.0.0.1 or localhost"))
}

/// Rejects requests made by any other origin, including other ports of this machine.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    let is_ours = |origin: &str| origin.strip_prefix("http://") == text(headers, "host");
    let site = text(headers, "sec-fetch-site").unwrap_or("none");
    if text(headers, "origin").is_none_or(is_ours) && ["none", "same-origin"].contains(&site) {
        return Ok(());
    }
    Err(denied("the console does not accept requests from other web sites"))
}

/// Returns a header's value. A repeated or unreadable header is empty, which no check accepts.
pub(crate) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?.to_str().ok();
    Some(first.filter(|_| values.next().is_none()).unwrap_or_default())
}

pub(crate) fn denied(message: &str) -> ApiError {
    ApiError::new(Code::PermissionDenied, message)
}
