//! Carries out the core's connection decisions using iroh.
//!
//! ```text
//! core Output ──► Transport::{dial, send, close, admit, expel, sever, ports}
//! core Input  ◄── TransportEvent::Input {LinkUp, Message, Garbage, LinkAlive, LinkDown, DialFailed, Endpoint, Ports}
//! shell       ◄── TransportEvent::{Stream, RelayDown, RelayUp, PathChanged, NetworkChanged}
//! ```
//! `homing/mesh/1` carries control messages and `homing/stream/1` application streams ([`stream`]).
//! Members begin with one connection for both (`sharing`).
//! Untrusted peers reach a relay-only endpoint and trusted ones the endpoint with UDP (`doors`).
//! Relays are verified in [`relay_book`] and connected in `relays`. Identities are handled by the
//! core, and the relay server is in `homing-relay`.

mod accept;
mod activity;
mod addressee;
mod admission;
mod batch_socket;
mod bridges;
mod choice;
mod crowd;
mod detour;
mod diagnosis;
mod dial;
mod discovery;
mod door_key;
mod doors;
mod early;
mod error;
mod facts;
mod fleet_passes;
mod greetings;
pub mod health;
mod https;
pub mod in_use;
mod keep_alive;
pub mod lanes;
mod lifetime;
pub mod limits;
mod link_handle;
mod links;
mod mapping;
mod network_watch;
mod opening;
mod own;
mod own_endpoints;
mod path;
pub mod paths;
mod pauses;
mod pool;
mod ports;
mod problem;
mod proxy;
pub mod queries;
mod quic;
mod received;
pub mod relay_book;
pub mod relay_node;
pub mod relay_pass;
mod relay_server;
mod relays;
pub mod reset;
mod shared;
mod sharing;
pub mod spans;
mod stale_acks;
pub mod stream;
mod streams;
mod tasks;
mod types;
pub mod unauthenticated;
mod whois;
pub mod windows;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use homing_core::io::{DialId, DialTarget, Door, EndpointFacts, LinkId, PortRequest};
use homing_core::message::{ByeReason, Message};
use homing_os::boxed;
use homing_retry::FirstBytes;
use homing_types::{InstanceId, NodeId, RelayRef};
use tokio::sync::{Notify, mpsc, watch};

use admission::Admission;
use door_key::DoorKey;
use doors::Doors;
use fleet_passes::FleetPasses;
use links::Links;
use pool::Streams;
use ports::Ports;
use relay_book::RelayBook;
use relays::Relays;
use relays::loopback::Loopback;
use shared::Shared;
use tasks::Tasks;

pub use activity::signs_of_life;
pub use choice::PathFault;
pub use detour::entry::is_direct;
pub use detour::wire::read_detour_frame;
pub use error::TransportError;
pub use homing_congestion::Congestion;
pub use https::{PADDING_HEADER, WELL_KNOWN_PATH, WellKnown};
pub use links::MessageBytes;
pub use network_watch::own_v4;
pub use path::{PathView, Via};
pub use proxy::Proxy;
pub use relays::MESH_VERSION_HEADER;
pub use relays::causes::SELF_MADE_NAME;
pub use relays::client::read_relay_frame;
pub use stale_acks::blank_stale_acks;
pub use stream::{IncomingStream, OpenedStream, StreamError};
pub use types::OwnRelay;
pub use types::RelayPlan;
pub use types::{ALPN_MESH, ALPN_STREAM, TransportConfig, TransportEvent};

/// One node's connections. Cheap to clone; all clones are the same transport.
#[derive(Clone)]
pub struct Transport {
    shared: Arc<Shared>,
    tasks: Arc<Tasks>,
    /// The tasks that carry relayed packets, which stop last.
    carriers: Arc<Tasks>,
}

impl Transport {
    /// Binds the sockets and starts. The first event is `Input::Endpoint` with the initial state;
    /// it does not wait for any relay.
    ///
    /// # Errors
    /// See [`TransportError`]; nothing is left bound.
    #[boxed]
    pub async fn bind(
        config: TransportConfig,
    ) -> Result<(Self, mpsc::Receiver<TransportEvent>), TransportError> {
        Self::bind_with(config, RelayPlan::default()).await
    }

