//! Samples the connections with one peer, and carries out its choice of path.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::{BoxStream, SelectAll};
use homing_congestion::{Meter, Traffic};
use homing_core::io::Input;
use homing_os::clock;
use homing_types::Mono;
use iroh::endpoint::{Connection, Path, WeakConnectionHandle};
use iroh::{EndpointId, TransportAddr};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::entry::{self, Entry};
use super::left_paths::LeftPaths;
use super::migrations::Migrations;
use super::readings::{meter_of, peers_path, query_carriers, route_of};
use super::selector::Rank;
use super::send;
use super::table::Peer;
use super::wire::{Frame, Signal};
use crate::activity;
use crate::choice::PathFault;
use crate::choice::agreement::Agreement;
use crate::choice::direct::{Action, Route};
use crate::choice::headroom::PADDING_BYTES;
use crate::doors::instance_of;
use crate::lifetime;
use crate::pool::alive;
use crate::ports;
use crate::queries::alert;
use crate::shared::Shared;
use crate::tasks::Tasks;

/// How long an entry outlasts its last path. QUIC would repeat the packets that are still on their way
/// through the relay only after three timeouts.
const ENTRY_LINGER: Duration = Duration::from_secs(2);
/// A question fills a TCP segment, because a small one would pass an MTU black hole that stops the
/// detour. The vain move would then keep QUIC from finding a smaller packet size for seconds.
const QUESTION_BYTES: usize = 1_500;
/// How long a pair stays on the detour in order to give up a path that has migrated.
const STAY_AFTER_MIGRATION: Duration = Duration::from_secs(2);

/// Fires when the meter of a path in use rings.
#[derive(Default)]
struct Bell(Notify);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

struct Watcher {
    shared: Arc<Shared>,
    endpoint: EndpointId,
    peer: Arc<Peer>,
    bell: Arc<Bell>,
    route: Route,
    agreement: Agreement,
    migrations: Migrations,
    ranks: Vec<(SocketAddr, Rank)>,
    /// The meters of the paths from which data is kept back.
    being_left: Vec<Meter>,
    left_paths: LeftPaths,
    /// The task behind the entry.
    forwarder: Option<Tasks>,
    /// When the entry closes, once it is unused.
    entry_until: Option<Mono>,
}

/// Runs until the peer's last connection has closed.
pub(super) async fn run(shared: Arc<Shared>, endpoint: EndpointId, peer: Arc<Peer>) {
    let mut watcher = Watcher {
        agreement: Agreement::new(shared.doors.main_id < endpoint),
        shared,
        endpoint,
        peer: peer.clone(),
        bell: Arc::default(),
        route: Route::Relay,
        migrations: Migrations::default(),
        ranks: Vec::new(),
        being_left: Vec::new(),
        left_paths: LeftPaths::default(),
        forwarder: None,
        entry_until: None,
    };

    // Weak, because a connection closes when its users have dropped it.
    let mut connections: Vec<WeakConnectionHandle> = Vec::new();
    let mut path_changes: SelectAll<BoxStream<'static, ()>> = SelectAll::new();

    loop {
        for connection in std::mem::take(&mut *peer.added.lock()) {
            connections.push(connection.weak_handle());
            path_changes.push(connection.path_events().map(drop).boxed());
        }

        connections.retain(|weak| weak.upgrade().is_some_and(|connection| alive(&connection)));
        if connections.is_empty() || path_changes.is_empty() {
            watcher.set_ranks(Vec::new());
            watcher.share_meters(Route::Relay, &[]);
            if watcher.shared.detours.forget(endpoint) {
                return;
            }
            continue;
        }

        // A move that has begun is seen through.
        let is_moving = peer.choice.lock().prefers_detour() || !watcher.being_left.is_empty();
        if let Some(rest) = watcher.shared.crowd.behind_for()
            && !is_moving
        {
            timeout(rest, peer.changed.notified()).await.ok();
            continue;
        }

        watcher.review(&connections);

        // While the route is sampled regularly, the timer is enough and the bell is ignored.
        let dues = [peer.choice.lock().due(), watcher.entry_until, watcher.agreement.due()];
        let due = dues.into_iter().flatten().min();
        let is_watching = peer.choice.lock().is_watching();
        let timer = OptionFuture::from(due.map(|due| sleep(due.since(clock::since_boot()))));
        tokio::select! {
            () = peer.changed.notified() => {}
            _ = path_changes.next() => {}
            () = watcher.bell.0.notified(), if !is_watching => {}
            Some(()) = timer => {}
        }
    }
}

