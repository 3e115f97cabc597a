//! Parses paths, query parameters and size-limited bodies. Unknown parameters and fields are
//! rejected, so that a misspelled filter does not return unfiltered results.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use homing_api::Code;
use homing_types::Wall;
use homing_types::limits::CERTIFIED_EXTRA_BYTES;
use homing_types::sign1;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::problem::{Outcome, Problem};
use crate::storage::Cursor;

/// Query parameters; unknown ones are refused by `T`'s `deny_unknown_fields`.
pub(super) struct Params<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Params<T> {
    type Rejection = Box<Problem>;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Outcome<Self> {
        let read = Query::<T>::from_request_parts(parts, state).await;
        read.map(|Query(params)| Self(params)).map_err(|e| {
            Problem::usage("a query parameter is unknown, repeated or malformed")
                .why(e.body_text())
                .hint("/openapi.json lists the parameters of every operation")
                .into()
        })
    }
}

/// No query parameters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParams {}

/// Segments of the path, decoded.
pub(super) struct Segments<T>(pub(super) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Segments<T> {
    type Rejection = Box<Problem>;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Outcome<Self> {
        let read = Path::<T>::from_request_parts(parts, state).await;
        read.map(|Path(segments)| Self(segments))
            .map_err(|e| Problem::usage("invalid request path").why(e.body_text()).into())
    }
}

/// Reads a whole body of at most `bytes_max` within `time`.
pub(super) async fn whole(body: Body, bytes_max: usize, time: Duration) -> Outcome<Bytes> {
    let read = tokio::time::timeout(time, axum::body::to_bytes(body, bytes_max)).await;
    let read = read.map_err(|_| {
        Problem::new(Code::Timeout, "the body did not arrive in time")
            .status(StatusCode::REQUEST_TIMEOUT)
    })?;
    read.map_err(|e| {
        let mut cause: &dyn std::error::Error = &e;
        while let Some(next) = cause.source() {
            cause = next;
        }
        if cause.is::<http_body_util::LengthLimitError>() {
            Problem::usage(format!("the body is larger than {bytes_max} bytes"))
                .status(StatusCode::PAYLOAD_TOO_LARGE)
                .into()
        } else {
            Problem::usage("the request body is incomplete").into()
        }
    })
}

/// Works like [`whole`] for a signed object, which may be larger if it has a key certificate.
pub(super) async fn signed(body: Body, bytes_max: usize, time: Duration) -> Outcome<Bytes> {
    let bytes = whole(body, bytes_max + CERTIFIED_EXTRA_BYTES, time).await?;
    if sign1::is_certified(&bytes) { Ok(bytes) } else { whole(bytes.into(), bytes_max, time).await }
}

/// Returns the lower-case media type without parameters. Compressed bodies get a type that no
/// operation accepts, which rules out decompression bombs.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    let text = |name| headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("").trim();
    let media = text(header::CONTENT_TYPE).split(';').next().unwrap_or("").trim();
    match text(header::CONTENT_ENCODING) {
        "" | "identity" => media.to_ascii_lowercase(),
        coding => format!("{media}, encoded as {coding:?}"),
    }
}

pub(super) fn wrong_media_type(got: &str, takes: &str) -> Box<Problem> {
    let got = if got.is_empty() { "none" } else { got };
    Problem::usage(format!("expected content type {takes}, got {got}"))
        .status(StatusCode::UNSUPPORTED_MEDIA_TYPE)
        .into()
}

/// Reads a JSON body.
pub(super) async fn json<T: DeserializeOwned>(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
    time: Duration,
) -> Outcome<T> {
    let media = media_type(headers);
    if media != "application/json" {
        return Err(wrong_media_type(&media, "application/json"));
    }
    from_json(&whole(body, bytes_max, time).await?)
}

