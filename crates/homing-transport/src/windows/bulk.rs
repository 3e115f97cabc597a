//! Measures a stream that carries more than a small call, and applies what `sizing` decides.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use homing_congestion::shortest_round_trip;
use homing_os::{clock, task};
use iroh::endpoint::{Connection, ReadError, SendStream, WriteError};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::budget::Purpose;
use super::control::{self, Arrivals, Halves};
use super::limits::{STRIPED_BYTES_MIN, WINDOW_BYTES_MIN};
use super::sizing::{self, Claim, ConnectionWindow, Growth, Rounds};
use super::stripes::{Reader, Writer};
use super::table::Windows;
use crate::in_use;
use crate::received::Received;

/// Where a stream belongs.
pub(crate) struct Origin {
    pub(super) windows: Arc<Windows>,
    pub(super) connection: Connection,
    pub(super) id: u64,
    /// Makes a link leave the connection, once the stream has stripes.
    pub(super) on_crowded: Box<dyn Fn(&Connection) + Send + Sync>,
}

/// What a stream's holder shares with the task that controls its stripes.
pub(super) struct Bulk {
    pub origin: Origin,
    /// Fires when a limit is due or the stream has closed.
    pub news: Notify,
    connection_window: Arc<Mutex<ConnectionWindow>>,
    state: Mutex<State>,
}

struct State {
    growth: Growth,
    claim: Claim,
    reads: Rounds,
    writes: Rounds,
    received: u64,
    /// The last limit that the peer was given.
    announced: u64,
    /// The position from which this side may ask for stripes; `None` at the host, or once it has.
    asks_from: Option<u64>,
    arrivals: Arrivals,
    reader: Option<Reader>,
    /// The holder, if it began to wait before the first limit let the peer use the stripes.
    waiting: Option<Waker>,
    writer: Option<Writer>,
    is_finished: bool,
    is_closed: bool,
}

impl Bulk {
    pub(super) fn new(origin: Origin, is_finished: bool) -> Arc<Self> {
        let windows = origin.windows.clone();
        let is_opener = origin.connection.side().is_client();
        let state = Mutex::new(State {
            growth: Growth::new(windows.budget.share(Purpose::Growth)),
            claim: Claim::default(),
            reads: Rounds::default(),
            writes: Rounds::default(),
            received: 0,
            announced: 0,
            asks_from: is_opener.then_some(STRIPED_BYTES_MIN),
            arrivals: Arrivals::default(),
            reader: None,
            waiting: None,
            writer: None,
            is_finished,
            is_closed: false,
        });
        let connection_window = windows.of(&origin.connection);
        let bulk = Arc::new(Self { origin, news: Notify::new(), connection_window, state });
        if !is_opener {
            windows.hosted.lock().insert(bulk.key(), Arc::downgrade(&bulk));
        }
        bulk
    }

    pub(super) fn poll_read(
        self: &Arc<Self>,
        cx: &mut Context<'_>,
        position: u64,
        own: Poll<usize>,
    ) -> Poll<Result<Received, ReadError>> {
        let state = &mut *self.state.lock();
        let read = match (own, &mut state.reader) {
            (Poll::Ready(0) | Poll::Pending, Some(reader)) if state.announced > 0 => {
                reader.poll_read(cx, position, own.is_ready())?.map(Received::Lane)
            }
            (Poll::Ready(count), _) => Poll::Ready(Received::Quic(count)),
            (Poll::Pending, _) => {
                state.waiting = Some(cx.waker().clone());
                Poll::Pending
            }
        };
        let count = if let Poll::Ready(received) = &read { received.count() as u64 } else { 0 };
        state.received = position + count;
        if let Some(bytes) = self.measure(&mut state.reads, state.received) {
            state.growth.on_round(bytes);
            self.consider_stripes(state, position, bytes, false);
        }
        if state.is_limit_due() {
            self.news.notify_one();
        }
        self.claim(state, count > 0, count);
        read.map(Ok)
    }

    pub(super) fn poll_write(
        self: &Arc<Self>,
        cx: &mut Context<'_>,
        own: &mut SendStream,
        position: u64,
        bytes: &[u8],
    ) -> Poll<Result<usize, WriteError>> {
        let state = &mut *self.state.lock();
        if let Some(writer) = state.writer.as_mut().filter(|writer| writer.is_in_use()) {
            return writer.poll_write(cx, own, position, bytes);
        }
        if state.asks_from.is_some()
            && let Some(written) = self.measure(&mut state.writes, position)
        {
            self.consider_stripes(state, position, written, true);
        }
        Pin::new(own).poll_write(cx, bytes)
    }

    pub(super) fn poll_finish(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        state.finish();
        state.writer.as_mut().map_or(Poll::Ready(()), |writer| writer.poll_delivered(cx))
    }