impl Watcher {
    fn review(&mut self, connections: &[WeakConnectionHandle]) {
        let open: Vec<_> = connections.iter().filter_map(WeakConnectionHandle::upgrade).collect();
        for connection in &open {
            lifetime::retire_if_pathless(&self.shared, connection);
        }

        let route = open.iter().find_map(route_of).unwrap_or(self.route);
        let now = clock::since_boot();
        let own = if let Route::Direct(address) = route { Some(address) } else { None };
        let migrated = self.migrations.review(&open, &Waker::from(self.bell.clone()));
        let former: Vec<_> = self.migrations.former().collect();
        let is_following = self.agreement.sample(now, own, peers_path(&open, &former));
        if self.shared.has_working_relay()
            && migrated.iter().any(|connection| self.could_fall_back_on_relay(connection))
        {
            self.begin_short_stay(now);
        }

        // Until there has been a direct path, there is nothing to choose.
        if route == Route::Relay && !self.peer.choice.lock().has_alternative() {
            return;
        }

        let meters: Vec<_> = open.iter().filter_map(meter_of).collect();
        let (traffic, rtt) = self.read_meters(&meters);
        let actions = self.peer.choice.lock().sample(now, route, traffic, rtt);

        self.share_meters(route, &meters);
        self.note_route(route);
        self.arrange_paths(now, &open);
        self.save_data(&open);
        self.free_stranded_data(now, &open);
        self.report_to_core(now, &migrated, &actions);

        // A stranger's link carries no stream, and is simply dialled again.
        if self.shared.admission.holds(instance_of(self.endpoint)) {
            for action in actions {
                self.perform(now, action, &open);
            }
            if is_following {
                debug!(endpoint = %self.endpoint.fmt_short(), ?route, "following the peer to its path");
                self.follow_peer();
            }
        }
    }

    /// Makes iroh choose again among the open paths, which it does only when it has got a new one.
    ///
    /// A punch finds one if the peer's addresses have come through the relay. Without a relay, they
    /// cannot reach a connection whose only path is dead. The peer is then asked for a new link.
    fn follow_peer(&self) {
        self.shared.detours.punches.moves.notify_one();
        if self.shared.has_working_relay() {
            return;
        }

        for link in self.shared.links.ids_with(instance_of(self.endpoint)) {
            if self.shared.links.handle(link).is_some_and(|it| it.connection.side().is_server()) {
                self.shared.emit_soon(Input::LinkMoved { link });
            }
        }
    }

    /// Returns whether a connection has streams that QUIC would send through the relay, once iroh has
    /// selected another direct path than theirs.
    fn could_fall_back_on_relay(&self, connection: &Connection) -> bool {
        let pooled = self.shared.streams.connections_with(instance_of(self.endpoint));
        pooled.iter().any(|it| it.stable_id() == connection.stable_id())
            && connection.paths().iter().any(|path| path.is_relay())
    }

    /// Moves both ends off their direct path for a moment. The peer then reopens the path on each of
    /// its connections, so iroh learns the new address.
    fn begin_short_stay(&self, now: Mono) {
        let (fault, length) = (PathFault::Silent, STAY_AFTER_MIGRATION);
        self.peer.choice.lock().on_told(now, fault, length);
        send(&self.shared, self.endpoint, Frame::Signal(Signal::Stay(fault, length)));
    }

