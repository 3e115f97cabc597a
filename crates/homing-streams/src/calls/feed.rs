//! Finds the responses that come on a GET's event stream: with HTTP+SSE, and after a resumption.

use std::sync::Arc;

use homing_mcp::endpoint::EndpointReader;
use homing_mcp::observe::{Framing, Observer};

use super::running::{Key, RunningCall};
use super::source::CallSource;
use super::work::Tracker;

/// The watcher of one event stream.
pub struct Feed {
    source: Arc<CallSource>,
    /// Reads the first event, which may announce an endpoint.
    first: Option<EndpointReader>,
    session: Option<(Key, Observer)>,
    work: Tracker,
}

impl Feed {
    /// Watches the response to a request with `Last-Event-ID`, if that is part of a session.
    pub fn resumed(source: &Arc<CallSource>, request: &RunningCall) -> Option<Box<Self>> {
        let mut feed =
            Self { source: source.clone(), first: None, session: None, work: Tracker::default() };
        feed.follow(request.session?);
        feed.work.resume(source, request.session?);
        Some(Box::new(feed))
    }

    /// Watches a stream that may open a session of HTTP+SSE.
    pub(super) fn unknown(source: &Arc<CallSource>) -> Box<Self> {
        let first = Some(EndpointReader::default());
        Box::new(Self { source: source.clone(), first, session: None, work: Tracker::default() })
    }

    fn follow(&mut self, session: Key) {
        self.source.unfinished.add_feed(session);
        self.session = Some((session, Observer::new(Framing::Events)));
    }

    /// Reads the next piece of the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        let source = &self.source;
        if let Some((session, observer)) = &mut self.session {
            observer.push(bytes, |seen| {
                self.work.on_response(&seen);
                let key = seen.response_id().map(|id| source.request_key(*session, id));
                if let Some(call) = key.and_then(|key| source.unfinished.take_first(key)) {
                    source.settle(call, &seen);
                }
            });
        } else if let Some(url) = self.first.as_mut().and_then(|reader| reader.push(bytes)) {
            self.follow(source.endpoint_key(&url));
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        if let Some((session, _)) = self.session {
            self.source.unfinished.remove_feed(session);
        }
    }
}

impl CallSource {
    /// Notes the `Mcp-Session-Id` of a request.
    pub fn set_session(&self, request: &mut RunningCall, id: &[u8]) {
        request.session = Some(self.key(("session", id)));
        request.mcp = true;
    }

    /// Returns the session of a POST to a URL that an open stream has announced.
    pub(super) fn announced_session(&self, url: &str) -> Option<Key> {
        Some(self.endpoint_key(url)).filter(|session| self.unfinished.has_feed(*session))
    }

    /// Hashes the end of a URL, which is the same however the client resolves it.
    fn endpoint_key(&self, url: &str) -> Key {
        self.key(("endpoint", url.rsplit(['/', '?']).find(|part| !part.is_empty())))
    }
}
