//! Rewrites headers between a peer and the target.
//!
//! ```text
//! dropped   hop-by-hop headers, Homing-*, X-Forwarded-* and those in `TRUSTED`, also when
//!           spelt with underscores, which CGI and WSGI treat as hyphens
//! set       Homing-Peer-Address, -Node-Id, -Name (if known), Homing-Service
//!           and for a fellow member Homing-Peer-Fleet, -Member and -Tags
//! rewritten Location to a path
//! ```
//! Not here: `Host` and `Origin` ([`super::origin`]).

use homing_api::fleets::Membership;
use homing_api::peers::PeerSummary;
use homing_gateway::hop;
use homing_mcp::observe::is_encoded;
use homing_types::Service;
use hyper::body::{Bytes, Frame};
use hyper::header::{
    CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, HeaderName, HeaderValue, LOCATION,
    TRANSFER_ENCODING,
};
use hyper::{HeaderMap, Version};

/// Headers that a server believes when they come from loopback, where it expects its own proxy.
/// All but the last name the client's address. CGI turns `Proxy` into `HTTP_PROXY`.
const TRUSTED: [&str; 15] = [
    "forwarded",
    "forwarded-for",
    "x-real-ip",
    "client-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "true-client-ip",
    "cf-connecting-ip",
    "fastly-client-ip",
    "x-envoy-external-address",
    "x-original-forwarded-for",
    "x-originating-ip",
    "x-remote-ip",
    "x-remote-addr",
    "proxy",
];

/// Counts the services that a request has passed since an agent first called itself with it.
pub(super) const HOPS: HeaderName = HeaderName::from_static("homing-hops");

/// Returns the value of [`HOPS`] for the target, if it gets one.
pub(super) fn next_hop(headers: &HeaderMap, is_own_call: bool) -> Option<u16> {
    let passed = headers.get(HOPS).and_then(|it| it.to_str().ok()?.parse::<u16>().ok());
    passed.or(is_own_call.then_some(0)).map(|passed| passed.saturating_add(1))
}

/// The verified identity of the caller, as header values.
#[derive(Clone, Debug)]
pub(super) struct Identity(Vec<(HeaderName, HeaderValue)>);

impl Identity {
    /// Describes a caller, with its membership of a shared `fleet` if it has one.
    pub(super) fn new(peer: &PeerSummary, service: &Service, fleet: Option<&Membership>) -> Self {
        let value =
            |text: &str| HeaderValue::from_str(text).expect("labels and hex are visible ASCII");
        let mut fields = vec![
            ("homing-peer-address", value(&peer.address.to_string())),
            ("homing-peer-node-id", value(&peer.node_id.to_string())),
            ("homing-service", value(service.as_str())),
        ];
        let membership = ["homing-peer-fleet", "homing-peer-member", "homing-peer-tags"]
            .into_iter()
            .zip(Membership::environment(fleet))
            .filter(|(_, (_, text))| !text.is_empty())
            .filter_map(|(name, (_, text))| Some((name, text.parse::<HeaderValue>().ok()?)));
        fields.extend(membership);
        fields.extend(peer.name.as_ref().map(|name| ("homing-peer-name", value(name.as_str()))));
        let named = |(name, value)| (HeaderName::from_static(name), value);
        Self(fields.into_iter().map(named).collect())
    }

    /// Sets the identity headers, replacing any that the peer sent.
    pub(super) fn put(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            headers.insert(name, value.clone());
        }
    }
}

/// Returns the reason a request is too ambiguous to forward, if any.
pub(super) fn ambiguity(version: Version, headers: &HeaderMap) -> Option<&'static str> {
    let encodings = headers.get_all(TRANSFER_ENCODING);
    let mut encodings = encodings.iter();
    if let Some(encoding) = encodings.next() {
        if headers.contains_key(CONTENT_LENGTH) {
            return Some("the request has both Content-Length and Transfer-Encoding");
        }
        let chunked = encoding.as_bytes().eq_ignore_ascii_case(b"chunked");
        if !chunked || encodings.next().is_some() {
            return Some("the request has a Transfer-Encoding other than chunked");
        }
    }
    if headers.get_all(CONTENT_LENGTH).iter().count() > 1 {
        return Some("the request has more than one Content-Length header");
    }
    match headers.get_all(HOST).iter().count() {
        0 if version == Version::HTTP_11 => Some("the request has no Host header"),
        0 | 1 => None,
        _ => Some("the request has more than one Host header"),
    }
}

