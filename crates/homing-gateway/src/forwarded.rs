//! A response body on its way to the client, with what must last until it ends.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;

use crate::affinity::Watcher;
use crate::downstream::DeferredError;
use crate::outcome::Judge;
use crate::received::{BodyError, Received};

/// A peer's or host's response body.
pub(crate) struct Forwarded {
    body: Content,
    error: DeferredError<BodyError>,
    /// Counts the request as open at the member that serves it, and reports its outcome.
    pub(crate) judge: Option<Judge>,
    /// Reads each piece before the client can act on it.
    pub(crate) watcher: Option<Box<Watcher>>,
}

/// Where a body comes from.
pub(crate) enum Content {
    Received(Received),
    /// The gateway puts it together. The lock is only there to make it `Sync`.
    Own(Mutex<UnsyncBoxBody<Bytes, BodyError>>),
}

impl Content {
    pub(crate) fn whole(bytes: Bytes) -> Self {
        Self::Own(Full::new(bytes).map_err(|never| match never {}).boxed_unsync().into())
    }

    pub(crate) fn stream(
        pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
    ) -> Self {
        Self::Own(StreamBody::new(pieces.map_ok(Frame::data)).boxed_unsync().into())
    }
}

impl Forwarded {
    pub(crate) fn new(body: Received) -> Self {
        Self::of(Content::Received(body))
    }

    pub(crate) fn of(body: Content) -> Self {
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
        let polled = match body {
            Content::Received(body) => error.poll(body, cx),
            Content::Own(body) => error.poll(body.get_mut(), cx),
        };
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
        match &self.body {
            Content::Received(body) => body.is_end_stream(),
            Content::Own(body) => body.lock().is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Content::Received(body) => body.size_hint(),
            Content::Own(body) => body.lock().size_hint(),
        }
    }
}
