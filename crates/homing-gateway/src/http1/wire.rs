//! The stream under hyper's HTTP/1 client, which knows how far the current request has come.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use homing_http::Stream;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::replay::{Incomplete, Outgoing};

/// hyper's side of the stream, which closes when this is dropped.
pub(super) struct Wire(Arc<Mutex<State>>);

/// The sender's side.
#[derive(Clone, Default)]
pub(super) struct WireHandle(Weak<Mutex<State>>);

/// A request body that tells the wire when hyper has finished with it.
pub(super) struct TrackedBody {
    body: Outgoing,
    wire: WireHandle,
}

struct State {
    stream: Box<dyn Stream>,
    phase: Phase,
    /// What a parked request has read: a byte, the end of the stream, or an error.
    ahead: Option<io::Result<Option<u8>>>,
    /// Whether the stream has yet to be read to its end.
    may_answer: bool,
    /// The reset that a write has taken from a socket, which then reads as if it had ended cleanly.
    reset: Option<io::Error>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// hyper is reading the request's body.
    Sending,
    /// The end of the request is in hyper's buffer.
    Buffered,
    /// The whole request has been written, and nothing has been read since it began.
    Unanswered,
    /// The next write is the stand-in for a parked request. Reads wait for it.
    Resuming,
    /// Something has been read, or there has been no request.
    Answered,
}

impl Wire {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        let state =
            State { stream, phase: Phase::Answered, ahead: None, may_answer: true, reset: None };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Waits until the response to a parked request begins, or the stream ends.
    pub(super) async fn once_answered(mut stream: Box<dyn Stream>) -> Self {
        let mut first = [0];
        let read = stream.read(&mut first).await;
        let ahead = Some(read.map(|count| (count > 0).then_some(first[0])));
        let state = State { stream, phase: Phase::Resuming, ahead, may_answer: true, reset: None };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) fn handle(&self) -> WireHandle {
        WireHandle(Arc::downgrade(&self.0))
    }
}

impl WireHandle {
    /// Notes that a request with this body begins.
    pub(super) fn begin(&self, body: Outgoing) -> TrackedBody {
        self.advance(Phase::Answered, Phase::Sending);
        TrackedBody { body, wire: self.clone() }
    }

    /// Takes the stream away from hyper, unless hyper holds a part of the request or the response.
    pub(super) fn take_if_unanswered(&self) -> Option<Box<dyn Stream>> {
        let state = self.0.upgrade()?;
        let mut state = state.lock();
        if state.phase != Phase::Unanswered {
            return None;
        }
        Some(std::mem::replace(&mut state.stream, Box::new(tokio::io::empty())))
    }

    fn advance(&self, from: Phase, to: Phase) {
        if let Some(state) = self.0.upgrade() {
            state.lock().advance(from, to);
        }
    }
}

impl State {
    fn advance(&mut self, from: Phase, to: Phase) {
        if self.phase == from {
            self.phase = to;
        }
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let all = slices.iter().map(|slice| slice.len()).sum();
        if self.phase == Phase::Resuming {
            self.phase = Phase::Answered;
            // The same task has been refused a read.
            cx.waker().wake_by_ref();
            return Poll::Ready(Ok(all));
        }
        let written = ready!(match slices {
            [only] => Pin::new(&mut self.stream).poll_write(cx, only),
            _ => Pin::new(&mut self.stream).poll_write_vectored(cx, slices),
        });
        Poll::Ready(self.excuse(written, all))
    }

    /// Hides a failed write until the stream has been read to its end. A server may answer during an
    /// upload and close (RFC 9112 §9.5), but hyper gives up at the first failed write.
    fn excuse<T>(&mut self, written: io::Result<T>, all: T) -> io::Result<T> {
        match written {
            Err(error) if self.may_answer => {
                if error.raw_os_error().is_some() && error.kind() == io::ErrorKind::ConnectionReset
                {
                    self.reset = Some(error);
                }
                Ok(all)
            }
            written => written,
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.phase == Phase::Resuming {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        let read = match state.ahead.take() {
            Some(ahead) => ahead.map(|byte| buffer.put_slice(byte.as_slice())),
            None => ready!(Pin::new(&mut state.stream).poll_read(cx, buffer)),
        };
        state.phase = Phase::Answered;
        state.may_answer &= buffer.filled().len() > before;
        let has_ended = !state.may_answer;
        Poll::Ready(state.reset.take_if(|_| has_ended).map_or(read, Err))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        let flushed = ready!(Pin::new(&mut state.stream).poll_flush(cx));
        // hyper flushes only once its own buffer is empty.
        state.advance(Phase::Buffered, Phase::Unanswered);
        Poll::Ready(state.excuse(flushed, ()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}

impl TrackedBody {
    pub(super) fn empty() -> Self {
        Self { body: Outgoing::default(), wire: WireHandle::default() }
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = Incomplete;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        self.wire.advance(Phase::Sending, Phase::Buffered);
    }
}
