//! Holds the connections to relays, and chooses the relay for each packet.
//!
//! ```text
//!                                           ┌─ uplink ──► relay 1
//! iroh ── one local relay (loopback) ── switch
//!                                           └─ uplink ──► relay 2
//! ```
//! iroh sees a single relay that never fails ([`loopback`]). Each door's [`switch`] passes its packets
//! to an [`uplink`] on which the peer was last heard ([`routes`]), so QUIC does not notice when a relay
//! is lost. [`connector`] connects an uplink as a [`client`], [`connection`] carries its frames, and
//! [`report`] tells the node about it. [`recovery`] has QUIC resend what a lost connection took with it.
//! The reasons are in `docs/decisions/019-own-relay-connections.md`.

pub(crate) mod causes;
pub(crate) mod client;
mod connection;
mod connector;
mod diagnosis;
pub(crate) mod loopback;
mod node;
pub(crate) mod pending;
mod recovery;
pub(crate) mod report;
mod routes;
mod survey;
mod switch;
mod uplink;

pub use client::MESH_VERSION_HEADER;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use homing_core::io::Door;
use homing_os::random::random_seed;
use homing_types::{Mono, RelayRef};
use iroh::EndpointId;
use iroh_relay::protos::relay::Datagrams;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tracing::debug;

use self::connection::Connection;
use self::connector::Attempts;
use self::pending::Pending;
use self::switch::{NewUplink, PacketTaker, Switch};
use self::uplink::{State, Uplink};
use crate::choice::reconnect::Pace;
use crate::choice::uplink::Segments;
use crate::door_key::DoorKey;
use crate::fleet_passes::FleetPasses;
use crate::health::{RelayFault, RelayHealth};
use crate::relay_book::RelayBook;
use crate::relay_server::RelayServer;
use crate::tasks::Tasks;
use crate::types::Change;

const OVERDUE: &str = "no answer, although its port is open; it may be overloaded or frozen, or a \
    captive portal may be in the way";

/// The relays of one node.
pub(crate) struct Relays {
    book: Arc<RelayBook>,
    /// The main door's switch, then the front door's if there are two doors.
    switches: Vec<Arc<Switch>>,
    fleets: Mutex<Vec<Vec<RelayRef>>>,
    /// The members that share this node's relay.
    crowd: AtomicU32,
    pub(crate) passes: FleetPasses,
    /// Fires when the relays in use or their states change.
    pub(crate) changed: watch::Sender<()>,
    /// Fires when a relay in use is lost, so that those that are down are tried again at once.
    lost: watch::Sender<()>,
    /// Fires when a call begins while no relay is connected.
    pub(crate) called: watch::Sender<()>,
    /// The endpoints whose links may have broken.
    doubted: Pending<EndpointId>,
    /// The endpoints whose packets may have been lost with their route.
    rerouted: Pending<EndpointId>,
    new_uplinks: Mutex<Option<mpsc::UnboundedReceiver<NewUplink>>>,
}

impl Relays {
    /// Chooses the first relays. Nothing connects before [`Relays::connect`].
    pub(crate) fn new(
        book: Arc<RelayBook>,
        keys: &[DoorKey],
        fleets: Vec<Vec<RelayRef>>,
        passes: FleetPasses,
    ) -> Self {
        let (created, new_uplinks) = mpsc::unbounded_channel();
        let own = book.own.as_ref().map(|own| own.public.clone());
        let switch =
            |key: &DoorKey| Arc::new(Switch::new(key.clone(), own.clone(), created.clone()));
        let relays = Self {
            book,
            switches: keys.iter().map(switch).collect(),
            fleets: Mutex::new(fleets),
            crowd: AtomicU32::new(0),
            passes,
            changed: watch::Sender::default(),
            lost: watch::Sender::default(),
            called: watch::Sender::default(),
            doubted: Pending::default(),
            rerouted: Pending::default(),
            new_uplinks: Mutex::new(Some(new_uplinks)),
        };
        relays.review();
        relays
    }

