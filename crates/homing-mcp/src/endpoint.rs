//! Finds the URL for POSTs, which a server of MCP's HTTP+SSE transport announces in its first event.

use homing_api::sse::SseDecoder;

/// The type of that event.
pub const ENDPOINT_EVENT: &[u8] = b"endpoint";
/// A longer first event is not an endpoint.
const EVENT_BYTES_MAX: usize = 4_096;

/// Reads the first event of a stream, and nothing after it.
pub struct EndpointReader(Option<Box<SseDecoder>>);

impl Default for EndpointReader {
    fn default() -> Self {
        Self(Some(Box::new(SseDecoder::with_limit(EVENT_BYTES_MAX))))
    }
}

impl EndpointReader {
    /// Returns whether the rest of the stream can announce nothing.
    pub fn is_done(&self) -> bool {
        self.0.is_none()
    }

    /// Reads the next piece of the stream, and returns the URL if that piece completes it.
    pub fn push(&mut self, bytes: &[u8]) -> Option<String> {
        let mut events = self.0.take()?;
        let fits = events.push(bytes).is_ok();
        let Some(first) = events.poll_event() else {
            self.0 = fits.then_some(events);
            return None;
        };
        (first.event.as_bytes() == ENDPOINT_EVENT).then(|| first.data.trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_first_event_announces_an_endpoint() {
        let urls = |stream: &str| {
            let mut reader = EndpointReader::default();
            stream.as_bytes().chunks(3).filter_map(|piece| reader.push(piece)).collect::<Vec<_>>()
        };
        let event = "event: endpoint\ndata: /m?s=1\n\n";
        assert_eq!(urls(&format!(": hello\n\n{event}{event}")), ["/m?s=1"]);
        assert!(urls(&format!("data: 1\n\n{event}")).is_empty());
        assert!(urls(&event.replace('1', &"1".repeat(EVENT_BYTES_MAX))).is_empty());
    }
}
