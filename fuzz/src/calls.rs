//! Fuzz targets for the parsers that record calls and enforce rules on them.

use homing_base::permit::{CallRate, plain_path};
use homing_node::fuzzing;
use homing_node::mcp::observe::{Framing, Observer, TEXT_BYTES_MAX};
use serde_json::Value;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[
    ("http1_reader", http1_reader),
    ("http_rules", http_rules),
    ("mcp_observe", mcp_observe),
    ("mcp_sieve", mcp_sieve),
    ("mcp_strict", mcp_strict),
    ("traceparent", traceparent),
];

const FRAMINGS: [Framing; 3] = [Framing::Json, Framing::Lines, Framing::Events];
/// Whether a head near the reader's limit of 64 KiB is followed depends on how it is split.
const HTTP_BYTES_MAX: usize = 32 * 1_024;

/// Checks that the messages on a connection do not depend on how the bytes are split.
pub fn http1_reader(data: &[u8]) {
    for are_requests in [true, false] {
        let read = |piece_bytes| fuzzing::read_http1(data, piece_bytes, are_requests);
        let (whole, split) = (read(usize::MAX), [read(1), read(7)]);
        assert!(data.len() > HTTP_BYTES_MAX || split.iter().all(|split| *split == whole));
    }
}

/// Checks that a plain path has only one reading, that a rate survives a round trip, and that no
/// split hides `_method`.
pub fn http_rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Some(plain) = plain_path(&text) {
        assert!(!plain.split('/').any(|segment| matches!(segment, "." | "..")));
        assert_eq!(plain_path(&plain), Some(plain));
    }
    if let Ok(rate) = text.parse::<CallRate>() {
        assert_eq!(rate.to_string().parse(), Ok(rate));
    }
    assert_eq!(fuzzing::has_method_field(data, 1), fuzzing::has_method_field(data, usize::MAX));
}

/// Checks that what is observed is bounded, and does not depend on how the bytes are split.
pub fn mcp_observe(data: &[u8]) {
    for framing in FRAMINGS {
        let observe = |piece_bytes| {
            let (mut observer, mut all) = (Observer::new(framing), Vec::new());
            for piece in data.chunks(piece_bytes) {
                observer.push(piece, |seen| all.push(seen));
            }
            all
        };
        let whole = observe(usize::MAX);
        assert_eq!(observe(1), whole);
        assert!(whole.iter().map(|seen| seen.bytes).sum::<u64>() <= data.len() as u64);
        let texts = whole.iter().flat_map(|seen| [&seen.method, &seen.tool, &seen.task]);
        assert!(texts.flatten().all(|text| text.chars().count() <= TEXT_BYTES_MAX));
    }
}

/// Checks that output without a rule keeps its bytes, that filtering does not depend on how they
/// are split, and that a list loses its forbidden tool.
pub fn mcp_sieve(data: &[u8]) {
    for framing in FRAMINGS {
        assert_eq!(fuzzing::sift(framing, data, 1, None), data);
        let sift = |piece_bytes| fuzzing::sift(framing, data, piece_bytes, Some("delete"));
        assert_eq!(sift(1), sift(usize::MAX));
    }
    let passed = fuzzing::sift(Framing::Json, data, usize::MAX, Some("delete"));
    let Ok(response) = serde_json::from_slice::<Value>(&passed) else { return };
    // The server is trusted not to disguise its list with escapes.
    if response["id"].is_u64() && response.get("method").is_none() && !data.contains(&b'\\') {
        let mut tools = response["result"]["tools"].as_array().into_iter().flatten();
        assert!(tools.all(|tool| tool["name"] != "delete"));
    }
}

/// Checks that an ordinary parser reads the same methods and tools in a body that is accepted, and
/// that such a request never counts as other data.
pub fn mcp_strict(data: &[u8]) {
    let is_other_data = fuzzing::is_other_data(data);
    let Some(judged) = fuzzing::judge(data) else { return };
    assert!(!is_other_data || judged.iter().all(|(method, _)| method.is_none()));
    // Arguments may be deeper, and numbers larger, than a `Value` allows.
    let Ok(body) = serde_json::from_slice::<Value>(data) else { return };
    let messages = body.as_array().map_or(std::slice::from_ref(&body), Vec::as_slice);
    assert_eq!(messages.len(), judged.len());
    for (message, (method, tool)) in messages.iter().zip(judged) {
        assert_eq!(message["method"].as_str(), method.as_deref());
        let name = message["params"]["name"].as_str();
        assert_eq!(name.filter(|_| message["method"] == "tools/call"), tool.as_deref());
    }
}

/// Checks that a parent's IDs come from the header, and that the next agent continues the trace.
pub fn traceparent(data: &[u8]) {
    let header = String::from_utf8_lossy(data);
    let (call, next) = fuzzing::trace(&header);
    if let (Some(trace), Some(parent)) = (&call.trace_id, &call.parent_span_id) {
        assert!(header.contains(&format!("-{trace}-{parent}-")));
    }
    if let Some(next) = next {
        let (child, _) = fuzzing::trace(&next);
        assert_eq!((child.trace_id, child.parent_span_id), (call.trace_id, call.span_id));
    }
}
