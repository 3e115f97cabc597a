//! Stops web pages from calling agents through the gateway.
//!
//! A page can make a browser send requests to loopback, but it cannot omit or forge `Host`,
//! `Origin` or `Sec-Fetch-Site` (Fetch standard, forbidden request headers; W3C Fetch Metadata).
//!
//! | header | path router | proxy to a peer |
//! |---|---|---|
//! | `Host` | a loopback name and our port, to stop DNS rebinding | replaced by the target |
//! | `Origin` | absent or ours | absent or the target's |
//! | `Sec-Fetch-Site` | absent or `none` | also `same-origin` |
//! | `Referer` (for older browsers) | absent or ours | absent or the target's |
//!
//! Browsers omit `Sec-Fetch-Site` for `http://` names (W3C Secure Contexts) and may omit `Referer`,
//! so a proxied `GET` from a page can look like a program's. See `docs/reference/gateway.md`.
//!
//! All peers share the path router's origin, so it refuses even `same-origin` requests and
//! sandboxes its responses ([`crate::headers`]).

use std::net::SocketAddr;

use homing_api::{ApiError, Code};
use hyper::header::{HOST, HeaderName, HeaderValue, ORIGIN, REFERER, TRANSFER_ENCODING};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method};

use crate::site::is_public_host;

const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The host names and port under which local programs reach the gateway.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnNames(Vec<String>);

impl OwnNames {
    pub(crate) fn of(listen: SocketAddr) -> Self {
        let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned(), "[::1]".to_owned()];
        let port = listen.port();
        let mut names: Vec<_> = hosts.iter().map(|host| format!("{host}:{port}")).collect();
        names.push(listen.to_string());
        Self(names)
    }

    /// Returns whether an authority is the gateway's own.
    pub(crate) fn contain(&self, authority: &str) -> bool {
        self.0.iter().any(|name| name.eq_ignore_ascii_case(authority))
    }

    fn is_origin(&self, origin: &str) -> bool {
        origin.strip_prefix("http://").is_some_and(|authority| self.contain(authority))
    }
}

/// Requires a single `Host` and an unambiguous body length.
///
/// hyper already rejects conflicting lengths, folded headers and a space before the colon. Given
/// both a length and `chunked`, it drops the length (RFC 9112 §6.3).
pub(crate) fn well_formed(headers: &HeaderMap) -> Result<(), ApiError> {
    if headers.get_all(HOST).iter().count() > 1 {
        return Err(malformed("it has several Host headers"));
    }
    let mut encodings = headers.get_all(TRANSFER_ENCODING).iter();
    match (encodings.next(), encodings.next()) {
        (None, _) => Ok(()),
        (Some(one), None) if one.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => Err(malformed("it has a Transfer-Encoding other than chunked")),
    }
}

/// Returns the host to which a request is addressed. That of an `absolute` URL takes precedence.
pub(crate) fn host<'a>(
    absolute: Option<&'a Authority>,
    headers: &'a HeaderMap,
) -> Result<&'a str, ApiError> {
    match absolute {
        Some(authority) => Ok(authority.as_str()),
        None => text(headers, HOST)?.ok_or_else(|| malformed("it has no Host header")),
    }
}

/// Checks a request to the path router.
pub(crate) fn own(
    names: &OwnNames,
    absolute: Option<&Authority>,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let host = host(absolute, headers)?;
    if !names.contain(host) {
        return Err(refused(format!("it is addressed to {host}, which is not this gateway"))
            .hint("use the gateway as a proxy (curl -x), or request /@PEER/SERVICE/…"));
    }
    if let Some(origin) = text(headers, ORIGIN)?.filter(|origin| !names.is_origin(origin)) {
        return Err(page(format!("its origin is {origin}")));
    }
    if let Some(site) = text(headers, SEC_FETCH_SITE)?.filter(|site| *site != "none") {
        return Err(page(format!("Sec-Fetch-Site is {site}")));
    }
    let ours = |page: &str| {
        let end =
            page.strip_prefix("http://").map_or(0, |rest| rest.find('/').unwrap_or(rest.len()) + 7);
        names.is_origin(&page[..end])
    };
    match text(headers, REFERER)?.filter(|page| !ours(page)) {
        Some(referer) => Err(page(format!("its Referer is {referer}"))),
        None => Ok(()),
    }
}

