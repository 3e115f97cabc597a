//! Closes the stream connections that are unused, or that their peer no longer has.
//!
//! Silence alone ends nothing before [`limits::STREAM_OUTAGE_MAX`]. QUIC has the same timeout, but
//! its clock stands still while the machine sleeps, and the peer's does not. Not here:
//! restarts. The core learns of a new instance from its record, and expels the old endpoints.
//! See `docs/design/calls.md`.

pub(crate) mod evidence;
pub(crate) mod stranded;
mod verdict;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use homing_congestion::Meter;
use homing_os::{clock, task};
use homing_types::InstanceId;
use iroh::endpoint::Connection;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use self::stranded::Vigil;
use self::verdict::{Counts, Evidence, History, Verdict};
use crate::detour::entry::first_direct;
use crate::doors::remote_of;
use crate::link_handle::LinkHandle;
use crate::shared::Shared;
use crate::stream::RESET_REFUSED;
use crate::tasks::Tasks;
use crate::{activity, in_use, limits, path, pauses, queries, spans};

/// Looks after a pooled connection until it closes. `retired` fires when it gets no more streams.
pub(crate) fn watch(shared: &Arc<Shared>, connection: &Connection, retired: Arc<Notify>) {
    let monitor = Monitor {
        shared: Arc::downgrade(shared),
        endpoint: remote_of(connection),
        id: connection.stable_id(),
        retired: Some(retired),
        address: None,
        history: History::new(clock::since_boot()),
        vigil: Vigil::default(),
    };
    task::spawn(monitor.run());
}

/// Resets the streams of a superseded instance unless it acknowledges the close of its link.
pub(crate) fn drain_superseded(shared: &Arc<Shared>, tasks: &Tasks, old: LinkHandle) {
    let endpoint = remote_of(&old.connection);
    // The entry is removed when the endpoint is expelled.
    if shared.admission.holds(endpoint) {
        shared.streams.draining().insert(endpoint);
    }
    let rtt = path::view(&old.connection, shared).map_or_default(|view| view.rtt);
    let grace = limits::SUPERSEDED_GRACE.max(4 * rtt);
    let shared = shared.clone();
    tasks.spawn(async move {
        // The link closes as soon as the peer acknowledges.
        if timeout(grace, old.ended()).await.is_err() {
            shared.streams.sever(&[endpoint]);
        }
    });
}

/// Accepts a host's queries between its checks. Another task's handle would keep an unused connection
/// open.
struct Monitor {
    shared: Weak<Shared>,
    endpoint: InstanceId,
    id: usize,
    /// `None` once it has fired.
    retired: Option<Arc<Notify>>,
    /// The peer's end of the latest direct path.
    address: Option<SocketAddr>,
    history: History,
    vigil: Vigil,
}

impl Monitor {
    async fn run(mut self) -> Option<()> {
        let mut verdict = Verdict::Working;
        loop {
            // After an outage, a new link can be up before this connection has recovered.
            if verdict != Verdict::Doubtful {
                self.sleep_while_linked().await;
            }
            self.sleep_until_check().await?;
            verdict = self.check()?;
        }
    }

    /// Leaves the peer to the core, which probes the link, so that an idle node has no timer here.
    async fn sleep_while_linked(&mut self) -> Option<()> {
        let retired = self.retired.clone()?;
        let shared = self.shared.upgrade()?;
        let link = self.link(&shared)?;
        let connection = self.connection(&shared)?;
        drop(shared);
        let began = clock::since_boot();
        tokio::select! {
            () = link.ended() => {}
            () = pauses::after(began) => {}
            () = queries::accept_until_closed(&self.shared, &connection) => {}
            () = retired.notified() => self.retired = None,
        }
        let pause = pauses::check();
        let vouched_until = if pause.ended > began { pause.began } else { clock::since_boot() };
        self.history.restart(vouched_until, link.heard_at(), counts(&connection));
        Some(())
    }

    /// Returns `None` if the connection has closed.
    async fn sleep_until_check(&self) -> Option<()> {
        let connection = self.connection(&*self.shared.upgrade()?)?;
        let closed = queries::accept_until_closed(&self.shared, &connection);
        tokio::select! {
            _ = timeout(limits::STREAM_CHECK_PERIOD, closed) => {}
            () = pauses::after(self.history.checked_at) => {}
        }
        // A pause that was found only after the check would cut the next period short.
        pauses::check();
        Some(())
    }

