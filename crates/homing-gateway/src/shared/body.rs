//! Reads and writes the bodies on a shared stream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use hyper::HeaderMap;
use hyper::body::{Body, Frame};
use hyper::header::HeaderValue;

use super::heads::{self, TRUNCATED};
use crate::received::BodyError;

/// A request's body that arrives on a shared stream.
pub struct SharedBody {
    stream: RecvStream,
    remaining: Option<u64>,
}

/// A future that sends a body, until it ends or the other side no longer wants it.
pub(super) struct BodyWriter<B> {
    pub(super) stream: SendStream<Bytes>,
    pub(super) body: B,
    /// Whether more must wait until the window has room.
    pub(super) needs_room: bool,
}

impl SharedBody {
    pub(super) fn new(stream: RecvStream, length: Option<u64>) -> Self {
        let remaining = length.or_else(|| stream.is_end_stream().then_some(0));
        Self { stream, remaining }
    }

    /// Returns the bytes that have yet to come, if that is known.
    pub(crate) fn remaining(&self) -> Option<u64> {
        self.remaining
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.remaining == Some(0) {
            return Poll::Ready(None);
        }
        while let Some(data) = ready!(self.stream.poll_data(cx)) {
            let data = data.map_err(BodyError::Shared)?;
            if !data.is_empty() {
                self.on_data(&data);
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
        }
        let trailers = ready!(self.stream.poll_trailers(cx)).map_err(BodyError::Shared)?;
        let is_marked = trailers.as_ref().is_some_and(|fields| fields.contains_key(TRUNCATED));
        if is_marked || self.remaining.is_some() {
            return Poll::Ready(Some(Err(BodyError::Truncated)));
        }
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn on_data(&mut self, data: &[u8]) {
        self.stream.flow_control().release_capacity(data.len()).ok();
        self.remaining = self.remaining.map(|bytes| bytes.saturating_sub(data.len() as u64));
    }
}

impl<B: Body<Data = Bytes> + Unpin> Future for BodyWriter<B> {
    type Output = Result<(), h2::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { stream, body, needs_room } = self.get_mut();
        while stream.poll_reset(cx).is_pending() {
            if *needs_room && stream.capacity() == 0 {
                ready!(stream.poll_capacity(cx)).transpose()?;
            }
            let frame = match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                Some(Ok(frame)) => frame,
                // A reset would discard what is queued, which may include the head.
                Some(Err(_)) => {
                    let mark = HeaderMap::from_iter([(TRUNCATED, HeaderValue::from_static("1"))]);
                    return Poll::Ready(stream.send_trailers(mark));
                }
                None => return Poll::Ready(stream.send_data(Bytes::new(), true)),
            };
            let data = match frame.into_data() {
                // `h2` ends a connection on which many frames are empty.
                Ok(data) if data.is_empty() => continue,
                Ok(data) => data,
                Err(frame) => {
                    let mut trailers = frame.into_trailers().unwrap_or_default();
                    heads::drop_reserved(&mut trailers);
                    return Poll::Ready(stream.send_trailers(trailers));
                }
            };
            if body.is_end_stream() {
                return Poll::Ready(stream.send_data(data, true));
            }
            stream.send_data(data, false)?;
            stream.reserve_capacity(1);
            *needs_room = true;
        }
        Poll::Ready(Ok(()))
    }
}
