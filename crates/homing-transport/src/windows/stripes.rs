//! Writes and reads one direction of a stream in blocks, on its stripes in turn.
//!
//! The first stripe begins with the position at which the bytes leave the stream's own QUIC stream.
//! Why a stream ends is always learnt from that one.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use iroh::endpoint::{ReadError, RecvStream, SendStream, WriteError};

use super::limits::{BLOCK_BYTES, STRIPES};
use crate::reset::ResetCause;

/// The most that one read returns. Batching saves the reader system calls.
const READ_BYTES_MAX: usize = 4 * BLOCK_BYTES;
/// The size of the position at the start of the first stripe.
const START_BYTES: usize = size_of::<u64>();

/// A future that keeps its output.
type Lasting<T> = MaybeDone<BoxFuture<'static, T>>;

/// The sending halves of the stripes.
pub(super) struct Writer {
    stripes: Vec<SendStream>,
    /// The position up to which the peer has room; 0 until it asks for stripes.
    limit: u64,
    start_written: usize,
    written: u64,
    blocked: Option<Waker>,
    /// Resolves when the peer has stopped the stream.
    stopped: Option<Lasting<WriteError>>,
    /// Set by the end of the writing. Resolves when the peer has received every stripe.
    delivered: Option<Lasting<()>>,
}

/// The receiving halves of the stripes.
pub(super) struct Reader {
    stripes: Vec<RecvStream>,
    start: [u8; START_BYTES],
    start_read: usize,
    read: u64,
    /// Kept because QUIC reports a reset only once, and a clean end after it.
    end: Option<Result<(), ReadError>>,
}

impl Writer {
    pub(super) fn new(stripes: Vec<SendStream>) -> Self {
        Self {
            stripes,
            limit: 0,
            start_written: 0,
            written: 0,
            blocked: None,
            stopped: None,
            delivered: None,
        }
    }

    /// Returns whether the next bytes belong on the stripes.
    pub(super) fn is_in_use(&self) -> bool {
        self.limit > 0
    }

    pub(super) fn on_limit(&mut self, limit: u64) {
        // There is no way back from the stripes.
        self.limit = limit.max(1);
        if let Some(waker) = self.blocked.take() {
            waker.wake();
        }
    }

    /// Writes some of the `bytes` at `position` of the stream whose own half is `own`.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        own: &SendStream,
        position: u64,
        bytes: &[u8],
    ) -> Poll<Result<usize, WriteError>> {
        if self.delivered.is_some() {
            return Poll::Ready(Err(WriteError::ClosedStream));
        }
        if let Poll::Ready(Ok(count)) = self.poll_block(cx, position, bytes) {
            return Poll::Ready(Ok(count));
        }
        let stopped = self.stopped.get_or_insert_with(|| {
            let error = own.stopped().map(|stop| match stop {
                Ok(code) => code.map_or(WriteError::ClosedStream, WriteError::Stopped),
                Err(error) => error.into(),
            });
            maybe_done(error.boxed())
        });
        poll_again(stopped, cx).map(Err)
    }

    fn poll_block(
        &mut self,
        cx: &mut Context<'_>,
        position: u64,
        bytes: &[u8],
    ) -> Poll<Result<usize, WriteError>> {
        if position >= self.limit {
            self.blocked = Some(cx.waker().clone());
            return Poll::Pending;
        }
        while self.start_written < START_BYTES {
            let rest = &position.to_be_bytes()[self.start_written..];
            self.start_written += ready!(Pin::new(&mut self.stripes[0]).poll_write(cx, rest))?;
        }
        let (index, room) = place(self.written);
        let block = &bytes[..room.min(bytes.len())];
        let count = ready!(Pin::new(&mut self.stripes[index]).poll_write(cx, block))?;
        self.written += count as u64;
        Poll::Ready(Ok(count))
    }

    pub(super) fn finish(&mut self) {
        if self.delivered.is_some() {
            return;
        }
        let used = if self.written > 0 { &self.stripes[..] } else { &[] };
        let receipts: Vec<_> = used.iter().map(SendStream::stopped).collect();
        for stripe in &mut self.stripes {
            stripe.finish().ok();
        }
        let delivered = async move {
            for receipt in receipts {
                receipt.await.ok();
            }
        };
        self.delivered = Some(maybe_done(delivered.boxed()));
    }

    /// Waits until the peer has received what was written before [`Writer::finish`].
    pub(super) fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.delivered.as_mut().map_or(Poll::Ready(()), |delivered| poll_again(delivered, cx))
    }

    pub(super) fn reset(&mut self) {
        // Unused stripes end cleanly, because the stream itself may have done so already.
        for stripe in self.stripes.iter_mut().filter(|_| self.written > 0) {
            stripe.reset(ResetCause::Aborted.code()).ok();
        }
    }
}

impl Reader {
    pub(super) fn new(stripes: Vec<RecvStream>) -> Self {
        Self { stripes, start: [0; START_BYTES], start_read: 0, read: 0, end: None }
    }

    /// Returns the bytes at `position`, or none at the end. The caller has just found the stream's
    /// own half empty, or found that it `has_ended`.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        position: u64,
        has_ended: bool,
    ) -> Poll<Result<BytesMut, ReadError>> {
        let mut bytes = BytesMut::new();
        while self.end.is_none() && bytes.len() < READ_BYTES_MAX {
            match self.poll_chunk(cx, position + bytes.len() as u64, has_ended) {
                Poll::Ready(Ok(Some(chunk))) => bytes.extend_from_slice(&chunk),
                Poll::Ready(end) => self.end = Some(end.map(drop)),
                Poll::Pending => break,
            }
        }
        match &self.end {
            _ if !bytes.is_empty() => Poll::Ready(Ok(bytes)),
            Some(end) if has_ended => Poll::Ready(end.clone().map(|()| bytes)),
            _ => Poll::Pending,
        }
    }

    fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        position: u64,
        has_ended: bool,
    ) -> Poll<Result<Option<Bytes>, ReadError>> {
        while self.start_read < START_BYTES {
            match ready!(self.stripes[0].poll_read(cx, &mut self.start[self.start_read..]))? {
                0 => return Poll::Ready(Ok(None)),
                count => self.start_read += count,
            }
        }
        if u64::from_be_bytes(self.start) != position - self.read {
            // The stripes have overtaken earlier bytes, unless none can come any more.
            return if has_ended {
                Poll::Ready(Err(ReadError::ClosedStream))
            } else {
                Poll::Pending
            };
        }
        let (index, room) = place(self.read);
        let chunk = ready!(pin!(self.stripes[index].read_chunk(room)).poll(cx))?;
        self.read += chunk.as_ref().map_or(0, Bytes::len) as u64;
        Poll::Ready(Ok(chunk))
    }
}

/// Returns the stripe that follows so many striped bytes, and the bytes left in its block.
fn place(bytes: u64) -> (usize, usize) {
    let offset = (bytes % (STRIPES * BLOCK_BYTES) as u64) as usize;
    (offset / BLOCK_BYTES, BLOCK_BYTES - offset % BLOCK_BYTES)
}

/// Polls a future that may have resolved before.
fn poll_again<T: Clone>(future: &mut Lasting<T>, cx: &mut Context<'_>) -> Poll<T> {
    ready!(future.poll_unpin(cx));
    Poll::Ready(Pin::new(future).output_mut().expect("the output is never taken").clone())
}
