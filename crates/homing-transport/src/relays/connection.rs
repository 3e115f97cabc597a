//! Carries one uplink's frames, and acts on the verdicts of its [`Judge`](crate::choice::uplink::Judge).
//!
//! A closed connection is noticed at once. A stalled one is raced by a second, and is kept if it
//! turns out to be merely slow. Not here: making a connection ([`super::connector`]).

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use homing_os::clock;
use iroh_relay::KeyCache;
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg, Status};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::sleep;
use tokio_websockets::Message;
use tracing::{info, warn};

use super::client::{self, Client, Frames};
use super::connector::{Attempts, Connected, Connector};
use super::routes::Arrival;
use super::switch::Switch;
use super::uplink::{State, Uplink};
use super::{Relays, diagnosis};
use crate::choice::uplink::{Segments, Verdict};
use crate::limits::{
    KEYS_CACHED, KEYS_CACHED_REMOTE, PROBE_AGAIN, PROBE_PERIOD, UPLINK_BATCH_MAX, UPLINK_IDLE,
    UPLINK_SILENCE_MAX,
};
use crate::relay_server::RelayServer;
use crate::types::Change;

/// The WebSocket pings that may arrive between two completed writes. The library queues an answer
/// to each without limit, so a relay that sends more is disconnected.
const PINGS_MAX: usize = 256;

/// The task behind an [`Uplink`].
pub(super) struct Connection {
    pub(super) relays: Arc<Relays>,
    pub(super) switch: Arc<Switch>,
    pub(super) uplink: Arc<Uplink>,
    pub(super) server: RelayServer,
    pub(super) attempts: Arc<Attempts>,
    pub(super) changes: watch::Receiver<Option<Change>>,
    /// Fires for every frame from the relay.
    pub(super) heard: Notify,
}

/// Why a connection is no longer used.
enum End {
    /// The relay has closed it, and perhaps all others too.
    Closed,
    /// This host has slept.
    Slept,
    /// Its traffic has moved to a faster relay. Closing it discards the backlog.
    Outrun,
    Replaced(Connected),
    Released,
}

impl Connection {
    /// Runs until the uplink is no longer needed.
    pub(super) async fn run(self, mut queue: mpsc::Receiver<ClientToRelayMsg>) {
        let mut next = Connector::first(&self).run().await;
        while let Some(connected) = next {
            let began = clock::since_boot();
            next = match self.carry(connected, &mut queue).await {
                End::Replaced(connected) => Some(connected),
                End::Released => None,
                end => {
                    self.set(State::Connecting);
                    let is_closed = matches!(end, End::Closed);
                    if matches!(end, End::Outrun) {
                        // Late packets would draw the peers back.
                        while queue.try_recv().is_ok() {}
                    } else if clock::since_boot().since(began) < PROBE_PERIOD {
                        sleep(PROBE_AGAIN).await;
                    }
                    if is_closed {
                        self.attempts.wait_after_loss(self.relays.pace(&self.uplink.relay));
                    }
                    Connector::again(&self, Segments::Full).run().await
                }
            };
        }
        self.uplink.replace_state(State::Down("it is no longer used".to_owned()));
    }

    pub(super) fn set(&self, state: State) {
        self.relays.set_state(&self.switch, &self.uplink, state);
    }

    /// Uses one connection until it ends.
    async fn carry(&self, new: Connected, queue: &mut mpsc::Receiver<ClientToRelayMsg>) -> End {
        let Connected { client, segments } = new;
        let Client { frames, tcp } = *client;
        let (sink, stream) = frames.split();

        if self.uplink.state().error().is_some() {
            // QUIC would take the outage for a round trip of these packets, and then wait as long again.
            while queue.try_recv().is_ok() {}
        }

        self.uplink.judge().on_connected(clock::since_boot());
        self.uplink.set_opened(Some(clock::since_boot()));
        self.set(State::Up);

        // The relay may have restarted, and its node with it.
        self.relays.doubt(&self.switch.through(&self.uplink));

        // The check runs beside the traffic, and its end must not end the connection.
        let checking = async {
            Box::pin(self.check_segments(segments)).await;
            pending().await
        };
        let pings = AtomicUsize::new(0);
        let end = tokio::select! {
            () = self.read(stream, &pings) => End::Closed,
            () = write(sink, queue, &pings) => End::Closed,
            end = self.watch() => end,
            end = checking => end,
        };

        self.uplink.set_opened(None);
        if !matches!(end, End::Released) {
            // The kernel would otherwise go on sending stale packets after the close.
            tcp.abort();
        }
        end
    }

