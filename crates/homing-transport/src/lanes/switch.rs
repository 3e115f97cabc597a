//! Reads and writes one stream on QUIC or on its lane, whichever has its bytes at the moment.
//!
//! The stream's own task does the I/O, so that no byte waits for another thread. Its end, its reset
//! and the loss of trust always come from QUIC.

use std::any::Any;
use std::fmt;
use std::future::poll_fn;
use std::io::{ErrorKind, IoSlice};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BufMut, BytesMut};
use homing_os::clock;
use iroh::endpoint::{ReadError, SendStream, WriteError};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::demand::{Demand, Usage};
use super::flow::{Flow, Turn};
use super::limits::RECORD_BYTES_MAX;
use super::reasons::Fallback;
pub use crate::received::Received;
use crate::windows::bulk::Origin;
use crate::windows::stream::StreamWindow;

/// The parts of records that one system call writes.
const SLICES_MAX: usize = 12;

/// What a stream shares with the task that controls its lane.
#[derive(Default)]
pub struct Switch {
    pub(super) state: Mutex<State>,
    /// Set if the stream may use lanes.
    pub(super) source: OnceLock<Box<dyn LaneSource>>,
}

/// Where a stream gets its lanes.
pub(super) trait LaneSource: Any + Send + Sync {
    /// Starts to open a lane if that is likely to help, and returns whether it has.
    fn ask(&self, switch: &Arc<Switch>, demand: Demand) -> bool;
}

#[derive(Default)]
pub(super) struct State {
    pub lane: Option<Box<Lane>>,
    window: StreamWindow,
    pub quic_sent: u64,
    quic_received: u64,
    /// Plaintext that did not fit the reader's buffer.
    unread: BytesMut,
    usage: Usage,
    pub is_asking: bool,
    pub phase: Phase,
    /// Whether a lane has ended with bytes missing, which only the peer's failure can cause.
    pub lost_input: bool,
    pub lost_output: bool,
    reader: Waiter,
    writer: Waiter,
    pub control: Waiter,
}

/// What the stream's holder has done with it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// The holder may still write.
    #[default]
    Open,
    /// The holder has ended its sending side.
    Finished,
    /// The holder has released the stream without a reset.
    Dropped,
    /// The holder has aborted the stream.
    Reset,
}

/// A TCP connection that carries a stream's bytes in place of QUIC.
pub(super) struct Lane {
    /// The protocol state of the lane, which does no I/O itself.
    pub flow: Flow,
    /// `None` until TCP is connected.
    pub socket: Option<TcpStream>,
}

/// A task to wake.
#[derive(Default)]
pub(super) struct Waiter(Option<Waker>);