/// Checks the origin of a proxied request.
pub(crate) fn proxied(headers: &HeaderMap, host: &str, port: u16) -> Result<(), ApiError> {
    if let Some(origin) = text(headers, ORIGIN)?.filter(|origin| !is_of(origin, host, port)) {
        return Err(page(format!("its origin is {origin}")));
    }
    let site = text(headers, SEC_FETCH_SITE)?;
    match site.filter(|site| !["none", "same-origin"].contains(site)) {
        Some(site) => Err(page(format!("Sec-Fetch-Site is {site}"))),
        None => Ok(()),
    }
}

/// Checks the origin and `Referer` of a request proxied to a peer.
pub(crate) fn proxied_to_peer(headers: &HeaderMap, host: &str, port: u16) -> Result<(), ApiError> {
    proxied(headers, host, port)?;
    let origin = |page: &str| {
        let authority = page.find("://").map_or(0, |scheme| scheme + 3);
        let end = page[authority..].find(['/', '?', '#']).map_or(page.len(), |at| authority + at);
        page[..end].to_owned()
    };
    match text(headers, REFERER)?.filter(|page| !is_of(&origin(page), host, port)) {
        Some(referer) => Err(page(format!("its Referer is {referer}"))),
        None => Ok(()),
    }
}

/// Checks a request to a forward, which is how a browser opens a peer's web app. So the app's own
/// pages pass, and so does a link to it, but no other page can make a request.
pub(crate) fn forwarded(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    let foreign = |why: String| {
        ApiError::new(Code::PermissionDenied, "the forward refused a request from another web page")
            .why(why.chars().take(200).collect::<String>())
            .hint(
                "to let every program and page on this machine use it, add --shared to the forward",
            )
    };

    // After DNS rebinding, a page has the origin that it addresses, so only its `Host` shows it.
    let host = text(headers, HOST)?.unwrap_or_default();
    if is_public_host(host) {
        return Err(foreign(format!("it is addressed to {host}, which a web site could have")));
    }

    let is_own = |origin: &str| {
        origin.split_once("://").is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host))
    };
    let site = text(headers, SEC_FETCH_SITE)?;
    if site == Some("same-origin") {
        return Ok(());
    }
    if let Some(origin) = text(headers, ORIGIN)?.filter(|origin| !is_own(origin)) {
        return Err(foreign(format!("its origin is {origin}")));
    }

    let is_link = method == Method::GET && text(headers, SEC_FETCH_DEST)? == Some("document");
    match site {
        Some(site) if site != "none" && !is_link => {
            Err(foreign(format!("Sec-Fetch-Site is {site}")))
        }
        _ => Ok(()),
    }
}

/// Returns whether an origin matches a host and port.
fn is_of(origin: &str, host: &str, port: u16) -> bool {
    let Some((scheme, authority)) = origin.split_once("://") else { return false };
    let Ok(authority) = authority.parse::<Authority>() else { return false };
    let default = if scheme == "https" { 443 } else { 80 };
    authority.host().eq_ignore_ascii_case(host) && authority.port_u16().unwrap_or(default) == port
}

/// Returns the value of a header that may appear at most once.
fn text(headers: &HeaderMap, name: HeaderName) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(&name).iter();
    match (values.next().map(HeaderValue::to_str), values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(text)), None) => Ok(Some(text)),
        _ => Err(malformed(&format!("its {name} header is repeated or not ASCII"))),
    }
}

fn malformed(why: &str) -> ApiError {
    ApiError::new(Code::Usage, "the request is malformed").why(why)
}

fn refused(why: String) -> ApiError {
    let why: String = why.chars().take(200).collect();
    ApiError::new(Code::PermissionDenied, "the gateway refused this request").why(why)
}

