//! A response body on its way to the client, with what must last until it ends.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use crate::affinity::Watcher;
use crate::downstream::DeferredError;
use crate::outcome::Judge;
use crate::received::{BodyError, Received};

/// A peer's or host's response body.
pub(crate) struct Forwarded {
    body: Received,
    error: DeferredError<BodyError>,
    /// Counts the request as open at the member that serves it, and reports its outcome.
    pub(crate) judge: Option<Judge>,
    /// Reads each piece before the client can act on it.
    pub(crate) watcher: Option<Watcher>,
}

impl Forwarded {
    pub(crate) fn new(body: Received) -> Self {
        Self { body, error: DeferredError::default(), judge: None, watcher: None }
    }
}

impl Body for Forwarded {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { body, error, watcher, judge } = self.get_mut();
        let polled = error.poll(body, cx);
        if let Some(judge) = judge {
            judge.on_poll(&polled);
        }
        let frame = ready!(polled);
        if let (Some(watcher), Some(Ok(frame))) = (watcher, &frame)
            && let Some(data) = frame.data_ref()
        {
            watcher.push(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
