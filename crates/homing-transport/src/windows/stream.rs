//! Reads and writes a stream's bytes on QUIC. A small stream passes straight through.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use iroh::endpoint::{ReadError, SendStream, WriteError};

use super::bulk::{Bulk, Origin};
use super::limits::BULK_BYTES;
use crate::received::Received;

/// The window of one stream. A position counts the stream's bytes on QUIC in one direction.
#[derive(Default)]
pub(crate) struct StreamWindow {
    /// Set while the window may grow, but the stream is still small.
    origin: Option<Origin>,
    bulk: Option<Arc<Bulk>>,
    is_finished: bool,
    /// Whether [`StreamWindow::poll_finish`] is waiting.
    pub(crate) is_delivering: bool,
}

impl StreamWindow {
    pub(crate) fn allow_growth(&mut self, origin: Origin) {
        if self.bulk.is_none() {
            self.origin = Some(origin);
        }
    }

    /// Returns what comes at `position`, given the result of reading the stream's `own` half.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        position: u64,
        own: Poll<usize>,
    ) -> Poll<Result<Received, ReadError>> {
        let count = if let Poll::Ready(count) = own { count } else { 0 };
        match self.bulk_at(position + count as u64) {
            Some(bulk) => bulk.poll_read(cx, position, own),
            None => own.map(|count| Ok(Received::Quic(count))),
        }
    }

    /// Writes some of the `bytes` at `position`, and returns how many.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        own: &mut SendStream,
        position: u64,
        bytes: &[u8],
    ) -> Poll<Result<usize, WriteError>> {
        match self.bulk_at(position + bytes.len() as u64) {
            Some(bulk) if !bytes.is_empty() => bulk.poll_write(cx, own, position, bytes),
            _ => Pin::new(own).poll_write(cx, bytes),
        }
    }

    /// Ends the writing, and waits until the peer has received what went by stripes.
    pub(crate) fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.is_finished = true;
        let delivered = self.bulk.as_ref().map_or(Poll::Ready(()), |bulk| bulk.poll_finish(cx));
        self.is_delivering = delivered.is_pending();
        delivered
    }

    /// Notes that the stream is being dropped. Unless it `is_reset`, its last bytes still arrive.
    pub(crate) fn close(&mut self, is_reset: bool) {
        self.origin = None;
        if let Some(bulk) = &self.bulk {
            bulk.close(is_reset);
        }
    }

    fn bulk_at(&mut self, position: u64) -> Option<&Arc<Bulk>> {
        if let Some(origin) = self.origin.take_if(|_| position >= BULK_BYTES) {
            self.bulk = Some(Bulk::new(origin, self.is_finished));
        }
        self.bulk.as_ref()
    }
}
