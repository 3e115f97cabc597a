//! Finds the ways in which a request can tell a server to use another method or path than its own.
//!
//! ```text
//! X-HTTP-Method-Override: DELETE     Symfony, Express, ASP.NET, OData
//! X-Original-URL: /admin             IIS and the frameworks that follow it
//! ?_method=DELETE, or a form field   Rails, Laravel, Spring
//! ```
//! [`super::guard`] refuses such a request if a rule could deny the other one. Not here: reading
//! the field ([`super::method_field`]).

use homing_mcp::observe::is_encoded;
use hyper::HeaderMap;
use hyper::header::CONTENT_TYPE;

/// The methods for which servers have handlers: those of HTTP, WebDAV and caches.
pub(super) const METHODS: &str = "GET HEAD POST PUT PATCH DELETE OPTIONS TRACE CONNECT QUERY LINK \
    UNLINK PURGE MERGE COPY MOVE LOCK UNLOCK MKCOL PROPFIND PROPPATCH REPORT SEARCH";

const METHOD_HEADERS: [&str; 4] =
    ["x-http-method-override", "x-http-method", "x-method-override", "x-original-method"];

const PATH_HEADERS: [&str; 8] = [
    "x-original-url",
    "x-original-uri",
    "x-rewrite-url",
    "x-override-url",
    "x-http-destinationurl",
    "x-envoy-original-path",
    "x-middleware-subrequest",
    "unencoded-url",
];

/// Returns whether a header overrides the path.
pub(super) fn names_path(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| is_among(name.as_str(), &PATH_HEADERS))
}

/// Returns the values of the headers that override the method, joined and in lower case.
pub(super) fn named_methods(headers: &HeaderMap) -> String {
    let found = headers.iter().filter(|(name, _)| is_among(name.as_str(), &METHOD_HEADERS));
    found.map(|(_, value)| String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase()).collect()
}

/// All punctuation is treated alike, as it is by servers that turn headers into variables.
pub(super) fn is_among(name: &str, all: &[&str]) -> bool {
    all.iter().any(|known| {
        let mut pairs = name.bytes().zip(known.bytes());
        name.len() == known.len()
            && pairs.all(|(a, b)| a == b || (b == b'-' && !a.is_ascii_alphanumeric()))
    })
}

/// Returns whether a server may inflate the body and read it as a form, as Express does if it is
/// declared as one.
pub(super) fn is_compressed_form(headers: &HeaderMap) -> bool {
    is_encoded(headers) && headers.contains_key(CONTENT_TYPE) && is_form(headers)
}

/// Returns whether a server may read the body as a form. Rack does so if there is no type.
pub(super) fn is_form(headers: &HeaderMap) -> bool {
    let is_form = |kind: &[u8]| {
        let kind = String::from_utf8_lossy(kind).to_ascii_lowercase();
        kind.trim().is_empty() || kind.contains("urlencoded") || kind.contains("multipart/")
    };
    !headers.contains_key(CONTENT_TYPE)
        || headers.get_all(CONTENT_TYPE).iter().any(|kind| is_form(kind.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_override_are_found_with_any_punctuation() {
        for (name, expected) in [
            ("x-http-method-override", true),
            ("x_original.url", true),
            ("x-rewrite-url", true),
            ("x-request-id", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, "a".parse().unwrap());
            let is_found = names_path(&headers) || named_methods(&headers) == "a";
            assert_eq!(is_found, expected, "{name}");
        }
    }
}
