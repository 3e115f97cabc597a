//! The parsers that enforce rules, as plain functions for the targets in `fuzz/`.
//!
//! They are `#[inline]`, so that only a program that calls them generates their code.

use homing_mcp::observe::Framing;
use homing_mcp::rules::View;
use homing_mcp::rules::listeners::Listeners;
use homing_mcp::rules::sieve::{Audience, Sieve};
use homing_mcp::rules::strict::{self, Batch, Need};
use hyper::HeaderMap;
use hyper::header::{CONTENT_TYPE, HeaderValue};

use crate::exposure::method_field::FieldScanner;

/// Returns the method and tool of each message in a body, or `None` if the body is refused.
#[inline]
#[must_use]
pub fn judge(body: &[u8]) -> Option<Vec<(Option<String>, Option<String>)>> {
    let messages = Batch::parse(body).ok()?.messages;
    let tool = |need| if let Need::Tool(tool) = need { Some(tool) } else { None };
    Some(messages.into_iter().map(|message| (message.method, tool(message.need))).collect())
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
    let hidden = hidden.map(AllBut);
    let view = hidden.as_ref().map(|view| view as &dyn View);
    let mut audience = Audience { view, listeners: &mut Listeners::default(), found: &mut drop };
    let mut sieve = Sieve::new(framing);
    let mut passed = Vec::new();
    for piece in output.chunks(piece_bytes) {
        passed.extend_from_slice(sieve.push(piece, &mut audience).as_deref().unwrap_or(piece));
    }
    passed.append(&mut sieve.finish(&mut audience));
    passed
}

/// The view of a caller that is denied one tool.
struct AllBut<'a>(&'a str);

impl View for AllBut<'_> {
    fn shows_tool(&self, name: &str) -> bool {
        name != self.0
    }

    fn shows_rest(&self) -> bool {
        true
    }

    fn shows_task(&self, _: &str) -> bool {
        true
    }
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
