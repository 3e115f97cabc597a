//! One door's connection to one relay, as the switch sees it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_types::{Mono, RelayRef};
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};

use crate::choice::uplink::{Judge, Segments, Verdict};
use crate::https::RelayNode;
use crate::lifetime::evidence::Departures;
use crate::limits::{
    OWN_QUEUE_PACKET_BYTES_MAX, ROUTE_PATIENCE, UPLINK_QUEUE_MAX, UPLINK_QUEUE_RESERVE,
};

/// The state of an uplink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// There is no connection, and no attempt has failed yet. Packets wait.
    Connecting,
    Up,
    /// The relay has not answered a ping, and a new connection is being tried.
    Doubted,
    /// The relay cannot be used, for this reason. Packets are dropped, even if a connection is
    /// still open: a frozen relay would wake to a backlog of retransmissions.
    Down(String),
}

impl State {
    pub(super) fn is_connected(&self) -> bool {
        matches!(self, Self::Up | Self::Doubted)
    }

    pub(super) fn error(self) -> Option<String> {
        if let Self::Down(error) = self { Some(error) } else { None }
    }
}

/// The handle of a [`Connection`](super::connection::Connection).
pub(super) struct Uplink {
    pub(super) relay: RelayRef,
    /// Fires when the judge may have a new verdict.
    pub(super) news: Notify,
    pub(super) departures: Departures,
    /// The relay's node, as last fetched.
    pub(super) node: Mutex<Option<Arc<RelayNode>>>,
    queue: mpsc::Sender<ClientToRelayMsg>,
    /// Whether the relay is in use. Otherwise the uplink lasts only while it carries packets.
    kept: AtomicBool,
    status: Mutex<Status>,
}

struct Status {
    state: State,
    /// Since when the current connection takes packets from the queue.
    opened: Option<Mono>,
    was_connected: bool,
    /// Whether the latest attempt since the last connection was denied.
    is_denied: bool,
    /// Whether the relay's port has stopped accepting connections. A busy relay's still does.
    is_unreachable: bool,
    /// Whether the relay is kept in use although it has been silent for seconds.
    is_overdue: bool,
    /// When a packet last passed in either direction.
    used: Mono,
    /// The size that the path is known to need.
    segments: Segments,
    judge: Judge,
}

impl Uplink {
    /// Creates an uplink whose queue holds so many `packets`.
    pub(super) fn new(
        relay: RelayRef,
        now: Mono,
        packets: usize,
    ) -> (Self, mpsc::Receiver<ClientToRelayMsg>) {
        let (queue, queued) = mpsc::channel(packets + UPLINK_QUEUE_RESERVE);
        let status = Mutex::new(Status {
            state: State::Connecting,
            opened: None,
            was_connected: false,
            is_denied: false,
            is_unreachable: false,
            is_overdue: false,
            used: now,
            segments: Segments::Full,
            judge: Judge::default(),
        });
        (
            Self {
                relay,
                news: Notify::new(),
                departures: Departures::default(),
                node: Mutex::default(),
                queue,
                kept: AtomicBool::new(false),
                status,
            },
            queued,
        )
    }

    /// Queues a packet, or drops it as a router would. A slow relay thus delays no other.
    pub(super) fn send(&self, now: Mono, packet: ClientToRelayMsg) {
        let mut status = self.status.lock();
        status.used = now;
        let may_arrive = !matches!(status.state, State::Down(_));
        let bytes = match &packet {
            ClientToRelayMsg::Datagrams { datagrams, .. } => datagrams.contents.len(),
            _ => 0,
        };
        if may_arrive
            && self.queue.capacity() > UPLINK_QUEUE_RESERVE
            && may_join(&self.queue, UPLINK_QUEUE_MAX, bytes)
        {
            if status.judge.on_packet(now, bytes) {
                self.news.notify_one();
            }
            self.enqueue(packet);
        }
    }

    /// Queues a frame, whatever the state.
    pub(super) fn enqueue(&self, frame: ClientToRelayMsg) {
        self.queue.try_send(frame).ok();
    }

    /// Has the relay pinged, unless it has just shown that it works.
    pub(super) fn check_if_silent(&self, now: Mono) {
        if self.is_up() && self.judge().silence(now) >= ROUTE_PATIENCE {
            self.check(now);
        }
    }

    /// Has the relay pinged by a given time.
    pub(super) fn check(&self, by: Mono) {
        self.judge().ask(by);
        self.news.notify_one();
    }

    pub(super) fn on_frame(&self, now: Mono, frame: &RelayToClientMsg) {
        let mut status = self.status.lock();
        status.judge.on_frame(now);
        let is_news = match frame {
            RelayToClientMsg::Datagrams { datagrams, .. } => {
                status.used = now;
                status.judge.on_packet(now, datagrams.contents.len())
            }
            RelayToClientMsg::Pong(_) => {
                status.judge.on_pong(now);
                true
            }
            _ => false,
        };
        if is_news {
            self.news.notify_one();
        }
    }

