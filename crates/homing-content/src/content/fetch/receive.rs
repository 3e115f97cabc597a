//! Sends requests to a holder, and verifies its answers while they arrive.

use std::io::{self, Read};
use std::time::Duration;

use bao_tree::io::sync::DecodeResponseIter;
use bao_tree::io::{BaoContentItem, DecodeError};
use bytes::BytesMut;
use homing_api::{ApiError, Code};
use homing_control::problem::stopping;
use homing_os::clock::Clock;
use homing_streams::streams::Stream;
use homing_types::NodeId;
use tokio::io::AsyncWriteExt;
use tokio::sync::{MutexGuard, mpsc};
use tokio::time::timeout;
use tracing::debug;

use crate::content::folder::manifest::Blob;
use crate::content::keepers::wire::Step;
use crate::content::limits::{FRAME_BYTES_MAX, PACE_BYTES, PACE_TIME, PIECE_BYTES, STALL_MAX};
use crate::content::pipe::{PipeReader, pipe};
use crate::content::tree::{GROUP_BYTES, geometry, ranges};
use crate::content::wire::{BUSY, NOT_HERE, QUEUED, Reply, Request, denial, frame};

/// The reason a request to one holder failed.
pub(super) enum FetchError {
    /// This holder lacks the content or denies access.
    Unavailable(Code, String),
    /// The holder has a copy, which its publisher does not let this agent have.
    Withheld(Code),
    /// The holder sent invalid data.
    Invalid(String),
    /// A retry may succeed.
    Interrupted(String),
    /// The holder is at its limit of uploads.
    Busy,
    /// The holder is serving other readers of this content, which will then serve it too.
    Queued,
    /// A local error ends the download.
    Fatal(ApiError),
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        FetchError::Interrupted(error.to_string())
    }
}

/// A stream to a holder.
pub(super) enum Channel<'a> {
    /// One that this agent has opened for one exchange.
    Dialled(Box<Stream>),
    /// One that the holder has opened to hand a version to its keeper, and that goes on afterwards.
    Lent(MutexGuard<'a, Stream>),
}

impl Channel<'_> {
    pub(super) fn peer(&self) -> NodeId {
        match self {
            Self::Dialled(stream) => stream.peer(),
            Self::Lent(stream) => stream.peer(),
        }
    }

    /// Sends requests, and has `read` take their answers on a blocking thread. It may stop early.
    pub(super) async fn exchange<T: Send + 'static>(
        mut self,
        clock: Clock,
        requests: &[Request],
        read: impl FnOnce(&mut Answers) -> Result<T, FetchError> + Send + 'static,
    ) -> Result<T, FetchError> {
        let (stream, is_lent): (&mut Stream, _) = match &mut self {
            Self::Dialled(stream) => (stream, false),
            Self::Lent(stream) => (stream, true),
        };

        // A lent stream goes on afterwards, so a count says where the requests end. A dialled one
        // says that by closing its side.
        let mut bytes = if is_lent { frame(&Step::asking(requests.len())) } else { Vec::new() };
        bytes.extend(requests.iter().flat_map(frame));
        let sending = async {
            stream.write_all(&bytes).await?;
            if is_lent { Ok(()) } else { stream.shutdown().await }
        };
        timeout(STALL_MAX, sending).await.map_err(io::Error::from)??;

        let (pieces, arriving) = pipe();
        let decoding = tokio::task::spawn_blocking(move || {
            read(&mut Answers { from: PipeReader::new(arriving), is_lent })
        });
        let passed = tokio::select! {
            passed = pass_on(clock, stream, &pieces) => passed,
            () = pieces.closed() => Ok(()),
        };

        // Closing the pipe ends a reader that still waits for bytes.
        drop(pieces);

        // The reader sees only that the bytes have ended; the stream's error says why.
        match (decoding.await.map_err(|_| FetchError::Fatal(stopping()))?, passed) {
            (Err(FetchError::Interrupted(_)), Err(error)) => Err(error.into()),
            (Err(FetchError::Withheld(code)), _) => {
                stream.annotate(|call| call.refuse(code, "publisher"));
                Err(FetchError::Withheld(code))
            }
            (decoded, _) => decoded,
        }
    }
}

async fn pass_on(
    clock: Clock,
    stream: &mut Stream,
    pieces: &mpsc::Sender<BytesMut>,
) -> io::Result<()> {
    let mut pace = TransferRate::default();
    let mut buffer = BytesMut::new();
    loop {
        // Read in large pieces, because waking the verifier for each packet is expensive.
        if buffer.capacity() < PIECE_BYTES / 4 {
            buffer.reserve(PIECE_BYTES);
        }
        let asked = clock.mono();
        let piece = timeout(STALL_MAX, stream.read_piece(&mut buffer)).await??;
        pace.note(clock.mono().since(asked), piece.len())?;
        if piece.is_empty() || pieces.send(piece).await.is_err() {
            return Ok(());
        }
    }
}

/// A holder's answers, one after another.
pub(super) struct Answers {
    from: PipeReader,
    is_lent: bool,
}

impl Answers {
    /// Reads the head of the next answer, and returns the size that the holder claims.
    pub(super) fn size(&mut self) -> Result<u64, FetchError> {
        self.head().map(|(size, _)| size)
    }

    /// Works like [`Self::size`], and also returns the head.
    pub(super) fn head(&mut self) -> Result<(u64, Reply), FetchError> {
        let ended = |_| FetchError::Interrupted("the stream ended early".into());
        let mut length = [0; 4];
        self.from.read_exact(&mut length).map_err(ended)?;
        let mut bytes = vec![0; FRAME_BYTES_MAX.min(u32::from_be_bytes(length) as usize)];
        self.from.read_exact(&mut bytes).map_err(ended)?;
        let reply = Reply::decode(&bytes).unwrap_or_default();
        match reply.outcome() {
            Some(Ok(size)) => Ok((size, reply)),
            Some(Err(NOT_HERE)) => {
                Err(FetchError::Unavailable(Code::NotFound, "does not have this content".into()))
            }
            Some(Err(BUSY)) => Err(FetchError::Busy),
            Some(Err(QUEUED)) => Err(FetchError::Queued),
            Some(Err(other)) => Err(denial(other).map_or_else(
                || FetchError::Interrupted(format!("refused with code {other}")),
                FetchError::Withheld,
            )),
            None => Err(FetchError::Interrupted("sent an invalid reply".into())),
        }
    }

    /// Passes each item of an answer's body to `keep` once it is verified, and then `None`.
    /// Returns whether `keep` has wanted them all.
    pub(super) fn groups(
        &mut self,
        blob: Blob,
        groups: &[(u64, u64)],
        mut keep: impl FnMut(Option<BaoContentItem>) -> Result<bool, FetchError>,
    ) -> Result<bool, FetchError> {
        let ranges = ranges(groups);
        let root = blob.cid.0.into();
        for item in DecodeResponseIter::new(root, geometry(blob.size), &mut self.from, &ranges) {
            match item {
                Ok(item) => {
                    if !keep(Some(item))? {
                        return Ok(false);
                    }
                }
                Err(error) => return keep(None).and(Err(classify(&error))),
            }
        }
        keep(None)
    }

    /// Checks that nothing follows the last answer.
    pub(super) fn end(&mut self) -> Result<(), FetchError> {
        if !self.is_lent && self.from.has_more() {
            return Err(FetchError::Invalid("sent more data than requested".into()));
        }
        Ok(())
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