/// Parses a JSON object in UTF-8, or in UTF-16 with a byte-order mark.
pub(super) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Outcome<T> {
    let text = homing_types::text::decode(bytes).map_err(|e| {
        Problem::usage("the body is not valid UTF-8").why(e.to_string()).hint("send it as UTF-8")
    })?;
    let bytes = text.as_bytes();
    // An array would be read as a struct, field by field.
    if bytes.trim_ascii_start().first() == Some(&b'[') {
        return Err(Problem::usage("the body must be a JSON object, not an array").into());
    }
    serde_json::from_slice(bytes).map_err(|e| {
        Problem::usage("invalid request body")
            .why(e.to_string())
            .hint("see /openapi.json for the schema; unknown fields are rejected")
            .into()
    })
}

/// Validates a page size; out-of-range values are rejected rather than clamped.
pub(super) fn page_limit(asked: Option<i64>, default: u32, max: u32) -> Outcome<u32> {
    let Some(asked) = asked else { return Ok(default) };
    match u32::try_from(asked) {
        Ok(limit) if (1..=max).contains(&limit) => Ok(limit),
        _ => {
            Err(Problem::usage(format!("the limit must be between 1 and {max}, got {asked}"))
                .into())
        }
    }
}

/// Decodes a cursor.
pub(super) fn cursor(text: Option<&str>) -> Outcome<Option<Cursor>> {
    let Some(text) = text else { return Ok(None) };
    let bytes = data_encoding::BASE64URL_NOPAD.decode(text.as_bytes()).ok();
    let bytes = bytes.filter(|b| !b.is_empty() && b.len() <= 256);
    let refused = || Box::<Problem>::from(crate::storage::StorageError::Cursor);
    bytes.map(|b| Some(Cursor(b))).ok_or_else(refused)
}

/// Encodes a cursor.
pub(super) fn cursor_text(cursor: &Cursor) -> String {
    data_encoding::BASE64URL_NOPAD.encode(&cursor.0)
}

/// Parses a comma-separated list of up to 20 values.
pub(super) fn words(text: Option<&str>) -> Outcome<Vec<String>> {
    let Some(text) = text else { return Ok(Vec::new()) };
    let words: Vec<String> = text.split(',').map(|w| w.trim().to_lowercase()).collect();
    check_words(&words)?;
    Ok(words)
}

/// Checks the number and length of filter values.
pub(super) fn check_words(words: &[String]) -> Outcome<()> {
    if words.len() > 20 {
        return Err(Problem::usage(format!(
            "the filter has {} values; the maximum is 20",
            words.len()
        ))
        .into());
    }
    match words.iter().find(|w| w.is_empty() || w.len() > 128 || w.chars().any(char::is_control)) {
        Some(wrong) => {
            let shown: String = wrong.chars().take(64).collect();
            Err(Problem::usage(format!(
                "invalid filter value {shown:?}: expected 1 to 128 bytes of printable text"
            ))
            .into())
        }
        None => Ok(()),
    }
}

/// Parses a timestamp from a query string. The time defaults to midnight and the zone to UTC.
pub(super) fn timestamp(what: &str, text: &str) -> Outcome<Wall> {
    let parsed = text.parse::<homing_types::time::Timestamp>().or_else(|error| {
        // An unescaped `+` in a query string arrives as a space.
        let (time, offset) = text.trim().rsplit_once(' ').ok_or(error)?;
        format!("{time}+{offset}").parse().map_err(|_| error)
    });
    parsed.map(|parsed| parsed.wall).map_err(|error| {
        Problem::usage(format!("{what} is not a valid timestamp"))
            .why(error.to_string())
            .hint("use RFC 3339, for example 2026-01-31T12:00:00Z")
            .into()
    })
}

/// Decodes base64 in either alphabet, ignoring padding and line breaks.
pub(super) fn base64url(what: &str, text: &str) -> Outcome<Vec<u8>> {
    let text = text.replace(['\r', '\n'], "").replace('+', "-").replace('/', "_");
    let trimmed = text.trim_end_matches('=');
    data_encoding::BASE64URL_NOPAD
        .decode(trimmed.as_bytes())
        .map_err(|e| Problem::usage(format!("{what} is not base64url")).why(e.to_string()).into())
}

