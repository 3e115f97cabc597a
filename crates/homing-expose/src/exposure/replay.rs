//! A stream that replays the bytes read during protocol detection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use async_trait::async_trait;
use homing_gateway::MeshStream;
use homing_streams::streams::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::detect::{DetectedProtocol, classify};
use super::limits::{FIRST_LINE_BYTES_MAX, HEADER_TIMEOUT};

/// The stream and its first bytes.
pub(super) struct ReplayStream {
    pub(super) stream: Stream,
    seen: Vec<u8>,
    /// How much of `seen` has been replayed.
    again: usize,
    /// The deadline for detection, set at the first byte.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl ReplayStream {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream, seen: Vec::new(), again: 0, deadline: None }
    }

    /// Continues a stream whose first bytes have already been read.
    pub(super) fn after(stream: Stream, seen: Vec<u8>) -> Self {
        Self { seen, ..Self::new(stream) }
    }

    /// Reads until the protocol is known. Cancel-safe.
    ///
    /// # Errors
    /// If the stream breaks or stalls partway through its first line.
    pub(super) async fn first(&mut self) -> io::Result<DetectedProtocol> {
        loop {
            if let Some(first) = classify(&self.seen) {
                return Ok(first);
            }
            let mut chunk = [0; 1_024];
            let room = chunk.len().min(FIRST_LINE_BYTES_MAX.saturating_sub(self.seen.len()));
            let reading = self.stream.read(&mut chunk[..room]);
            let read = match &mut self.deadline {
                None => reading.await?,
                Some(deadline) => tokio::select! {
                    read = reading => read?,
                    () = deadline => return Err(io::ErrorKind::TimedOut.into()),
                },
            };
            match read {
                // Input that ends this early is not an HTTP request.
                0 => return Ok(DetectedProtocol::Bytes),
                read => self.seen.extend_from_slice(&chunk[..read]),
            }
            if self.deadline.is_none() && classify(&self.seen).is_none() {
                self.deadline = Some(Box::pin(sleep(HEADER_TIMEOUT)));
            }
        }
    }

    /// Returns the stream and the bytes already read.
    pub(super) fn into_parts(self) -> (Stream, Vec<u8>) {
        (self.stream, self.seen)
    }
}

#[async_trait]
impl MeshStream for ReplayStream {
    fn abort(&mut self) {
        self.stream.cut();
    }

    async fn deliver(&mut self) {
        self.stream.deliver().await;
    }

    fn has_last_bytes(&self) -> bool {
        self.stream.has_last_bytes()
    }
}

impl AsyncRead for ReplayStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let rest = &this.seen[this.again..];
        if rest.is_empty() {
            return Pin::new(&mut this.stream).poll_read(cx, buffer);
        }
        let some = rest.len().min(buffer.remaining());
        buffer.put_slice(&rest[..some]);
        this.again += some;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReplayStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The stream stays open for `farewell::close`, which knows how hyper has ended.
        if self.stream.activity().owes_farewell() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
