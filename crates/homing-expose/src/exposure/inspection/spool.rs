//! Holds JSON of any size for screening: in memory if it fits, or else with its long strings on disk.
//!
//! An A2A message carries its files in base64, so an attachment of 14 MB exceeds the 16 MiB that are
//! held. The body cannot go on while it is read either: an ID may follow the attachment, replacing
//! it changes `Content-Length`, and a server may act before the body ends. So the strings wait in a
//! file without a name, and only the JSON around them is parsed.
//! Test: `an_attachment_passes_whoever_else_has_called`.

use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::path::Path;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use futures_util::stream::{BoxStream, StreamExt, try_unfold};
use homing_mcp::rules::strict::Doubt;
use homing_mcp::tasks::{Abridger, Piece};
use homing_mcp::wire::MESSAGE_BYTES_MAX;
use homing_os::disk::Reservation;
use homing_os::random::random_seed;
use homing_os::task;
use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Frame, SizeHint};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

use super::held::{BoxError, HeldBody};
use super::limits::{BODY_TIMEOUT, SPOOL_BUDGET_BYTES, SPOOL_READ_BYTES, SPOOLED_BYTES_MAX};

static BUDGET: Semaphore = Semaphore::const_new(SPOOL_BUDGET_BYTES);

/// A body that has been read to its end.
pub(crate) struct Json {
    /// The body, without its long strings if it is large.
    pub(crate) text: Bytes,
    spool: Option<Box<Spool>>,
}

/// Why a body cannot be screened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unheld {
    #[error(transparent)]
    Doubt(#[from] Doubt),
    #[error(
        "it has more than {} GiB, or more than {} MiB outside its long strings",
        SPOOLED_BYTES_MAX >> 30,
        MESSAGE_BYTES_MAX >> 20
    )]
    Size,
    /// Unlike [`Doubt::Syntax`], this is found when a part of the body has been dropped.
    #[error("{}", Doubt::Syntax)]
    Malformed,
    #[error("the host has no room for it on disk ({0})")]
    Disk(#[from] io::Error),
}

/// The long strings of one body.
struct Spool {
    abridger: Abridger,
    file: File,
    /// Its share of the budget, which is the length of the file.
    _room: SemaphorePermit<'static>,
}

impl Json {
    /// Reads a body that must fit in memory.
    pub(crate) async fn in_memory(body: &mut HeldBody) -> Result<Self, Doubt> {
        let text = timeout(BODY_TIMEOUT, body.whole()).await.unwrap_or(Err(Doubt::Incomplete))?;
        Ok(Self { text, spool: None })
    }

    /// Reads a body, with a file in `folder` if it needs one. After an error, the body is lost.
    pub(crate) async fn read(body: &mut HeldBody, folder: &Path) -> Result<Self, Unheld> {
        if body.size_hint().lower() <= MESSAGE_BYTES_MAX as u64 {
            match Self::in_memory(body).await {
                Err(Doubt::Size | Doubt::Busy) => {}
                read => return Ok(read?),
            }
        }
        Box::pin(Self::abridged(body, folder)).await
    }

    async fn abridged(body: &mut HeldBody, folder: &Path) -> Result<Self, Unheld> {
        let place = folder.to_owned();
        let mut file = File::from_std(task::blocking(move || tempfile::tempfile_in(place)).await?);
        let reserve = |bytes: usize| BUDGET.try_acquire_many(bytes as u32).map_err(|_| Doubt::Busy);
        let mut room = reserve(0)?;
        let nonce = *random_seed().first_chunk().expect("a seed is longer");
        let mut abridger = Abridger::new(u128::from_be_bytes(nonce));
        let mut deadline = pin!(sleep(BODY_TIMEOUT));
        let mut disk = Reservation::default();
        // What may arrive before the deadline is set again.
        let mut step_bytes = 0;
        loop {
            if step_bytes == 0 {
                step_bytes = MESSAGE_BYTES_MAX;
                deadline.set(sleep(BODY_TIMEOUT));
            }
            // With its whole length reserved, a body that is admitted also ends.
            if disk.bytes() == 0 && !body.is_end_stream() {
                let bytes = body.size_hint().exact().unwrap_or(MESSAGE_BYTES_MAX as u64);
                disk = Reservation::new(folder, bytes.min(SPOOLED_BYTES_MAX as u64))
                    .map_err(io::Error::other)?;
            }

            let frame = tokio::select! {
                frame = body.frame() => frame,
                () = &mut deadline => return Err(Doubt::Incomplete.into()),
            };
            let Some(frame) = frame else { break };
            let data = frame.map_err(|_| Doubt::Incomplete)?.into_data().unwrap_or_default();
            step_bytes = step_bytes.saturating_sub(data.len());
            for piece in data.chunks(SPOOL_READ_BYTES) {
                let aside = abridger.push(piece).map_err(|_| Unheld::Malformed)?;
                if abridger.held_bytes() > MESSAGE_BYTES_MAX
                    || room.num_permits() + aside.len() > SPOOLED_BYTES_MAX
                {
                    return Err(Unheld::Size);
                }
                body.reserve(abridger.held_bytes())?;
                room.merge(reserve(aside.len())?);
                file.write_all(&aside).await?;
                disk.spend(piece.len() as u64);
            }
        }
        file.flush().await?;
        let text = abridger.finish().map_err(|_| Unheld::Malformed)?.into();
        Ok(Self { text, spool: Some(Box::new(Spool { abridger, file, _room: room })) })
    }

    /// Puts `text` in the place of the body that it was read from, with its long strings.
    pub(crate) fn put_back(self, body: &mut HeldBody) {
        let Self { text, spool } = self;
        let Some(spool) = spool else { return body.replace(text) };
        let pieces = VecDeque::from(spool.abridger.restore(&text));
        let length = |piece: &Piece| match piece {
            Piece::Text(range) => range.len() as u64,
            Piece::Aside(range) => range.end - range.start,
        };
        let remaining = pieces.iter().map(length).sum();
        let data = try_unfold((spool, pieces, text), |(mut spool, mut pieces, text)| async move {
            let data = spool.next(&mut pieces, &text).await?;
            Ok(data.map(|data| (data, (spool, pieces, text))))
        });
        body.replace_with(Restored { data: data.boxed(), remaining }.boxed_unsync());
    }
}

impl Spool {
    async fn next(
        &mut self,
        pieces: &mut VecDeque<Piece>,
        text: &Bytes,
    ) -> io::Result<Option<Bytes>> {
        let range = match pieces.pop_front() {
            Some(Piece::Aside(range)) => range,
            Some(Piece::Text(range)) => return Ok(Some(text.slice(range))),
            None => return Ok(None),
        };
        let end = range.end.min(range.start + SPOOL_READ_BYTES as u64);
        if end < range.end {
            pieces.push_front(Piece::Aside(end..range.end));
        }
        let mut data = vec![0; (end - range.start) as usize];
        self.file.seek(SeekFrom::Start(range.start)).await?;
        self.file.read_exact(&mut data).await?;
        Ok(Some(data.into()))
    }
}

/// A body with its long strings back in place.
struct Restored {
    data: BoxStream<'static, io::Result<Bytes>>,
    remaining: u64,
}

impl Body for Restored {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let data = ready!(self.data.poll_next_unpin(cx)).transpose()?;
        self.remaining -= data.as_ref().map_or(0, Bytes::len) as u64;
        Poll::Ready(data.map(|data| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}
