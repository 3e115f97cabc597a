//! Moves the bytes of a busy stream to a TCP connection of its own, a *lane*, and back.
//!
//! ```text
//! opener                                        host
//!   stream: header, answer, bytes …  ◄─ QUIC ─►      as always; also its end and its reset
//!   control: offer, answer, frames   ◄─ QUIC ─►      `control`, `wire`
//!   tokens, records                  ◄─ TCP ──►      `sockets`, `records`
//! ```
//! The kernel handles TCP in pieces of 64 KiB, where QUIC costs something for each packet. A lane
//! is never required, and the stream outlives it: see `flow`, `spec/27-lanes.md` and decision 014.
//! This file opens one, and `choice::lane` says when to leave it and when to try again.

mod addresses;
mod control;
mod demand;
mod flow;
pub mod fuzzing;
pub mod limits;
pub(crate) mod race;
mod reasons;
mod records;
mod sockets;
mod switch;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod wire;

use std::any::Any;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture};
use homing_congestion::shortest_round_trip;
use homing_os::{clock, task};
use homing_types::cbor;
use homing_types::limits::DIRECT_ADDRESSES_MAX;
use iroh::endpoint::{Connection, ConnectionError, RecvStream, SendStream, StoppedError, VarInt};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{Span, debug};

use crate::choice::lane::{Arrivals, Verdict};
use crate::doors::remote_of;
use crate::health::LaneFault;
use crate::in_use;
use crate::path::{self, Via};
use crate::shared::Shared;
use crate::spans;
use crate::stream::{read_frame, write_frame};
use control::Control;
use demand::Demand;
use flow::Flow;
use limits::{LANES_MAX, PACKETS_PER_LOSS_MIN, REFUSAL_PAUSE, RTT_MAX, STALL, TICKS_TO_SUCCESS};
use reasons::NoLane;
use records::{Cipher, Token};
use sockets::{Listeners, Meeting};
use switch::LaneSource;

pub use switch::Received;
pub use switch::Switch;
pub(crate) use wire::Offer;

/// Resolves when QUIC has ended a stream's sending half.
type Stopped = future::Shared<BoxFuture<'static, Result<Option<VarInt>, StoppedError>>>;
type Halves = (SendStream, RecvStream);

/// Lets the streams of one transport use lanes.
#[derive(Debug)]
pub struct LaneAccess(pub(crate) Weak<Shared>);

/// A stream that may use lanes.
struct Candidate {
    shared: Weak<Shared>,
    connection: Connection,
    id: u64,
    is_hosted: bool,
    stopped: Stopped,
    span: Span,
    /// Why the stream last got no lane.
    obstacle: Mutex<Option<NoLane>>,
}

impl LaneAccess {
    /// Allows lanes for a stream, all of whose bytes must pass through `switch`.
    pub fn allow(
        &self,
        switch: &Arc<Switch>,
        connection: &Connection,
        send: &SendStream,
        is_hosted: bool,
        span: Span,
    ) {
        switch.source.get_or_init(|| {
            let (id, stopped) = (send.id().into(), send.stopped().boxed().shared());
            if let Some(shared) = self.0.upgrade().filter(|_| is_hosted) {
                let key = (connection.stable_id(), id);
                shared.lanes.hosted.lock().insert(key, Arc::downgrade(switch));
            }
            let (shared, connection) = (self.0.clone(), connection.clone());
            Box::new(Candidate {
                shared,
                connection,
                id,
                is_hosted,
                stopped,
                span,
                obstacle: Mutex::default(),
            })
        });
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade().filter(|_| self.is_hosted) {
            shared.lanes.hosted.lock().remove(&(self.connection.stable_id(), self.id));
        }
    }
}

impl LaneSource for Candidate {
    fn ask(&self, switch: &Arc<Switch>, demand: Demand) -> bool {
        let Some(shared) = self.shared.upgrade().filter(|_| !self.is_hosted) else { return false };
        if let Err(reason) = self.check(&shared, demand) {
            self.log_obstacle(reason);
            return false;
        }
        let switch = switch.clone();
        task::spawn_in(self.span.clone(), async move {
            let stream = Candidate::of(&switch).expect("the switch has asked this candidate");
            let offered = offer(&shared, stream, &switch).await;
            let is_refused = offered.inspect_err(|reason| stream.log_obstacle(*reason)).is_err();
            // The pause must keep neither the stream's connection nor the transport.
            let asker = Arc::downgrade(&switch);
            drop((shared, switch));
            if is_refused {
                sleep(REFUSAL_PAUSE).await;
            }
            if let Some(switch) = asker.upgrade() {
                switch.state.lock().is_asking = false;
            }
        });
        true
    }
}

impl Candidate {
    fn of(switch: &Switch) -> Option<&Self> {
        <dyn Any>::downcast_ref(switch.source.get()?.as_ref())
    }

    /// Checks that a lane is worth offering.
    fn check(&self, shared: &Shared, demand: Demand) -> Result<(), NoLane> {
        if shared.lanes.pause(remote_of(&self.connection)).is_some() {
            Err(NoLane::Paused)
        } else if shared.lanes.count() == LANES_MAX {
            Err(NoLane::NodeLimit)
        } else {
            self.check_path(shared, demand)
        }
    }