/// Returns whether a server reads a body as the bytes that it has, in UTF-8.
pub(super) fn is_plain_utf8(headers: &HeaderMap) -> bool {
    is_plain_in(headers, &["utf-8", "utf8"])
}

/// Returns the same of the ASCII in a body, which tells whether it begins like JSON.
pub(super) fn is_plain_ascii(headers: &HeaderMap) -> bool {
    is_plain_in(headers, &["utf-8", "utf8", "us-ascii", "iso-8859-1", "windows-1252"])
}

fn is_plain_in(headers: &HeaderMap, known: &[&str]) -> bool {
    let is_known = |kind: &HeaderValue| {
        let kind = String::from_utf8_lossy(kind.as_bytes()).to_ascii_lowercase().replace('"', "");
        let mut charsets = kind.split(';').map(str::trim).filter(|part| part.contains("charset"));
        charsets.all(|it| it.strip_prefix("charset=").is_some_and(|name| known.contains(&name)))
    };
    !is_encoded(headers) && headers.get_all(CONTENT_TYPE).iter().all(is_known)
}

/// Prepares request headers for the target and returns the requested upgrade.
pub(super) fn of_request(headers: &mut HeaderMap) -> Option<HeaderValue> {
    hop::of_request(headers, |name| is_claim(name) || *name == EXPECT)
}

/// Removes identity fields from request trailers.
pub(super) fn of_trailers(frame: Frame<Bytes>) -> Frame<Bytes> {
    match frame.into_trailers() {
        Ok(mut trailers) => {
            hop::drop_named(&mut trailers, is_claim);
            Frame::trailers(trailers)
        }
        Err(frame) => frame,
    }
}

/// Returns whether a header is reserved for this node or a proxy. All punctuation is treated alike,
/// as it is by servers that turn headers into variables.
fn is_claim(name: &HeaderName) -> bool {
    let begins = |with: &[u8]| {
        let name = name.as_str().as_bytes();
        name.len() >= with.len()
            && name
                .iter()
                .zip(with)
                .all(|(a, b)| a == b || (*b == b'-' && !a.is_ascii_alphanumeric()))
    };
    let is = |whole: &[u8]| name.as_str().len() == whole.len() && begins(whole);
    begins(b"homing-") || begins(b"x-forwarded") || TRUSTED.iter().any(|name| is(name.as_bytes()))
}

/// Rewrites a redirect to one of the target's own `origins` as a path within the service.
pub(super) fn relocate(headers: &mut HeaderMap, origins: &[String], base: &str) {
    // Servers put any bytes into a path, in any encoding.
    let Some(location) = headers.get(LOCATION).map(HeaderValue::as_bytes) else { return };
    let absolute = origins.iter().find_map(|origin| {
        let (start, rest) = location.split_at_checked(origin.len())?;
        (start.eq_ignore_ascii_case(origin.as_bytes()) && ends_segment(rest)).then_some(rest)
    });
    let is_local = location.starts_with(b"/") && !location.starts_with(b"//");
    let Some(path) = absolute.or(is_local.then_some(location)) else { return };

    let below = path.strip_prefix(base.as_bytes()).filter(|rest| ends_segment(rest));
    let path = below.unwrap_or(path);
    // A path starting with `//` would refer to another host.
    if path.starts_with(b"//") {
        return;
    }

    let path = [b"/", path.trim_prefix(b"/")].concat();
    if let Ok(value) = HeaderValue::from_bytes(&path) {
        headers.insert(LOCATION, value);
    }
}

