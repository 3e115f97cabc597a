//! Finds the ways in which a request can tell a server to use another method or path than its own.
//!
//! ```text
//! X-HTTP-Method-Override: DELETE     Symfony, Express, ASP.NET, OData
//! X-Original-URL: /admin             IIS and the frameworks that follow it
//! ?_method=DELETE, or a form field   Rails, Laravel, Spring
//! ```
//! A rule about the request line would not hold for such a request, so [`super::guard`] refuses it.

use hyper::HeaderMap;
use hyper::header::CONTENT_TYPE;

const HEADERS: [&str; 13] = [
    "x-http-method-override",
    "x-http-method",
    "x-method-override",
    "x-original-method",
    "x-original-url",
    "x-original-uri",
    "x-rewrite-url",
    "x-override-url",
    "x-http-destinationurl",
    "x-envoy-original-path",
    "x-middleware-subrequest",
    "unencoded-url",
    // WebDAV's COPY and MOVE write to this path.
    "destination",
];

/// The field in a query or a form, after [`FieldScanner`] has dropped quotes and spaces. PHP reads
/// a dot in a name as an underscore.
const FIELDS: [&[u8]; 8] = [
    b"&_method=",
    b";_method=",
    b"&.method=",
    b"name=_method\r",
    b"name=_method\n",
    b"name=_method;",
    b"name=.method\r",
    b"name=.method;",
];

/// Returns whether a header overrides the method or the path. All punctuation is treated
/// alike, as it is by servers that turn headers into variables.
pub(super) fn has_header(headers: &HeaderMap) -> bool {
    let is_same = |name: &str, known: &str| {
        let mut pairs = name.bytes().zip(known.bytes());
        name.len() == known.len()
            && pairs.all(|(a, b)| a == b || (b == b'-' && !a.is_ascii_alphanumeric()))
    };
    headers.keys().any(|name| HEADERS.iter().any(|known| is_same(name.as_str(), known)))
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

/// Looks for the field `_method` in a query or a form that arrives in pieces.
#[derive(Debug)]
pub(super) struct FieldScanner {
    /// The last 16 bytes that count, decoded and in lower case.
    window: u128,
    escape: Escape,
}

/// How much of a percent escape has been read.
#[derive(Clone, Copy, Debug)]
enum Escape {
    None,
    Percent,
    Digit(u8),
}

impl FieldScanner {
    pub(super) fn new() -> Self {
        Self { window: b'&'.into(), escape: Escape::None }
    }

    /// Reads the next piece, and returns whether the field's name ends in it.
    pub(super) fn finds(&mut self, piece: &[u8]) -> bool {
        piece.iter().any(|byte| self.decode(*byte).is_some_and(|byte| self.push(byte)))
    }

    fn decode(&mut self, byte: u8) -> Option<u8> {
        let digit = char::from(byte).to_digit(16).map(|digit| digit as u8);
        let (escape, decoded) = match (self.escape, digit) {
            (Escape::Percent, Some(high)) => (Escape::Digit(high), None),
            (Escape::Digit(high), Some(low)) => (Escape::None, Some(high * 16 + low)),
            _ if byte == b'%' => (Escape::Percent, None),
            _ => (Escape::None, Some(byte)),
        };
        self.escape = escape;
        decoded
    }

    fn push(&mut self, byte: u8) -> bool {
        if b" \t+\"'\\[]\0".contains(&byte) {
            return false;
        }
        self.window = (self.window << 8) | u128::from(byte.to_ascii_lowercase());
        b"=;\r\n".contains(&byte)
            && FIELDS.iter().any(|field| self.window.to_be_bytes().ends_with(field))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_method_field_is_found_wherever_the_form_is_split() {
        for (form, expected) in [
            ("_method=DELETE", true),
            ("a=1&%5fMETHOD=put", true),
            ("a=%&+.method=put", true),
            ("a=1;_method[]=put", true),
            ("--x\r\nContent-Disposition: form-data; name=\"_method\"\r\n\r\nPUT", true),
            ("payment_method=card&method=a&b=_method", false),
            ("--x\r\nContent-Disposition: form-data; name=\"_methods\"\r\n\r\nPUT", false),
        ] {
            for at in 0..form.len() {
                let (first, second) = form.as_bytes().split_at(at);
                let mut scanner = FieldScanner::new();
                let is_found = scanner.finds(first) || scanner.finds(second);
                assert_eq!(is_found, expected, "{form:?} at {at}");
            }
        }
    }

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
            assert_eq!(has_header(&headers), expected, "{name}");
        }
    }
}
