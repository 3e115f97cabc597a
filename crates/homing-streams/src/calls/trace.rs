//! Continues W3C trace contexts.
//!
//! ```text
//! traceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01
//!         version trace ID                         parent's span ID flags
//! ```
//! After section 3.2 of Trace Context. An invalid header counts as none.

use data_encoding::HEXLOWER;
use homing_api::calls::Call;
use homing_os::random::random_seed;

use super::running::RunningCall;

/// The flag that says that the parent is being recorded.
const SAMPLED: u8 = 1;
/// The flag that says that the trace ID is random, which is passed on.
const RANDOM_ID: u8 = 2;

impl RunningCall {
    /// Takes the call's trace from a `traceparent`. Returns the one to send on, if the call gets a
    /// span: spans must be exported, and a parent must be sampled.
    pub fn trace(&mut self, traceparent: Option<&str>) -> Option<String> {
        let exports = self.log.exports_spans();
        continue_trace(self, traceparent, exports)
    }
}

/// Sets the call's trace IDs, and returns a new `traceparent` if its span is to be exported.
pub fn continue_trace(call: &mut Call, traceparent: Option<&str>, exports: bool) -> Option<String> {
    let parent = traceparent.and_then(Parent::parse);
    call.trace_id = parent.map(|parent| parent.trace_id.to_owned());
    call.parent_span_id = parent.map(|parent| parent.span_id.to_owned());
    call.span_id = None;
    let flags = parent.map_or(SAMPLED, |parent| parent.flags & (SAMPLED | RANDOM_ID));
    if !exports || flags & SAMPLED == 0 {
        return None;
    }
    let random = random_seed();
    let trace_id = call.trace_id.get_or_insert_with(|| HEXLOWER.encode(&random[..16]));
    let span_id = call.span_id.insert(HEXLOWER.encode(&random[16..24]));
    Some(format!("00-{trace_id}-{span_id}-{flags:02x}"))
}

/// A valid `traceparent`.
#[derive(Clone, Copy)]
struct Parent<'h> {
    trace_id: &'h str,
    span_id: &'h str,
    flags: u8,
}

impl<'h> Parent<'h> {
    fn parse(header: &'h str) -> Option<Self> {
        let mut fields = header.trim_matches([' ', '\t']).split('-');
        let mut hex = |digits: usize| {
            let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        // A later version may add fields.
        let is_well_formed = version != "ff" && (version != "00" || fields.next().is_none());
        let has_ids = [trace_id, span_id].iter().all(|id| id.bytes().any(|byte| byte != b'0'));
        let flags = u8::from_str_radix(flags, 16).ok()?;
        (is_well_formed && has_ids).then_some(Self { trace_id, span_id, flags })
    }
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use homing_api::calls::{CallKind, Direction};
    use homing_types::Wall;

    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SPAN: &str = "00f067aa0ba902b7";

    fn traced(header: &str, exports: bool) -> (Call, Option<String>) {
        let mut call = Call::new(Stamp(Wall(0)), Direction::In, CallKind::Http, "web");
        let next = continue_trace(&mut call, Some(header), exports);
        (call, next)
    }

    #[test]
    fn a_sampled_parent_gets_a_child() {
        for header in [format!(" 00-{TRACE}-{SPAN}-01"), format!("cc-{TRACE}-{SPAN}-09-more")] {
            let (call, next) = traced(&header, true);
            assert_eq!(call.parent_span_id.as_deref(), Some(SPAN));
            assert_eq!(next, Some(format!("00-{TRACE}-{}-01", call.span_id.unwrap())));
        }
    }

    #[test]
    fn a_call_without_a_span_still_has_its_trace_id() {
        for (flags, exports) in [("00", true), ("01", false)] {
            let (call, next) = traced(&format!("00-{TRACE}-{SPAN}-{flags}"), exports);
            assert_eq!((call.trace_id.as_deref(), call.span_id, next), (Some(TRACE), None, None));
        }
    }

    #[test]
    fn an_invalid_header_starts_a_new_trace() {
        for header in [
            String::new(),
            format!("ff-{TRACE}-{SPAN}-01"),
            format!("00-{TRACE}-{SPAN}-01-"),
            format!("00-{TRACE}-{SPAN}-+1"),
            format!("00-{TRACE}-{SPAN}"),
            format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
            format!("00-{}-{SPAN}-01", "0".repeat(32)),
            format!("00-{TRACE}-{}-01", "0".repeat(16)),
        ] {
            let (call, next) = traced(&header, true);
            assert_eq!(call.parent_span_id, None, "{header}");
            let next = next.unwrap();
            assert_eq!(Some(Parent::parse(&next).unwrap().trace_id), call.trace_id.as_deref());
            assert_eq!(traced(&header, false).0.trace_id, None, "{header}");
        }
    }
}
