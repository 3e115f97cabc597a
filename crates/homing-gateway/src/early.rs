//! A stream that takes a request while it is still being opened, which saves a round trip.
//!
//! Not here: whether those bytes leave before the host has accepted, which the [`Call`] and the
//! mesh decide.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use homing_retry::{Call, FirstBytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::mesh::MeshStream;

/// The next stream of a call.
pub(crate) enum EarlyStream {
    Opening { first: FirstBytes, opened: oneshot::Receiver<Box<dyn MeshStream>> },
    Open { stream: Box<dyn MeshStream>, unsent: Bytes },
    Failed,
}

impl EarlyStream {
    /// Returns the stream, and where to put the real one once the call has opened it.
    pub(crate) fn new(call: &mut Call) -> (Self, oneshot::Sender<Box<dyn MeshStream>>) {
        let (place, opened) = oneshot::channel();
        (Self::Opening { first: call.send_early(), opened }, place)
    }

    /// Waits until the real stream is open and has all that was written before.
    fn poll_open(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Pin<&mut Box<dyn MeshStream>>>> {
        if let Self::Opening { first, opened } = self {
            *self = match ready!(Pin::new(opened).poll(cx)) {
                Ok(stream) => Self::Open { stream, unsent: first.take_unsent().into() },
                Err(_) => Self::Failed,
            };
        }
        let Self::Open { stream, unsent } = self else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        while !unsent.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, unsent)) {
                Ok(count) if count < unsent.len() => unsent.advance(count),
                // After an error, the host's answer can still be read, and the next write fails.
                _ => *unsent = Bytes::new(),
            }
        }
        Poll::Ready(Ok(Pin::new(stream)))
    }
}

impl AsyncRead for EarlyStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for EarlyStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Self::Opening { first, .. } = &*self
            && let count @ 1.. = first.push(bytes)
        {
            return Poll::Ready(Ok(count));
        }
        ready!(self.get_mut().poll_open(cx))?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_shutdown(cx)
    }
}
