//! The fuzz target for the trace context of a call.

use homing_node::fuzzing;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[("traceparent", traceparent)];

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
