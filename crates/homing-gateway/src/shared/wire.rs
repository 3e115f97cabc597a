//! The stream under `h2`: the upgrade, few writes, and the reason for its end.

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use homing_api::ApiError;
use homing_http::Stream;
use tokio::io::{AsyncRead, AsyncWrite, BufStream, ReadBuf};

use super::limits::WRITE_BUFFER_BYTES;
use crate::connection::find;

const SWITCHING: &[u8] = b"HTTP/1.1 101 ";
const HEAD_END: &[u8] = b"\r\n\r\n";
/// The longest response to the upgrade.
const ANSWER_BYTES_MAX: usize = 1_024;
/// Takes the usual response in one read. Many small reads would make the stream ask for a lane.
const ANSWER_BUFFER_BYTES: usize = 128;

pub(super) struct Wire {
    stream: BufStream<Box<dyn Stream>>,
    /// What has arrived of the response to the upgrade, while that is awaited.
    answer: Option<Vec<u8>>,
    /// Only a gateway has this.
    end: Option<Arc<End>>,
}

/// How a gateway's stream has ended, of which `h2` keeps only a text.
#[derive(Default)]
pub(super) struct End {
    /// The host has closed the stream instead of upgrading it, so it has read no request.
    pub(super) is_declined: AtomicBool,
    /// The reason that the host gave for a reset.
    pub(super) cause: OnceLock<ApiError>,
}

/// Lets the other tasks run before a connection does, so that their frames go out in one write.
#[derive(Default)]
pub(super) struct Batching {
    has_yielded: bool,
}

impl Wire {
    pub(super) fn of_host(stream: Box<dyn Stream>) -> Self {
        let stream = BufStream::with_capacity(ANSWER_BUFFER_BYTES, WRITE_BUFFER_BYTES, stream);
        Self { stream, answer: None, end: None }
    }

    pub(super) fn of_gateway(stream: Box<dyn Stream>, end: Arc<End>) -> Self {
        Self { answer: Some(Vec::new()), end: Some(end), ..Self::of_host(stream) }
    }

    /// Reads the response to the upgrade, byte by byte, because frames follow it.
    fn poll_upgraded(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (Some(answer), Some(end)) = (&mut self.answer, &self.end) else {
            return Poll::Ready(Ok(()));
        };
        while !answer.ends_with(HEAD_END) && answer.len() < ANSWER_BYTES_MAX {
            let mut byte = [0];
            let mut byte = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut byte))?;
            let Some(byte) = byte.filled().first() else { break };
            answer.push(*byte);
        }
        if !answer.starts_with(SWITCHING) {
            end.is_declined.store(true, Ordering::Release);
            return Poll::Ready(Err(io::Error::other("the peer has closed the stream")));
        }
        self.answer = None;
        Poll::Ready(Ok(()))
    }

    /// Hides a gateway's failed write. The host has closed then, and `h2` would give up without
    /// reading its last responses and its `GOAWAY`.
    fn excuse<T>(&self, written: io::Result<T>, all: T) -> io::Result<T> {
        if written.is_err() && self.end.is_some() { Ok(all) } else { written }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = match ready!(self.poll_upgraded(cx)) {
            Ok(()) => ready!(Pin::new(&mut self.stream).poll_read(cx, buffer)),
            failed => failed,
        };
        if let (Err(error), Some(end)) = (&read, &self.end)
            && let Some(cause) = find::<ApiError>(error)
        {
            end.cause.get_or_init(|| cause.clone());
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        Poll::Ready(self.excuse(written, bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        Poll::Ready(self.excuse(flushed, ()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl Batching {
    /// Yields at every other call, unless a request is alone and has nobody to wait for.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, open_requests: usize) -> Poll<()> {
        self.has_yielded = open_requests > 1 && !self.has_yielded;
        if self.has_yielded { pin!(tokio::task::yield_now()).poll(cx) } else { Poll::Ready(()) }
    }
}