impl Switch {
    /// Returns at most `max` bytes from the lane, or else the result of reading `quic`.
    pub fn poll_read<E: From<ReadError>>(
        self: &Arc<Self>,
        cx: &mut Context<'_>,
        max: usize,
        quic: impl FnOnce(&mut Context<'_>) -> Poll<Result<usize, E>>,
    ) -> Poll<Result<Received, E>> {
        let state = &mut *self.state.lock();
        if state.unread.is_empty() {
            // QUIC is polled even while a lane has the bytes, because only it brings a reset.
            let read = quic(cx)?;
            if state.lost_input {
                return Poll::Ready(Err(ReadError::ClosedStream.into()));
            }

            let read = match state.window.poll_read(cx, state.quic_received, read)? {
                Poll::Ready(received) if received.count() > 0 => {
                    state.quic_received += received.count() as u64;
                    self.count(state, received.count());
                    let Received::Lane(bytes) = received else { return Poll::Ready(Ok(received)) };
                    state.unread = bytes;
                    return Poll::Ready(Ok(state.take_unread(max)));
                }
                nothing => nothing,
            };

            state.reader.set(cx);
            // The end of the stream can overtake the last records.
            let Some(lane) = state.lane.as_mut().filter(|lane| !lane.flow.is_read()) else {
                return read.map(|_| Ok(Received::Quic(0)));
            };

            let record = lane.poll_record(cx, state.quic_received);
            if lane.flow.has_news() {
                state.control.wake();
            }
            state.unread = ready!(record)?;
        }

        Poll::Ready(Ok(state.take_unread(max)))
    }

    /// Writes some of `bytes`, and returns how many.
    pub fn poll_write(
        self: &Arc<Self>,
        cx: &mut Context<'_>,
        send: &mut SendStream,
        bytes: &[u8],
    ) -> Poll<Result<usize, WriteError>> {
        let state = &mut *self.state.lock();
        if ready!(state.poll_turn(cx))? == Turn::Quic || bytes.is_empty() {
            return self.poll_quic(state, cx, send, bytes);
        }
        let count = bytes.len().min(RECORD_BYTES_MAX);
        state.write(BytesMut::from(&bytes[..count]));
        Poll::Ready(Ok(count))
    }

    /// Writes all of `block` and leaves it empty. A lane takes the memory instead of copying it.
    pub async fn write_block(
        self: &Arc<Self>,
        send: &mut SendStream,
        block: &mut BytesMut,
    ) -> Result<(), WriteError> {
        poll_fn(|cx| {
            let state = &mut *self.state.lock();
            while !block.is_empty() {
                if ready!(state.poll_turn(cx))? == Turn::Lane {
                    state.write(block.split_to(block.len().min(RECORD_BYTES_MAX)));
                    continue;
                }
                match ready!(self.poll_quic(state, cx, send, block))? {
                    all if all == block.len() => block.clear(),
                    some => block.advance(some),
                }
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    fn poll_quic(
        self: &Arc<Self>,
        state: &mut State,
        cx: &mut Context<'_>,
        send: &mut SendStream,
        bytes: &[u8],
    ) -> Poll<Result<usize, WriteError>> {
        let count = ready!(state.window.poll_write(cx, send, state.quic_sent, bytes))?;
        state.quic_sent += count as u64;
        self.count(state, count);
        Poll::Ready(Ok(count))
    }

    /// Counts the bytes that followed the stream's header, since a lane begins at an offset.
    pub fn on_sent_early(&self, bytes: usize) {
        self.state.lock().quic_sent += bytes as u64;
    }

    /// Ends the writing, and waits until the peer has read what went by a lane.
    pub fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<Result<(), WriteError>> {
        let state = &mut *self.state.lock();
        if state.phase == Phase::Open {
            state.enter(Phase::Finished);
        }
        ready!(state.window.poll_finish(cx));
        state.poll_turn(cx).map_ok(drop)
    }

    /// Notes that the stream is being dropped. Unless it `is_reset`, its last bytes still arrive.
    pub fn close(&self, is_reset: bool) {
        let mut state = self.state.lock();
        state.window.close(is_reset);
        state.enter(if is_reset { Phase::Reset } else { Phase::Dropped });
    }

    pub(crate) fn allow_growth(&self, origin: Origin) {
        self.state.lock().window.allow_growth(origin);
    }

    /// Returns whether the stream has a lane now.
    pub fn has_lane(&self) -> bool {
        self.state.lock().lane.as_ref().is_some_and(|lane| lane.tcp().is_some())
    }

    /// Returns whether the writing has ended, but the peer has not read the last records.
    pub fn is_delivering(&self) -> bool {
        let state = self.state.lock();
        state.phase != Phase::Open
            && (state.window.is_delivering
                || state.lane.as_ref().is_some_and(|lane| lane.flow.turn() == Turn::Wait))
    }

    /// Asks for a lane once the stream is busy.
    fn count(self: &Arc<Self>, state: &mut State, bytes: usize) {
        if let Some(demand) = state.usage.add(bytes, clock::since_boot)
            && !state.is_asking
        {
            state.is_asking = self.source.get().is_some_and(|source| source.ask(self, demand));
        }
    }
}

impl fmt::Debug for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Switch").finish_non_exhaustive()
    }
}

impl State {
    pub(super) fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        match (&mut self.lane, phase) {
            (Some(lane), Phase::Finished) => lane.flow.end(),
            (Some(lane), Phase::Dropped) => lane.flow.close(),
            _ => {}
        }
        self.control.wake();
    }

    /// Wakes the stream's holder.
    pub(super) fn wake(&mut self) {
        self.reader.wake();
        self.writer.wake();
    }

    fn take_unread(&mut self, max: usize) -> Received {
        Received::Lane(if self.unread.len() <= max {
            std::mem::take(&mut self.unread)
        } else {
            self.unread.split_to(max)
        })
    }

    fn poll_turn(&mut self, cx: &Context<'_>) -> Poll<Result<Turn, WriteError>> {
        match self.lane.as_ref().map_or(Turn::Quic, |lane| lane.flow.turn()) {
            _ if self.lost_output => Poll::Ready(Err(WriteError::ClosedStream)),
            Turn::Wait => {
                self.writer.set(cx);
                Poll::Pending
            }
            turn => Poll::Ready(Ok(turn)),
        }
    }

    fn write(&mut self, body: BytesMut) {
        let lane = self.lane.as_mut().expect("it is the lane's turn");
        lane.flow.write(body);
        if !lane.flush() || lane.flow.has_news() {
            self.control.wake();
        }
    }
}

impl Lane {
    pub(super) fn tcp(&self) -> Option<&TcpStream> {
        self.socket.as_ref().filter(|_| self.flow.uses_tcp())
    }

    /// Gives TCP what it takes without waiting. Returns `false` if it is full.
    pub(super) fn flush(&mut self) -> bool {
        while let Some(socket) = self.tcp() {
            let (mut slices, mut count) = ([IoSlice::new(&[]); SLICES_MAX], 0);
            for part in self.flow.unsent().take(SLICES_MAX) {
                slices[count] = IoSlice::new(part);
                count += 1;
            }
            if count == 0 {
                break;
            }
            match socket.try_write_vectored(&slices[..count]) {
                Ok(sent @ 1..) => self.flow.on_sent(sent),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                _ => self.flow.leave_tcp(Fallback::Closed),
            }
        }
        true
    }

    fn poll_record(
        &mut self,
        cx: &mut Context<'_>,
        offset: u64,
    ) -> Poll<Result<BytesMut, ReadError>> {
        while self.flow.is_next(offset) {
            if let Some(body) = self.flow.read().map_err(|_| ReadError::ClosedStream)? {
                return Poll::Ready(Ok(body));
            }
            let Some(socket) = self.socket.as_mut().filter(|_| self.flow.uses_tcp()) else { break };
            let (inbox, wanted) = self.flow.space();
            let mut space = inbox.limit(wanted);
            let read = ready!(pin!(socket.read_buf(&mut space)).poll(cx));
            if !matches!(read, Ok(1..)) {
                self.flow.leave_tcp(Fallback::Closed);
            }
        }
        Poll::Pending
    }
}

impl Waiter {
    pub(super) fn set(&mut self, cx: &Context<'_>) {
        self.0.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
    }

    fn wake(&mut self) {
        if let Some(waker) = self.0.take() {
            waker.wake();
        }
    }
}