    /// Works like [`Transport::bind`], with more relays than the settings name.
    #[boxed]
    pub async fn bind_with(
        config: TransportConfig,
        plan: RelayPlan,
    ) -> Result<(Self, mpsc::Receiver<TransportEvent>), TransportError> {
        let RelayPlan { fleet_passes, fleet_relays, own, public } = plan;
        let (events, receiver) = mpsc::channel(limits::EVENTS_MAX);

        // The book says how each relay's certificate is verified.
        let mut book = RelayBook::new(&config.relays)?;
        (book.proxy, book.own) = (config.proxy.clone(), own);
        book.public = public;
        let book = Arc::new(book);

        // A door is an iroh endpoint. A node that hides its addresses gives strangers a second,
        // relay-only door, so the number of keys depends on whether there is any relay.
        let has_relays = config.relays.iter().chain(fleet_relays.iter().flatten()).next().is_some();
        let keys = DoorKey::generate(&config, has_relays);
        let passes = FleetPasses::new(fleet_passes);
        let relays = Arc::new(Relays::new(book.clone(), &keys, fleet_relays, passes));

        // We connect to the real relays ourselves. iroh knows only one, a loopback port that leads
        // to them, so that port is bound before the doors are opened.
        let (loopback, listener) = Loopback::bind().await?;
        let detours = detour::table::Detours::default();
        let doors = Doors::open(&config, &book, &loopback, &keys, detours.selector.clone()).await?;

        // Nothing can fail from here on, so tasks may start. Those that carry relayed packets are
        // kept apart, because they have to outlast the others when the transport closes.
        let (tasks, carriers) = (Arc::new(Tasks::default()), Arc::new(Tasks::default()));
        carriers.spawn(loopback.clone().serve(listener, relays.clone()));

        let shared = Arc::new(Shared::new(shared::State {
            book,
            admission: Admission::default(),
            greetings: (!config.public).then(greetings::Greetings::new),
            crowd: Arc::default(),
            detours,
            lanes: lanes::table::Lanes::default(),
            links: Links::default(),
            streams: Streams::default(),
            silent: lifetime::evidence::SilentPeers::default(),
            own: own_endpoints::OwnEndpoints::default(),
            windows: Arc::default(),
            ports: Ports::default(),
            readers: queries::readers::Readers::default(),
            facts: watch::Sender::new(facts::at_start(&doors, &relays, &config)),
            relays,
            main_used: Notify::new(),
            report: parking_lot::Mutex::default(),
            stream_taker: std::sync::OnceLock::new(),
            events,
            doors,
        }));

        accept::spawn(&shared, &tasks);
        detour::spawn(&shared, &tasks);
        facts::spawn(&shared, &config, &tasks);
        tasks.spawn(pauses::run());

        // The connections to the relays, and the discovery of our external address, both have to
        // hear when the network changes.
        let (notifier, changes) = watch::channel(None);
        tasks.spawn(network_watch::run(shared.clone(), notifier));
        carriers.spawn(shared.relays.clone().connect(changes.clone()));
        relays::report::spawn(&shared, &tasks);
        tasks.spawn(discovery::run(shared.clone(), changes));

        // A public node may have hundreds of links, so it sends their keep-alives in batches.
        if config.public {
            tasks.spawn(keep_alive::run(shared.clone()));
        }

        Ok((Self { shared, tasks, carriers }, receiver))
    }

    /// Returns the front door's key: the instance listed in the agent record.
    #[must_use]
    pub fn instance(&self) -> InstanceId {
        doors::instance_of(self.shared.doors.front_id)
    }

    /// Returns the main door's key; equal to [`Transport::instance`] when there is one door.
    #[must_use]
    pub fn main(&self) -> InstanceId {
        doors::instance_of(self.shared.doors.main_id)
    }

    /// Returns the secret key of [`Transport::instance`], which signs attestation statements.
    pub fn instance_key(&self) -> Option<homing_types::IdentityKey> {
        let seed = self.shared.doors.pair()?.front.secret_key().to_bytes();
        Some(homing_types::IdentityKey::from_seed(seed))
    }

    /// Starts an attempt to connect. Ends in `Input::LinkUp` or `Input::DialFailed` within 10 s.
    pub fn dial(&self, dial: DialId, target: DialTarget) {
        self.tasks.spawn(dial::run(self.shared.clone(), dial, target, ALPN_MESH));
    }

    /// Works like [`Transport::dial`], and lets streams to that main door use the link's connection.
    pub fn dial_for_streams(&self, dial: DialId, target: DialTarget) {
        let is_first = matches!(&target, DialTarget::Endpoint { endpoint, from: Door::Main, .. }
            if self.shared.streams.connections_with(*endpoint).is_empty());
        let alpn = if is_first { types::ALPN_SHARED } else { ALPN_MESH };
        self.tasks.spawn(dial::run(self.shared.clone(), dial, target, alpn));
    }

    /// Reports whether an endpoint answers a new socket at this address, as it would a stranger.
    pub fn dial_back(&self, link: LinkId, address: std::net::SocketAddr, endpoint: InstanceId) {
        self.tasks.spawn(dial::back(self.shared.clone(), link, address, endpoint));
    }

