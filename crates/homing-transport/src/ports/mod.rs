//! Runs the NAT traversal attempts that [`homing_core::ports`] schedules.
//!
//! ```text
//! requests  ──► Measure, Knock | Fan ──► attempt ──► (socket, peer's port) ──► forwarder, its entry
//!               Show ──► the entry is offered to the stack for a few seconds
//! events    ◄── Measured, Fanned, Through | Failed, Ended
//! ```
//! iroh only uses its own socket and only opens paths to addresses that the accepting side
//! advertises. That side therefore advertises the loopback entry of the dialler's forwarder for
//! [`SHOWN_FOR`]; other peers just send a few probes to their own loopback. Entries never appear in
//! records or candidates ([`Ports::shown`]). See `docs/decisions/012-ports-through-a-forwarder.md`.

mod attempt;
mod forward;
mod probe;
mod punch;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;

use homing_core::io::{Input, PortEvent, PortRequest};
use homing_os::random::random_seed;
use homing_types::InstanceId;
use iroh::Watcher;
use parking_lot::{Mutex, MutexGuard};
use tokio::net::UdpSocket;
use tokio::sync::oneshot;

use crate::limits::SHOWN_FOR;
use crate::shared::Shared;
use crate::tasks::Tasks;
use crate::types::TransportEvent;
use attempt::SocketPath;
use forward::Forwarder;
use probe::Probes;

/// The running attempt and the established paths.
#[derive(Default)]
pub(crate) struct Ports(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// Measured sockets by attempt. The core either uses or drops each one.
    measured: BTreeMap<u64, UdpSocket>,
    /// Dropping the sender ends the attempt.
    running: Option<(u64, oneshot::Sender<()>)>,
    paths: BTreeMap<u64, PunchedPath>,
    shown: BTreeSet<SocketAddr>,
}

/// A working pair of ports. Dropping it stops its forwarder.
struct PunchedPath {
    endpoint: InstanceId,
    entry: SocketAddr,
    peer: SocketAddr,
    /// The entry of the peer's forwarder, if the peer is the dialler.
    peers_entry: Option<SocketAddr>,
    _stop: oneshot::Sender<()>,
}

impl Ports {
    /// Returns the peer address behind an entry.
    pub(crate) fn behind(&self, entry: SocketAddr) -> Option<SocketAddr> {
        self.inner().paths.values().find(|path| path.entry == entry).map(|path| path.peer)
    }

    /// Returns the entries that lead to an endpoint.
    pub(crate) fn entries(&self, endpoint: InstanceId) -> Vec<SocketAddr> {
        let inner = self.inner();
        inner.paths.values().filter(|w| w.endpoint == endpoint).map(|w| w.entry).collect()
    }

    /// Returns the peers' entries that iroh currently advertises as ours.
    pub(crate) fn shown(&self) -> BTreeSet<SocketAddr> {
        self.inner().shown.clone()
    }

