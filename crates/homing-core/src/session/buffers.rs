//! The send and receive buffers of a session. Positions count bytes, plus one for the end marker.

use std::collections::VecDeque;

use super::Violation;
use super::frame::{Frame, write_data};
use super::limits::{DATA_BYTES_MAX, REPLAY_BYTES_MAX, TRANSMIT_BYTES};

/// The send buffer.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// The bytes that the peer has not acknowledged.
    replay: VecDeque<u8>,
    /// The total number of bytes written.
    written: u64,
    ended: bool,
    /// The position that the peer has acknowledged.
    confirmed: u64,
    /// The next position to send on the current stream.
    next: u64,
}

impl Outgoing {
    pub(super) fn room(&self) -> usize {
        if self.ended { 0 } else { REPLAY_BYTES_MAX - self.replay.len() }
    }

    pub(super) fn write(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.room(), "the write exceeds the free buffer space");
        self.replay.extend(bytes);
        self.written += bytes.len() as u64;
    }

    pub(super) fn end(&mut self) {
        self.ended = true;
    }

    /// Returns whether all data and the end marker have been acknowledged.
    pub(super) fn is_complete(&self) -> bool {
        self.ended && self.confirmed == self.all()
    }

    /// Returns whether the peer has acknowledged every byte written, not counting the end marker.
    pub(super) fn is_drained(&self) -> bool {
        self.confirmed + u64::from(self.ended) >= self.all()
    }

    /// Returns whether an acknowledgement is outstanding.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.confirmed < self.next
    }

    /// Rewinds to `received` for a new stream. It must not precede an earlier acknowledgement.
    pub(super) fn begin(&mut self, received: u64) -> Result<(), Violation> {
        self.next = self.all();
        self.confirm(received)?;
        self.next = received;
        Ok(())
    }

    pub(super) fn confirm(&mut self, received: u64) -> Result<(), Violation> {
        if received < self.confirmed || received > self.next {
            return Err(Violation::Position);
        }
        self.replay
            .drain(..(received.min(self.written) - self.confirmed.min(self.written)) as usize);
        self.confirmed = received;
        Ok(())
    }

    /// Appends pending data frames, then the end marker.
    pub(super) fn write_frames(&mut self, into: &mut Vec<u8>) {
        while self.next < self.written && into.len() < TRANSMIT_BYTES {
            let from = (self.next - self.confirmed) as usize;
            let length = (self.replay.len() - from).min(DATA_BYTES_MAX);
            write_data(self.next, pieces(&self.replay, from, length), into);
            self.next += length as u64;
        }
        if self.ended && self.next == self.written {
            Frame::End { offset: self.written }.write(into);
            self.next += 1;
        }
    }

    fn all(&self) -> u64 {
        self.written + u64::from(self.ended)
    }
}

fn pieces(ring: &VecDeque<u8>, from: usize, length: usize) -> [&[u8]; 2] {
    let (first, second) = ring.as_slices();
    let (cut, to) = (first.len(), from + length);
    let in_first = &first[from.min(cut)..to.min(cut)];
    [in_first, &second[from.saturating_sub(cut)..to.saturating_sub(cut)]]
}

/// The next item for the local program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Bytes, at most about 64 KiB.
    Bytes(Vec<u8>),
    /// The end of the peer's data.
    End,
}

/// The receive buffer.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    waiting: VecDeque<u8>,
    end_heard: bool,
    /// The position delivered to the local program.
    pub(super) delivered: u64,
    /// The position acknowledged on the current stream.
    pub(super) last_ack: u64,
    complete: bool,
}

impl Incoming {
    /// Drops undelivered data, which the peer resends on the next stream.
    pub(super) fn forget(&mut self) {
        self.waiting.clear();
        self.end_heard = self.complete;
    }

    pub(super) fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Violation> {
        if self.end_heard || offset != self.delivered + self.waiting.len() as u64 {
            return Err(Violation::Position);
        }
        if self.waiting.len() + bytes.len() > REPLAY_BYTES_MAX {
            return Err(Violation::Window);
        }
        self.waiting.extend(bytes);
        Ok(())
    }

    pub(super) fn receive_end(&mut self, offset: u64) -> Result<(), Violation> {
        if self.end_heard || offset != self.delivered + self.waiting.len() as u64 {
            return Err(Violation::Position);
        }
        self.end_heard = true;
        Ok(())
    }

    pub(super) fn poll(&mut self) -> Option<Delivery> {
        if !self.waiting.is_empty() {
            let count = self.waiting.len().min(TRANSMIT_BYTES);
            self.delivered += count as u64;
            return Some(Delivery::Bytes(self.waiting.drain(..count).collect()));
        }
        if !self.end_heard || self.complete {
            return None;
        }
        self.delivered += 1;
        self.complete = true;
        Some(Delivery::End)
    }

    /// Returns whether the end marker has been delivered.
    pub(super) fn is_complete(&self) -> bool {
        self.complete
    }
}
