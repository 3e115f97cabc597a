//! Reads one answer of a holder, and verifies it while it arrives.

use std::io;
use std::time::Duration;

use bao_tree::io::sync::DecodeResponseIter;
use bao_tree::io::{BaoContentItem, DecodeError};
use bytes::BytesMut;
use homing_api::{ApiError, Code};
use homing_base::ContentId;
use homing_streams::streams::Stream;
use homing_system::clock::Clock;
use tokio::time::timeout;
use tracing::debug;

use super::limits::{PACE_BYTES, PACE_TIME, PIECE_BYTES, STALL_MAX};
use super::pipe::{PipeReader, pipe};
use super::read_error;
use super::tree::{GROUP_BYTES, geometry, ranges};

/// The items of an answer, each verified.
pub(super) type Items<'a> = &'a mut dyn Iterator<Item = Result<BaoContentItem, FetchError>>;

/// The reason a request to one holder failed.
pub(super) enum FetchError {
    /// This holder lacks the content or denies access.
    Unavailable(Code, String),
    /// The holder sent invalid data.
    Invalid(String),
    /// A retry may succeed.
    Interrupted(String),
    /// The holder is at its limit of uploads.
    Busy,
    /// A local error ends the download.
    Fatal(ApiError),
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        FetchError::Interrupted(error.to_string())
    }
}

/// Reads encoded groups, verifies them on a blocking thread and passes them to `keep`, which may
/// stop early.
pub(super) async fn receive<T: Send + 'static>(
    clock: Clock,
    stream: &mut Stream,
    (cid, size): (ContentId, u64),
    groups: &[(u64, u64)],
    keep: impl FnOnce(Items<'_>) -> Result<T, FetchError> + Send + 'static,
) -> Result<T, FetchError> {
    let (pieces, arriving) = pipe();
    let ranges = ranges(groups);
    let decoding = tokio::task::spawn_blocking(move || {
        let mut from = PipeReader::new(arriving);
        let items = DecodeResponseIter::new(cid.0.into(), geometry(size), &mut from, &ranges);
        let mut is_exhausted = false;
        let end = std::iter::from_fn(|| {
            is_exhausted = true;
            None
        });
        let kept = keep(&mut items.map(|item| item.map_err(|e| classify(&e))).chain(end))?;
        if is_exhausted && from.has_more() {
            return Err(FetchError::Invalid("sent more data than requested".into()));
        }
        Ok(kept)
    });
    let read = async {
        let (mut pace, mut buffer) = (TransferRate::default(), BytesMut::new());
        loop {
            // Read in large pieces, because waking the verifier for each packet is expensive.
            if buffer.capacity() < PIECE_BYTES / 4 {
                buffer.reserve(PIECE_BYTES);
            }
            let asked = clock.mono();
            let piece = timeout(STALL_MAX, stream.read_piece(&mut buffer)).await??;
            if piece.is_empty() {
                return Ok(());
            }
            pace.note(clock.mono().since(asked), piece.len())?;
            if pieces.send(piece).await.is_err() {
                // The verifier has finished or failed.
                return Ok::<_, io::Error>(());
            }
        }
    }
    .await;
    drop(pieces);
    let decoded = decoding.await.map_err(|e| FetchError::Fatal(read_error(&e)))?;
    match (decoded, read) {
        (Err(FetchError::Interrupted(_)), Err(error)) => Err(error.into()),
        (decoded, _) => decoded,
    }
}

/// A holder's transfer rate, excluding time spent on local hashing and disk I/O.
#[derive(Default)]
struct TransferRate {
    waited: Duration,
    bytes: usize,
}

impl TransferRate {
    fn note(&mut self, waited: Duration, bytes: usize) -> io::Result<()> {
        self.waited += waited;
        self.bytes += bytes;
        if self.waited < PACE_TIME {
            return Ok(());
        }
        if self.bytes < PACE_BYTES {
            let why = format!("it sent {} bytes in {} s", self.bytes, self.waited.as_secs());
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        }
        *self = Self::default();
        Ok(())
    }
}

fn classify(error: &DecodeError) -> FetchError {
    match error {
        DecodeError::ParentHashMismatch(node) => {
            let from = node.chunk_range().start.to_bytes();
            FetchError::Invalid(format!("sent an invalid proof at offset {from}"))
        }
        DecodeError::LeafHashMismatch(chunk) => {
            let (from, to) = (chunk.to_bytes(), chunk.to_bytes() + GROUP_BYTES);
            FetchError::Invalid(format!("it sent wrong bytes between {from} and {to}"))
        }
        DecodeError::LeafNotFound(chunk) => {
            FetchError::Interrupted(format!("the stream ended before byte {}", chunk.to_bytes()))
        }
        other => {
            debug!(%other, "the encoded content ended early");
            FetchError::Interrupted("the stream ended early".into())
        }
    }
}
