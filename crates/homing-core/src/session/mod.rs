//! Resumable sessions: one byte stream that continues across any number of transport streams.
//!
//! Each side keeps sent data until the other process acknowledges it. On a new stream both report
//! their position and continue from there, so no byte is lost, duplicated or reordered. Writes
//! block at [`limits::REPLAY_BYTES_MAX`] unacknowledged bytes.
//!
//! The state machine does no I/O. Call [`Session::attach`] or [`Session::accept`] for a new stream,
//! move bytes with [`Session::receive`] and [`Session::poll_transmit`], call [`Session::detach`]
//! when the stream breaks, and call [`Session::on_wakeup`] at [`Session::next_wakeup`].
//!
//! A session is not persisted and ends with either process. The caller authorises each stream and
//! routes it to its session. The wire format is in `spec/11-sessions.md`.

mod buffers;
pub mod frame;
pub mod limits;

#[cfg(test)]
mod tests;

use std::time::Duration;

use homing_types::Mono;

pub use buffers::Delivery;
pub use frame::{Frame, FrameError, OPEN_BYTES, Open, PREAMBLE, Reason, SessionId};

use buffers::{Incoming, Outgoing};
use frame::Frames;

/// A protocol violation by the peer, which ends the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A frame could not be decoded.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A frame is not valid in the current state.
    #[error("unexpected frame")]
    Order,
    /// A position contradicts an earlier one.
    #[error("inconsistent stream position")]
    Position,
    /// The peer exceeded the flow control window.
    #[error("too many unacknowledged bytes")]
    Window,
}

/// The reason a session failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionFailure {
    /// The peer reset the session.
    #[error("the other side ended the session: {0}")]
    Reset(Reason),
    /// The peer violated the protocol.
    #[error("the other side violated the session protocol: {0}")]
    Violation(Violation),
    /// The session went too long without a stream.
    #[error("the other side was unreachable for too long")]
    Away,
    /// The local program exited or stopped reading.
    #[error("the local program exited or stopped reading")]
    Gone,
}

/// The action to take after a wakeup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeupAction {
    /// Keep the stream and poll for data to transmit.
    Nothing,
    /// The stream is dead: drop it and call [`Session::detach`].
    HangUp,
}

/// The state of the current stream.
#[derive(Debug)]
struct StreamState {
    frames: Frames,
    /// Our `open` has not been sent yet.
    open_due: bool,
    /// The peer's `open` has arrived.
    open: bool,
    ack_due: bool,
    probe_due: bool,
    received: Mono,
    probed: Option<Mono>,
    /// No data has arrived since the last probe was answered.
    idle: bool,
}

/// One side of one session.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    is_opener: bool,
    /// The number of the current stream, assigned by the opener.
    attempt: u32,
    /// Whether the host has accepted the session.
    established: bool,
    outgoing: Outgoing,
    incoming: Incoming,
    wire: Option<StreamState>,
    detached_since: Mono,
    detached_max: Duration,
    ending: Option<SessionFailure>,
    final_frame: Option<Frame>,
    closed: bool,
}

impl Session {
    /// Creates the opener's side, which gives up after `detached_max` without a stream.
    #[must_use]
    pub fn opener(now: Mono, id: SessionId, detached_max: Duration) -> Self {
        Self::new(now, id, detached_max, true)
    }

    /// Creates the host's side of a new session.
    ///
    /// # Errors
    /// [`Reason::Unknown`] if the opener is trying to resume.
    pub fn host(now: Mono, open: &Open, detached_max: Duration) -> Result<Self, Reason> {
        if open.resumes || open.received != 0 {
            return Err(Reason::Unknown);
        }
        Ok(Self::new(now, open.session, detached_max, false))
    }

    fn new(now: Mono, id: SessionId, detached_max: Duration, is_opener: bool) -> Self {
        Self {
            id,
            is_opener,
            attempt: 0,
            established: !is_opener,
            outgoing: Outgoing::default(),
            incoming: Incoming::default(),
            wire: None,
            detached_since: now,
            detached_max,
            ending: None,
            final_frame: None,
            closed: false,
        }
    }

