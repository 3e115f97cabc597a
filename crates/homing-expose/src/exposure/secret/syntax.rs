//! Parses a header file: `Name: value` on each line, as for `curl --header @FILE`.

use homing_types::text::EncodingError;
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

use super::limits::HEADERS_MAX;

/// These frame or route a request, or let its response be searched.
const RESERVED: &str = "accept-encoding connection content-encoding content-length expect host \
    http2-settings keep-alive proxy-connection te trailer transfer-encoding upgrade";
/// An unset variable in `echo "Authorization: Bearer $KEY"` leaves only one of these.
const SCHEMES: [&str; 3] = ["bearer", "basic", "token"];

/// The headers of a file.
#[derive(Default)]
pub(crate) struct SecretHeaders(pub(super) HeaderMap);

/// What is wrong with a file. Any part of a line could be the secret, so only its number is given.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SyntaxError {
    #[error("it has no headers")]
    Empty,
    #[error("{}", EncodingError::Zeros)]
    Zeros,
    #[error("it has more than {HEADERS_MAX} headers")]
    TooMany,
    #[error("line {0} does not have the form Name: value")]
    Form(usize),
    #[error("line {0} has no value, or a scheme without a key")]
    NoValue(usize),
    #[error("line {0} has a character that is not printable ASCII")]
    Character(usize),
    #[error("line {0} repeats an earlier header")]
    Repeated(usize),
    #[error("line {0} sets {1}, which Homing controls")]
    Reserved(usize, &'static str),
}

pub(super) fn parse(bytes: &[u8]) -> Result<SecretHeaders, SyntaxError> {
    // A comment may be in any code page.
    let text = homing_types::text::decode_lossy(bytes);
    if text.contains('\0') {
        return Err(SyntaxError::Zeros);
    }

    let text = text.replace("\r\n", "\n");
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = parse_line(number, line)?;
        if headers.insert(name, value).is_some() {
            return Err(SyntaxError::Repeated(number));
        }
        if headers.len() > HEADERS_MAX {
            return Err(SyntaxError::TooMany);
        }
    }
    if headers.is_empty() { Err(SyntaxError::Empty) } else { Ok(SecretHeaders(headers)) }
}

fn parse_line(number: usize, line: &str) -> Result<(HeaderName, HeaderValue), SyntaxError> {
    let (name, value) = line.split_once(':').ok_or(SyntaxError::Form(number))?;
    let name: HeaderName = name.trim_end().parse().map_err(|_| SyntaxError::Form(number))?;
    if let Some(reserved) = RESERVED.split(' ').find(|it| name == *it) {
        return Err(SyntaxError::Reserved(number, reserved));
    }
    let value = value.trim_start();
    let is_scheme = SCHEMES.iter().any(|it| value.eq_ignore_ascii_case(it));
    if value.is_empty() || (is_scheme && name.as_str().ends_with("authorization")) {
        return Err(SyntaxError::NoValue(number));
    }
    let value = HeaderValue::from_str(value).ok().filter(|_| value.is_ascii());
    let mut value = value.ok_or(SyntaxError::Character(number))?;
    // This keeps it out of `Debug`, and out of the compression table that HTTP/2 callers share.
    value.set_sensitive(true);
    Ok((name, value))
}
