//! Handles hop-by-hop headers (RFC 9110 §7.6.1) for both the gateway and exposed services.

use hyper::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, HeaderName, HeaderValue, LINK, ORIGIN,
    REFRESH, TE, TRANSFER_ENCODING, UPGRADE, WWW_AUTHENTICATE,
};
use hyper::http::response::Parts;
use hyper::{HeaderMap, StatusCode, Version};

/// Marks a response of a peer's daemon, whose program has not seen the request.
/// It lasts one hop, so a program's own response never carries it.
pub const UNPROCESSED: HeaderName = HeaderName::from_static("homing-unprocessed");

/// Marks the responses of a service that is exposed with `--sticky`.
pub const STICKY: HeaderName = HeaderName::from_static("homing-sticky");

/// Marks the responses of an MCP server that is exposed with `--interchangeable`.
pub const INTERCHANGEABLE: HeaderName = HeaderName::from_static("homing-interchangeable");

/// Marks the responses of an MCP server that its host starts for each session.
pub const ON_DEMAND: HeaderName = HeaderName::from_static("homing-on-demand");

/// Names the member that has served a request to a tag.
pub(crate) const REPLICA: HeaderName = HeaderName::from_static("homing-replica");
/// Gives that member's node ID.
pub const REPLICA_ID: HeaderName = HeaderName::from_static("homing-replica-id");

/// Names the rule behind a refusal of a peer's daemon.
pub(crate) const RULE: HeaderName = HeaderName::from_static("homing-rule");

/// Asks a host to turn a request away unless it holds the session, task or question in it.
pub const IF_HELD: HeaderName = HeaderName::from_static("homing-if-held");

/// Gives the URL by which the caller knows a service, unless that is `http://` and its `Host`.
pub const BASE: HeaderName = HeaderName::from_static("homing-base");

/// Where a client polls an operation that takes long.
pub const OPERATION_LOCATION: HeaderName = HeaderName::from_static("operation-location");

/// The headers in which a client follows a URL, besides `Location` and `Content-Location`.
pub const WITH_URLS: [HeaderName; 4] = [LINK, OPERATION_LOCATION, REFRESH, WWW_AUTHENTICATE];

/// Names the run of an MCP server, so that a lost session can be told from one that was ended.
pub const RUN: HeaderName = HeaderName::from_static("homing-run");

/// What a daemon writes before it closes a kept stream, for a request that may be on its way.
pub const FAREWELL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nhoming-unprocessed: 1\r\n\
                              connection: close\r\ncontent-length: 0\r\n\r\n";
/// The value of [`KEEP_ALIVE`] with which a request asks for a [`FAREWELL`].
pub const FAREWELL_WANTED: &str = "homing-farewell=wanted";
/// The value of [`KEEP_ALIVE`] with which a response promises a [`FAREWELL`].
pub const FAREWELL_GIVEN: &str = "homing-farewell=given";

/// The parameters of a kept connection, which every proxy removes.
pub const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");

/// Prepares request headers for the next hop, removes those matching `dropped`, and returns the
/// requested upgrade.
pub fn of_request(
    headers: &mut HeaderMap,
    dropped: impl Fn(&HeaderName) -> bool,
) -> Option<HeaderValue> {
    let upgrade = headers.get(UPGRADE).filter(|_| lists(headers, &CONNECTION, "upgrade")).cloned();
    // An h2c upgrade would let later headers bypass this filter. It can appear anywhere in a list.
    let upgrade = upgrade.filter(|to| to.to_str().is_ok_and(|to| !names_http2(to)));
    let trailers = lists(headers, &TE, "trailers");
    end_connection(headers);
    headers.remove(HTTP2_SETTINGS);
    join_cookies(headers);
    drop_named(headers, dropped);
    if trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(to) = &upgrade {
        switch(headers, to.clone());
    }
    upgrade
}

/// A response in a transfer coding that the client's version of HTTP cannot express.
#[derive(Debug, thiserror::Error)]
#[error("the response has a Transfer-Encoding other than chunked; request it with HTTP/1.1")]
pub struct UnsupportedCoding;