    /// Returns whether there is a stream.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        self.wire.is_some()
    }

    /// Returns whether both directions have ended and all data was delivered.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.outgoing.is_complete() && self.incoming.is_complete()
    }

    /// Returns whether the session is over and nothing is left to transmit.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Returns the reason the session failed, if it did.
    #[must_use]
    pub fn ending(&self) -> Option<SessionFailure> {
        self.ending
    }

    // The local program.

    /// Returns how many bytes [`Session::write`] can accept.
    #[must_use]
    pub fn room(&self) -> usize {
        if self.ending.is_some() { 0 } else { self.outgoing.room() }
    }

    /// Queues data from the local program.
    ///
    /// # Panics
    /// If it exceeds [`Session::room`].
    pub fn write(&mut self, bytes: &[u8]) {
        self.outgoing.write(bytes);
    }

    /// Ends the outgoing direction. The incoming one stays open.
    pub fn finish(&mut self) {
        self.outgoing.end();
    }

    /// Returns the next item for the local program and marks it as delivered.
    pub fn poll_delivery(&mut self) -> Option<Delivery> {
        if self.ending.is_some() { None } else { self.incoming.poll() }
    }

    /// Fails the session because the local program is gone, and notifies the peer if possible.
    pub fn abandon(&mut self) {
        self.fail(SessionFailure::Gone, Some(Reason::Gone));
    }

    /// Returns whether local output has ended and the peer has acknowledged all of it.
    #[must_use]
    pub fn is_output_complete(&self) -> bool {
        self.outgoing.is_complete()
    }

    /// Returns whether the peer has acknowledged every byte of local output so far.
    #[must_use]
    pub fn is_output_delivered(&self) -> bool {
        self.outgoing.is_drained()
    }

    /// Ends the session cleanly because the program exited while its input was open but idle.
    /// Does nothing until [`Session::is_output_complete`] holds and a stream is attached.
    pub fn close_input(&mut self) {
        if self.is_output_complete() && self.is_attached() && self.ending.is_none() {
            self.final_frame = Some(Frame::Reset(Reason::Finished));
        }
    }

    // The stream.

    /// Attaches a new stream on the opener's side.
    pub fn attach(&mut self, now: Mono) {
        self.attempt = self.attempt.saturating_add(1);
        self.begin(now);
    }

    /// Attaches a stream on the host's side. Returns `false` if it predates the current one.
    pub fn accept(&mut self, now: Mono, open: &Open) -> bool {
        if open.attempt <= self.attempt {
            return false;
        }
        self.attempt = open.attempt;
        self.begin(now);
        if let Err(violation) = self.on_open(open) {
            self.fail(SessionFailure::Violation(violation), Some(Reason::Protocol));
        }
        true
    }

    fn begin(&mut self, now: Mono) {
        self.incoming.forget();
        self.incoming.last_ack = self.incoming.delivered;
        self.wire = Some(StreamState {
            frames: Frames::default(),
            open_due: true,
            open: false,
            ack_due: false,
            probe_due: false,
            received: now,
            probed: None,
            idle: false,
        });
    }

    /// Detaches a broken stream.
    pub fn detach(&mut self, now: Mono) {
        if self.wire.take().is_some() {
            self.detached_since = now;
            self.incoming.forget();
        }
        if self.ending.is_some() {
            self.closed = true;
        }
    }

    /// Processes bytes from the stream. A protocol violation ends the session.
    pub fn receive(&mut self, now: Mono, bytes: &[u8]) {
        let Some(wire) = &mut self.wire else { return };
        wire.received = now;
        wire.idle |= wire.probed.take().is_some();
        wire.frames.push(bytes);
        while self.ending.is_none() {
            let Some(wire) = &mut self.wire else { return };
            let received = match wire.frames.poll_frame() {
                Ok(Some(frame)) => self.on_frame(frame),
                Ok(None) => return,
                Err(error) => Err(error.into()),
            };
            if let Err(violation) = received {
                self.fail(SessionFailure::Violation(violation), Some(Reason::Protocol));
            }
        }
    }

    fn on_frame(&mut self, frame: Frame) -> Result<(), Violation> {
        let wire = self.wire.as_mut().ok_or(Violation::Order)?;
        match frame {
            Frame::Open(open) if self.is_opener && !wire.open => return self.on_open(&open),
            Frame::Reset(Reason::Finished)
                if self.incoming.is_complete() && self.outgoing.is_drained() =>
            {
                self.closed = true
            }
            Frame::Reset(reason) => self.fail(SessionFailure::Reset(reason), None),
            _ if !wire.open => return Err(Violation::Order),
            Frame::Data { offset, bytes } => {
                wire.idle = false;
                self.incoming.receive(offset, &bytes)?;
            }
            Frame::End { offset } => self.incoming.receive_end(offset)?,
            Frame::Ack { received } => self.outgoing.confirm(received)?,
            Frame::Probe => wire.ack_due = true,
            Frame::Close if !self.is_opener && self.is_complete() => self.closed = true,
            Frame::Open(_) | Frame::Close => return Err(Violation::Order),
        }
        Ok(())
    }

    fn on_open(&mut self, open: &Open) -> Result<(), Violation> {
        if open.session != self.id || open.attempt != self.attempt {
            return Err(Violation::Order);
        }
        self.outgoing.begin(open.received)?;
        self.established = true;
        if let Some(wire) = &mut self.wire {
            wire.open = true;
        }
        Ok(())
    }

    /// Returns up to about [`limits::TRANSMIT_BYTES`] to write before the next call.
    pub fn poll_transmit(&mut self) -> Option<Vec<u8>> {
        let wire = self.wire.as_mut()?;
        let mut bytes = Vec::new();
        if std::mem::take(&mut wire.open_due) {
            let received = self.incoming.delivered;
            let (session, attempt) = (self.id, self.attempt);
            let resumes = self.established;
            Frame::Open(Open { session, attempt, received, resumes }).write(&mut bytes);
        }
        if let Some(frame) = self.final_frame.take() {
            frame.write(&mut bytes);
            self.closed = true;
        } else if wire.open && self.ending.is_none() {
            self.transmit(&mut bytes);
        }
        (!bytes.is_empty()).then_some(bytes)
    }

    fn transmit(&mut self, bytes: &mut Vec<u8>) {
        let Some(wire) = &mut self.wire else { return };
        if std::mem::take(&mut wire.ack_due) || self.incoming.last_ack < self.incoming.delivered {
            self.incoming.last_ack = self.incoming.delivered;
            Frame::Ack { received: self.incoming.delivered }.write(bytes);
        }
        if std::mem::take(&mut wire.probe_due) {
            Frame::Probe.write(bytes);
        }
        self.outgoing.write_frames(bytes);
        if self.is_opener && !self.closed && self.is_complete() {
            Frame::Close.write(bytes);
            self.closed = true;
        }
    }

    /// Returns the time to call [`Session::on_wakeup`].
    #[must_use]
    pub fn next_wakeup(&self) -> Mono {
        match &self.wire {
            Some(StreamState { probed: Some(probed), .. }) => probed.after(limits::PROBE_GRACE),
            Some(wire) => {
                let busy = !(wire.open && wire.idle) || self.outgoing.is_unconfirmed();
                let silence = if busy { limits::SILENCE_BUSY } else { limits::SILENCE_IDLE };
                wire.received.after(silence)
            }
            None if self.is_complete() => {
                self.detached_since.after(limits::LINGER.min(self.detached_max))
            }
            None => self.detached_since.after(self.detached_max),
        }
    }

    /// Handles an expired deadline.
    pub fn on_wakeup(&mut self, now: Mono) -> WakeupAction {
        if now < self.next_wakeup() {
            return WakeupAction::Nothing;
        }
        match &mut self.wire {
            Some(StreamState { probed: Some(_), .. }) => WakeupAction::HangUp,
            Some(wire) => {
                wire.probed = Some(now);
                wire.probe_due = true;
                WakeupAction::Nothing
            }
            None => {
                if !self.is_complete() {
                    self.fail(SessionFailure::Away, None);
                }
                self.closed = true;
                WakeupAction::Nothing
            }
        }
    }

    fn fail(&mut self, ending: SessionFailure, reset: Option<Reason>) {
        if self.ending.is_some() || self.closed {
            return;
        }
        self.ending = Some(ending);
        match reset {
            Some(reason) if self.wire.is_some() => self.final_frame = Some(Frame::Reset(reason)),
            _ => self.closed = true,
        }
    }
}