    /// Closes the paths to an endpoint.
    pub(crate) fn end(&self, endpoint: InstanceId) {
        self.inner().paths.retain(|_, path| path.endpoint != endpoint);
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

/// Executes a request from the core.
pub(crate) fn perform(shared: &Arc<Shared>, tasks: &Tasks, request: PortRequest) {
    tracing::debug!(?request, "port prediction");
    match request {
        PortRequest::Measure { attempt } => tasks.spawn(measure(shared.clone(), attempt)),
        PortRequest::Knock { attempt, endpoint, secret, ip } => {
            let measured = shared.ports.inner().measured.remove(&attempt);
            let probes = Probes::new(&secret);
            let job = Job { shared: shared.clone(), attempt, endpoint, probes: probes.clone() };
            let knock = async move { attempt::knock(measured?, &probes, &secret, ip).await };
            tasks.spawn(job.run(knock));
        }
        PortRequest::Fan { attempt, endpoint, secret, at } => {
            let probes = Probes::new(&secret);
            let job = Job { shared: shared.clone(), attempt, endpoint, probes: probes.clone() };
            let measured = shared.ports.inner().measured.remove(&attempt);

            // With a measured socket, both sides know each other's port, and no guessing is needed.
            match measured {
                Some(socket) => {
                    tasks.spawn(job.run(async move { punch::run(socket, &probes, at).await }));
                }
                None => tasks.spawn(job.run(fan(shared.clone(), attempt, probes, at))),
            }
        }
        PortRequest::Show { attempt, entry } => {
            if let Some(path) = shared.ports.inner().paths.get_mut(&attempt) {
                path.peers_entry = Some(entry.into());
            }
            tasks.spawn(show(shared.clone(), entry.into()));
        }
        PortRequest::Drop { attempt } => {
            let mut inner = shared.ports.inner();
            inner.measured.remove(&attempt);
            inner.running.take_if(|(id, _)| *id == attempt);
        }
        PortRequest::EndAll => shared.ports.inner().paths.clear(),
    }
}

/// Lets an endpoint return to a path that it has left. Otherwise the pair would stay relayed until
/// the forwarder has ended, and spend another of its few attempts.
pub(crate) fn show_again(shared: &Arc<Shared>, tasks: &Tasks, endpoint: InstanceId) {
    let inner = shared.ports.inner();
    let path = inner.paths.values().find(|path| path.endpoint == endpoint);
    if let Some(entry) = path.and_then(|path| path.peers_entry) {
        tasks.spawn(show(shared.clone(), entry));
    }
}

async fn emit(shared: &Shared, event: PortEvent) {
    tracing::debug!(?event, "port prediction");
    shared.emit(TransportEvent::Input(Input::Ports(event))).await;
}

async fn measure(shared: Arc<Shared>, attempt: u64) {
    let found = attempt::measure(&shared.book).await.map(|(socket, at)| {
        shared.ports.inner().measured.insert(attempt, socket);
        (at, random_seed())
    });
    emit(&shared, PortEvent::Measured { attempt, found }).await;
}

async fn fan(
    shared: Arc<Shared>,
    attempt: u64,
    probes: Probes,
    at: SocketAddrV4,
) -> Option<SocketPath> {
    let sockets = attempt::open().await;
    let report = shared.doors.pair().and_then(|pair| pair.main.net_report().get());
    let seen = report.and_then(|report| report.global_v4).map(|at| *at.ip());
    if let Some(sockets) = &sockets {
        attempt::fan(sockets, &probes, at, 1).await;
    }
    let ip = seen.filter(|_| sockets.is_some());
    emit(&shared, PortEvent::Fanned { attempt, ip }).await;
    attempt::wait(sockets.filter(|_| ip.is_some())?, &probes, at).await
}

/// A task that runs an attempt and then its forwarder.
struct Job {
    shared: Arc<Shared>,
    attempt: u64,
    endpoint: InstanceId,
    probes: Probes,
}

impl Job {
    async fn run(self, search: impl Future<Output = Option<SocketPath>>) {
        let (stop, stopped) = oneshot::channel();
        self.shared.ports.inner().running = Some((self.attempt, stop));
        let found = tokio::select! {
            found = search => found,
            // The core cancelled the attempt, so there is nothing to report.
            _ = stopped => return,
        };
        self.shared.ports.inner().running.take_if(|(id, _)| *id == self.attempt);

        // iroh uses only its own socket, so a forwarder connects it with the one that got through.
        let forwarder = match (found, self.shared.doors.local_v4()) {
            (Some(found), Some(door)) => {
                let peer = found.1;
                let bound = Forwarder::bind(found, door, self.probes.clone()).await;
                bound.ok().map(|forwarder| (forwarder, peer))
            }
            _ => None,
        };
        let (shared, attempt) = (self.shared, self.attempt);
        let Some((forwarder, peer)) = forwarder else {
            return emit(&shared, PortEvent::Failed { attempt }).await;
        };

        let entry = forwarder.at();
        let (stop, stopped) = oneshot::channel();
        let path = PunchedPath {
            endpoint: self.endpoint,
            entry: entry.into(),
            peer,
            peers_entry: None,
            _stop: stop,
        };
        {
            // A new path replaces any older one to the same endpoint.
            let mut inner = shared.ports.inner();
            inner.paths.retain(|_, older| older.endpoint != path.endpoint);
            inner.paths.insert(attempt, path);
        }
        emit(&shared, PortEvent::Through { attempt, entry }).await;

        tokio::select! {
            () = forwarder.run() => {}
            _ = stopped => {}
        }
        shared.ports.inner().paths.remove(&attempt);
        emit(&shared, PortEvent::Ended { attempt }).await;
    }
}

/// Makes iroh briefly advertise a peer's entry on accepted connections.
async fn show(shared: Arc<Shared>, entry: SocketAddr) {
    let Some(pair) = shared.doors.pair() else { return };
    if !shared.ports.inner().shown.insert(entry) {
        return;
    }
    pair.main.add_external_addr(entry).await;
    // A handle would keep the port bound if the doors closed meanwhile.
    drop(pair);
    tokio::time::sleep(SHOWN_FOR).await;
    if let Some(pair) = shared.doors.pair() {
        pair.main.remove_external_addr(&entry).await;
    }
    // Wait for iroh's address list to catch up.
    tokio::time::sleep(SHOWN_FOR).await;
    shared.ports.inner().shown.remove(&entry);
}