/// Returns the index of the client's preferred offer, or 0 by default (RFC 9110 §12.5.1).
pub(super) fn accepted(headers: &HeaderMap, offers: &[&'static str]) -> Outcome<usize> {
    let lines: Vec<&str> =
        headers.get_all(header::ACCEPT).iter().filter_map(|v| v.to_str().ok()).collect();
    if lines.is_empty() {
        return Ok(0);
    }

    let ranges: Vec<(String, f32)> = lines.iter().flat_map(|l| l.split(',')).map(range).collect();
    let quality = |offer: &str| {
        let major = offer.split('/').next().unwrap_or("");
        let fits = |r: &str| match r {
            "*/*" => 1,
            r if r.strip_suffix("/*") == Some(major) => 2,
            r if r == offer => 3,
            _ => 0,
        };
        // The most specific range decides.
        let best = ranges.iter().filter(|(r, _)| fits(r) > 0).max_by_key(|(r, _)| fits(r));
        best.map_or(0.0, |(_, q)| *q)
    };

    // Among offers of equal quality the first wins. A quality of 0 means "not acceptable".
    let mut best = None;
    for (n, offer) in offers.iter().enumerate() {
        let q = quality(offer);
        if q > 0.0 && best.is_none_or(|(_, b)| q > b) {
            best = Some((n, q));
        }
    }
    best.map(|(n, _)| n).ok_or_else(|| {
        Problem::usage(format!("this operation can only return {}", offers.join(" or ")))
            .status(StatusCode::NOT_ACCEPTABLE)
            .into()
    })
}

fn range(text: &str) -> (String, f32) {
    let mut parts = text.split(';').map(str::trim);
    let media = parts.next().unwrap_or("").to_ascii_lowercase();
    let q = parts.find_map(|p| p.strip_prefix("q=").or_else(|| p.strip_prefix("Q=")));
    (media, q.map_or(1.0, |q| q.parse().unwrap_or(0.0)))
}

/// Returns whether `If-None-Match` matches `etag` (weak comparison, RFC 9110 §8.8.3.2).
pub(super) fn none_match(headers: &HeaderMap, etag: &str) -> bool {
    let strong = |tag: &str| tag.trim().trim_start_matches("W/").to_owned();
    let lines = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(|l| l.split(',')).any(|tag| tag.trim() == "*" || strong(tag) == strong(etag))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: header::HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, value.parse().unwrap())])
    }

    #[test]
    fn the_preferred_media_type_is_chosen() {
        let offers = ["application/json", "application/cose"];
        let choose = |accept: &str| accepted(&headers(header::ACCEPT, accept), &offers).ok();
        assert_eq!(choose("*/*"), Some(0));
        assert_eq!(choose("application/cose"), Some(1));
        assert_eq!(choose("application/json;q=0.5, application/cose"), Some(1));
        assert_eq!(choose("application/*;q=0.1, application/json;q=0"), Some(1));
        assert_eq!(choose("text/html"), None);
        assert_eq!(choose("text/html, */*;q=0.1"), Some(0));
    }

    #[test]
    fn an_etag_matches_weakly_and_among_others() {
        let asks = |value: &str| none_match(&headers(header::IF_NONE_MATCH, value), "W/\"a\"");
        assert!(asks("\"a\"") && asks("W/\"a\"") && asks("\"b\", W/\"a\"") && asks("*"));
        assert!(!asks("\"b\"") && !asks("a"));
    }

    #[test]
    fn an_out_of_range_limit_is_rejected() {
        assert_eq!(page_limit(None, 50, 200).unwrap(), 50);
        assert_eq!(page_limit(Some(200), 50, 200).unwrap(), 200);
        for wrong in [-1, 0, 201, i64::MAX, i64::MIN] {
            assert!(page_limit(Some(wrong), 50, 200).is_err(), "{wrong}");
        }
    }
}
