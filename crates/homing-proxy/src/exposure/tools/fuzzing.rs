//! The parsers that enforce rules, as plain functions for the targets in `fuzz/`.
//!
//! They are `#[inline]`, so that only a program that calls them generates their code.

use homing_mcp::observe::Framing;
use hyper::HeaderMap;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};

use super::sieve::Sieve;
use super::strict::{self, Batch};
use crate::exposure::method_field::FieldScanner;

/// Returns the method and tool of each message in a body, or `None` if the body is refused.
#[inline]
#[must_use]
pub fn judge(body: &[u8]) -> Option<Vec<(Option<String>, Option<String>)>> {
    let messages = Batch::parse(body).ok()?.messages;
    Some(messages.into_iter().map(|message| (message.method, message.tool)).collect())
}

/// Returns whether a body may pass without being judged, because it cannot be JSON-RPC.
#[inline]
#[must_use]
pub fn is_other_data(body: &[u8]) -> bool {
    strict::is_other_data(body)
}

/// Returns what a caller receives of a server's output if it may not see the tool `hidden`.
#[inline]
#[must_use]
pub fn sift(framing: Framing, output: &[u8], piece_bytes: usize, hidden: Option<&str>) -> Vec<u8> {
    let shows = hidden.map(|hidden| move |tool: &str| tool != hidden);
    let (mut sieve, mut passed) = (Sieve::new(framing), Vec::new());
    for piece in output.chunks(piece_bytes) {
        passed.extend_from_slice(&sieve.push(Bytes::copy_from_slice(piece), shows));
    }
    passed.append(&mut sieve.finish(shows));
    passed
}

/// Returns whether a query or form has the field `_method`.
#[inline]
#[must_use]
pub fn has_method_field(form: &[u8], piece_bytes: usize) -> bool {
    let mut scanner = FieldScanner::new();
    form.chunks(piece_bytes).any(|piece| scanner.finds(piece))
}

/// Returns whether a form of the content type `kind` overrides its method with `DELETE`.
#[inline]
#[must_use]
pub fn asks_to_delete(kind: &'static str, form: &[u8], piece_bytes: usize) -> bool {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    let mut scanner = FieldScanner::of_form(&headers, vec!["delete".to_owned()]);
    form.chunks(piece_bytes).any(|piece| scanner.finds(piece))
}
