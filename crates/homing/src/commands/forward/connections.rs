//! Serves and reports the connections of `homing forward`.
//!
//! The daemon accepts them whenever it can ([`homing_streams::forward`]). This process does so with
//! `--resume`, or if the daemon is down. It also takes over each connection for which
//! the daemon has opened no stream.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use homing_api::ApiError;
use homing_api::peers::PeerSummary;
use homing_core::session::limits;
use homing_gateway::ForwardOwners;
use homing_node::local_listener::LocalListener;
use homing_streams::forward::{
    ACCEPT_BACKOFF, CONNECTIONS_MAX, Report, Reports, SharedListener, State,
};
use homing_streams::local::Local;
use serde::Serialize;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};

use crate::commands::replica;
use crate::output::{self, Output};
use crate::pipes::carry::{daemon_stopped, hand_over};
use crate::pipes::dial::{Dialer, is_transient, pause_for_retry};
use crate::pipes::end::End;
use crate::pipes::socket::Socket;
use crate::pipes::{ByteCounts, resume};

/// The least time between two offers of the listener to the daemon.
const OFFER_PAUSE: Duration = Duration::from_millis(250);

/// `homing.forward_connection/v1`: a local program has connected.
#[derive(Debug, Serialize)]
struct ConnectionStart<'a> {
    schema: &'static str,
    id: u64,
    from: &'a str,
}

/// `homing.forward_end/v1`: a connection has ended.
#[derive(Debug, Serialize)]
struct ConnectionEnd {
    schema: &'static str,
    id: u64,
    #[serde(flatten)]
    carried: ByteCounts,
    /// The member that was chosen for a tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<PeerSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ApiError>,
}

/// The settings shared by all connections.
pub(super) struct Forwarder {
    pub(super) dialler: Dialer,
    pub(super) resumes: bool,
    /// Set unless the forward also serves other users.
    pub(super) owners: Option<ForwardOwners>,
    pub(super) connect_timeout: Duration,
    pub(super) out: Output,
    pub(super) next_id: AtomicU64,
}

/// A connection whose end has not been printed yet.
struct Connection {
    id: u64,
    from: String,
    /// Until when it waits for a stream.
    deadline: Instant,
    member: Option<PeerSummary>,
}

impl Forwarder {
    pub(super) async fn serve(self: &Arc<Self>, listener: &LocalListener) -> ! {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let offer_due = Notify::new();
        offer_due.notify_one();
        loop {
            let reports = tokio::select! {
                reports = self.offer(listener, &offer_due) => reports,
                never = self.accept(listener, &room, &offer_due) => match never {},
            };
            self.follow(reports).await;
        }
    }

    /// Returns once the daemon has taken the listener. Only a new connection causes another offer,
    /// so an idle command never wakes.
    async fn offer(&self, listener: &LocalListener, offer_due: &Notify) -> Reports {
        // macOS can discard the input of a socket that is on its way back from the daemon.
        if self.resumes || cfg!(target_os = "macos") {
            return std::future::pending().await;
        }
        let socket = listener.socket.as_fd();
        let reports_all = self.out.format.is_json();
        loop {
            offer_due.notified().await;
            let taken = self.dialler.hand_over_listener(
                socket,
                self.connect_timeout,
                reports_all,
                self.owners.is_none(),
            );
            if let Some(reports) = taken.await {
                return reports;
            }
            sleep(OFFER_PAUSE).await;
        }
    }