    /// Tells the core of the links that have migrated, or whose only path has fallen silent.
    fn report_to_core(&self, now: Mono, migrated: &[Connection], actions: &[Action]) {
        // The core hardly probes an idle link, and no relay could tell it that the peer is lost. A
        // hub's silence means nothing, because all its paths seem silent when it falls behind.
        let is_lost = actions.contains(&Action::Search)
            && matches!(self.route, Route::Direct(_))
            && !self.shared.has_working_relay()
            && !self.peer.choice.lock().has_crowd(now);

        for link in self.shared.links.ids_with(instance_of(self.endpoint)) {
            let Some(handle) = self.shared.links.handle(link) else { continue };
            if migrated.iter().any(|connection| handle.is_on(connection)) {
                self.shared.emit_soon(Input::LinkMoved { link });
            } else if is_lost {
                self.shared.emit_soon(Input::LinkInDoubt { link });
            }
        }
    }

    /// Returns the sum of the traffic on the route in use, and its round trip.
    fn read_meters(&self, meters: &[(Meter, Duration)]) -> (Traffic, Duration) {
        let bell = Waker::from(self.bell.clone());
        let mut sum = Traffic::default();
        let mut rtt = Duration::ZERO;
        for (meter, round_trip) in meters {
            let traffic = meter.read(clock::instant(), &bell);
            sum.delivered += traffic.delivered;
            sum.lost += traffic.lost;
            sum.loses_full_packets |= traffic.loses_full_packets;
            sum.stuck = sum.stuck.max(traffic.stuck);
            sum.busy = sum.busy.max(traffic.busy);
            sum.unanswered = sum.unanswered.max(traffic.unanswered);
            rtt = rtt.max(*round_trip);
        }
        (sum, rtt)
    }

    /// Gives the selector the meters of a direct route, in place of those of the route so far.
    fn share_meters(&self, route: Route, meters: &[(Meter, Duration)]) {
        let selector = &self.shared.detours.selector;
        if let Route::Direct(left) = self.route
            && route != self.route
        {
            selector.forget_meters(left);
        }
        if let Route::Direct(address) = route {
            selector.set_meters(address, meters.iter().map(|(meter, _)| meter.clone()).collect());
        }
    }

    fn note_route(&mut self, route: Route) {
        let before = std::mem::replace(&mut self.route, route);
        let peer = || Some(self.shared.admission.peer_of(instance_of(self.endpoint))?.fmt_short());
        match (before, route) {
            (Route::Direct(path), Route::Detour) => {
                let fault = self.peer.choice.lock().fault().map(tracing::field::debug);
                info!(peer = peer(), %path, fault, "left a failing direct path for the relay");
                self.peer.left_direct_path.notify_waiters();
            }
            (Route::Detour, Route::Direct(path)) => {
                info!(peer = peer(), %path, "back on a direct path")
            }
            _ => {}
        }
    }

    /// Keeps the entry while it is wanted or used, and ranks the paths as the choice does.
    fn arrange_paths(&mut self, now: Mono, open: &[Connection]) {
        let address = entry::address(self.endpoint);
        let is_preferred = self.peer.choice.lock().prefers_detour();
        let leads_there = |path: Path<'_>| *path.remote_addr() == TransportAddr::Ip(address);
        let is_needed = is_preferred || open.iter().any(|it| it.paths().iter().any(leads_there));
        let until = self.entry_until.unwrap_or(now.after(ENTRY_LINGER));
        self.entry_until = (!is_needed && self.forwarder.is_some()).then_some(until);
        if self.entry_until.take_if(|until| now >= *until).is_some() {
            self.forwarder = None;
            *self.peer.entry.lock() = None;
        } else if is_needed && self.forwarder.is_none() {
            match self.open_entry(address) {
                Ok(forwarder) => self.forwarder = Some(forwarder),
                Err(error) => debug!(%address, %error, "cannot open the entry of a detour"),
            }
        }
        let rank = if is_preferred { Rank::PreferredDetour } else { Rank::Detour };
        let detour = self.forwarder.is_some().then_some((address, rank));
        let doubted = self.peer.choice.lock().doubted().map(|it| (it, Rank::Doubted));
        let avoided = self.agreement.avoided().map(|it| (it, Rank::Avoided));
        let followed = self.agreement.followed().map(|it| (it, Rank::Followed));
        // Of two ranks for one address, the later counts.
        let former = self.migrations.former().map(|it| (it, Rank::Former));
        let ranks = [detour, doubted, avoided, followed].into_iter().flatten().chain(former);
        self.set_ranks(ranks.collect());
    }