/// Prepares the head of a response for a client that speaks this version.
///
/// # Errors
/// If the client would take a coded body for the content itself.
pub fn of_response(head: &mut Parts, client: Version) -> Result<(), UnsupportedCoding> {
    let Parts { status, headers, .. } = head;
    // These two must name the protocol (RFC 9110 §7.8).
    let names_protocol =
        matches!(*status, StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED);
    let to = headers.get(UPGRADE).filter(|_| names_protocol && client != Version::HTTP_2).cloned();
    let codings = remaining_codings(headers);
    headers.remove(UNPROCESSED);
    end_connection(headers);
    if *status == StatusCode::NO_CONTENT {
        // HTTP/2 clients reject a length here (RFC 9110 §8.6).
        headers.remove(CONTENT_LENGTH);
    }
    join_lengths(headers);
    if let Some(to) = to {
        switch(headers, to);
    }
    if let Some(codings) = codings {
        if client != Version::HTTP_11 {
            return Err(UnsupportedCoding);
        }
        headers.insert(TRANSFER_ENCODING, codings);
    }
    Ok(())
}

/// Returns whether a client waits for `100 Continue` before it sends its body (RFC 9110 §10.1.1).
#[must_use]
pub fn expects_continue(headers: &HeaderMap) -> bool {
    lists(headers, &EXPECT, "100-continue")
}

/// Removes every header or trailer that matches `dropped`.
pub fn drop_named(headers: &mut HeaderMap, dropped: impl Fn(&HeaderName) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| dropped(name)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Joins the `Cookie` fields of HTTP/2 into the single one that HTTP/1.1 allows (RFC 9113 §8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// Returns the transfer codings that still apply to a body. hyper removes only `chunked`, and adds
/// it again for the next hop.
fn remaining_codings(headers: &HeaderMap) -> Option<HeaderValue> {
    let applies = |coding: &&[u8]| {
        !coding.eq_ignore_ascii_case(b"chunked") && !coding.eq_ignore_ascii_case(b"identity")
    };
    let codings: Vec<_> = elements(headers, &TRANSFER_ENCODING).filter(applies).collect();
    if codings.is_empty() {
        return None;
    }
    HeaderValue::from_bytes(&codings.join(&b", "[..])).ok()
}

/// Replaces a repeated length with a single one (RFC 9110 §8.6). hyper refuses a body whose lengths
/// differ, and drops a length that comes with `Transfer-Encoding`.
fn join_lengths(headers: &mut HeaderMap) {
    let repeated = elements(headers, &CONTENT_LENGTH).nth(1).map(HeaderValue::from_bytes);
    if let Some(Ok(length)) = repeated {
        headers.insert(CONTENT_LENGTH, length);
    }
}

fn switch(headers: &mut HeaderMap, to: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, to);
}

fn end_connection(headers: &mut HeaderMap) {
    static OF_CONNECTION: [HeaderName; 6] =
        [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE, KEEP_ALIVE, PROXY_CONNECTION];
    let listed: Vec<HeaderName> = elements(headers, &CONNECTION)
        .filter_map(|name| HeaderName::from_bytes(name).ok())
        // A client must not be able to strip these by listing them.
        .filter(|name| ![HOST, ORIGIN].contains(name))
        .collect();
    for name in listed {
        headers.remove(name);
    }
    drop_named(headers, |name| OF_CONNECTION.contains(name));
}

fn names_http2(list: &str) -> bool {
    let mut protocols = list.split(',').map(str::trim);
    protocols.any(|to| to.get(..3).is_some_and(|to| to.eq_ignore_ascii_case("h2c")))
}

fn lists(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    elements(headers, name).any(|element| element.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Returns the elements of a field that is a list (RFC 9110 §5.6.1), which need not be text.
fn elements<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    let elements = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    elements.map(<[u8]>::trim_ascii).filter(|element| !element.is_empty())
}
