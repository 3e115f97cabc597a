//! The body of a request on its way to a service: counted, and watched or held if it may be a call.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use homing_mcp::observe::Seen;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tokio::sync::OwnedSemaphorePermit;

/// Is told of each message in a body.
pub(crate) type Watcher = Box<dyn FnMut(&Seen) + Send + Sync>;

/// The body of a peer's request.
pub(crate) struct RequestBody {
    /// What has been read from `source` and comes before the rest of it.
    ahead: Option<(Bytes, OwnedSemaphorePermit)>,
    source: Source,
    received: Arc<AtomicU64>,
    /// The filter for roots, which reads the JSON on its way to the server, reports to this.
    pub(crate) watcher: Option<Watcher>,
    /// Whether its messages have been parsed, and have no MCP roots.
    pub(crate) is_without_roots: bool,
}

enum Source {
    Streamed(Incoming),
    /// It has been read and judged. Empty once it has been passed on.
    Held {
        bytes: Bytes,
        _memory: OwnedSemaphorePermit,
    },
}

impl RequestBody {
    /// Wraps a body, and adds to `received` the bytes that are read from the peer.
    pub(crate) fn new(body: Incoming, received: Arc<AtomicU64>) -> Self {
        Self {
            ahead: None,
            source: Source::Streamed(body),
            received,
            watcher: None,
            is_without_roots: false,
        }
    }

    /// Returns to the body the bytes that have been read from it.
    pub(crate) fn put_back(&mut self, bytes: Bytes, memory: OwnedSemaphorePermit) {
        self.ahead = Some((bytes, memory));
    }

    /// Replaces what is left of the body, including its trailers.
    pub(super) fn replace(&mut self, bytes: Bytes, memory: OwnedSemaphorePermit) {
        self.source = Source::Held { bytes, _memory: memory };
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let this = self.get_mut();
        if let Some((bytes, _)) = this.ahead.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        let frame = match &mut this.source {
            Source::Streamed(body) => ready!(Pin::new(body).poll_frame(cx)),
            Source::Held { bytes, .. } if bytes.is_empty() => return Poll::Ready(None),
            Source::Held { bytes, .. } => {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes)))));
            }
        };
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            this.received.fetch_add(data.len() as u64, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Streamed(body) => self.ahead.is_none() && body.is_end_stream(),
            Source::Held { bytes, .. } => self.ahead.is_none() && bytes.is_empty(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let ahead = self.ahead.as_ref().map_or(0, |(bytes, _)| bytes.len() as u64);
        match &self.source {
            Source::Streamed(body) => {
                let exact = body.size_hint().exact().map(|rest| ahead + rest);
                exact.map_or_else(SizeHint::default, SizeHint::with_exact)
            }
            Source::Held { bytes, .. } => SizeHint::with_exact(ahead + bytes.len() as u64),
        }
    }
}
