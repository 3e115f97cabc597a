//! `homing forward`: forwards a local port or socket to a peer's service.
//!
//! Each connection gets its own stream and is reset if that breaks. Sockets are handed to the
//! daemon, except with UDP or `--resume`. While the daemon is down, new connections wait for up to
//! `--timeout`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code};
use homing_base::Service;
use homing_core::session::limits;
use homing_node::daemon::raise_open_files;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::streams::SESSIONS;
use super::{Outcome, replica};
use crate::output::{self, Format, Output};
use crate::pipes::address::{LocalAddress, LocalListener, PeerService};
use crate::pipes::carry::hand_over;
use crate::pipes::dial::{Dialer, is_transient};
use crate::pipes::end::End;
use crate::pipes::socket::Socket;
use crate::pipes::{ByteCounts, packets, resume};
use crate::session::Session;
use crate::signals;

/// The maximum number of concurrent connections. The rest wait in the listen queue.
const CONNECTIONS_MAX: usize = 2_048;
/// How long a new connection waits for its stream by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after a failed accept, which usually means no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Forward a local port or socket to a peer's service
#[derive(Debug, Args)]
#[command(after_help = help_text!("forward"))]
pub(crate) struct ForwardArgs {
    /// PORT, HOST:PORT, unix:/path or udp:PORT; the default host is 127.0.0.1
    #[arg(value_name = "LOCAL")]
    local: LocalAddress,
    /// PEER:PORT or PEER:SERVICE; put an agent address in brackets. With tag:TAG as the peer, each
    /// connection goes to one member with that tag
    #[arg(value_name = "PEER:SERVICE")]
    to: PeerService,
    /// Keep connections alive across outages and daemon restarts; the peer must use `homing listen
    /// --resume`
    #[arg(long)]
    resume: bool,
}

/// `homing.forward_ready/v1`: local programs can connect now.
#[derive(Debug, Serialize)]
struct Ready<'a> {
    schema: &'static str,
    local: &'a str,
    peer: &'a str,
    service: &'a Service,
}

/// `homing.forward_connection/v1`: a local program has connected.
#[derive(Debug, Serialize)]
struct Connection {
    schema: &'static str,
    id: u64,
    from: String,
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
struct Forwarder {
    dialler: Dialer,
    resumes: bool,
    connect_timeout: Duration,
    out: Output,
    next_id: AtomicU64,
}

pub(crate) async fn run(session: &Session, args: &ForwardArgs) -> Outcome {
    let mut terminate = signals::terminate()?;
    tokio::select! {
        ended = forward(session, args) => ended.map(|never| match never {}),
        // Return normally on both signals, so that a Unix socket file is removed.
        _ = tokio::signal::ctrl_c() => Ok(Code::Interrupted.exit()),
        _ = terminate.recv() => Ok(super::OK),
    }
}

async fn forward(
    session: &Session,
    args: &ForwardArgs,
) -> Result<std::convert::Infallible, ApiError> {
    let client = session.client()?.clone();
    super::warn_if_unknown(session, &args.to.peer).await;
    let connect_timeout = session.timeout.unwrap_or(CONNECT_TIMEOUT);
    let dialler = Dialer { client, to: args.to.clone(), preamble: args.resume.then_some(SESSIONS) };
    if let LocalAddress::Udp(host) = &args.local {
        if args.resume {
            return Err(ApiError::new(Code::Usage, "--resume cannot be used with UDP")
                .hint("omit --resume; UDP programs handle packet loss themselves"));
        }
        let socket = host.bind_udp().await?;
        let at = socket.local_addr().map(|a| format!("udp:{a}")).unwrap_or_default();
        announce(session.out, &at, &args.to);
        let dialler = Dialer { preamble: Some(packets::PREAMBLE), ..dialler };
        packets::forward(socket, dialler, connect_timeout).await
    }
    let listener = args.local.bind().await?;
    raise_open_files();
    announce(session.out, &listener.place(), &args.to);
    let forwarding = Arc::new(Forwarder {
        dialler,
        resumes: args.resume,
        connect_timeout,
        out: session.out,
        next_id: AtomicU64::new(1),
    });
    accept(listener, forwarding).await
}

async fn accept(
    listener: LocalListener,
    forwarding: Arc<Forwarder>,
) -> Result<std::convert::Infallible, ApiError> {
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let place = room.clone().acquire_owned().await.expect("never closed");
        let (socket, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                output::inform(&format!("cannot accept a connection: {error}"));
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let forwarding = forwarding.clone();
        tokio::spawn(async move {
            forwarding.one(socket, from).await;
            drop(place);
        });
    }
}

impl Forwarder {
    async fn one(&self, socket: Socket, from: String) {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let json = self.out.format.is_json();
        if json {
            let schema = "homing.forward_connection/v1";
            self.out.line(&Connection { schema, id, from: from.clone() });
        }
        let mut member = None;
        let (carried, ended) = self.carry(socket, &mut member).await;
        let error = ended.err();
        if json {
            let schema = "homing.forward_end/v1";
            self.out.line(&ConnectionEnd { schema, id, carried, member, error });
        } else if let Some(error) = error {
            let to = member.map(|m| format!(" to {}", replica::label(&m))).unwrap_or_default();
            output::inform_of_failure(&format!("connection from {from}{to}"), &error);
        }
    }

    /// Carries one connection. For a tag, it sets `member` once a stream is open.
    async fn carry(
        &self,
        socket: Socket,
        member: &mut Option<PeerSummary>,
    ) -> (ByteCounts, Result<(), ApiError>) {
        let Dialer { client, to, .. } = &self.dialler;
        let deadline = Instant::now() + self.connect_timeout;
        let failed = if self.resumes {
            match self.dialler.until(deadline, is_transient).await {
                Ok(stream) => {
                    *member = replica::behind(client, &to.peer, stream.id).await;
                    let (dialler, end) = (self.dialler.clone(), End::Socket(socket));
                    let (carried, ended) =
                        resume::open(dialler, stream, end, limits::DETACHED_MAX).await;
                    return (carried, ended.map(drop));
                }
                Err(error) => error,
            }
        } else {
            match self.dialler.socket_until(deadline).await {
                Ok(stream) => {
                    *member = replica::behind(client, &to.peer, stream.id).await;
                    return hand_over(client, stream, socket).await;
                }
                Err(error) => error,
            }
        };
        (ByteCounts::default(), Err(failed))
    }
}

fn announce(out: Output, local: &str, to: &PeerService) {
    let PeerService { peer, service } = to;
    if out.format.is_json() {
        out.line(&Ready { schema: "homing.forward_ready/v1", local, peer, service });
    } else if out.format == Format::Name {
        output::print(&format!("{local}\n"));
    } else {
        output::print(&format!("forwarding {local} to {to}\n"));
    }
}
