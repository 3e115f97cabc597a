//! Passes one door's packets between iroh and the uplinks.

use std::sync::{Arc, OnceLock};

use homing_core::io::Door;
use homing_core::limits::LAG_MIN;
use homing_os::clock;
use homing_types::{Mono, RelayRef};
use iroh::EndpointId;
use iroh_relay::protos::relay::{ClientToRelayMsg, Datagrams, RelayToClientMsg};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::routes::{Arrival, Routes, Way};
use super::uplink::{Uplink, may_join};
use crate::detour::wire::{Frame, Signal};
use crate::door_key::DoorKey;
use crate::limits::{
    INBOUND_QUEUE_MAX, INBOUND_QUEUE_OWN, ROUTE_PATIENCE, UPLINK_QUEUE_MAX, UPLINK_QUEUE_OWN,
    UPLINKS_MAX,
};

/// Returns whether it has taken a packet, which iroh then does not get.
pub(crate) type PacketTaker = Box<dyn Fn(EndpointId, &[u8]) -> bool + Send + Sync>;

/// An uplink that needs its task.
pub(super) struct NewUplink {
    pub(super) door: Door,
    pub(super) uplink: Arc<Uplink>,
    pub(super) queue: mpsc::Receiver<ClientToRelayMsg>,
}

/// One door's uplinks and routes.
pub(super) struct Switch {
    pub(super) key: DoorKey,
    /// The frames for iroh.
    pub(super) inbound: mpsc::Sender<RelayToClientMsg>,
    /// Their other end, which iroh's current connection holds.
    pub(super) to_iroh: tokio::sync::Mutex<mpsc::Receiver<RelayToClientMsg>>,
    /// Counts iroh's connections.
    pub(super) attached: watch::Sender<u64>,
    pub(super) taker: OnceLock<PacketTaker>,
    /// The relay that this node serves.
    own: Option<RelayRef>,
    uplinks: Mutex<Vec<Arc<Uplink>>>,
    routes: Mutex<Routes>,
    created: mpsc::UnboundedSender<NewUplink>,
}

impl Switch {
    pub(super) fn new(
        key: DoorKey,
        own: Option<RelayRef>,
        created: mpsc::UnboundedSender<NewUplink>,
    ) -> Self {
        let packets = if own.is_some() { INBOUND_QUEUE_OWN } else { INBOUND_QUEUE_MAX };
        let (inbound, to_iroh) = mpsc::channel(packets);
        Self {
            key,
            inbound,
            to_iroh: to_iroh.into(),
            attached: watch::Sender::default(),
            taker: OnceLock::new(),
            own,
            uplinks: Mutex::default(),
            routes: Mutex::default(),
            created,
        }
    }

    /// Keeps uplinks to these relays. Others end when they carry no more packets.
    pub(super) fn keep(&self, relays: &[RelayRef]) {
        let mut uplinks = self.uplinks.lock();
        for relay in relays {
            if !uplinks.iter().any(|uplink| uplink.relay == *relay) {
                self.create(&mut uplinks, relay);
            }
        }
        for uplink in uplinks.iter() {
            uplink.set_kept(relays.contains(&uplink.relay));
        }
    }

    pub(super) fn uplink(&self, relay: &RelayRef) -> Option<Arc<Uplink>> {
        self.uplinks.lock().iter().find(|uplink| uplink.relay == *relay).cloned()
    }

    /// Returns whether a ping to the relay that this node serves is stuck in a queue. The members'
    /// answers then wait as long.
    pub(super) fn is_own_relay_behind(&self, now: Mono) -> bool {
        let is_late = |it: &Arc<Uplink>| self.is_own(&it.relay) && it.judge().wait(now) >= LAG_MIN;
        self.uplinks.lock().iter().any(is_late)
    }

    /// Returns the working uplinks that could take over from one. A peer's own relay has none.
    pub(super) fn rivals(&self, uplink: &Uplink) -> Vec<Arc<Uplink>> {
        let mut all = self.uplinks.lock().clone();
        all.retain(|it| uplink.is_kept() && it.is_kept() && it.is_up() && it.relay != uplink.relay);
        all
    }

    pub(super) fn divert(&self, from: &Arc<Uplink>, to: &Arc<Uplink>) {
        self.routes.lock().divert(from, to);
    }

    /// Has every relay pinged once a caller's first packets should have arrived.
    pub(super) fn expect_caller(&self) {
        let by = clock::since_boot().after(ROUTE_PATIENCE);
        for uplink in self.uplinks.lock().iter() {
            uplink.check(by);
        }
    }