    /// Carries out one verdict, or returns `None` if the connection has closed.
    fn check(&mut self) -> Option<Verdict> {
        let shared = self.shared.upgrade()?;
        let connection = self.connection(&shared)?;
        let endpoint = self.endpoint;
        self.address = direct_address(&shared, &connection).or(self.address);
        let verdict = self.history.check(clock::since_boot(), counts(&connection), || Evidence {
            is_port_closed: self.address.is_some_and(evidence::is_closed_here),
            left_relay_at: shared.relays.departure_of(connection.remote_id()),
            silent_until: shared.admission.peer_of(endpoint).and_then(|it| shared.silent.until(it)),
            is_superseded: shared.streams.draining().contains(&endpoint),
        });
        let expects_streams = self.retired.is_some() && shared.links.reaches(endpoint);
        let is_vouched_for = self.retired.is_some() && self.link(&shared).is_some();
        if verdict != Verdict::Doubtful {
            self.vigil = Vigil::default();
        }

        match verdict {
            Verdict::Doubtful => {
                if self.history.is_long_outage() {
                    shared.streams.doubt(&connection);
                }
                probe(&shared, &connection);
                self.vigil.on_silence(&shared, &connection);
            }
            Verdict::Expired => spans::close(&connection, RESET_REFUSED, "silent for too long"),
            // Its keep-alives would cost both sides and their relay for ever. Only the dialler
            // knows that no stream is on its way. The host can still read what it has received.
            Verdict::Delivered if connection.side().is_client() && !expects_streams => {
                drop(connection);
                shared.streams.close_if_unused(endpoint, self.id);
            }
            Verdict::Exited if !is_vouched_for => {
                let peer = shared.admission.peer_of(endpoint).map(|peer| peer.fmt_short());
                info!(peer, "the peer's daemon has exited; ending its streams");
                shared.streams.abort_openings(endpoint);
                spans::close(&connection, RESET_REFUSED, "no response");
            }
            _ => {}
        }
        Some(verdict)
    }

    /// Returns the newest link on which the peer has spoken. The core does not probe any other.
    fn link(&self, shared: &Shared) -> Option<LinkHandle> {
        let ids = shared.links.ids_with(self.endpoint).into_iter();
        ids.filter_map(|id| shared.links.handle(id)).rfind(|it| it.heard_at() > it.connected_at)
    }

    /// Returns the connection if it is open. Otherwise this takes it out of the pool.
    fn connection(&self, shared: &Shared) -> Option<Connection> {
        let open = shared.streams.connections_with(self.endpoint);
        open.into_iter().find(|it| it.stable_id() == self.id)
    }
}

/// Gives a doubted connection a moment to answer, and otherwise makes new streams dial another.
pub(crate) async fn confirm_or_retire(shared: &Shared, connection: &Connection) {
    let answered = async {
        while shared.streams.is_doubted(connection) {
            probe(shared, connection);
            sleep(limits::STREAM_DOUBT_TIMEOUT / 10).await;
        }
    };
    if timeout(limits::STREAM_DOUBT_TIMEOUT, answered).await.is_err() {
        retire(shared, connection, "it is silent");
    }
}

/// Makes new streams dial another connection if a change of network has closed this one's only path.
///
/// QUIC opens a new path to the same address, and sends on it before any other. Unless the peer
/// answers there, iroh does not know of that path, and so cannot leave it until it times out.
pub(crate) fn retire_if_pathless(shared: &Shared, connection: &Connection) {
    if connection.side().is_client() && in_use::path(&connection.paths()).is_none() {
        retire(shared, connection, "it has lost its only path");
    }
}

/// Makes new streams dial another connection, unless the peer has many already.
pub(crate) fn retire(shared: &Shared, connection: &Connection, reason: &str) {
    // A retired connection lasts as long as its streams, and a host takes only so many.
    let open = shared.streams.connections_with(remote_of(connection)).len();
    if (1..=limits::STREAM_CONNECTIONS_MAX / 2).contains(&open) {
        debug!(connection = spans::connection_id(connection), reason, "retiring a connection");
        shared.streams.retire(connection);
    }
}

/// Sends a packet that needs an acknowledgement, even if the congestion window is full.
pub(crate) fn probe(shared: &Shared, connection: &Connection) {
    let paths = connection.paths();
    for meter in paths.iter().filter_map(|it| Meter::of(connection.congestion_state(it.id())?)) {
        meter.allow_probe();
    }
    shared.windows.ping(connection);
}

fn counts(connection: &Connection) -> Counts {
    Counts {
        signs_of_life: activity::signs_of_life(connection),
        acknowledgements: activity::acknowledgements(connection),
        stream_frames_sent: connection.stats().frame_tx.stream,
    }
}

/// Returns the address of a direct path, unless it is that of a forwarder in this process.
fn direct_address(shared: &Shared, connection: &Connection) -> Option<SocketAddr> {
    let (_, address) = first_direct(connection, &connection.paths())?;
    (!shared.ports.entries(remote_of(connection)).contains(&address)).then_some(address)
}
