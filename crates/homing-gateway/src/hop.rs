//! Handles hop-by-hop headers (RFC 9110 §7.6.1) for both the gateway and exposed services.

use hyper::HeaderMap;
use hyper::header::{
    CONNECTION, COOKIE, HOST, HeaderName, HeaderValue, ORIGIN, TE, TRANSFER_ENCODING, UPGRADE,
};

/// Marks the `target_down` response of a peer's daemon, whose program has not seen the request.
/// It lasts one hop, so a program's own response never carries it.
pub const UNPROCESSED: HeaderName = HeaderName::from_static("homing-unprocessed");

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const PROXY_CONNECTION: HeaderName = HeaderName::from_static("proxy-connection");
const HTTP2_SETTINGS: HeaderName = HeaderName::from_static("http2-settings");

/// Prepares request headers for the next hop, removes those matching `dropped`, and returns the
/// requested upgrade.
pub fn of_request(
    headers: &mut HeaderMap,
    dropped: impl Fn(&HeaderName) -> bool,
) -> Option<HeaderValue> {
    let upgrade = headers.get(UPGRADE).filter(|_| connection_names(headers, "upgrade")).cloned();
    // An h2c upgrade would let later headers bypass this filter. It can appear anywhere in a list.
    let upgrade = upgrade.filter(|to| to.to_str().is_ok_and(|to| !names_http2(to)));
    let trailers = headers.get_all(TE).iter().any(|te| lists(te, "trailers"));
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

/// Prepares response headers for the next hop, keeping `Upgrade` if `switched`.
pub fn of_response(headers: &mut HeaderMap, switched: bool) {
    let to = headers.get(UPGRADE).cloned().filter(|_| switched);
    headers.remove(UNPROCESSED);
    end_connection(headers);
    if let Some(to) = to {
        switch(headers, to);
    }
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

fn switch(headers: &mut HeaderMap, to: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, to);
}

fn end_connection(headers: &mut HeaderMap) {
    let listed = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let listed: Vec<HeaderName> = listed
        .flat_map(|list| list.split(','))
        .filter_map(|name| name.trim().parse().ok())
        // A client must not be able to strip these by listing them.
        .filter(|name| ![HOST, ORIGIN].contains(name))
        .collect();
    for name in listed {
        headers.remove(name);
    }
    for name in [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE, KEEP_ALIVE, PROXY_CONNECTION] {
        headers.remove(name);
    }
}

fn names_http2(list: &str) -> bool {
    let mut protocols = list.split(',').map(str::trim);
    protocols.any(|to| to.get(..3).is_some_and(|to| to.eq_ignore_ascii_case("h2c")))
}

fn connection_names(headers: &HeaderMap, name: &str) -> bool {
    headers.get_all(CONNECTION).iter().any(|value| lists(value, name))
}

fn lists(list: &HeaderValue, name: &str) -> bool {
    let mut parts = list.to_str().unwrap_or_default().split(',');
    parts.any(|part| part.trim().eq_ignore_ascii_case(name))
}
