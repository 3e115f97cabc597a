//! Implements `AsyncRead` and `AsyncWrite` for [`Stream`].

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use homing_os::upload::UPLOAD_BYTES_MIN;
use homing_transport::lanes::Received;
use homing_transport::reset::ResetCause;
use iroh::endpoint::{ReadError, WriteError};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tracing::debug;

use super::Stream;

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let Self { switch, recv, .. } = &mut *self;
        let received = switch.poll_read(cx, buffer.remaining(), |cx| {
            AsyncRead::poll_read(Pin::new(recv), cx, buffer)
                .map_ok(|()| buffer.filled().len() - before)
        });
        let received = ready!(received).inspect_err(|_| self.open.entry.on_input_end(true));
        if let Received::Lane(bytes) = received.map_err(|e| self.on_error(e))? {
            buffer.put_slice(&bytes);
        }
        let read = buffer.filled().len() - before;
        if read == 0 && buffer.remaining() > 0 {
            self.open.entry.on_input_end(false);
        }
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
        let Self { switch, send, .. } = &mut *self;
        let written = ready!(switch.poll_write(cx, send, bytes));
        let written = written.map_err(|e| self.on_error(e.into()))?;
        self.open.entry.on_sent(written);
        self.open.entry.watch_sent(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(&mut self.send), cx)
    }

    /// Half-closes the stream. Data already written is still delivered.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.switch.poll_finish(cx))?;
        self.open.entry.ending.is_finished.store(true, Ordering::Relaxed);
        AsyncWrite::poll_shutdown(Pin::new(&mut self.send), cx)
    }
}

impl Stream {
    /// Returns the next bytes, or none at the end. Those from QUIC are cut from `spare`.
    pub async fn read_piece(&mut self, spare: &mut BytesMut) -> io::Result<BytesMut> {
        let Self { switch, recv, .. } = self;
        let read = poll_fn(|cx| {
            switch.poll_read(cx, usize::MAX, |cx| pin!(recv.read_buf(spare)).poll(cx))
        })
        .await;
        let piece = match read.map_err(|e| self.on_error(e))? {
            Received::Quic(_) => spare.split(),
            Received::Lane(bytes) => bytes,
        };
        self.open.entry.on_received(piece.len());
        Ok(piece)
    }

    /// Sends bytes, which a lane does not have to copy.
    pub async fn write_piece(&mut self, mut piece: BytesMut) -> io::Result<()> {
        let bytes = piece.len();
        self.switch.write_block(&mut self.send, &mut piece).await?;
        self.open.entry.on_sent(bytes);
        Ok(())
    }

    /// Accounts for the bytes that followed the header `ago`.
    pub(crate) fn on_sent_early(&self, bytes: &[u8], ago: Duration) {
        self.switch.on_sent_early(bytes.len());
        self.open.entry.on_sent(bytes.len());
        self.open.entry.watch_sent(bytes);
        self.open.entry.backdate(ago);
    }

    /// Closes the sending half and waits up to `limit` until the peer has received everything.
    pub async fn finish(&mut self, limit: Duration) -> io::Result<()> {
        let finishing = async {
            if !self.open.entry.ending.is_finished.load(Ordering::Relaxed) {
                self.shutdown().await?;
            }
            self.send.stopped().await.ok();
            Ok(())
        };
        tokio::time::timeout(limit, finishing).await.unwrap_or(Ok(()))
    }

    /// Returns whether so much has been written that it may still occupy the path.
    pub fn has_sent_bulk(&self) -> bool {
        self.open.entry.sent.load(Ordering::Relaxed) >= UPLOAD_BYTES_MIN
    }

    /// Returns whether a close would cancel an HTTP upload.
    pub fn has_upload(&self) -> bool {
        self.open.entry.has_upload()
    }

    fn on_error(&self, error: io::Error) -> io::Error {
        let error = explain(error);
        self.span().in_scope(|| debug!(%error, "cannot read or write the stream"));
        error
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
