//! Moves the bytes of a busy stream to a TCP connection of its own, a *lane*, and back.
//!
//! ```text
//! opener                                        host
//!   stream: header, answer, bytes …  ◄─ QUIC ─►      as always; also its end and its reset
//!   control: offer, answer, frames   ◄─ QUIC ─►      `control`, `wire`
//!   tokens, records                  ◄─ TCP ──►      `sockets`, `records`
//! ```
//! The kernel handles TCP in pieces of 64 KiB, where QUIC costs something for each packet. A lane
//! is never required, and the stream outlives it: see `flow`, `spec/27-lanes.md` and decision 022.
//! This file decides when to open one.

mod control;
mod flow;
pub(crate) mod fuzzing;
pub(crate) mod limits;
mod records;
mod sockets;
mod switch;
pub(super) mod table;
#[cfg(test)]
mod tests;
mod wire;

use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{self, BoxFuture};
use homing_base::cbor;
use homing_base::limits::DIRECT_ADDRESSES_MAX;
use iroh::endpoint::{
    Connection, ConnectionError, Path, RecvStream, SendStream, StoppedError, VarInt,
};

use super::congestion::shortest_round_trip;
use super::doors::remote_of;
use super::path::{self, Via};
use super::shared::Shared;
use super::stream::{read_frame, write_frame};
use crate::primitives::{clock, task};
use control::Control;
use flow::Flow;
use limits::{LANES_MAX, PACKETS_PER_LOSS_MIN, PAUSE_FIRST, PAUSE_MAX, RTT_MAX, STALL};
use records::{Cipher, Token};
use sockets::{Listeners, Meeting};
use switch::LaneSource;
pub(crate) use switch::{Received, Switch};
use table::Setback;
pub(crate) use wire::Offer;

/// Resolves when QUIC has ended a stream's sending half.
type Stopped = future::Shared<BoxFuture<'static, Result<Option<VarInt>, StoppedError>>>;
type Halves = (SendStream, RecvStream);

/// Lets the streams of one transport use lanes.
#[derive(Debug)]
pub(crate) struct LaneAccess(pub(super) Weak<Shared>);

/// A stream that may use lanes.
struct Candidate {
    shared: Weak<Shared>,
    connection: Connection,
    id: u64,
    is_hosted: bool,
    stopped: Stopped,
}

