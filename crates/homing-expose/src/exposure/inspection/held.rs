//! A body whose start is held in memory, so that it can be judged before it is passed on.

use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::future::poll_fn;
use homing_mcp::rules::strict::Doubt;
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limits::BODY_BUDGET_BYTES;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The memory for the bodies that one service holds.
pub(crate) struct Budget(Arc<Semaphore>);

impl Default for Budget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BODY_BUDGET_BYTES)))
    }
}

impl Budget {
    /// Returns an empty share.
    fn nothing(&self) -> OwnedSemaphorePermit {
        self.0.clone().try_acquire_many_owned(0).expect("a budget is never closed")
    }
}

/// A body that can be read ahead. Whatever fails, all that has been read is still passed on.
pub(crate) struct HeldBody {
    /// What has been read, and not yet passed on.
    start: Bytes,
    /// The share of the budget. It falls short of `start` by a piece that has been refused.
    memory: OwnedSemaphorePermit,
    /// `None` once its end has been read ahead, which drops its trailers.
    rest: Option<UnsyncBoxBody<Bytes, BoxError>>,
    /// Counts what is read from `rest`.
    received: Option<Arc<AtomicU64>>,
}

impl HeldBody {
    pub(crate) fn new(
        body: UnsyncBoxBody<Bytes, BoxError>,
        budget: &Budget,
        received: Option<Arc<AtomicU64>>,
    ) -> Self {
        Self { start: Bytes::new(), memory: budget.nothing(), rest: Some(body), received }
    }

    /// Returns the body of a request that has none.
    pub(crate) fn empty(budget: &Budget) -> Self {
        Self { start: Bytes::new(), memory: budget.nothing(), rest: None, received: None }
    }

    /// Returns what has been read ahead.
    pub(crate) fn start(&self) -> Bytes {
        self.start.clone()
    }

    /// Shows `decide` what is held and then each further piece, until it has an answer. Returns
    /// `None` if the body ends first. Cancel-safe.
    ///
    /// # Errors
    /// `Size` or `Busy` if more would have to be held than may be, or `Incomplete`.
    pub(crate) async fn read_until<T>(
        &mut self,
        mut decide: impl FnMut(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, Doubt> {
        let mut shown = 0;
        loop {
            if shown < self.start.len() {
                if let Some(answer) = decide(&self.start[shown..]) {
                    return Ok(Some(answer));
                }
                shown = self.start.len();
                self.reserve(shown)?;
            }
            if !self.read_piece().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the body to its end, and returns all of it. Fails like [`Self::read_until`].
    pub(crate) async fn whole(&mut self) -> Result<Bytes, Doubt> {
        self.read_until(|_| None::<()>).await?;
        Ok(self.start())
    }

    /// Drops the body and reads it to its end, because a client that is sending sees no refusal.
    pub(crate) async fn discard(&mut self) {
        while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut *self).poll_frame(cx)).await {}
    }

    /// Replaces a body that has been read to its end.
    pub(crate) fn replace(&mut self, bytes: Bytes) {
        self.start = bytes;
    }

    /// Replaces such a body with one that is made as it is sent.
    pub(super) fn replace_with(&mut self, body: UnsyncBoxBody<Bytes, BoxError>) {
        self.start = Bytes::new();
        self.rest = Some(body);
        self.received = None;
    }

    /// Returns the share of the budget, for a reader that keeps the body's messages.
    pub(crate) fn into_memory(self) -> OwnedSemaphorePermit {
        self.memory
    }

    /// Raises the share of the budget to `bytes`.
    pub(super) fn reserve(&mut self, bytes: usize) -> Result<(), Doubt> {
        if bytes > MESSAGE_BYTES_MAX {
            return Err(Doubt::Size);
        }
        let missing = bytes.saturating_sub(self.memory.num_permits()) as u32;
        let more = self.memory.semaphore().clone().try_acquire_many_owned(missing);
        self.memory.merge(more.map_err(|_| Doubt::Busy)?);
        Ok(())
    }

    /// Adds the next piece to the start. Returns `false` at the end.
    async fn read_piece(&mut self) -> Result<bool, Doubt> {
        let Some(frame) = poll_fn(|cx| self.poll_rest(cx)).await else {
            self.rest = None;
            return Ok(false);
        };
        let data = frame.map_err(|_| Doubt::Incomplete)?.into_data().unwrap_or_default();
        if self.start.is_empty() {
            // Most bodies have one piece, which needs no copy.
            self.start = data;
        } else {
            let mut joined = Vec::from(take(&mut self.start));
            joined.extend_from_slice(&data);
            self.start = joined.into();
        }
        Ok(true)
    }

    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(rest).poll_frame(cx));
        if let (Some(received), Some(Ok(frame))) = (&self.received, &frame) {
            received.fetch_add(frame.data_ref().map_or(0, Bytes::len) as u64, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }
}

/// Bytes that count against the budget until they are freed.
struct Counted {
    bytes: Bytes,
    _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Body for HeldBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.start.is_empty() {
            return self.poll_rest(cx);
        }
        // The share goes with the bytes, since a server that hangs leaves them in a write buffer.
        let (bytes, permits) = (take(&mut self.start), self.memory.num_permits());
        let data = match self.memory.split(permits).filter(|_| permits > 0) {
            Some(_share) => Bytes::from_owner(Counted { bytes, _share }),
            None => bytes,
        };
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.start.is_empty() && self.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        let all = rest.map(|rest| rest + self.start.len() as u64);
        all.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
