//! `homing forward`: forwards a local port or socket to a peer's service.
//!
//! Each connection gets its own stream and is reset if that breaks. While the daemon is down, new
//! connections wait for up to `--timeout`.

mod connections;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use clap::Args;
use homing_api::{ApiError, Code};
use homing_node::daemon::raise_open_files;
use homing_types::Service;
use serde::Serialize;

use self::connections::Forwarder;
use super::Outcome;
use super::streams::SESSIONS;
use crate::output::{self, Format, Output};
use crate::pipes::address::{LocalAddress, PeerService};
use crate::pipes::dial::Dialer;
use crate::pipes::packets;
use crate::session::Session;
use crate::signals;

/// How long a new connection waits for its stream by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Forward a local port or socket to a peer's service
#[derive(Debug, Args)]
#[command(after_help = help_text!("forward"))]
pub(crate) struct ForwardArgs {
    /// PORT, HOST:PORT, unix:/path or udp:PORT; the default host is 127.0.0.1
    #[arg(value_name = "LOCAL")]
    local: LocalAddress,
    /// A peer and its port or service. With tag:TAG as the peer, each connection goes to one member
    /// with that tag
    #[arg(value_name = "PEER/SERVICE")]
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

pub(crate) async fn run(session: &Session, args: &ForwardArgs) -> Outcome {
    let mut terminate = signals::terminate()?;
    tokio::select! {
        ended = forward(session, args) => ended.map(|never| match never {}),
        // Return normally on both signals, so that a Unix socket file is removed.
        _ = tokio::signal::ctrl_c() => Ok(Code::Interrupted.exit()),
        _ = terminate.recv() => Ok(super::OK),
    }
}

async fn forward(session: &Session, args: &ForwardArgs) -> Result<!, ApiError> {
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
        let at = socket.local_addr().map_or_default(|a| format!("udp:{a}"));
        announce(session.out, &at, &args.to);
        let dialler = Dialer { preamble: Some(packets::PREAMBLE), ..dialler };
        packets::forward(socket, dialler, connect_timeout).await
    }
    let listener = args.local.bind().await?;
    raise_open_files();
    announce(session.out, &listener.place, &args.to);
    let forwarding = Arc::new(Forwarder {
        dialler,
        resumes: args.resume,
        connect_timeout,
        out: session.out,
        next_id: AtomicU64::new(1),
    });
    forwarding.serve(&listener).await
}

fn announce(out: Output, local: &str, to: &PeerService) {
    let address = local.trim_start_matches("udp:").parse::<SocketAddr>();
    if address.is_ok_and(|it| !it.ip().is_loopback()) {
        out.advise(&format!("warning: anyone who can reach {local} can call {to} as this agent"));
    }
    let PeerService { peer, service } = to;
    if out.format.is_json() {
        out.line(&Ready { schema: "homing.forward_ready/v1", local, peer, service });
    } else if out.format == Format::Name {
        output::print(&format!("{local}\n"));
    } else {
        output::print(&format!("forwarding {local} to {to}\n"));
    }
}
