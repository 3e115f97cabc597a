//! The stream under hyper's HTTP/1 client, which hides a failed write until it has been read to its end.
//!
//! A server may answer during an upload and close (RFC 9112 §9.5), but hyper gives up at the first
//! failed write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use homing_http::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Wire {
    stream: Box<dyn Stream>,
    /// Whether the stream has yet to be read to its end.
    may_answer: bool,
    /// The reset that a write has taken from a socket, which then reads as if it had ended cleanly.
    reset: Option<io::Error>,
}

impl Wire {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, may_answer: true, reset: None }
    }

    /// Returns `all` in place of a write's error, while an answer may still come.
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
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        self.may_answer &= buffer.filled().len() > before;
        let has_ended = !self.may_answer;
        Poll::Ready(self.reset.take_if(|_| has_ended).map_or(read, Err))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let all = slices.iter().map(|slice| slice.len()).sum();
        let written = ready!(match slices {
            [only] => Pin::new(&mut self.stream).poll_write(cx, only),
            _ => Pin::new(&mut self.stream).poll_write_vectored(cx, slices),
        });
        Poll::Ready(self.excuse(written, all))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        Poll::Ready(self.excuse(flushed, ()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