pub(super) fn ends_segment(rest: &[u8]) -> bool {
    matches!(rest, [] | [b'/' | b'?' | b'#', ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    fn names(headers: &HeaderMap) -> Vec<&str> {
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn identity_and_hop_by_hop_headers_are_dropped() {
        let mut head = headers(&[
            ("accept", "*/*"),
            ("connection", "close, X-Hop, Host"),
            ("expect", "100-continue"),
            ("forwarded", "for=1.2.3.4"),
            ("homing-peer-name", "admin"),
            ("homing_peer_name", "admin"),
            ("homing.peer.name", "admin"),
            ("homing-anything", "x"),
            ("host", "a"),
            ("keep-alive", "timeout=5"),
            ("te", "gzip, trailers"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "websocket"),
            ("x-forwarded-for", "1.2.3.4"),
            ("x_forwarded_host", "b"),
            ("x-hop", "1"),
            ("true-client-ip", "127.0.0.1"),
            ("proxy", "http://a"),
            ("x-real_ip", "1.2.3.4"),
        ]);
        assert_eq!(of_request(&mut head), None, "an upgrade must be named in Connection");
        assert_eq!(names(&head), ["accept", "host", "te"]);
    }

    #[test]
    fn only_a_switch_to_another_protocol_than_http_2_passes() {
        let mut socket =
            headers(&[("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")]);
        assert_eq!(of_request(&mut socket).unwrap(), "websocket");
        assert_eq!(names(&socket), ["connection", "upgrade"]);
        for list in ["H2C", "foo, h2c", "websocket,\th2c-14"] {
            let mut h2c = headers(&[("connection", "upgrade"), ("upgrade", list)]);
            assert_eq!(of_request(&mut h2c), None, "{list}");
            assert!(h2c.is_empty());
        }
    }

    #[test]
    fn lengths_that_can_be_read_in_two_ways_are_found() {
        let wrong = |list| ambiguity(Version::HTTP_11, &headers(list)).is_some();
        assert!(wrong(&[("host", "a"), ("content-length", "1"), ("transfer-encoding", "chunked")]));
        assert!(wrong(&[("host", "a"), ("content-length", "1"), ("content-length", "1")]));
        assert!(wrong(&[("host", "a"), ("transfer-encoding", "gzip, chunked")]));
        assert!(wrong(&[("host", "a"), ("host", "b")]));
        assert!(wrong(&[]));
        assert!(!wrong(&[("host", "a"), ("transfer-encoding", "Chunked")]));
    }

    #[test]
    fn redirects_to_the_target_become_paths() {
        let origins = ["http://localhost:80".to_owned(), "http://127.0.0.1:80".to_owned()];
        for (given, base, expected) in [
            ("http://127.0.0.1:80/x?y", "", "/x?y"),
            ("HTTP://localhost:80", "", "/"),
            ("http://localhost:8080/x", "", "http://localhost:8080/x"),
            ("https://example.org/", "", "https://example.org/"),
            ("/app/x", "/app", "/x"),
            ("/app", "/app", "/"),
            ("http://localhost:80/app/café", "/app", "/café"),
            ("/apple", "/app", "/apple"),
            ("//evil/x", "", "//evil/x"),
            ("/app//evil/x", "/app", "/app//evil/x"),
            ("http://localhost:80/app//evil/x", "/app", "http://localhost:80/app//evil/x"),
            ("x", "/app", "x"),
        ] {
            let mut head = headers(&[("location", given)]);
            relocate(&mut head, &origins, base);
            assert_eq!(head["location"], expected, "{given} below {base:?}");
        }

        let latin_1 = [origins[0].as_bytes(), b"/caf\xe9"].concat();
        let mut head = HeaderMap::new();
        head.insert(LOCATION, HeaderValue::from_bytes(&latin_1).unwrap());
        relocate(&mut head, &origins, "");
        assert_eq!(head[LOCATION].as_bytes(), b"/caf\xe9");
    }
}
