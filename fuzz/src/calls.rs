//! Fuzz targets for the parsers that record calls and enforce rules on them.

use homing_base::permit::{CallRate, plain_path};
use homing_node::fuzzing;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[("http_rules", http_rules), ("traceparent", traceparent)];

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
