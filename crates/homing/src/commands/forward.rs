//! `homing forward`: forwards a local port or socket to a peer's service.
//!
//! Each connection gets its own stream and is reset if that breaks. While the daemon is down, new
//! connections wait for up to `--timeout`.

mod connections;
mod saved;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use clap::Args;
use homing_api::places::{LocalAddress, PeerService};
use homing_api::{ApiError, Code};
use homing_gateway::ForwardOwners;
use homing_node::daemon::raise_open_files;
use homing_node::local_listener::{LocalListener, is_public};
use homing_types::Service;
use serde::Serialize;

use self::connections::Forwarder;
use super::Outcome;
use super::plan::PlanFlags;
use super::streams::SESSIONS;
use crate::output::{self, Format, Output};
use crate::pipes::dial::Dialer;
use crate::pipes::{address, packets};
use crate::session::Session;
use crate::signals;

/// How long a new connection waits for its stream by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Forward a local port or socket to a peer's service
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = help_text!("forward")
)]
pub(crate) struct ForwardArgs {
    #[command(subcommand)]
    command: Option<saved::Command>,
    /// PORT, HOST:PORT, unix:/path or udp:PORT; the default host is 127.0.0.1
    #[arg(value_name = "LOCAL", required = true)]
    local: Option<LocalAddress>,
    /// A peer and its port or service. With tag:TAG as the peer, each connection goes to one member
    /// with that tag
    #[arg(value_name = "PEER/SERVICE", required = true)]
    to: Option<PeerService>,
    /// Keep connections alive across outages and daemon restarts; the peer must use `homing listen
    /// --resume`
    #[arg(long)]
    resume: bool,
    /// Let other users of this machine, and any web page in a browser here, use the port
    #[arg(long)]
    shared: bool,
    /// Return at once, and have the daemon run the forward, also after a restart
    #[arg(long, conflicts_with = "resume")]
    save: bool,
    #[command(flatten)]
    plan: PlanFlags,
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
    let (Some(local), Some(to)) = (&args.local, &args.to) else {
        return saved::run(session, args.command.as_ref()).await;
    };
    if args.save {
        return saved::save(session, local, to, args).await;
    }
    if args.plan.dry_run {
        return Err(ApiError::new(Code::Usage, "--dry-run needs --save")
            .why("a forward in the foreground changes nothing"));
    }

    let mut terminate = signals::terminate()?;
    tokio::select! {
        ended = forward(session, local, to, args) => ended.map(|never| match never {}),
        // Return normally on both signals, so that a Unix socket file is removed.
        _ = tokio::signal::ctrl_c() => Ok(Code::Interrupted.exit()),
        _ = terminate.recv() => Ok(super::OK),
    }
}

async fn forward(
    session: &Session,
    local: &LocalAddress,
    to: &PeerService,
    args: &ForwardArgs,
) -> Result<!, ApiError> {
    let resumes = args.resume;
    let client = session.client()?.clone();
    super::warn_if_unknown(session, &to.peer).await;
    let connect_timeout = session.timeout.unwrap_or(CONNECT_TIMEOUT);
    let dialler = Dialer { client, to: to.clone(), preamble: resumes.then_some(SESSIONS) };

    if let LocalAddress::Udp(host) = local {
        if resumes {
            return Err(ApiError::new(Code::Usage, "--resume cannot be used with UDP")
                .hint("omit --resume; UDP programs handle packet loss themselves"));
        }
        let socket = address::bind_udp(host).await?;
        let at = socket.local_addr().map_or_default(|a| format!("udp:{a}"));
        announce(session.out, &at, to);
        let dialler = Dialer { preamble: Some(packets::PREAMBLE), ..dialler };
        packets::forward(socket, dialler, connect_timeout, args.shared || is_public(&at)).await
    }

    let listener = LocalListener::bind(local).await?;
    raise_open_files();
    announce(session.out, &listener.place, to);

    let is_shared = args.shared || is_public(&listener.place);
    let forwarding = Arc::new(Forwarder {
        dialler,
        resumes,
        owners: (!is_shared).then(ForwardOwners::default),
        connect_timeout,
        out: session.out,
        next_id: AtomicU64::new(1),
    });
    forwarding.serve(&listener).await
}

fn announce(out: Output, local: &str, to: &PeerService) {
    if is_public(local) {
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