fn page(why: String) -> ApiError {
    refused(why)
        .hint("web pages may not call agents; for a web app: homing forward 8080 PEER/SERVICE")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    fn own(list: &[(&'static str, &str)]) -> Result<(), Code> {
        let names = OwnNames::of("127.0.0.1:7420".parse().unwrap());
        super::own(&names, None, &headers(list)).map_err(|e| e.code)
    }

    #[test]
    fn programs_pass_and_pages_do_not() {
        let host = ("host", "127.0.0.1:7420");
        for good in [
            &[host][..],
            &[("host", "LOCALHOST:7420")],
            &[("host", "[::1]:7420")],
            &[host, ("origin", "http://127.0.0.1:7420")],
            &[host, ("sec-fetch-site", "none")],
            &[host, ("sec-fetch-mode", "cors")],
            &[host, ("referer", "http://localhost:7420/@b/x")],
        ] {
            assert_eq!(own(good), Ok(()), "{good:?}");
        }
        for page in [
            &[("host", "evil.example:7420")][..],
            &[("host", "127.0.0.1:7421")],
            &[("host", "127.0.0.1")],
            &[("host", "127.0.0.1:7420.evil.example")],
            &[host, ("origin", "https://evil.example")],
            &[host, ("origin", "null")],
            &[host, ("origin", "http://127.0.0.1:8080")],
            &[host, ("origin", "http://127.0.0.1:7420.evil.example")],
            &[host, ("sec-fetch-site", "cross-site")],
            &[host, ("sec-fetch-site", "same-site")],
            &[host, ("sec-fetch-site", "same-origin")],
            &[host, ("referer", "https://evil.example/x")],
            &[host, ("referer", "http://127.0.0.1:7420@evil.example/")],
        ] {
            assert_eq!(own(page), Err(Code::PermissionDenied), "{page:?}");
        }
        assert_eq!(own(&[]), Err(Code::Usage));
        assert_eq!(own(&[host, ("origin", "a"), ("origin", "b")]), Err(Code::Usage));
    }

    #[test]
    fn through_the_proxy_a_page_reaches_its_own_agent_only() {
        let check = |list: &[_]| {
            proxied(&headers(list), "app.agent-b.agent.internal", 80).map_err(|e| e.code)
        };
        let origin = ("origin", "http://app.agent-b.agent.internal");
        for good in
            [&[][..], &[origin, ("sec-fetch-site", "same-origin")], &[("sec-fetch-site", "none")]]
        {
            assert_eq!(check(good), Ok(()), "{good:?}");
        }
        for page in [
            ("origin", "http://app.agent-c.agent.internal"),
            ("origin", "http://app.agent-b.agent.internal:8080"),
            ("origin", "null"),
            ("sec-fetch-site", "same-site"),
            ("sec-fetch-site", "cross-site"),
        ] {
            assert_eq!(check(&[page]), Err(Code::PermissionDenied), "{page:?}");
        }
    }

    #[test]
    fn a_forward_serves_its_own_pages_and_links_to_them() {
        let passes = |method, list: &[_]| {
            let all = [&[("host", "127.0.0.1:9000")], list].concat();
            forwarded(&method, &headers(&all)).is_ok()
        };
        let (elsewhere, document) =
            (("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document"));
        assert!(passes(Method::POST, &[]));
        assert!(passes(Method::POST, &[("origin", "http://127.0.0.1:9000")]));
        assert!(passes(Method::POST, &[("origin", "null"), ("sec-fetch-site", "same-origin")]));
        assert!(passes(Method::GET, &[elsewhere, document]));

        assert!(!passes(Method::GET, &[("origin", "http://localhost:3000")]));
        assert!(!passes(Method::GET, &[("sec-fetch-site", "same-site")]));
        assert!(!passes(Method::POST, &[elsewhere, document]));
    }

    #[test]
    fn a_foreign_referer_is_refused() {
        let check = |referer: &str| {
            let headers = headers(&[("referer", referer)]);
            proxied_to_peer(&headers, "app.agent-b.agent.internal", 80).map_err(|e| e.code)
        };
        for good in ["http://app.agent-b.agent.internal", "http://app.agent-b.agent.internal/x?y"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for page in [
            "http://evil.example/",
            "http://app.agent-c.agent.internal/x",
            "http://app.agent-b.agent.internal.evil.example/",
            "http://evil.example/?http://app.agent-b.agent.internal/",
            "about:blank",
        ] {
            assert_eq!(check(page), Err(Code::PermissionDenied), "{page}");
        }
    }

    #[test]
    fn ambiguous_headers_are_refused() {
        let check = |list: &[_]| well_formed(&headers(list)).is_ok();
        assert!(check(&[("host", "a"), ("transfer-encoding", "Chunked")]));
        assert!(!check(&[("host", "a"), ("host", "b")]));
        assert!(!check(&[("transfer-encoding", "gzip, chunked")]));
        assert!(!check(&[("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")]));
    }
}
