//! A request body that can be sent again, because a bounded copy is kept while it streams.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use homing_mcp::observe::shared::SharedObserver;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use crate::expectation::Hold;
use homing_mcp::observe::shared::RequestRecord;

/// What a kept frame counts for besides its data, which bounds the number of tiny ones.
const FRAME_OVERHEAD_BYTES: usize = 256;
/// Data up to this size is kept as a copy, because it would hold on to a whole read buffer.
const COPIED_BYTES_MAX: usize = 4 * 1_024;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A request body as it comes from a client.
pub type SourceBody = UnsyncBoxBody<Bytes, BoxError>;

/// A client's request body; `None` if it is empty.
pub(crate) struct Replay(Option<Arc<Mutex<Source>>>);

struct Source {
    /// `None` after its end, so that the memory it has reserved does not wait for the response.
    body: Option<SourceBody>,
    length: Option<u64>,
    kept: Vec<Frame<Bytes>>,
    read_bytes: usize,
    kept_bytes_max: usize,
    /// Whether a frame has been read that is not in `kept`.
    has_gap: bool,
    has_failed: bool,
    /// Why it has failed. HTTP/2 passes on the code of the client's reset.
    cause: Option<BoxError>,
    /// The number of the attempt that may read.
    attempt: usize,
    observer: Option<SharedObserver>,
}

/// The body of one attempt, which fails once the next has begun.
#[derive(Default)]
pub(crate) struct Outgoing {
    source: Option<Arc<Mutex<Source>>>,
    attempt: usize,
    frames_sent: usize,
    bytes_sent: u64,
    pub(crate) hold: Option<Hold>,
    pub(crate) record: Option<Arc<dyn RequestRecord>>,
}

