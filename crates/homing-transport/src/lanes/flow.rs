//! The state of one end of a lane. It does no I/O and reads no clock.
//!
//! ```text
//! one direction of a stream:   QUIC ──Start──► records ──End, and all acknowledged──► QUIC
//! its records:                                   TCP ──Resume──► Data frames
//! ```
//! A writer keeps each record until the reader has decrypted it, so TCP can fail at any byte.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::BytesMut;

use super::limits::{ACK_BYTES, IDLE, TICK, WINDOW_BYTES};
use super::reasons::Fallback;
use super::records::{Cipher, HEAD_BYTES, Invalid, Record, SEALED_BYTES_MAX};
use super::wire::Kind;
use crate::choice::lane::Arrivals;

/// How much to read while the size of the next record is unknown.
const FIRST_READ_BYTES: usize = 4 << 10;

/// Where a stream's next bytes go.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Quic,
    Lane,
    /// The window is full, or the last records are still on their way.
    Wait,
}

/// The numbers that one side announces in its frames.
#[derive(Clone, Copy, Default, PartialEq)]
struct Marks {
    start: Option<u64>,
    ack: u64,
    written: u64,
    end: Option<u64>,
    resume: Option<u64>,
    gone: bool,
}

/// One end of a lane.
pub(super) struct Flow {
    sealer: Cipher,
    opener: Cipher,
    ours: Marks,
    /// What the peer has been told of `ours`.
    told: Marks,
    theirs: Marks,
    /// The unacknowledged records, with their offsets.
    records: VecDeque<(u64, Record)>,
    sealed: u64,
    /// How much of that has been given to TCP or, after the peer's `Resume`, to QUIC.
    sent: u64,
    /// The ciphertext from `opened` on.
    inbox: BytesMut,
    opened: u64,
    /// `sealed`, the peer's acknowledgement and the bytes received, at the last tick.
    progress: [u64; 3],
    idle: Duration,
    starved: Duration,
    /// Whether TCP has left anything undelivered.
    pub(super) has_failed: bool,
    /// Why TCP was left, until that has been logged.
    pub(super) fallback: Option<Fallback>,
}

impl Flow {
    pub(super) fn new(sealer: Cipher, opener: Cipher) -> Self {
        Self {
            sealer,
            opener,
            ours: Marks::default(),
            told: Marks::default(),
            theirs: Marks::default(),
            records: VecDeque::new(),
            sealed: 0,
            sent: 0,
            inbox: BytesMut::new(),
            opened: 0,
            progress: [0; 3],
            idle: Duration::ZERO,
            starved: Duration::ZERO,
            has_failed: false,
            fallback: None,
        }
    }

    // ---- writing

    /// Takes the stream's bytes from `offset` on, unless writing has ended.
    pub(super) fn start(&mut self, offset: u64) {
        if self.ours.end.is_none() {
            self.ours.start = Some(offset);
        }
    }

    pub(super) fn turn(&self) -> Turn {
        let is_open = self.ours.start.is_some() && self.ours.end.is_none();
        if is_open && self.sealed - self.theirs.ack < WINDOW_BYTES {
            Turn::Lane
        } else if self.records.is_empty() {
            Turn::Quic
        } else {
            Turn::Wait
        }
    }

    /// Seals a record. Call it only at [`Turn::Lane`].
    pub(super) fn write(&mut self, body: BytesMut) {
        let (offset, record) = (self.sealed, self.sealer.seal(body));
        self.sealed += record.size();
        self.records.push_back((offset, record));
    }

    /// Lists the ciphertext that has not been sent.
    pub(super) fn unsent(&self) -> impl Iterator<Item = &[u8]> {
        let first = self.records.partition_point(|(at, record)| at + record.size() <= self.sent);
        let mut skip = self.records.get(first).map_or(0, |(at, _)| (self.sent - at) as usize);
        self.records.range(first..).flat_map(|(_, record)| record.parts()).filter_map(move |part| {
            let rest = part.get(skip..).filter(|rest| !rest.is_empty());
            skip = skip.saturating_sub(part.len());
            rest
        })
    }

    pub(super) fn on_sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Seals no more records.
    pub(super) fn end(&mut self) {
        self.ours.end = Some(self.sealed);
    }

    /// Drops the records that nobody will read.
    pub(super) fn abandon(&mut self) {
        self.end();
        self.records.clear();
    }

    /// Notes that the stream has been dropped. Its last records are still delivered.
    pub(super) fn close(&mut self) {
        self.end();
        (self.ours.gone, self.ours.ack) = (true, self.opened);
        if self.theirs.gone {
            self.abandon();
        }
    }

    // ---- reading

    /// Returns whether records are next, after `offset` bytes of the QUIC stream.
    pub(super) fn is_next(&self, offset: u64) -> bool {
        self.theirs.start == Some(offset) && !self.is_read()
    }

    /// Returns whether the peer's records have ended and have all been read.
    pub(super) fn is_read(&self) -> bool {
        self.theirs.end == Some(self.opened)
    }

    /// Returns the plaintext of the next record, if all of it has arrived.
    ///
    /// # Errors
    /// If the peer itself has sent an invalid record. One from TCP is requested again.
    pub(super) fn read(&mut self) -> Result<Option<BytesMut>, Invalid> {
        match self.open_next() {
            Err(Invalid) if self.uses_tcp() => {
                self.leave_tcp(Fallback::InvalidRecord);
                Ok(None)
            }
            opened => opened,
        }
    }

    fn open_next(&mut self) -> Result<Option<BytesMut>, Invalid> {
        let Some(size) = Record::size_of(&self.inbox)?.filter(|size| *size <= self.inbox.len())
        else {
            return Ok(None);
        };
        let body = self.opener.open(self.inbox.split_to(size))?;
        self.opened += size as u64;
        if self.opened - self.ours.ack >= ACK_BYTES || self.is_read() {
            self.ours.ack = self.opened;
        }
        Ok(Some(body))
    }