    /// Begins or ends keeping data back, as the choice says.
    fn save_data(&mut self, open: &[Connection]) {
        let is_saving = self.peer.choice.lock().is_saving_data();
        if is_saving && self.being_left.is_empty() {
            for (meter, _) in open.iter().filter_map(meter_of) {
                meter.set_being_left(true);
                self.being_left.push(meter);
            }
        } else if !is_saving && !self.being_left.is_empty() {
            for meter in self.being_left.drain(..) {
                meter.set_being_left(false);
            }
            for connection in open {
                activity::wake(connection);
            }
        }
    }

    fn free_stranded_data(&mut self, now: Mono, open: &[Connection]) {
        if self.forwarder.is_none() {
            self.left_paths = LeftPaths::default();
            return;
        }
        for path in self.left_paths.take_closed(now, open) {
            self.shared.detours.tasks.spawn(path.hand_over(self.shared.clone(), self.endpoint));
        }
    }

    fn open_entry(&self, address: SocketAddr) -> std::io::Result<Tasks> {
        if self.shared.detours.selector.knows(address) {
            // It leads to another peer, whose key begins alike.
            return Err(std::io::ErrorKind::AddrInUse.into());
        }
        let door = self.shared.doors.local_v4().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
        let entry = Arc::new(Entry::bind(self.endpoint, door)?);
        *self.peer.entry.lock() = Some(entry.clone());
        let shared = self.shared.clone();
        let endpoint = self.endpoint;
        let forwarder = Tasks::default();
        forwarder.spawn(async move {
            let error = entry.forward(|frame| send(&shared, endpoint, frame)).await;
            debug!(%address, %error, "the entry of a detour has failed");
        });
        Ok(forwarder)
    }

    fn has_only_possible_path(&self) -> bool {
        matches!(self.route, Route::Direct(_)) && self.shared.facts.borrow().direct.len() <= 1
    }

    fn set_ranks(&mut self, ranks: Vec<(SocketAddr, Rank)>) {
        self.shared.detours.selector.replace(&self.ranks, &ranks);
        self.ranks = ranks;
    }

    fn ask(&self, now: Mono, questions: u64, bytes: usize) {
        for nth in 0..questions {
            let mut frame = Frame::Signal(Signal::Ask(now.0)).encode();
            frame.resize(bytes, 0);
            // The peer takes packets that end alike for copies.
            frame.extend((now.0 + nth).to_be_bytes());
            self.shared.relays.send_packet(self.endpoint, frame.into());
        }
    }

    fn alert(&self) {
        let carriers = query_carriers(&self.shared, instance_of(self.endpoint));
        if let Some(carrier) = carriers.into_iter().next() {
            self.shared.detours.tasks.spawn(alert::send(carrier));
        }
    }

    fn perform(&self, now: Mono, action: Action, open: &[Connection]) {
        debug!(endpoint = %self.endpoint.fmt_short(), route = ?self.route, ?action, "choosing a path");
        let is_dialler = open.iter().any(|it| it.side().is_client());
        if action == Action::Move {
            // QUIC learns from the punch's probes what was lost before them, but not after.
            open.iter().filter_map(meter_of).for_each(|(meter, _)| meter.hold());
        }
        if action == Action::Search && self.route == Route::Detour {
            ports::show_again(&self.shared, &self.shared.detours.tasks, instance_of(self.endpoint));
        }
        match action {
            Action::Ask => self.ask(now, 1, QUESTION_BYTES),
            Action::Alert => self.alert(),
            Action::Burst(questions) => self.ask(now, questions, PADDING_BYTES),
            Action::Tell(fault, length) => {
                send(&self.shared, self.endpoint, Frame::Signal(Signal::Stay(fault, length)));
            }
            // In QUIC, only the dialler of a connection opens paths.
            Action::Move | Action::Search | Action::KeepOpen if !is_dialler => {}
            // The peer may only be overloaded, and a crowd's vain punches would make that worse.
            Action::Search if self.has_only_possible_path() => {}
            Action::Move => self.shared.detours.punches.moves.notify_one(),
            Action::Search | Action::KeepOpen => self.shared.detours.search(),
        }
    }
}
