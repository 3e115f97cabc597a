//! The body of a response from the next hop, which the call log follows if that is a peer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use homing_mcp::observe::shared::RequestRecord;

/// A response's body.
pub(crate) struct Received {
    pub(crate) body: Incoming,
    pub(crate) record: Option<Arc<dyn RequestRecord>>,
}

/// Why a body is incomplete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    /// Its connection has failed.
    #[error(transparent)]
    Connection(hyper::Error),
    /// It has ended before the response that the client waits for.
    #[error("the body was truncated")]
    Truncated,
}

impl Received {
    pub(crate) fn unrecorded(body: Incoming) -> Self {
        Self { body, record: None }
    }

    /// Shows a response's next frame, error or end to the call log.
    fn record(&self, next: Option<&hyper::Result<Frame<Bytes>>>) {
        let Some(record) = &self.record else { return };
        match next {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    record.on_received(data);
                }
                if frame.is_trailers() || self.is_end_stream() {
                    record.on_end(frame.trailers_ref());
                }
            }
            Some(Err(_)) => record.on_cut(),
            None => record.on_end(None),
        }
    }
}

impl Body for Received {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.record(frame.as_ref());
        Poll::Ready(frame).map_err(BodyError::Connection)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