    /// Connects to the relays in use, and to others as packets need them, until it is dropped.
    pub(crate) async fn connect(self: Arc<Self>, changes: watch::Receiver<Option<Change>>) {
        let Some(mut new_uplinks) = self.new_uplinks.lock().take() else { return };
        let connections = Tasks::default();
        let mut attempts = BTreeMap::<RelayRef, Arc<Attempts>>::new();

        while let Some(NewUplink { door, uplink, queue }) = new_uplinks.recv().await {
            let switch = self.switch(door).clone();
            // Its pin has been replaced since. It would displace its successor's connection.
            if self.book.as_configured(&uplink.relay) != uplink.relay && switch.release(&uplink) {
                continue;
            }

            let server = match RelayServer::new(&self.book, &uplink.relay) {
                Ok(server) => server,
                Err(error) => {
                    self.set_state(&switch, &uplink, State::Down(error));
                    switch.release(&uplink);
                    continue;
                }
            };

            // Both doors share their attempts at one relay, while either has a task for it.
            attempts.retain(|_, shared| Arc::strong_count(shared) > 1);
            let connection = Connection {
                attempts: attempts.entry(uplink.relay.clone()).or_default().clone(),
                relays: self.clone(),
                switch,
                uplink,
                server,
                changes: changes.clone(),
                heard: Notify::new(),
            };
            connections.spawn(connection.run(queue));
        }
    }

    /// Returns when a peer of the main door last left a relay that is still connected.
    pub(crate) fn departure_of(&self, endpoint: EndpointId) -> Option<Mono> {
        self.switch(Door::Main).departure_of(endpoint)
    }

    /// Replaces the relays that come from fleets.
    pub(crate) fn set_fleets(&self, fleets: Vec<Vec<RelayRef>>) {
        *self.fleets.lock() = fleets;
        self.review();
    }

    pub(crate) fn set_crowd(&self, crowd: u32) {
        self.crowd.store(crowd, Ordering::Relaxed);
    }

    /// Draws the pace of the next attempt at a relay.
    fn pace(&self, relay: &RelayRef) -> Pace {
        let [chance, ..] = random_seed();
        let crowd = self.crowd.load(Ordering::Relaxed);
        Pace { crowd, has_other_relay: self.has_other_than(relay), chance }
    }

    /// Replaces the configured relays.
    pub(crate) fn set_configured(&self, relays: Vec<RelayRef>) {
        self.book.set_current(relays);
        self.review();
    }

    /// Chooses the relays to use, after their list or the state of one has changed.
    fn review(&self) {
        let fleets = self.fleets.lock();
        let mut in_use = homing_core::fleets::relays_in_use(&self.book.current(), &fleets, |r| {
            self.error(r).is_some()
        });
        // A record holds few relays, and the public ones must not crowd out the user's own.
        in_use.sort_by_key(|relay| relay.is_among(&self.book.public));
        for switch in &self.switches {
            switch.keep(&in_use);
        }
        self.book.set_in_use(in_use);
        self.changed.send_replace(());
    }

    /// Returns the state of the relays in use, most preferred first. Users learn of a silent one
    /// before it counts as down.
    pub(crate) fn health(&self) -> Vec<RelayHealth> {
        let health = |relay| {
            let is_overdue = self.uplinks_to(&relay).iter().any(|it| it.is_overdue());
            let error = self.error(&relay).or_else(|| is_overdue.then(|| OVERDUE.to_owned()));
            RelayHealth { relay, error }
        };
        self.book.in_use().into_iter().map(health).collect()
    }

    /// Returns what is wrong on the way to each relay in use, even if it is connected.
    pub(crate) fn faults(&self) -> Vec<(RelayRef, RelayFault)> {
        let mut faults = Vec::new();
        for relay in self.book.in_use() {
            let Ok(server) = RelayServer::new(&self.book, &relay) else { continue };
            let is_small = self.uplinks_to(&relay).iter().any(|it| it.segments() != Segments::Full);
            let found = diagnosis::name_faults(&server).chain(is_small.then_some(RelayFault::Mtu));
            faults.extend(found.map(|fault| (relay.clone(), fault)));
        }
        faults
    }

    /// Returns whether there are relays in use, and not even TCP reaches any of them.
    pub(crate) fn are_unreachable(&self) -> bool {
        let relays = self.book.in_use();
        let is_unreachable =
            |relay: &RelayRef| self.uplinks_to(relay).iter().any(|it| it.is_unreachable());
        !relays.is_empty() && relays.iter().all(is_unreachable)
    }

    pub(crate) fn is_own_relay_behind(&self, now: Mono) -> bool {
        self.switch(Door::Main).is_own_relay_behind(now)
    }

    /// Returns the relays in use that are not down.
    pub(crate) fn working(&self) -> Vec<RelayRef> {
        let mut relays = self.book.in_use();
        relays.retain(|relay| self.error(relay).is_none());
        relays
    }