    /// Removes an uplink and returns `true`, unless its relay is in use.
    pub(super) fn release(&self, uplink: &Arc<Uplink>) -> bool {
        let mut uplinks = self.uplinks.lock();
        uplinks.retain(|other| other.is_kept() || !Arc::ptr_eq(other, uplink));
        !uplink.is_kept()
    }

    pub(super) fn expect(&self, endpoint: EndpointId, relays: Vec<RelayRef>) {
        self.routes.lock().expect(clock::since_boot(), endpoint, relays);
    }

    pub(super) fn carrying(&self, endpoint: EndpointId) -> Option<RelayRef> {
        self.routes.lock().relay(endpoint)
    }

    /// Sends packets from iroh towards an endpoint.
    pub(super) fn send(&self, to: EndpointId, datagrams: Datagrams) {
        let now = clock::since_boot();

        // Only main doors answer questions.
        if self.key.door == Door::Main
            && self.routes.lock().needs_survey(now, to, datagrams.contents.len())
        {
            self.survey(now, to);
        }

        let packet = ClientToRelayMsg::Datagrams { dst_endpoint_id: to, datagrams };
        let way = self.routes.lock().way(now, to);
        let uplinks = match way {
            Way::One(uplink) => return uplink.send(now, packet),
            Way::Listed(listed) => self.uplinks_to(&listed),
            Way::Everywhere(listed, last) => {
                let mut all = self.uplinks_to(&listed);
                let ours = self.uplinks.lock().clone().into_iter().filter(|u| u.is_kept());
                for uplink in ours.chain(last) {
                    if !all.iter().any(|other| Arc::ptr_eq(other, &uplink)) {
                        all.push(uplink);
                    }
                }
                all.retain(|uplink| !self.routes.lock().avoids(now, to, uplink));
                all.iter().for_each(|uplink| uplink.check_if_silent(now));
                all
            }
        };

        for uplink in uplinks {
            uplink.send(now, packet.clone());
        }
    }

    /// Asks an endpoint through its relay and through much nearer ones, if there are any.
    fn survey(&self, now: Mono, to: EndpointId) {
        let uplinks = self.uplinks.lock().clone();
        let questions = self.routes.lock().survey(now, to, uplinks);
        for (number, uplink) in questions {
            let contents = Frame::Signal(Signal::Ask(number)).encode().into();
            let datagrams = Datagrams { ecn: None, segment_size: None, contents };
            uplink.send(now, ClientToRelayMsg::Datagrams { dst_endpoint_id: to, datagrams });
        }
    }

    /// Notes the way that packets came from a relay, and passes on those that are for iroh.
    pub(super) fn receive(
        &self,
        uplink: &Arc<Uplink>,
        from: EndpointId,
        datagrams: Datagrams,
    ) -> Arrival {
        let packet = &datagrams.contents;
        let arrival = self.routes.lock().on_packet(clock::since_boot(), from, uplink, packet);
        if !matches!(arrival, Arrival::Copy | Arrival::Unwanted)
            && !self.taker.get().is_some_and(|take| take(from, packet))
        {
            self.deliver(from, datagrams);
        }
        arrival
    }

    /// Passes packets to iroh, or drops them if iroh is behind.
    pub(super) fn deliver(&self, from: EndpointId, datagrams: Datagrams) {
        if may_join(&self.inbound, INBOUND_QUEUE_MAX, datagrams.contents.len()) {
            let frame = RelayToClientMsg::Datagrams { remote_endpoint_id: from, datagrams };
            self.inbound.try_send(frame).ok();
        }
    }

    /// Notes that an endpoint has left a relay, and returns whether its packets went that way.
    pub(super) fn on_gone(&self, uplink: &Arc<Uplink>, endpoint: EndpointId) -> bool {
        // iroh remembers every sender until it is told this.
        self.inbound.try_send(RelayToClientMsg::EndpointGone(endpoint)).ok();
        uplink.departures.note(clock::since_boot(), endpoint);
        self.routes.lock().on_gone(endpoint, uplink)
    }

    pub(super) fn heard_on(&self, uplink: &Arc<Uplink>, endpoint: EndpointId) -> Option<Mono> {
        self.routes.lock().heard_on(uplink, endpoint)
    }

    pub(super) fn departure_of(&self, endpoint: EndpointId) -> Option<Mono> {
        self.uplinks.lock().iter().filter_map(|uplink| uplink.departures.of(endpoint)).max()
    }

