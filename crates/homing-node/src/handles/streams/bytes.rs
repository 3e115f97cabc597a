//! Implements `AsyncRead` and `AsyncWrite` for [`Stream`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use iroh::endpoint::{ReadError, WriteError};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::Stream;
use crate::primitives::reset::ResetCause;

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(AsyncRead::poll_read(Pin::new(&mut self.recv), cx, buffer)).map_err(explain)?;
        let read = buffer.filled().len() - before;
        self.open.entry.on_received(read);
        self.open.entry.watch_received(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written =
            ready!(AsyncWrite::poll_write(Pin::new(&mut self.send), cx, bytes)).map_err(explain)?;
        self.open.entry.on_sent(written);
        self.open.entry.watch_sent(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    /// Half-closes the stream. Data already written is still delivered.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}

impl Stream {
    /// Sends bytes without a copy.
    pub(crate) async fn write_piece(&mut self, piece: Bytes) -> io::Result<()> {
        let bytes = piece.len();
        self.send.write_chunk(piece).await?;
        self.open.entry.on_sent(bytes);
        Ok(())
    }

    /// Closes the sending half and waits up to `limit` until the peer has received everything.
    pub(crate) async fn finish(&mut self, limit: Duration) -> io::Result<()> {
        self.shutdown().await?;
        tokio::time::timeout(limit, self.send.stopped()).await.ok();
        Ok(())
    }
}

/// Replaces the numeric code of a reset with the [`homing_api::ApiError`] that names its cause.
fn explain(error: io::Error) -> io::Error {
    let Some(inner) = error.get_ref() else { return error };
    match (inner.downcast_ref(), inner.downcast_ref()) {
        (Some(ReadError::Reset(code)), _) | (_, Some(WriteError::Stopped(code))) => {
            io::Error::new(error.kind(), ResetCause::from_code(*code).error())
        }
        _ => error,
    }
}
