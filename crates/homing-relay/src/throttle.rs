//! Limits the rate at which the relay reads from one client.
//!
//! It sits below the WebSocket, so that headers and unfinished messages count too.

use std::io;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use iroh_relay::server::Metrics;
use iroh_relay::server::streams::{Bucket, MaybeTlsStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep_until};

/// The burst allowance of a rate-limited client, in seconds of traffic at its rate.
const BURST_SECONDS: i64 = 2;

/// A connection whose reads pause while the client is over its rate.
pub(crate) struct Throttle {
    pub(crate) stream: MaybeTlsStream,
    /// Whether the client has ever exceeded its rate.
    pub(crate) was_exceeded: bool,
    bucket: Option<Bucket>,
    pause: Option<Pin<Box<Sleep>>>,
    metrics: Arc<Metrics>,
}

impl Throttle {
    /// Wraps a connection. `rate` is in bytes per second; `None` sets no limit.
    pub(crate) fn new(
        stream: MaybeTlsStream,
        rate: Option<NonZeroU32>,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self { stream, was_exceeded: false, bucket: rate.map(bucket), pause: None, metrics }
    }
}

impl AsyncRead for Throttle {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.poll_unpin(cx));
            self.pause = None;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let bytes = buffer.filled().len() - before;
        if let Some(Err(refilled)) = self.bucket.as_mut().map(|bucket| bucket.consume(bytes)) {
            self.metrics.bytes_rx_ratelimited_total.inc_by(bytes as u64);
            self.pause = Some(Box::pin(sleep_until(refilled)));
            self.was_exceeded = true;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Throttle {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    /// Without this, a frame's header and its payload would each get a TLS record and a packet.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

fn bucket(rate: NonZeroU32) -> Bucket {
    let rate = i64::from(rate.get());
    // Each refill has to add at least one byte.
    let period = Duration::from_millis(if rate < 10 { 1_000 } else { 100 });
    Bucket::new(rate * BURST_SECONDS, rate, period).expect("the rate and the refill are positive")
}