    /// Logs a reason when it changes, because a busy stream asks many times a second.
    fn log_obstacle(&self, reason: NoLane) {
        if self.obstacle.lock().replace(reason) != Some(reason) {
            self.span.in_scope(|| debug!(%reason, "staying on QUIC"));
        }
    }

    /// Checks that TCP is likely to do better than the stream's path.
    fn check_path(&self, shared: &Shared, demand: Demand) -> Result<(), NoLane> {
        let paths = self.connection.paths();
        let used = in_use::path(&paths);
        match (path::view(&self.connection, shared).map(|view| view.via), used) {
            // A relay is reached over TCP too, by a longer way.
            (Some(Via::Relay(_)), _) => Ok(()),
            _ if demand == Demand::Low => Err(NoLane::LowDemand),
            (Some(Via::Direct(_)), Some(used)) => {
                // Queues and busy processors lengthen the smoothed round trip, and an outage loses
                // many packets in one event.
                let (controller, stats) =
                    (self.connection.congestion_state(used.id()), used.stats());
                let suits = controller.and_then(shortest_round_trip).unwrap_or(stats.rtt)
                    <= RTT_MAX
                    && stats.congestion_events * PACKETS_PER_LOSS_MIN <= stats.sent_packets;
                suits.then_some(()).ok_or(NoLane::Path)
            }
            _ => Err(NoLane::Path),
        }
    }

    /// Chooses among the addresses that the peer listens on. Like QUIC, it dials only from the
    /// addresses of the main door.
    fn dial(&self, shared: &Shared, mut offered: Vec<SocketAddr>) -> Meeting {
        let via = path::view(&self.connection, shared).map(|view| view.via);
        if let Some(Via::Direct(mut used) | Via::Predicted(mut used)) = via {
            let same = offered.iter().filter(|other| other.is_ipv4() == used.is_ipv4());
            let best = same.max_by_key(|other| other.ip() == used.ip());
            used.set_port(best.unwrap_or(&used).port());
            offered = vec![used];
        } else {
            offered.retain(|address| !addresses::is_local(address.ip()));
        }
        let doors = shared.doors.pair().map_or_default(|pair| pair.main.bound_sockets());
        let way = |to: SocketAddr| {
            Some((doors.iter().find(|door| door.is_ipv4() == to.is_ipv4())?.ip(), to))
        };
        Meeting::Dial(offered.into_iter().filter_map(way).collect())
    }

    /// Runs a lane that both sides have agreed to, and remembers how it went.
    async fn run(
        &self,
        shared: &Shared,
        control: Control,
        halves: Halves,
        meeting: Meeting,
        [ours, theirs]: [Token; 2],
    ) {
        let lanes = &shared.lanes;
        let endpoint = remote_of(&self.connection);
        let listens = matches!(meeting, Meeting::Accept(..));

        let open = OnceLock::new();
        let connecting = async {
            let socket = meeting.connect(ours, theirs).await?;
            open.get_or_init(|| lanes.peer(endpoint).open.clone());
            lanes.opened.fetch_add(1, Ordering::Relaxed);
            Some(socket)
        };

        let rtt = path::view(&self.connection, shared).map_or_default(|view| view.rtt);
        let mut ticks = 0;
        let judge = |arrivals| {
            ticks += 1;
            if ticks == TICKS_TO_SUCCESS {
                lanes.peer(endpoint).choice.on_success(clock::since_boot());
            }
            self.judge(arrivals, rtt)
        };

        let running = control.run(halves, connecting, self.stopped.clone(), STALL + 2 * rtt, judge);
        let has_failed = tokio::select! {
            biased;
            has_failed = running => has_failed,
            // When trust ends, not even the last records of a closed stream may pass.
            ConnectionError::LocallyClosed = self.connection.closed() => false,
        };

        let is_connected = open.into_inner().is_some();
        debug!(is_connected, has_failed, "a TCP lane has ended");
        lanes.failed.fetch_add(has_failed.into(), Ordering::Relaxed);

        let now = clock::since_boot();
        // The opener turns to the other direction next, which a host's pause would hold up.
        let is_for_opener = self.is_hosted && listens && !is_connected;
        if has_failed && !is_for_opener {
            let fault = if is_connected { LaneFault::Broken } else { LaneFault::Unconnected };
            lanes.peer(endpoint).choice.on_failure(now, fault, listens);
        } else if is_connected {
            lanes.peer(endpoint).choice.on_success(now);
        }

        // The history of endpoints that are no longer admitted would otherwise pile up.
        lanes.peers.lock().retain(|endpoint, _| shared.admission.holds(*endpoint));
    }

    /// Has a sample of the lane judged, and starts a race if that is the verdict.
    fn judge(&self, arrivals: Arrivals, rtt: Duration) -> Verdict {
        let Some(shared) = self.shared.upgrade() else { return Verdict::Stay };
        let endpoint = remote_of(&self.connection);
        let verdict = shared.lanes.peer(endpoint).choice.sample(clock::since_boot(), arrivals, rtt);
        if let Verdict::Race(bytes, time) = verdict {
            task::spawn_in(
                self.span.clone(),
                race::run(shared, self.connection.clone(), bytes, time),
            );
        }
        verdict
    }
}