    /// Returns the buffer for TCP and how much to read. Stopping after the next record's head keeps
    /// that record from being moved.
    pub(super) fn space(&mut self) -> (&mut BytesMut, usize) {
        let size = Record::size_of(&self.inbox).ok().flatten().unwrap_or(0);
        let wanted = (size + HEAD_BYTES).saturating_sub(self.inbox.len()).max(FIRST_READ_BYTES);
        self.inbox.reserve(wanted);
        (&mut self.inbox, wanted)
    }

    // ---- control

    pub(super) fn uses_tcp(&self) -> bool {
        self.ours.resume.is_none()
    }

    /// Returns both directions to QUIC.
    pub(super) fn leave_tcp(&mut self, reason: Fallback) {
        if self.uses_tcp() {
            self.fallback = Some(reason);
            self.end();
            self.inbox = BytesMut::new();
            self.ours.resume = Some(self.opened);
        }
    }

    /// Handles a frame, with the bytes that follow a `Data` frame.
    pub(super) fn on_frame(&mut self, kind: Kind, number: u64, data: &[u8]) -> Result<(), Invalid> {
        // A peer can neither confirm what was never sent, nor take back what it has confirmed.
        let is_in_flight = (self.theirs.ack..=self.sent).contains(&number);
        // A peer that ignores the window must not be able to fill our memory.
        let has_room = self.inbox.len() + data.len() <= WINDOW_BYTES as usize + SEALED_BYTES_MAX;

        match kind {
            Kind::Start if self.theirs.start.is_none() => self.theirs.start = Some(number),
            Kind::Ack if is_in_flight => {
                self.theirs.ack = number;
                let read =
                    self.records.partition_point(|(at, record)| at + record.size() <= number);
                self.records.drain(..read);
            }
            Kind::Written => self.theirs.written = number,
            Kind::End if self.theirs.end.is_none() && number >= self.opened => {
                (self.theirs.end, self.ours.ack) = (Some(number), self.opened);
            }
            Kind::Resume if is_in_flight && self.theirs.resume.is_none() => {
                (self.theirs.resume, self.sent) = (Some(number), number);
                self.leave_tcp(Fallback::PeerLeft);
            }
            Kind::Data if has_room && !self.uses_tcp() => {
                self.has_failed = true;
                self.inbox.extend_from_slice(data);
            }
            Kind::Gone => {
                self.theirs.gone = true;
                if self.ours.gone {
                    self.abandon();
                }
            }
            _ => return Err(Invalid),
        }
        Ok(())
    }

    /// Returns whether the peer has yet to be told of something.
    pub(super) fn has_news(&self) -> bool {
        self.ours != self.told
    }

    /// Returns the frames to send next.
    pub(super) fn frames(&mut self) -> Vec<u8> {
        let list = |marks: Marks| {
            [
                (Kind::Start, marks.start),
                (Kind::Ack, Some(marks.ack)),
                (Kind::Written, Some(marks.written)),
                (Kind::End, marks.end),
                (Kind::Resume, marks.resume),
                (Kind::Gone, marks.gone.then_some(0)),
            ]
        };

        let (mut frames, told) = (Vec::new(), std::mem::replace(&mut self.told, self.ours));
        for ((kind, new), (_, old)) in list(self.ours).into_iter().zip(list(told)) {
            if new != old
                && let Some(number) = new
            {
                kind.append(number, &mut frames);
            }
        }

        // Once the peer has left TCP, the remaining records follow on QUIC.
        if self.theirs.resume.is_some() && !self.theirs.gone {
            let data = self.unsent().take(3).collect::<Vec<_>>().concat();
            if !data.is_empty() {
                Kind::Data.append(data.len() as u64, &mut frames);
                frames.extend(&data);
                self.on_sent(data.len());
                self.has_failed = true;
            }
        }

        frames
    }

    /// Checks the progress once per [`TICK`]. `has_input` says whether TCP has unread bytes, which
    /// tells a slow reader from a slow or dead connection.
    pub(super) fn tick(&mut self, has_input: bool, stall_max: Duration) -> Arrivals {
        let progress = [self.sealed, self.theirs.ack, self.opened + self.inbox.len() as u64];
        let before @ [.., received] = std::mem::replace(&mut self.progress, progress);
        self.ours.ack = self.opened;
        if !self.records.is_empty() {
            self.ours.written = self.sealed;
        }
        // A changed length also ends here: its record never becomes whole.
        let is_whole = matches!(Record::size_of(&self.inbox), Ok(Some(n)) if n <= self.inbox.len());
        let is_waiting = received == progress[2] && !has_input && !is_whole;
        let is_starved = is_waiting && self.opened < self.theirs.written;
        let is_idle = is_waiting && progress == before && self.records.is_empty();
        self.starved = if is_starved { self.starved + TICK } else { Duration::ZERO };
        self.idle = if is_idle { self.idle + TICK } else { Duration::ZERO };
        if self.starved > stall_max {
            self.leave_tcp(Fallback::Stalled);
        } else if self.idle >= IDLE {
            self.leave_tcp(Fallback::Idle);
        }
        Arrivals {
            bytes: progress[2].saturating_sub(received),
            is_behind: !has_input && !is_whole && progress[2] < self.theirs.written,
        }
    }

    /// Returns whether nothing is left to do for either direction.
    pub(super) fn is_done(&self) -> bool {
        let is_written = self.ours.end.is_some() && self.records.is_empty();
        is_written && (self.is_read() || self.ours.gone) && !self.has_news()
    }
}