    /// Returns the judge's verdict, and queues the ping if it asks for one.
    pub(super) fn verdict(&self, now: Mono) -> Verdict {
        let verdict = self.judge().poll(now);
        if verdict == Verdict::Ping {
            self.enqueue(ClientToRelayMsg::Ping([0; 8]));
        }
        verdict
    }

    pub(super) fn judge(&self) -> MappedMutexGuard<'_, Judge> {
        MutexGuard::map(self.status.lock(), |status| &mut status.judge)
    }

    pub(super) fn unused_for(&self, now: Mono) -> Duration {
        now.since(self.status.lock().used)
    }

    pub(super) fn is_up(&self) -> bool {
        self.status.lock().state == State::Up
    }

    /// Returns whether a connection is in doubt, or is being replaced.
    pub(super) fn is_recovering(&self) -> bool {
        let status = self.status.lock();
        status.state == State::Doubted
            || (status.state == State::Connecting && status.was_connected)
    }

    pub(super) fn state(&self) -> State {
        self.status.lock().state.clone()
    }

    /// Changes the state and returns the previous one.
    pub(super) fn replace_state(&self, state: State) -> State {
        let mut status = self.status.lock();
        status.is_unreachable &= !state.is_connected();
        status.is_overdue &= state == State::Doubted;
        std::mem::replace(&mut status.state, state)
    }

    /// Takes over the other door's reason for being down, unless this one is connected.
    pub(super) fn explain_absence(&self, cause: &str) {
        let mut status = self.status.lock();
        if !status.state.is_connected() {
            status.state = State::Down(cause.to_owned());
        }
    }

    pub(super) fn opened(&self) -> Option<Mono> {
        self.status.lock().opened
    }

    pub(super) fn set_opened(&self, opened: Option<Mono>) {
        self.departures.clear();
        let mut status = self.status.lock();
        status.opened = opened;
        status.was_connected = true;
        status.is_denied = false;
    }

    pub(super) fn is_denied(&self) -> bool {
        self.status.lock().is_denied
    }

    pub(super) fn set_denied(&self, is_denied: bool) {
        self.status.lock().is_denied = is_denied;
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.status.lock().is_unreachable
    }

    pub(super) fn set_unreachable(&self, is_unreachable: bool) {
        self.status.lock().is_unreachable = is_unreachable;
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.status.lock().is_overdue
    }

    pub(super) fn mark_overdue(&self) {
        self.status.lock().is_overdue = true;
    }

    pub(super) fn rtt(&self) -> Option<Duration> {
        self.judge().rtt()
    }

    pub(super) fn segments(&self) -> Segments {
        self.status.lock().segments
    }

    pub(super) fn replace_segments(&self, segments: Segments) -> Segments {
        std::mem::replace(&mut self.status.lock().segments, segments)
    }

    pub(super) fn is_kept(&self) -> bool {
        self.kept.load(Ordering::Relaxed)
    }

    pub(super) fn set_kept(&self, kept: bool) {
        self.kept.store(kept, Ordering::Relaxed);
    }
}

/// Returns whether a frame may join a queue, whose places beyond the `usual` are for single packets.
pub(super) fn may_join<T>(queue: &mpsc::Sender<T>, usual: usize, bytes: usize) -> bool {
    bytes <= OWN_QUEUE_PACKET_BYTES_MAX || queue.max_capacity() - queue.capacity() < usual
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_relay_gets_its_packets_and_the_answer_to_its_ping() {
        let now = Mono::default();
        let (uplink, queued) =
            Uplink::new("https://127.0.0.1/".parse().unwrap(), now, UPLINK_QUEUE_MAX);
        uplink.set_opened(Some(now));
        uplink.replace_state(State::Doubted);
        for _ in 0..2 * UPLINK_QUEUE_MAX {
            uplink.send(now, ClientToRelayMsg::Ping([0; 8]));
        }
        uplink.enqueue(ClientToRelayMsg::Pong([0; 8]));
        assert_eq!(queued.len(), UPLINK_QUEUE_MAX + 1);
    }

    #[test]
    fn nothing_is_queued_for_a_relay_that_is_down() {
        let now = Mono::default();
        let (uplink, queued) =
            Uplink::new("https://127.0.0.1/".parse().unwrap(), now, UPLINK_QUEUE_MAX);
        uplink.set_opened(Some(now));
        uplink.replace_state(State::Down("it is silent".to_owned()));
        uplink.send(now, ClientToRelayMsg::Ping([0; 8]));
        assert!(queued.is_empty());
    }
}
