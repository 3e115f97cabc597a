//! Tells a response that speaks against its server from one that does not.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderName};
use hyper::{HeaderMap, Method, StatusCode};
use tokio::time::Instant;

use crate::mesh::Replica;
use crate::received::BodyError;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// A client that leaves a body after this much silence has given up. Earlier, it has read enough.
const STALL: Duration = Duration::from_millis(250);

/// Returns whether a response's head reports a fault or overload of the server.
#[must_use]
pub fn is_failure(status: StatusCode, headers: &HeaderMap) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS || is_grpc_failure(headers)
}

/// Returns whether headers or trailers do so in gRPC's terms: `UNKNOWN`, `DEADLINE_EXCEEDED`,
/// `RESOURCE_EXHAUSTED`, `INTERNAL`, `UNAVAILABLE` or `DATA_LOSS`.
#[must_use]
pub fn is_grpc_failure(fields: &HeaderMap) -> bool {
    let code = fields.get(GRPC_STATUS).and_then(|code| code.to_str().ok());
    matches!(code, Some("2" | "4" | "8" | "13" | "14" | "15"))
}

/// Holds it against a member if the client leaves while it waits for the response's head.
pub(crate) struct AwaitedHead<'a>(pub(crate) Option<&'a dyn Replica>);

impl AwaitedHead<'_> {
    pub(crate) fn end(mut self) {
        self.0.take();
    }
}

impl Drop for AwaitedHead<'_> {
    fn drop(&mut self) {
        if let Some(replica) = self.0 {
            replica.on_end(false);
        }
    }
}

/// Follows a member's response, and reports once how it went.
pub(crate) struct Judge {
    replica: Box<dyn Replica>,
    is_reported: bool,
    silent_since: Option<Instant>,
}

impl Judge {
    pub(crate) fn new(
        replica: Box<dyn Replica>,
        method: &Method,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Self {
        let mut judge = Self { replica, is_reported: false, silent_since: None };
        let kind = headers.get(CONTENT_TYPE);
        let is_events = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
        if is_failure(status, headers) {
            judge.report(false);
        } else if status.is_informational() || (is_events && method == Method::GET) {
            // A WebSocket or subscription may be silent, and need never end.
            judge.report(true);
        }
        judge
    }

    /// Notes the result of reading the body.
    pub(crate) fn on_poll(&mut self, polled: &Poll<Option<Result<Frame<Bytes>, BodyError>>>) {
        match polled {
            Poll::Pending => {
                self.silent_since.get_or_insert_with(Instant::now);
            }
            Poll::Ready(Some(Ok(frame))) => {
                self.silent_since = None;
                if let Some(trailers) = frame.trailers_ref() {
                    self.report(!is_grpc_failure(trailers));
                }
            }
            Poll::Ready(Some(Err(_))) => self.report(false),
            Poll::Ready(None) => self.report(true),
        }
    }

    fn report(&mut self, is_served: bool) {
        if !std::mem::replace(&mut self.is_reported, true) {
            self.replica.on_end(is_served);
        }
    }
}

impl Drop for Judge {
    fn drop(&mut self) {
        self.report(self.silent_since.is_none_or(|since| since.elapsed() < STALL));
    }
}