    /// Queues a message, or drops it if the link is closed. Exceeding
    /// [`limits::LINK_QUEUE_MESSAGES_MAX`] closes the link as overloaded.
    pub fn send(&self, link: LinkId, message: &Message) {
        self.shared.links.send(link, message);
        // These lead to the main door, whose idle connection a NAT may have forgotten.
        let invites = matches!(message, Message::Introduction(_) | Message::Candidates(_));
        if invites && !self.shared.doors.single() {
            self.shared.relays.expect_caller();
        }
    }

    /// Closes a link after flushing it for up to a second. If a superseded instance still responds,
    /// its streams may finish.
    pub fn close_link(&self, link: LinkId, reason: ByeReason) {
        let handle = self.shared.links.handle(link);
        self.shared.links.close(link, reason);
        if let (ByeReason::Superseded, Some(old)) = (reason, handle) {
            lifetime::drain_superseded(&self.shared, &self.tasks, old);
        }
    }

    /// Replaces the proofs of membership for relays that admit by fleet.
    pub fn set_fleet_passes(&self, passes: Vec<(homing_types::fleet::FleetId, String)>) {
        self.shared.relays.passes.set(passes);
    }

    /// Replaces each fleet's relays; see [`RelayPlan::fleet_relays`].
    pub fn set_fleet_relays(&self, relays: Vec<Vec<RelayRef>>) {
        self.shared.relays.set_fleets(relays);
    }

    /// Says how many members share this node's relay, so that they do not all return to it at once.
    pub fn set_relay_crowd(&self, crowd: u32) {
        self.shared.relays.set_crowd(crowd);
    }

    /// Replaces the pins of the configured relays.
    pub fn set_configured_relays(&self, relays: Vec<RelayRef>) {
        self.shared.relays.set_configured(relays);
    }

    /// Waits until the certificate of a relay in use fails verification, and returns those relays.
    pub async fn mistrusted_relays(&self) -> Vec<RelayRef> {
        self.shared.book.mistrusted.take().await.into_iter().collect()
    }

    /// Returns the relay that this node serves.
    pub fn own_relay(&self) -> Option<OwnRelay> {
        self.shared.book.own.clone()
    }

    /// Returns whether packets are held up between this node and the relay that it serves.
    pub fn is_own_relay_behind(&self) -> bool {
        self.shared.relays.is_own_relay_behind(homing_os::clock::since_boot())
    }

    /// Returns the TCP lanes, for their counters.
    pub fn lanes(&self) -> &lanes::table::Lanes {
        &self.shared.lanes
    }

    /// Returns what streams need to use TCP lanes.
    pub fn lane_access(&self) -> lanes::LaneAccess {
        lanes::LaneAccess(Arc::downgrade(&self.shared))
    }

    /// Returns what streams need to give receipts.
    pub fn receipts(&self) -> queries::receipts::Receipts {
        queries::receipts::Receipts(Arc::downgrade(&self.shared))
    }

    /// Allows an endpoint to use the main door.
    pub fn admit(&self, endpoint: InstanceId, peer: NodeId) {
        self.shared.admission.admit(endpoint, peer);
        self.shared.relays.expect_caller();
    }

    /// Removes an endpoint from the main door's allow-list. Its streams end at once; a link that
    /// the core has not closed itself ends two seconds later.
    pub fn expel(&self, endpoint: InstanceId) {
        self.shared.admission.expel(endpoint);
        self.shared.ports.end(endpoint);
        self.shared.streams.sever(&[endpoint]);
        let shared = self.shared.clone();
        self.tasks.spawn(async move {
            tokio::time::sleep(limits::EXPEL_GRACE).await;
            if !shared.admission.holds(endpoint) {
                shared.links.cut(endpoint);
            }
        });
    }

    /// Offers each incoming stream to `take`. Only those that it returns become events.
    pub fn offer_streams(&self, take: shared::StreamTaker) {
        self.shared.stream_taker.get_or_init(|| take);
    }

    /// Runs a NAT traversal step and reports the result as `Input::Ports`.
    pub fn ports(&self, order: PortRequest) {
        ports::perform(&self.shared, &self.tasks, order);
    }

    /// Ends every application stream with these endpoints now.
    pub fn sever(&self, endpoints: &[InstanceId]) {
        self.shared.streams.sever(endpoints);
    }

    /// Returns a peer's admitted endpoints, to pass to [`Transport::sever`] when trust ends.
    #[must_use]
    pub fn endpoints_of(&self, peer: NodeId) -> Vec<InstanceId> {
        self.shared.admission.endpoints_of(peer)
    }

    /// Opens an application stream over the pooled connection with the target, connecting if needed.
    ///
    /// # Errors
    /// [`StreamError`]: no connection within 5 s, refused by the peer, or broken on the way.
    #[boxed]
    pub async fn open_stream(
        &self,
        target: &DialTarget,
        header: stream::Header,
    ) -> Result<OpenedStream, StreamError> {
        Ok(self.open_stream_within(target, header, None, Duration::ZERO).await?.0)
    }

