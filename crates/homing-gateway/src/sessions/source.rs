//! Reads one server's stream of events, and prepares each event for the client.

use std::sync::Arc;

use bytes::Bytes;
use homing_mcp::event;
use homing_mcp::observe::shared::SharedObserver;
use homing_mcp::observe::{Framing, Seen};
use http_body_util::BodyExt;
use hyper::Method;
use hyper::header::HeaderValue;
use hyper::http::response::Parts;

use super::events::{Splitter, marked};
use crate::affinity::{Owner, Owners};
use crate::answer::{Answer, Place};
use crate::forwarded::Forwarded;
use crate::received::BodyError;

/// The body of one response.
pub(super) struct Source {
    pub(super) leg: u32,
    pub(super) place: Option<Place>,
    /// The ID with which the client would resume it.
    pub(super) last_id: Option<HeaderValue>,
    /// An event that has been read, and waits for room on the way to the client.
    pub(super) unsent: Option<Bytes>,
    /// `None` after its end.
    body: Option<Forwarded>,
    splitter: Splitter,
    observer: SharedObserver,
    owners: Owners,
}

/// An event as the client gets it.
pub(super) struct Event {
    pub(super) bytes: Bytes,
    pub(super) messages: Vec<Arc<Seen>>,
}

impl Source {
    pub(super) fn of(mut answer: Answer, method: &Method, owners: &Owners) -> (Parts, Self) {
        let observer = answer.observer(Framing::Events);
        let Answer { leg, place, .. } = answer;
        let (head, body) = answer.into_response(method).into_parts();
        let splitter = Splitter::default();
        let owners = owners.clone();
        (
            head,
            Self {
                leg,
                place,
                last_id: None,
                unsent: None,
                body: Some(body),
                splitter,
                observer,
                owners,
            },
        )
    }

    /// Returns whether the client has a part of an event, so that nothing else can follow.
    pub(super) fn is_torn(&self) -> bool {
        self.splitter.is_torn
    }

    /// Waits for the next event. It loses nothing if it is cancelled.
    pub(super) async fn next(&mut self) -> Result<Option<Event>, BodyError> {
        loop {
            let was_torn = self.is_torn();
            if let Some(bytes) = self.splitter.next_event() {
                return Ok(Some(self.read(bytes, !was_torn && !self.is_torn())));
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            match body.frame().await {
                Some(Ok(frame)) => self.splitter.push(&frame.into_data().unwrap_or_default()),
                end => {
                    self.body = None;
                    end.transpose()?;
                    // Lenient clients take a last message even without its blank line.
                    let rest = self.splitter.take();
                    return Ok(Some(self.read(rest, false)).filter(|it| !it.messages.is_empty()));
                }
            }
        }
    }

    fn read(&mut self, mut bytes: Bytes, is_whole: bool) -> Event {
        let mut messages = Vec::new();
        self.observer.push(&bytes, |seen| messages.push(seen));
        if let Some(place) = self.place {
            for seen in &messages {
                self.owners.learn(seen, Owner { place, leg: self.leg });
            }
        }
        if is_whole && self.leg > 0 {
            bytes = marked(bytes, messages.first().map(Arc::as_ref), self.leg);
        }
        if let Some(id) = event::id(&bytes) {
            self.last_id = HeaderValue::from_bytes(id).ok();
        }
        Event { bytes, messages }
    }
}