impl LaneAccess {
    /// Allows lanes for a stream, all of whose bytes must pass through `switch`.
    pub(crate) fn allow(
        &self,
        switch: &Arc<Switch>,
        connection: &Connection,
        send: &SendStream,
        is_hosted: bool,
    ) {
        switch.source.get_or_init(|| {
            let (id, stopped) = (send.id().into(), send.stopped().boxed().shared());
            if let Some(shared) = self.0.upgrade().filter(|_| is_hosted) {
                let key = (connection.stable_id(), id);
                shared.lanes.hosted.lock().insert(key, Arc::downgrade(switch));
            }
            let (shared, connection) = (self.0.clone(), connection.clone());
            Box::new(Candidate { shared, connection, id, is_hosted, stopped })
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
    fn ask(&self, switch: &Arc<Switch>) -> bool {
        let Some(shared) = self.shared.upgrade().filter(|_| !self.is_hosted) else { return false };
        let Setback { is_reversed, until, .. } = shared.lanes.setback(remote_of(&self.connection));
        if until > clock::since_boot() || shared.lanes.count() == LANES_MAX || !self.suits(&shared)
        {
            return false;
        }
        let switch = switch.clone();
        task::spawn(async move {
            let is_refused = offer(&shared, &switch, is_reversed).await.is_none();
            let mut state = switch.state.lock();
            state.is_asking = false;
            state.refusals += u32::from(is_refused);
        });
        true
    }
}

impl Candidate {
    fn of(switch: &Switch) -> Option<&Self> {
        <dyn Any>::downcast_ref(switch.source.get()?.as_ref())
    }

    /// Returns whether TCP is likely to do better than the stream's path.
    fn suits(&self, shared: &Shared) -> bool {
        let paths = self.connection.paths();
        let used = paths.iter().find(Path::is_selected).or_else(|| paths.iter().next());
        match (path::view(&self.connection, shared).map(|view| view.via), used) {
            // A relay is reached over TCP too, by a longer way.
            (Some(Via::Relay(_)), _) => true,
            (Some(Via::Direct(_)), Some(used)) => {
                // Queues and busy processors lengthen the smoothed round trip, and an outage loses
                // many packets in one event.
                let (controller, stats) =
                    (self.connection.congestion_state(used.id()), used.stats());
                controller.and_then(shortest_round_trip).unwrap_or(stats.rtt) <= RTT_MAX
                    && stats.congestion_events * PACKETS_PER_LOSS_MIN <= stats.sent_packets
            }
            _ => false,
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
            offered.retain(|address| !is_local(address.ip().to_canonical()));
        }
        let doors = shared.doors.pair().map(|pair| pair.main.bound_sockets()).unwrap_or_default();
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
        let (lanes, endpoint) = (&shared.lanes, remote_of(&self.connection));
        let (listens, is_connected) =
            (matches!(meeting, Meeting::Accept(..)), AtomicBool::new(false));
        let connecting = async {
            let socket = meeting.connect(ours, theirs).await?;
            is_connected.store(true, Ordering::Relaxed);
            lanes.opened.fetch_add(1, Ordering::Relaxed);
            Some(socket)
        };
        let rtt = path::view(&self.connection, shared).map(|view| view.rtt).unwrap_or_default();
        let has_failed = tokio::select! {
            biased;
            has_failed = control.run(halves, connecting, self.stopped.clone(), STALL + 2 * rtt) => has_failed,
            // When trust ends, not even the last records of a closed stream may pass.
            ConnectionError::LocallyClosed = self.connection.closed() => false,
        };
        let (is_connected, now) = (is_connected.into_inner(), clock::since_boot());
        tracing::debug!(is_connected, has_failed, "a TCP lane has ended");
        lanes.failed.fetch_add(has_failed.into(), Ordering::Relaxed);
        // A host pauses only its dialling, so that a peer cannot use it to scan ports.
        if self.is_hosted && (listens || is_connected) {
            return;
        }
        let mut setbacks = lanes.setbacks.lock();
        setbacks.retain(|endpoint, _| shared.admission.holds(*endpoint));
        let setback = setbacks.entry(endpoint).or_default();
        if has_failed && setback.until <= now {
            let pause = (4 * setback.pause).clamp(PAUSE_FIRST, PAUSE_MAX);
            let is_reversed = if is_connected { listens } else { !listens };
            *setback = Setback { is_reversed, pause, until: now.after(pause) };
        } else if is_connected && !has_failed {
            setback.pause = Duration::ZERO;
        }
    }
}

/// Returns whether an address would lead to this host's own services, or to those of its cloud.
fn is_local(ip: IpAddr) -> bool {
    // Alibaba Cloud and AWS have metadata services outside the link-local ranges.
    let is_cloud = match ip {
        IpAddr::V4(v4) => v4.is_link_local() || v4.octets() == [100, 100, 100, 200],
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.segments()[..2] == [0xfd00, 0xec2],
    };
    is_cloud || ip.is_loopback() || ip.is_unspecified()
}

/// Offers a lane for an outgoing stream and runs it. Returns `None` if the host refuses.
async fn offer(shared: &Shared, switch: &Arc<Switch>, is_reversed: bool) -> Option<()> {
    let (stream, _place) = (Candidate::of(switch)?, shared.lanes.room.try_acquire().ok()?);
    let (mut send, mut recv) = stream.connection.open_bi().now_or_never()?.ok()?;
    let [ours, theirs] = Cipher::pair(&stream.connection, send.id().into())?;
    let tokens = [ours.token(), theirs.token()];
    let (meeting, addresses) = is_reversed.then(|| listen(shared, tokens[1])).flatten().unzip();
    let offer = Offer { stream: stream.id, addresses: addresses.unwrap_or_default() };
    write_frame(&mut send, &cbor::encode(&offer)).await.ok()?;
    // A host that has agreed expects frames, so this must not give up before the connection does.
    let answer = Offer::decode(&read_frame(&mut recv).await.ok()?)?;
    let control = Control::attach(switch, Flow::new(ours, theirs))?;
    let meeting = meeting.unwrap_or_else(|| stream.dial(shared, answer.addresses));
    stream.run(shared, control, (send, recv), meeting, tokens).await;
    Some(())
}

/// Runs the lane that a peer offers for one of its streams. Dropping the halves refuses it.
pub(super) async fn answer(
    shared: &Shared,
    connection: &Connection,
    offer: Offer,
    (mut send, recv): Halves,
) -> Option<()> {
    let switch =
        shared.lanes.hosted.lock().get(&(connection.stable_id(), offer.stream))?.upgrade()?;
    let (stream, _place) = (Candidate::of(&switch)?, shared.lanes.room.try_acquire().ok()?);
    let _share = shared.lanes.shares.take(shared.admission.peer_of(remote_of(connection))?)?;
    let [theirs, ours] = Cipher::pair(connection, send.id().into())?;
    let tokens = [ours.token(), theirs.token()];
    let (meeting, addresses) = if offer.addresses.is_empty() {
        listen(shared, tokens[1])?
    } else if shared.lanes.setback(remote_of(connection)).until > clock::since_boot() {
        return None;
    } else {
        (stream.dial(shared, offer.addresses), Vec::new())
    };
    let control = Control::attach(&switch, Flow::new(ours, theirs))?;
    write_frame(&mut send, &cbor::encode(&Offer { stream: stream.id, addresses })).await.ok()?;
    stream.run(shared, control, (send, recv), meeting, tokens).await;
    Some(())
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
