//! Reads MCP messages from a server's stream of events.

use std::collections::VecDeque;
use std::time::Duration;

use homing_api::sse::SseDecoder;
use homing_mcp::message::{Envelopes, Frame};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::HeaderValue;

use super::limits::{RESUME, RESUME_DELAY};

/// An event that MCP defines.
pub(super) enum Event {
    /// The URL to which an HTTP+SSE server expects messages to be posted.
    Endpoint(String),
    /// A message or a batch.
    Frame(Box<Frame>),
}

/// An event stream that can continue across several HTTP responses.
pub(super) struct EventStream {
    body: Incoming,
    decoder: SseDecoder,
    envelopes: Envelopes,
    oversized: VecDeque<Frame>,
}

impl EventStream {
    /// Begins with a first response.
    pub(super) fn new(body: Incoming) -> Self {
        let decoder = SseDecoder::with_limit(MESSAGE_BYTES_MAX);
        Self { body, decoder, envelopes: Envelopes::default(), oversized: VecDeque::new() }
    }

    /// Continues with a new response, discarding any partial event.
    pub(super) fn resume(&mut self, body: Incoming) {
        self.body = body;
        self.envelopes = Envelopes::default();
        self.decoder.restart();
    }

    /// Returns the value for `Last-Event-ID`.
    pub(super) fn last_id(&self) -> Option<HeaderValue> {
        // An event's ID may be any UTF-8, which `http` accepts only as bytes.
        HeaderValue::from_bytes(self.decoder.last_id()?.as_bytes()).ok()
    }

    /// Returns how long to wait before the next response is requested.
    pub(super) fn resume_delay(&self) -> Duration {
        let delay = self.decoder.retry_ms().map_or(RESUME_DELAY, Duration::from_millis);
        delay.clamp(RESUME.first, RESUME.max)
    }

    /// Returns the next event, or `None` when the current response ends or breaks.
    pub(super) async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(frame) = self.oversized.pop_front() {
                return Some(Event::Frame(frame.into()));
            }
            while let Some(event) = self.decoder.poll_event() {
                match event.event.as_str() {
                    "endpoint" => return Some(Event::Endpoint(event.data)),
                    "" | "message" | "error" => {
                        return Some(Event::Frame(Frame::parse(event.data.as_bytes()).into()));
                    }
                    _ => {}
                }
            }
            let Ok(bytes) = self.body.frame().await?.ok()?.into_data() else { continue };
            self.decoder.push_with_overflow(&bytes, |data| match data {
                Some(data) => self.envelopes.push(data),
                None => {
                    self.oversized.push_back(std::mem::take(&mut self.envelopes).into_oversized())
                }
            });
        }
    }
}
