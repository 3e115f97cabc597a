//! Closes the silent connections with a peer that is known to be there.
//!
//! iroh sends every handshake along the path that it last selected for the peer, until the last
//! connection has closed. A silent connection is kept for over two minutes, so after a change of
//! address it can hold up all dials for that long. Streams must survive an outage, so a silent
//! connection is closed only if the peer answers on a path that the connection does not have.
//!
//! [`make_way`] does so beside a dial. [`Vigil`] does so beside a link that has come up by itself,
//! because the peer may have closed its end of the connection while it could not reach us.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use homing_os::clock;
use homing_types::{InstanceId, Mono};
use iroh::endpoint::{Connection, Path};
use tokio::time::sleep;

use super::probe;
use crate::activity::acknowledgements;
use crate::doors::remote_of;
use crate::shared::Shared;
use crate::stream::RESET_REFUSED;
use crate::{in_use, spans, whois};

/// The time in which most handshakes finish, and most connections answer a probe.
const HEAD_START: Duration = Duration::from_millis(500);
/// The time between two probes.
const PERIOD: Duration = Duration::from_millis(250);
/// How long a connection may stay silent once its peer has answered. That is time for a detour.
const PATIENCE: Duration = Duration::from_secs(4);
/// The same while no relay works, with four round trips on top.
const PATIENCE_WITHOUT_RELAY: Duration = Duration::from_secs(1);
/// The same for one that has lost its only path. A punch saves that at once, or not at all.
const PATIENCE_WITHOUT_PATH: Duration = Duration::from_millis(500);

/// Runs beside a handshake with `endpoint` at the addresses `direct`. It returns only if connections
/// were in its way and have closed, so that the handshake is worth starting again.
pub(crate) async fn make_way(shared: &Shared, endpoint: InstanceId, direct: &[SocketAddr]) {
    let mut suspects = Suspects::of(shared, endpoint);
    if suspects.probe_silent().is_empty() {
        return pending().await;
    }
    sleep(HEAD_START).await;
    if suspects.probe_silent().is_empty() {
        return pending().await;
    }
    tokio::select! {
        () = until_a_link_answers(shared, endpoint) => suspects.spare_relayed(),
        () = until_another_address_answers(shared, endpoint, direct) => {}
    }
    shared.detours.search();
    suspects.close_silent().await;
    // One that has answered leads to the peer, and so does the handshake.
    if !shared.streams.connections_with(endpoint).is_empty() {
        pending::<()>().await;
    }
}

fn has_relayed_path(connection: &Connection) -> bool {
    connection.paths().iter().any(|path| Path::is_relay(&path))
}

/// Waits until either of the peer's doors answers on a link, unless every connection has a relayed
/// path. One that has none holds up the others too, since iroh selects one path for all.
async fn until_a_link_answers(shared: &Shared, endpoint: InstanceId) {
    loop {
        let mut links = Vec::new();
        let open = shared.streams.connections_with(endpoint);
        let is_stranded = open.is_empty() || !open.into_iter().all(|it| has_relayed_path(&it));
        if is_stranded {
            links = shared.links_with_either_door(endpoint);
        }
        let count = || links.iter().map(acknowledgements).sum::<u64>();
        let before = count();
        for link in &links {
            probe(shared, link);
        }
        sleep(PERIOD).await;
        if count() > before {
            return;
        }
    }
}

/// Waits until the endpoint has proven its key at one of `direct` to which no connection leads.
async fn until_another_address_answers(
    shared: &Shared,
    endpoint: InstanceId,
    direct: &[SocketAddr],
) {
    let open = shared.streams.connections_with(endpoint);
    let used: Vec<_> = open.into_iter().filter_map(|it| in_use::direct_address(&it)).collect();
    let others: Vec<_> = direct.iter().copied().filter(|it| !used.contains(it)).collect();

    // A peer that is silent at an address that it still has may be overloaded, and is spared a second
    // handshake. If only the route to that address has failed, the relay is the way around it.
    let is_spared = others.len() < direct.len() && shared.has_working_relay();
    if is_spared || !whois::finds(endpoint, &others).await {
        pending::<()>().await;
    }
}

/// The connections with an endpoint at the start of a dial, with their acknowledgements by ID.
///
/// Other packets prove nothing. Those of a host that has moved still arrive from its new address,
/// while everything for it goes to the old one.
struct Suspects<'a> {
    shared: &'a Shared,
    endpoint: InstanceId,
    acknowledged: BTreeMap<usize, u64>,
}

impl<'a> Suspects<'a> {
    fn of(shared: &'a Shared, endpoint: InstanceId) -> Self {
        let open = shared.streams.connections_with(endpoint);
        let acknowledged = open.iter().map(|it| (it.stable_id(), acknowledgements(it))).collect();
        Self { shared, endpoint, acknowledged }
    }

    /// Leaves out those that could answer through a relay, as the link has.
    fn spare_relayed(&mut self) {
        let open = self.shared.streams.connections_with(self.endpoint);
        for connection in open.iter().filter(|it| has_relayed_path(it)) {
            self.acknowledged.remove(&connection.stable_id());
        }
    }

    /// Probes those that are still open and silent, and returns them.
    fn probe_silent(&self) -> Vec<Connection> {
        let mut open = self.shared.streams.connections_with(self.endpoint);
        open.retain(|it| self.acknowledged.get(&it.stable_id()) == Some(&acknowledgements(it)));
        for connection in &open {
            probe(self.shared, connection);
        }
        open
    }

    /// Closes each one that does not answer in time.
    async fn close_silent(&self) {
        let began = clock::since_boot();
        loop {
            let mut silent = self.probe_silent();
            let waited = clock::since_boot().since(began);
            for connection in silent.extract_if(.., |it| waited >= patience(self.shared, it)) {
                close(&connection);
            }
            if silent.is_empty() {
                return;
            }
            drop(silent);
            sleep(PERIOD).await;
        }
    }
}

fn patience(shared: &Shared, connection: &Connection) -> Duration {
    if in_use::path(&connection.paths()).is_none() {
        PATIENCE_WITHOUT_PATH
    } else if shared.has_working_relay() {
        PATIENCE
    } else {
        PATIENCE.min(PATIENCE_WITHOUT_RELAY + 4 * in_use::rtt(connection))
    }
}

fn close(connection: &Connection) {
    spans::close(connection, RESET_REFUSED, "the peer answers only elsewhere");
}

/// Compares a connection that does not answer with the links to its peer.
#[derive(Default)]
pub(super) struct Vigil {
    /// The acknowledgements on the links at the previous check.
    acknowledgements: Option<u64>,
    /// Since when the links have answered at every check.
    answered_since: Option<Mono>,
}

impl Vigil {
    /// Takes one more check at which the connection was silent, and closes it if it is stranded.
    pub(super) fn on_silence(&mut self, shared: &Shared, connection: &Connection) {
        if shared.has_working_relay() && has_relayed_path(connection) {
            *self = Self::default();
            return;
        }

        let links = shared.links.connections_with(remote_of(connection));
        let count = links.iter().map(acknowledgements).sum();
        let has_answered =
            self.acknowledgements.replace(count).is_some_and(|before| count > before);
        for link in &links {
            probe(shared, link);
        }

        let now = clock::since_boot();
        self.answered_since = has_answered.then(|| self.answered_since.unwrap_or(now));
        if self.answered_since.is_some_and(|since| now.since(since) >= PATIENCE) {
            close(connection);
        }
    }
}