    async fn read(&self, mut stream: SplitStream<Frames>, pings: &AtomicUsize) {
        let keys =
            KeyCache::new(if self.server.is_own() { KEYS_CACHED } else { KEYS_CACHED_REMOTE });
        let mut throttled = false;

        while let Some(Ok(message)) = stream.next().await {
            if message.is_ping() && pings.fetch_add(1, Ordering::Relaxed) >= PINGS_MAX {
                return;
            }

            let Some(frame) = client::decode(message, &keys) else { continue };
            self.uplink.on_frame(clock::since_boot(), &frame);
            self.heard.notify_waiters();

            match frame {
                RelayToClientMsg::Datagrams { remote_endpoint_id, datagrams } => {
                    let arrival = self.switch.receive(&self.uplink, remote_endpoint_id, datagrams);
                    if arrival == Arrival::Rerouted {
                        self.relays.rerouted.add(&[remote_endpoint_id]);
                    }
                    // Many frames may be buffered, and iroh needs its turn to take them.
                    tokio::task::consume_budget().await;
                }
                RelayToClientMsg::EndpointGone(id) if self.switch.on_gone(&self.uplink, id) => {
                    self.relays.doubt(&[id]);
                }
                RelayToClientMsg::Ping(token) => self.uplink.enqueue(ClientToRelayMsg::Pong(token)),
                RelayToClientMsg::Status(Status::RateLimited) if !throttled => {
                    throttled = true;
                    warn!(relay = %self.uplink.relay.authority(), "the relay limits this node's rate");
                }
                _ => {}
            }
        }
    }

    async fn watch(&self) -> End {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();

        loop {
            let (segments, pause) = tokio::select! {
                end = self.until_stalled() => match end {
                    Some(end) => return end,
                    None => (Segments::Small, self.relays.pace(&self.uplink.relay).after_stall()),
                },
                Ok(()) = changes.changed() => {
                    if *changes.borrow_and_update() == Some(Change::Sleep) {
                        return End::Slept;
                    }

                    // A ping shows whether the connection has survived the change of network.
                    self.uplink.check(clock::since_boot());
                    self.uplink.verdict(clock::since_boot());
                    (Segments::Full, Duration::ZERO)
                }
            };

            // The doubted connection may be merely slow, so a second one only races it.
            self.set(State::Doubted);
            let race = async {
                sleep(pause).await;
                Connector::again(self, segments).run().await
            };
            tokio::select! {
                biased;
                () = self.until_recovered() => self.set(State::Up),
                connected = race => {
                    return connected.map_or(End::Released, End::Replaced);
                }
            }
        }
    }

    /// Follows the verdicts. Returns `None` at a stall.
    async fn until_stalled(&self) -> Option<End> {
        loop {
            let now = clock::since_boot();
            if self.uplink.unused_for(now) >= UPLINK_IDLE && self.switch.release(&self.uplink) {
                return Some(End::Released);
            }
            if self.uplink.judge().silence(now) >= UPLINK_SILENCE_MAX {
                self.uplink.judge().ask(now);
            }
            match self.uplink.verdict(now) {
                Verdict::Stalled => {
                    // If this process was the slow one, the answer is waiting to be read.
                    tokio::task::yield_now().await;
                    if self.uplink.judge().is_stalled(now) {
                        return None;
                    }
                }
                Verdict::Throttled(time) if self.give_way(time).await => return Some(End::Outrun),
                Verdict::Wait(due) => tokio::select! {
                    () = self.uplink.news.notified() => {}
                    () = sleep(due.map_or(UPLINK_SILENCE_MAX, |due| due.since(now))) => {}
                },
                Verdict::Ping | Verdict::Throttled(_) => {}
            }
        }
    }

    async fn until_recovered(&self) {
        loop {
            self.heard.notified().await;
            if !self.uplink.judge().is_stalled(clock::since_boot()) {
                return;
            }
        }
    }

    /// Moves the traffic to another relay that answers within `time`. If none does, the bottleneck
    /// is shared, and this returns `false`.
    async fn give_way(&self, time: Duration) -> bool {
        let rivals = self.switch.rivals(&self.uplink);
        if rivals.is_empty() || self.server.is_own() {
            return false;
        }
        for rival in &rivals {
            rival.check(clock::since_boot());
        }
        sleep(time).await;
        let Some(rival) = rivals.iter().find(|it| it.judge().answers_within(time)) else {
            return false;
        };
        info!(relay = self.server.authority(), "the relay is slow; moving traffic to another");
        self.uplink.judge().on_outrun(clock::since_boot());
        let endpoints = self.switch.through(&self.uplink);
        self.switch.divert(&self.uplink, rival);
        self.relays.rerouted.add(&endpoints);
        true
    }

    /// Finds out whether small segments are needed, because a stall can have other causes.
    async fn check_segments(&self, segments: Segments) {
        let is_needed = segments != Segments::Full
            && diagnosis::loses_full_packets(&self.server, segments).await;
        let needed = if is_needed { segments } else { Segments::Full };
        if self.uplink.replace_segments(needed) == needed {
            return;
        }
        if is_needed {
            warn!(
                relay = self.server.authority(),
                "the path to the relay loses full packets (an MTU black hole); using small TCP segments"
            );
        }
        self.relays.changed.send_replace(());
    }
}

/// Writes the queued frames until the connection fails.
async fn write(
    mut sink: SplitSink<Frames, Message>,
    queue: &mut mpsc::Receiver<ClientToRelayMsg>,
    pings: &AtomicUsize,
) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, UPLINK_BATCH_MAX).await > 0 {
        let frames = batch.drain(..).filter_map(client::encode).map(Ok);
        if sink.send_all(&mut futures_util::stream::iter(frames)).await.is_err() {
            return;
        }
        pings.store(0, Ordering::Relaxed);
    }
}