/// Why a request body has ended early.
#[derive(Debug, thiserror::Error)]
#[error("the request body is incomplete")]
pub(crate) struct Incomplete(#[source] Option<BoxError>);

pub(crate) fn boxed(body: Incoming) -> SourceBody {
    body.map_err(BoxError::from).boxed_unsync()
}

impl Replay {
    pub(crate) fn new(body: SourceBody, kept_bytes_max: usize) -> Self {
        if body.is_end_stream() {
            return Self(None);
        }
        Self(Some(Arc::new(Mutex::new(Source {
            length: body.size_hint().exact(),
            body: Some(body),
            kept: Vec::new(),
            read_bytes: 0,
            kept_bytes_max,
            has_gap: false,
            has_failed: false,
            cause: None,
            attempt: 0,
            observer: None,
        }))))
    }

    pub(crate) fn of_bytes(bytes: Bytes) -> Self {
        Self::new(Full::new(bytes).map_err(BoxError::from).boxed_unsync(), usize::MAX)
    }

    /// Shows the body to an observer, once. Nothing may have been read yet.
    pub(crate) fn observe(&self, observer: SharedObserver) {
        if let Some(source) = &self.0 {
            source.lock().observer = Some(observer);
        }
    }

    /// Changes how much is kept.
    pub(crate) fn keep(&self, bytes_max: usize) {
        if let Some(source) = &self.0 {
            source.lock().kept_bytes_max = bytes_max;
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.as_ref().is_none_or(|source| source.lock().body.is_none())
    }

    pub(crate) fn is_repeatable(&self) -> bool {
        self.0.as_ref().is_none_or(|source| source.lock().is_repeatable())
    }

    /// Returns all that has been read, if it has been kept.
    pub(crate) fn copy(&self) -> Option<Bytes> {
        let Some(source) = &self.0 else { return Some(Bytes::new()) };
        let source = source.lock();
        let pieces = source.kept.iter().filter_map(Frame::data_ref).map(|data| &data[..]);
        source.is_repeatable().then(|| pieces.collect::<Vec<_>>().concat().into())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the length of the whole body, if that is known.
    pub(crate) fn length(&self) -> Option<u64> {
        self.0.as_ref().map_or(Some(0), |source| source.lock().length)
    }

    /// Returns whether the client has broken off its body.
    pub(crate) fn has_failed(&self) -> bool {
        self.0.as_ref().is_some_and(|source| source.lock().has_failed)
    }

    /// Reads more data before the first attempt. Returns `None` at the end or at the limit.
    pub(crate) async fn read_ahead(&self) -> Option<Bytes> {
        let source = self.0.as_ref().filter(|source| !source.lock().is_full())?;
        poll_fn(|cx| source.lock().poll_read(cx)).await?.into_data().ok()
    }

    /// Ends the previous attempt, and returns the body from its start if that is still possible.
    pub(crate) fn restart(&self) -> Option<Outgoing> {
        let mut attempt = 0;
        if let Some(source) = &self.0 {
            let mut source = source.lock();
            if !source.is_repeatable() {
                return None;
            }
            source.attempt += 1;
            attempt = source.attempt;
        }
        Some(Outgoing {
            source: self.0.clone(),
            attempt,
            frames_sent: 0,
            bytes_sent: 0,
            hold: None,
            record: None,
        })
    }
}

impl Source {
    fn is_repeatable(&self) -> bool {
        !self.has_gap && !self.has_failed
    }

    fn is_full(&self) -> bool {
        self.read_bytes > self.kept_bytes_max
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = match ready!(Pin::new(&mut *body).poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            end => {
                self.body = None;
                self.has_failed = end.is_some();
                self.cause = end.and_then(Result::err);
                return Poll::Ready(None);
            }
        };

        // The body is dropped at once, so that its memory does not wait for the response.
        if frame.is_trailers() || body.is_end_stream() {
            self.body = None;
        }

        if let Some((observer, data)) = self.observer.as_mut().zip(frame.data_ref()) {
            observer.push(data, drop);
        }

        // A copy with a gap can never be sent again, so it is freed.
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        self.has_gap |= self.is_full() || bytes > self.kept_bytes_max;
        if self.has_gap {
            self.kept = Vec::new();
        } else {
            self.read_bytes += FRAME_OVERHEAD_BYTES + bytes;
            self.kept.push(match frame.data_ref() {
                Some(data) if bytes <= COPIED_BYTES_MAX => {
                    Frame::data(Bytes::copy_from_slice(data))
                }
                _ => copy(&frame),
            });
        }

        Poll::Ready(Some(frame))
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Incomplete;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        let this = self.get_mut();
        if let Some(hold) = &mut this.hold {
            ready!(hold.released.as_mut().poll(cx));
        }
        let _hold = this.hold.take();
        let Some(source) = &this.source else { return Poll::Ready(None) };
        let mut source = source.lock();
        if source.attempt != this.attempt {
            return Poll::Ready(Some(Err(Incomplete(None))));
        }
        let frame = match source.kept.get(this.frames_sent).map(copy) {
            None => ready!(source.poll_read(cx)),
            kept => kept,
        };
        let Some(frame) = frame else {
            let cause = source.cause.take();
            return Poll::Ready(source.has_failed.then_some(Err(Incomplete(cause))));
        };
        if let Some((record, data)) = this.record.as_ref().zip(frame.data_ref()) {
            record.on_sent(data);
        }
        this.frames_sent += 1;
        this.bytes_sent += frame.data_ref().map_or(0, Bytes::len) as u64;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.source.as_ref().is_none_or(|source| {
            let source = source.lock();
            source.attempt == self.attempt
                && self.frames_sent >= source.kept.len()
                && !source.has_failed
                && source.body.as_ref().is_none_or(Body::is_end_stream)
        })
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.source.as_ref().map_or(Some(0), |source| source.lock().length);
        length.map_or_else(SizeHint::new, |all| {
            SizeHint::with_exact(all.saturating_sub(self.bytes_sent))
        })
    }
}

fn copy(frame: &Frame<Bytes>) -> Frame<Bytes> {
    match frame.data_ref() {
        Some(data) => Frame::data(data.clone()),
        None => Frame::trailers(frame.trailers_ref().cloned().unwrap_or_default()),
    }
}