/// Offers a lane for an outgoing stream and runs it.
async fn offer(shared: &Shared, stream: &Candidate, switch: &Arc<Switch>) -> Result<(), NoLane> {
    let _place = shared.lanes.room.try_acquire().map_err(|_| NoLane::NodeLimit)?;
    let opened = stream.connection.open_bi().now_or_never().ok_or(NoLane::StreamLimit)?;
    let (mut send, mut recv) = opened.map_err(|_| NoLane::ControlLost)?;
    let [ours, theirs] =
        Cipher::pair(&stream.connection, send.id().into()).ok_or(NoLane::NoKeys)?;
    let tokens = [ours.token(), theirs.token()];
    let is_reversed = shared.lanes.is_reversed(remote_of(&stream.connection));
    let (meeting, addresses) = is_reversed.then(|| listen(shared, tokens[1])).flatten().unzip();
    let offer = Offer { stream: stream.id, addresses: addresses.unwrap_or_default() };
    write_frame(&mut send, &cbor::encode(&offer)).await.map_err(|_| NoLane::ControlLost)?;
    // A host that has agreed expects frames, so this must not give up before the connection does.
    let answer = read_frame(&mut recv).await.map_err(|_| NoLane::Refused)?;
    let answer = Offer::decode(&answer).ok_or(NoLane::InvalidAnswer)?;
    let control = Control::attach(switch, Flow::new(ours, theirs)).ok_or(NoLane::Occupied)?;
    let meeting = meeting.unwrap_or_else(|| stream.dial(shared, answer.addresses));
    stream.run(shared, control, (send, recv), meeting, tokens).await;
    Ok(())
}

/// Runs the lane that a peer offers for one of its streams. Dropping the halves refuses it.
pub(crate) async fn answer(shared: &Shared, connection: &Connection, offer: Offer, halves: Halves) {
    let key = (connection.stable_id(), offer.stream);
    let switch = shared.lanes.hosted.lock().get(&key).and_then(Weak::upgrade);
    let Some((switch, stream)) = switch.as_ref().zip(switch.as_deref().and_then(Candidate::of))
    else {
        let reason = NoLane::UnknownStream;
        debug!(stream = spans::stream_id(connection, offer.stream), %reason, "staying on QUIC");
        return;
    };
    let accepting = accept(shared, stream, switch, offer, halves).boxed();
    if let Err(reason) = task::in_span(stream.span.clone(), accepting).await {
        stream.log_obstacle(reason);
    }
}

async fn accept(
    shared: &Shared,
    stream: &Candidate,
    switch: &Arc<Switch>,
    offer: Offer,
    (mut send, recv): Halves,
) -> Result<(), NoLane> {
    let endpoint = remote_of(&stream.connection);
    let _place = shared.lanes.room.try_acquire().map_err(|_| NoLane::NodeLimit)?;
    let peer = shared.admission.peer_of(endpoint).ok_or(NoLane::NotAdmitted)?;
    let _share = shared.lanes.shares.take(peer).ok_or(NoLane::PeerLimit)?;
    let [theirs, ours] =
        Cipher::pair(&stream.connection, send.id().into()).ok_or(NoLane::NoKeys)?;
    let tokens = [ours.token(), theirs.token()];
    // A host that dialled again at once could be used to scan ports.
    let forbids = |fault| fault == LaneFault::Slow || !offer.addresses.is_empty();
    if shared.lanes.pause(endpoint).is_some_and(forbids) {
        return Err(NoLane::Paused);
    }
    let (meeting, addresses) = if offer.addresses.is_empty() {
        listen(shared, tokens[1]).ok_or(NoLane::NoPort)?
    } else {
        (stream.dial(shared, offer.addresses), Vec::new())
    };
    let control = Control::attach(switch, Flow::new(ours, theirs)).ok_or(NoLane::Occupied)?;
    let answer = cbor::encode(&Offer { stream: stream.id, addresses });
    write_frame(&mut send, &answer).await.map_err(|_| NoLane::ControlLost)?;
    stream.run(shared, control, (send, recv), meeting, tokens).await;
    Ok(())
}

/// Listens for the peer's token, and lists the addresses at which it may reach this node.
fn listen(shared: &Shared, token: Token) -> Option<(Meeting, Vec<SocketAddr>)> {
    let doors = shared.doors.pair()?.main.bound_sockets();
    let listeners = Listeners::open(&mut shared.lanes.listeners.lock(), &doors);
    let mut addresses = listeners.bound.clone();
    for known in &shared.facts.borrow().direct {
        let bound = listeners.bound.iter().find(|bound| bound.is_ipv4() == known.is_ipv4());
        let address = bound.map(|bound| SocketAddr::new(known.ip(), bound.port()));
        addresses.extend(address.filter(|address| !addresses.contains(address)));
    }
    addresses.truncate(DIRECT_ADDRESSES_MAX);
    (!addresses.is_empty()).then(|| (listeners.expect(token), addresses))
}