    /// Works like [`Transport::open_stream`], but goes on waiting for a busy peer until `patience`
    /// has passed. That is checked every 5 s. The `first` bytes follow the header if they may.
    #[boxed]
    pub async fn open_stream_within(
        &self,
        target: &DialTarget,
        header: stream::Header,
        first: Option<&FirstBytes>,
        patience: Duration,
    ) -> Result<(OpenedStream, stream::Acceptance), StreamError> {
        opening::open(&self.shared, target, &header, first, patience).await
    }

    /// Has the relays tried soon if all are down. Nothing else tells of a sign-in at a portal.
    pub fn on_call(&self) {
        if !self.shared.facts.borrow().online {
            self.shared.relays.called.send_replace(());
        }
    }

    /// Notes the peers whose streams are all silent, and whose links the core probes rarely.
    pub fn set_silent_peers(&self, peers: &[NodeId]) {
        self.shared.silent.set(homing_os::clock::since_boot(), peers);
    }

    /// Sends no more bytes early to a host that owes an acknowledgement, until it promises again.
    pub fn forget_promise(&self, endpoint: InstanceId) {
        *self.shared.streams.lease(endpoint).slot.early.lock() = early::EarlyWindow::default();
    }

    /// Returns whether a connection is retired, or has been silent since a suspend or a long outage.
    /// A request on one of its kept streams could be lost.
    pub fn is_doubted(&self, connection: &iroh::endpoint::Connection) -> bool {
        self.shared.streams.is_doubted(connection)
    }

    /// Waits until no peer may send a stream's first bytes without asking. A stop before that can
    /// leave it in doubt whether they have arrived.
    #[boxed]
    pub async fn keep_promises(&self) {
        self.shared.streams.promises.expired().await;
    }

    /// Bytes of control messages since the start, by kind.
    #[must_use]
    pub fn message_bytes(&self) -> MessageBytes {
        self.shared.links.bytes()
    }

    /// Returns a link's current paths.
    #[must_use]
    pub fn path(&self, link: LinkId) -> Option<PathView> {
        let connection = self.shared.links.connection(link)?;
        path::view(&connection, &self.shared)
    }

    /// Returns why a link has left its direct path, while it has none.
    pub fn path_fault(&self, link: LinkId) -> Option<PathFault> {
        self.shared.detours.fault(self.shared.links.connection(link)?.remote_id())
    }

    /// Returns this node's reachability.
    #[must_use]
    pub fn facts(&self) -> EndpointFacts {
        self.shared.facts.borrow().clone()
    }

    /// Returns the state of the relays in use, most preferred first.
    #[must_use]
    pub fn relays(&self) -> Vec<health::RelayHealth> {
        self.shared.relays.health()
    }

    /// Counts the packets that iroh has dropped, because its queue towards the relays was full.
    #[must_use]
    pub fn relay_queue_drops(&self) -> u64 {
        let Some(pair) = self.shared.doors.pair() else { return 0 };
        let drops = |door: &iroh::Endpoint| door.metrics().socket.send_relay_queue_full.get();
        if self.shared.doors.single() {
            return drops(&pair.main);
        }
        drops(&pair.main) + drops(&pair.front)
    }

    /// Returns the round-trip time to each relay that has been measured.
    #[must_use]
    pub fn relay_latencies(&self) -> Vec<(RelayRef, Duration)> {
        self.shared.relays.latencies()
    }

    /// Returns the main UDP port, preferring the IPv4 socket's.
    pub fn udp_port(&self) -> Option<u16> {
        let bound = self.bound();
        bound.iter().find(|a| a.is_ipv4()).or(bound.first()).map(SocketAddr::port)
    }

    /// Returns the bound UDP addresses; none after [`Transport::close`].
    #[must_use]
    pub fn bound(&self) -> Vec<SocketAddr> {
        self.shared.doors.pair().map_or_default(|pair| pair.main.bound_sockets())
    }

    /// Returns the external IPv4 and IPv6 addresses last observed by the relays.
    #[must_use]
    pub fn seen_from_outside(&self) -> (Option<SocketAddr>, Option<SocketAddr>) {
        let Some(report) = self.shared.report.lock().clone() else { return (None, None) };
        (report.global_v4.map(SocketAddr::V4), report.global_v6.map(SocketAddr::V6))
    }

    /// Closes every link and both doors, and waits until peers are notified and the UDP ports are
    /// free (2.5 s at most). Must be called before the last clone is dropped.
    #[boxed]
    pub async fn close(&self) {
        self.shared.links.close_all(ByeReason::Stopping).await;
        self.tasks.stop().await;
        self.shared.links.forget_all();
        self.shared.streams.forget_all();
        tokio::join!(self.shared.doors.close(), self.shared.own.close());
        self.shared.detours.tasks.stop().await;
        self.carriers.stop().await;
    }
}