    pub(super) fn close(&self, is_reset: bool) {
        self.origin.windows.hosted.lock().remove(&self.key());
        let state = &mut *self.state.lock();
        if let Some(mut writer) = state.writer.take_if(|_| is_reset) {
            writer.reset();
        }
        state.finish();
        state.is_closed = true;
        state.reader = None;
        state.arrivals = Arrivals::default();
        state.growth.release();
        self.claim(state, false, 0);
        self.news.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    pub(super) fn window_bytes(&self) -> u64 {
        self.state.lock().window_bytes()
    }

    /// Keeps a QUIC stream that the opener has sent, and returns all of them with the last.
    pub(super) fn collect(&self, header: &control::Header, halves: Halves) -> Option<Vec<Halves>> {
        let mut state = self.state.lock();
        if state.is_closed { None } else { state.arrivals.add(header, halves) }
    }

    /// Asks again once the stream has carried four times as much.
    pub(super) fn on_refusal(&self, position: u64) {
        self.state.lock().asks_from = Some(position.saturating_mul(4));
    }

    /// Takes the stripes that both sides have agreed to.
    pub(super) fn on_stripes(&self, stripes: Vec<Halves>) {
        let mut state = self.state.lock();
        if state.is_closed {
            return;
        }
        let (sends, recvs) = stripes.into_iter().unzip();
        state.writer = Some(Writer::new(sends));
        state.reader = Some(Reader::new(recvs));
        if state.is_finished {
            state.finish();
        }
        let is_behind = state.claim.is_behind;
        self.claim(&mut state, is_behind, 0);
    }

    pub(super) fn on_limit(&self, limit: u64) {
        if let Some(writer) = &mut self.state.lock().writer {
            writer.on_limit(limit);
        }
    }

    /// Returns the limit to send to the peer, if one is due.
    pub(super) fn take_limit(&self) -> Option<u64> {
        let state = &mut *self.state.lock();
        if !state.is_limit_due() {
            return None;
        }
        state.growth.grow();
        self.claim(state, state.claim.is_behind, 0);
        state.announced = state.received + state.window_bytes();
        if let Some(holder) = state.waiting.take() {
            holder.wake();
        }
        Some(state.announced)
    }

    /// Gives back the part of the window that is not needed. A stalled reader's is full.
    pub(super) fn shrink(&self) {
        let state = &mut *self.state.lock();
        if !state.claim.is_behind {
            state.growth.shrink();
            self.claim(state, false, 0);
        }
    }

    fn measure(&self, rounds: &mut Rounds, position: u64) -> Option<u64> {
        if !rounds.is_due(position) {
            return None;
        }
        rounds.sample(clock::since_boot(), position, || in_use::rtt(&self.origin.connection))
    }

    /// Asks for stripes if a stream with so many `bytes` per round trip needs them.
    fn consider_stripes(
        self: &Arc<Self>,
        state: &mut State,
        position: u64,
        bytes: u64,
        is_writing: bool,
    ) {
        if state.asks_from.is_none_or(|from| position < from) {
            return;
        }
        let connection = &self.origin.connection;
        let paths = connection.paths();
        let Some(path) = in_use::path(&paths) else { return };
        // Writes may have filled only a buffer.
        let carried = if is_writing { bytes.min(path.stats().cwnd) } else { bytes };
        let is_fast = self.connection_window.lock().should_stripe(carried);
        let shortest = || connection.congestion_state(path.id()).and_then(shortest_round_trip);
        if is_fast && sizing::is_long(path.rtt(), shortest) {
            state.asks_from = None;
            task::spawn(control::ask(self.clone(), position));
        }
    }

    /// Tells the connection what the stream needs, after it has `read` more bytes.
    fn claim(&self, state: &mut State, is_behind: bool, read: u64) {
        let is_striped = state.reader.is_some();
        let new = Claim { is_behind, is_striped, grown_bytes: state.growth.bytes() };
        let old = std::mem::replace(&mut state.claim, new);
        let mut window = self.connection_window.lock();
        if let Some(bytes) = window.update(old, new, read) {
            self.origin.connection.set_receive_window(bytes.into());
        }
    }

    fn key(&self) -> (usize, u64) {
        (self.origin.connection.stable_id(), self.origin.id)
    }
}

impl State {
    fn window_bytes(&self) -> u64 {
        WINDOW_BYTES_MIN + self.growth.bytes()
    }

    /// Returns whether the limit has moved far enough to be worth a packet.
    fn is_limit_due(&self) -> bool {
        let moved = (self.received + self.window_bytes()).abs_diff(self.announced);
        self.reader.is_some() && self.received >= STRIPED_BYTES_MIN && moved >= WINDOW_BYTES_MIN / 8
    }

    fn finish(&mut self) {
        self.is_finished = true;
        if let Some(writer) = &mut self.writer {
            writer.finish();
        }
    }
}