    /// Returns the endpoints whose packets go through an uplink.
    pub(super) fn through(&self, uplink: &Arc<Uplink>) -> Vec<EndpointId> {
        self.routes.lock().through(uplink)
    }

    /// Returns the uplinks to another node's relays, and creates those that are missing.
    fn uplinks_to(&self, relays: &[RelayRef]) -> Vec<Arc<Uplink>> {
        let mut uplinks = self.uplinks.lock();
        let find_or_create = |relay: &RelayRef| {
            // A relay in use is trusted as we know it, whatever pin the other node lists.
            let is_ours = |u: &&Arc<Uplink>| u.is_kept() && u.relay.is_same_relay(relay);
            let ours = uplinks.iter().find(is_ours);
            let found = ours.or_else(|| uplinks.iter().find(|u| u.relay == *relay)).cloned();
            found
                .or_else(|| (uplinks.len() < UPLINKS_MAX).then(|| self.create(&mut uplinks, relay)))
        };
        relays.iter().filter_map(find_or_create).collect()
    }

    fn is_own(&self, relay: &RelayRef) -> bool {
        self.own.as_ref().is_some_and(|own| own.is_same_relay(relay))
    }

    fn create(&self, uplinks: &mut Vec<Arc<Uplink>>, relay: &RelayRef) -> Arc<Uplink> {
        let packets = if self.is_own(relay) { UPLINK_QUEUE_OWN } else { UPLINK_QUEUE_MAX };
        let (uplink, queue) = Uplink::new(relay.clone(), clock::since_boot(), packets);
        let uplink = Arc::new(uplink);
        uplinks.push(uplink.clone());
        self.created.send(NewUplink { door: self.key.door, uplink: uplink.clone(), queue }).ok();
        uplink
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    /// Returns the switch of a relay's node, and its uplinks to its own relay and to another.
    fn at_relay() -> (Switch, [NewUplink; 2]) {
        let relays = ["https://127.0.0.1/", "https://127.0.0.2/"].map(|it| it.parse().unwrap());
        let secret = SecretKey::generate();
        let key = DoorKey { door: Door::Main, nobody: secret.public(), secret, pass: None };
        let (created, mut uplinks) = mpsc::unbounded_channel();
        let switch = Switch::new(key, relays.first().cloned(), created);
        switch.keep(&relays);
        (switch, relays.map(|_| uplinks.try_recv().unwrap()))
    }

    #[test]
    fn a_relays_node_can_write_to_a_thousand_members_at_once() {
        let (_switch, uplinks) = at_relay();
        let queued = uplinks.map(|NewUplink { uplink, queue, .. }| {
            (0..2_000).for_each(|_| uplink.send(Mono::default(), ClientToRelayMsg::Ping([0; 8])));
            queue.len()
        });
        assert_eq!(queued, [2_000, UPLINK_QUEUE_MAX]);
    }

    #[test]
    fn batches_get_no_more_room_at_a_relays_node_than_elsewhere() {
        let (switch, [own, _]) = at_relay();
        let batch = Datagrams::from(vec![0x40; 60_000]);
        let peer = SecretKey::generate().public();
        for _ in 0..2_000 {
            let datagrams = batch.clone();
            own.uplink.send(
                Mono::default(),
                ClientToRelayMsg::Datagrams { dst_endpoint_id: peer, datagrams },
            );
            switch.receive(&own.uplink, peer, batch.clone());
        }
        assert_eq!(own.queue.len(), UPLINK_QUEUE_MAX);
        assert_eq!(INBOUND_QUEUE_OWN - switch.inbound.capacity(), INBOUND_QUEUE_MAX);
    }

    #[test]
    fn a_node_is_behind_only_while_its_own_relay_is_late_with_an_answer() {
        let (switch, [own, other]) = at_relay();
        let asked = Mono::default();
        let late = asked.after(LAG_MIN);
        for (uplink, is_behind) in [(&other.uplink, false), (&own.uplink, true)] {
            uplink.check(asked);
            uplink.verdict(asked);
            assert!(!switch.is_own_relay_behind(asked.after(LAG_MIN / 2)));
            assert_eq!(switch.is_own_relay_behind(late), is_behind);
        }
        own.uplink.on_frame(late, &RelayToClientMsg::Pong([0; 8]));
        assert!(!switch.is_own_relay_behind(late));
    }
}
