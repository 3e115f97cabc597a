//! Lets the targets in `fuzz/` reach private parsers. It may change in any release.

use homing_api::Stamp;
use homing_api::calls::{Call, CallKind, Direction};
use homing_relay::validity::not_after;
use homing_streams::calls::continue_trace;
use homing_streams::http1::{Head, Next, Parts, Reader};
use homing_types::Wall;

pub use homing_discovery::lan::fuzz_packet;
pub use homing_expose::exposure::tools::fuzzing::{has_method_field, is_other_data, judge, sift};
pub use homing_home::outgoing::Secrets;
pub use homing_transport::lanes::fuzzing::read_lane;
pub use homing_transport::{blank_stale_acks, read_detour_frame, read_relay_frame};

/// Returns the heads, bodies and ends that are found in one direction of an HTTP/1 connection.
#[must_use]
pub fn read_http1(bytes: &[u8], piece_bytes: usize, are_requests: bool) -> Vec<u8> {
    let mut reader = if are_requests { Reader::of_requests() } else { Reader::of_responses() };
    let mut transcript = Transcript(Vec::new());
    for piece in bytes.chunks(piece_bytes) {
        reader.push(piece, &mut transcript);
    }
    transcript.0
}

/// Returns a call that arrived with a `traceparent`, and the header that is sent on.
#[must_use]
pub fn trace(traceparent: &str) -> (Call, Option<String>) {
    let mut call = Call::new(Stamp(Wall(0)), Direction::In, CallKind::Http, "web");
    let next = continue_trace(&mut call, Some(traceparent), true);
    (call, next)
}

/// Returns when a certificate in DER expires.
#[must_use]
pub fn certificate_end(der: &[u8]) -> Option<Wall> {
    not_after(der)
}

struct Transcript(Vec<u8>);

impl Parts for Transcript {
    fn on_head(&mut self, head: &Head<'_>) -> Next {
        self.0.extend_from_slice(format!("{head:?}").as_bytes());
        match head.status {
            Some(101) => Next::Stop,
            Some(100..200) => Next::Head,
            Some(204 | 304) => Next::End,
            _ => Next::Body,
        }
    }

    fn on_body(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn on_end(&mut self) {
        self.0.extend_from_slice(b"<end>");
    }
}