    /// Accepts connections in this process. Cancel-safe.
    async fn accept(
        self: &Arc<Self>,
        listener: &LocalListener,
        room: &Arc<Semaphore>,
        offer_due: &Notify,
    ) -> ! {
        loop {
            let place = room.clone().acquire_owned().await.expect("never closed");
            let next = async { SharedListener::of(listener.socket.try_clone()?)?.accept().await };
            let (local, from) = match next.await {
                Ok(accepted) => accepted,
                Err(error) => {
                    output::inform(&format!("cannot accept a connection: {error}"));
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            offer_due.notify_one();
            let connection = self.begin(from);
            let forwarder = self.clone();
            tokio::spawn(async move {
                match forwarder.admit(&local).await {
                    Ok(()) => forwarder.complete(connection, local).await,
                    Err(refusal) => forwarder.end(connection, ByteCounts::default(), Some(refusal)),
                }
                drop(place);
            });
        }
    }

    async fn admit(&self, local: &Local) -> Result<(), ApiError> {
        match (&self.owners, local) {
            (Some(owners), Local::Tcp(connection)) => owners.check(connection).await,
            _ => Ok(()),
        }
    }

    /// Follows the connections that the daemon accepts, until it stops.
    async fn follow(self: &Arc<Self>, mut reports: Reports) {
        let mut open = BTreeMap::new();
        while let Some((report, socket)) = reports.recv().await {
            let Report { id, from, state, member, sent_bytes, received_bytes, error } = report;
            let known = open.remove(&id).map(|(connection, _)| connection);
            let connection = Connection { member, ..known.unwrap_or_else(|| self.begin(from)) };
            match state {
                State::Accepted | State::Waiting | State::Open => {
                    open.insert(id, (connection, socket));
                }
                State::Returned => {
                    self.take_over(connection, socket, error.unwrap_or_else(daemon_stopped))
                }
                State::Ended => {
                    self.end(connection, ByteCounts { sent_bytes, received_bytes }, error)
                }
            }
        }
        for (connection, socket) in open.into_values() {
            self.take_over(connection, socket, daemon_stopped());
        }
    }

    /// Continues a connection after the daemon's `error`. It has a `socket` if that is unread.
    fn take_over(
        self: &Arc<Self>,
        connection: Connection,
        socket: Option<OwnedFd>,
        error: ApiError,
    ) {
        let Some(local) = socket.and_then(|socket| Local::of(socket, None).ok()) else {
            return self.end(connection, ByteCounts::default(), Some(error));
        };
        let forwarder = self.clone();
        tokio::spawn(async move {
            match pause_for_retry(error, connection.deadline, is_transient).await {
                Ok(()) => forwarder.complete(connection, local).await,
                Err(error) => forwarder.end(connection, ByteCounts::default(), Some(error)),
            }
        });
    }

    fn begin(&self, from: String) -> Connection {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        if self.out.format.is_json() {
            let schema = "homing.forward_connection/v1";
            self.out.line(&ConnectionStart { schema, id, from: &from });
        }
        Connection { id, from, deadline: Instant::now() + self.connect_timeout, member: None }
    }

    fn end(&self, connection: Connection, carried: ByteCounts, error: Option<ApiError>) {
        let Connection { id, from, member, .. } = connection;
        if self.out.format.is_json() {
            let schema = "homing.forward_end/v1";
            self.out.line(&ConnectionEnd { schema, id, carried, member, error });
        } else if let Some(error) = error {
            let to = member.map_or_default(|m| format!(" to {}", replica::label(&m)));
            output::inform_of_failure(&format!("connection from {from}{to}"), &error);
        }
    }

    async fn complete(&self, mut connection: Connection, local: Local) {
        let (carried, ended) = self.carry(local.into(), &mut connection).await;
        self.end(connection, carried, ended.err());
    }

    /// Carries one connection. For a tag, it sets the member once a stream is open.
    async fn carry(
        &self,
        socket: Socket,
        connection: &mut Connection,
    ) -> (ByteCounts, Result<(), ApiError>) {
        let Dialer { client, to, .. } = &self.dialler;
        let deadline = connection.deadline;
        let failed = if self.resumes {
            match self.dialler.until(deadline, is_transient).await {
                Ok(stream) => {
                    connection.member = replica::behind(client, &to.peer, stream.id).await;
                    let dialler = self.dialler.clone();
                    let end = End::Socket(socket);
                    let (carried, ended) =
                        resume::open(dialler, stream, end, limits::DETACHED_MAX).await;
                    return (carried, ended.map(drop));
                }
                Err(error) => error,
            }
        } else {
            match self.dialler.socket_until(deadline, self.owners.is_none()).await {
                Ok(stream) => {
                    connection.member = replica::behind(client, &to.peer, stream.id).await;
                    return hand_over(client, stream, socket).await;
                }
                Err(error) => error,
            }
        };
        (ByteCounts::default(), Err(failed))
    }
}
