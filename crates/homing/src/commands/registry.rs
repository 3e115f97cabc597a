//! `homing registry serve`: runs a registry node in the foreground.
//!
//! It defaults to the home `~/.homing-registry`, so an agent can run alongside it. An existing
//! daemon can take the role with `registry.enabled`.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use homing_api::agent::{Info, ServedRegistry};
use homing_api::{ApiError, Code, HOMING};
use homing_types::{Address, Name, NodeId, RelayRef};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Outcome;
use super::join_flags::JoinFlags;
use super::role;
use super::start::Flags;
use crate::output::{self, Format, Output};
use crate::render::fields;
use crate::session::Session;

/// How long a peer's TCP port gets to answer as a registry, which delays the start.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// Enough for the headers and the body of that answer.
const PROBE_BYTES_MAX: u64 = 8_192;

/// Run an HTTP registry where clients can find agents without a daemon
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("registry"))]
pub(crate) enum RegistryCommand {
    /// Run a registry in the foreground and print its URL and ticket
    #[command(after_help = help_text!("registry-serve"))]
    Serve(ServeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// TCP address for HTTP [default: 127.0.0.1:7400]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// PostgreSQL URL; use HOMING_REGISTRY_DATABASE if it contains a password [default: SQLite]
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// Base URL for clients, for example that of a TLS proxy
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// Display name in catalogues
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
    /// Copy and search a registry that has only a URL, without joining it; may be repeated
    #[arg(long, value_name = "URL")]
    registry: Vec<String>,
    /// The name to claim
    #[arg(long, value_name = "NAME")]
    hostname: Option<Name>,
    /// Relay URL as printed by `homing relay serve`; may be repeated
    #[arg(long, value_name = "URL")]
    relay: Vec<RelayRef>,
    /// Join another registry by the ticket that it prints, or any peer; may be repeated
    #[arg(long, value_name = "PEER")]
    peer: Vec<String>,
    #[command(flatten)]
    pub(super) join: JoinFlags,
    /// Show these members to callers outside the fleet: tag:TAG, or '*' for all; may be repeated
    #[arg(long, value_name = "MEMBERS")]
    publish: Vec<String>,
    /// Keep copies of the audit logs of fleet members that ask
    #[arg(long)]
    keep_logs: bool,
}

/// The `homing.registry/v1` output, printed once the registry is serving.
#[derive(Debug, Serialize)]
struct Ready {
    schema: &'static str,
    url: String,
    listen: SocketAddr,
    database: String,
    address: Address,
    node_id: NodeId,
    ticket: Option<String>,
    pid: u32,
    home: String,
}

pub(crate) async fn run(session: &Session, command: RegistryCommand) -> Outcome {
    let RegistryCommand::Serve(args) = command;
    join_all(args.peer.iter().map(|peer| warn_about_http_port(peer))).await;
    role::serve(session, "registry", settings(&args), &args.join, print).await
}

/// Warns about a peer that is a registry's HTTP port. Its node may have that number for UDP too.
async fn warn_about_http_port(peer: &str) {
    let socket = peer.rsplit('@').next().unwrap_or(peer);
    let is_registry = async {
        let mut stream = TcpStream::connect(socket).await.ok()?;
        stream.write_all(b"GET /v1/info HTTP/1.0\r\nhost: localhost\r\n\r\n").await.ok()?;
        let mut answer = String::new();
        stream.take(PROBE_BYTES_MAX).read_to_string(&mut answer).await.ok()?;
        Some(answer.contains("homing.info/v1"))
    };
    if tokio::time::timeout(PROBE_TIME, is_registry).await == Ok(Some(true)) {
        output::inform(&format!(
            "warning: {peer} is a registry's HTTP port, which cannot be joined; pass --peer the \
             ticket that it prints when it starts"
        ));
    }
}

pub(super) fn settings(args: &ServeArgs) -> Flags {
    let list = |items: &[String]| (!items.is_empty()).then(|| items.join(","));
    let relays: Vec<String> = args.relay.iter().map(ToString::to_string).collect();
    let all = [
        ("registry.enabled", Some("true".to_owned())),
        // Leave the gateway port free for an agent on the same machine.
        ("gateway.enabled", Some("false".to_owned())),
        ("registry.listen", args.listen.map(|l| l.to_string())),
        ("registry.database", args.database.clone()),
        ("registry.public_url", args.public_url.clone()),
        ("registry.title", args.title.clone()),
        ("registry.peers", list(&args.registry)),
        ("registry.publish", list(&args.publish)),
        ("ephemeral", args.join.ephemeral.then(|| "true".to_owned())),
        ("name", args.hostname.as_ref().map(ToString::to_string)),
        ("relays", list(&relays)),
        ("audit.keep", args.keep_logs.then(|| "true".to_owned())),
        ("peers", list(&args.peer)),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn print(out: Output, info: &Info, _: &homing_api::agent::ConfigView) -> Result<(), ApiError> {
    let served = info.serving_registry.as_ref().ok_or_else(|| {
        ApiError::new(Code::Internal, "the node is running without the registry role")
            .hint(format!("{HOMING} doctor"))
    })?;
    let ready = ready(info, served);
    if out.format.is_json() {
        out.line(&ready);
        return Ok(());
    }
    if out.format == Format::Name {
        output::print(&format!("{}\n", ready.url));
        return Ok(());
    }
    output::show(&format!("✓ registry running (pid {})\n{}", ready.pid, block(&ready)));
    output::inform(&format!("\ntry it:\n  curl {}/v1/entities\n", ready.url));
    if let Some(ticket) = &ready.ticket {
        // A wrapped ticket could not be pasted.
        output::print(&format!("join it with:\n  homing registry serve --peer {ticket}\n"));
    }
    Ok(())
}

fn ready(info: &Info, served: &ServedRegistry) -> Ready {
    Ready {
        schema: "homing.registry/v1",
        url: served.url.clone(),
        listen: served.listen,
        database: served.database.clone(),
        address: info.address,
        node_id: info.node_id,
        ticket: info.ticket.clone(),
        pid: info.pid,
        home: info.home.clone(),
    }
}

fn block(ready: &Ready) -> String {
    fields(&[
        ("url", ready.url.clone()),
        ("listening", format!("tcp {}", ready.listen)),
        ("database", ready.database.clone()),
        ("address", ready.address.to_string()),
        ("node ID", ready.node_id.to_string()),
        ("home", super::info::tilde(&ready.home)),
    ])
}