    /// Returns the same, or all relays in use if all are down.
    pub(crate) fn usable(&self) -> Vec<RelayRef> {
        let working = self.working();
        if working.is_empty() { self.book.in_use() } else { working }
    }

    /// Returns the relays in use to which both doors are connected.
    pub(crate) fn connected(&self) -> Vec<RelayRef> {
        let is_connected = |switch: &Arc<Switch>, relay: &RelayRef| {
            switch.uplink(relay).is_some_and(|uplink| uplink.state().is_connected())
        };
        let mut relays = self.book.in_use();
        relays.retain(|relay| self.switches.iter().all(|switch| is_connected(switch, relay)));
        relays
    }

    /// Returns the latest round-trip time to each connected relay.
    pub(crate) fn latencies(&self) -> Vec<(RelayRef, Duration)> {
        let latency = |relay: RelayRef| {
            let rtt = self.switches.iter().filter_map(|s| s.uplink(&relay)?.rtt()).min()?;
            Some((relay, rtt))
        };
        self.connected().into_iter().filter_map(latency).collect()
    }

    /// Notes the relays at which an endpoint that `from` is about to dial can be found.
    pub(crate) fn expect(&self, from: Door, endpoint: EndpointId, relays: &[RelayRef]) {
        // A peer's record must not lead to the public relays unless this node has chosen them.
        let is_public = |relay: &RelayRef| relay.is_among(&self.book.public);
        let is_allowed =
            |relay: &&RelayRef| !is_public(relay) || self.book.in_use().iter().any(is_public);
        let relays =
            relays.iter().filter(is_allowed).map(|it| self.book.as_configured(it)).collect();
        self.switch(from).expect(endpoint, relays);
    }

    /// Checks the main door's uplinks, which would not notice that a caller's packets are stuck.
    pub(crate) fn expect_caller(&self) {
        self.switch(Door::Main).expect_caller();
    }

    /// Returns the relay that carries the packets for an endpoint.
    pub(crate) fn carrying(&self, endpoint: EndpointId) -> Option<RelayRef> {
        self.switches.iter().find_map(|switch| switch.carrying(endpoint))
    }

    /// Offers each packet for the main door to `take`, before iroh gets it.
    pub(crate) fn offer_packets(&self, take: PacketTaker) {
        self.switch(Door::Main).taker.get_or_init(|| take);
    }

    /// Sends a packet from the main door that is not iroh's.
    pub(crate) fn send_packet(&self, to: EndpointId, contents: Bytes) {
        self.switch(Door::Main).send(to, Datagrams { ecn: None, segment_size: None, contents });
    }

    /// Passes a packet to the main door as if a relay had brought it.
    pub(crate) fn deliver_packet(&self, from: EndpointId, packet: &[u8]) {
        self.switch(Door::Main).deliver(from, packet.into());
    }

    fn switch(&self, door: Door) -> &Arc<Switch> {
        self.switches.iter().find(|switch| switch.key.door == door).unwrap_or(&self.switches[0])
    }

    /// Returns each door's uplink to a relay.
    fn uplinks_to(&self, relay: &RelayRef) -> Vec<Arc<Uplink>> {
        self.switches.iter().filter_map(|switch| switch.uplink(relay)).collect()
    }

    fn has_other_than(&self, relay: &RelayRef) -> bool {
        self.connected().iter().any(|other| other != relay)
    }

    /// Changes an uplink's state, and tells whatever depends on it.
    fn set_state(&self, switch: &Switch, uplink: &Arc<Uplink>, state: State) {
        let before = uplink.replace_state(state.clone());
        if before == state {
            return;
        }
        debug!(relay = uplink.relay.authority(), door = ?switch.key.door, ?state, "uplink changed");
        // A late answer from the only relay is not a reason to replace the links through it.
        let is_lost = before.is_connected() && !state.is_connected();
        if is_lost || (state == State::Doubted && self.has_other_than(&uplink.relay)) {
            self.doubt(&switch.through(uplink));
        }
        if uplink.is_kept() {
            if before == State::Up {
                self.lost.send_replace(());
            }
            self.review();
        }
    }

    fn error(&self, relay: &RelayRef) -> Option<String> {
        self.switches.iter().find_map(|switch| switch.uplink(relay)?.state().error())
    }

    fn doubt(&self, endpoints: &[EndpointId]) {
        self.doubted.add(endpoints);
        self.rerouted.add(endpoints);
    }
}
