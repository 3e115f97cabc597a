//! `homing relay serve`: runs a public relay in the foreground.
//!
//! The relay is an ordinary node whose default home is `~/.homing-relay`, so an agent can run
//! alongside it.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use homing_api::agent::{ConfigView, Info, ServedRelay};
use homing_api::{ApiError, Code, HOMING};
use homing_control::problem::silence::Addresses;
use homing_types::fleet::FleetId;
use homing_types::{Address, NodeId, RelayRef};
use serde::Serialize;

use super::Outcome;
use super::join_flags::JoinFlags;
use super::role;
use super::start::Flags;
use crate::output::{self, Format, Output};
use crate::render::{fields, words};
use crate::session::Session;

/// Run a relay for agents that cannot connect directly
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("relay"))]
pub(crate) enum RelayCommand {
    /// Run a relay in the foreground and print its --relay URL
    #[command(after_help = help_text!("relay-serve"))]
    Serve(ServeArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// TCP address for HTTPS [default: port 3340 on all addresses]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// UDP port for QUIC address discovery; the next port is also used [default: 7842]
    #[arg(long, value_name = "PORT")]
    quic_port: Option<u16>,
    /// The host name or IP that agents connect to [default: the first public address found]
    #[arg(long, value_name = "HOST")]
    hostname: Option<String>,
    /// The URL that agents use, if a proxy or a mapped port is in front of the relay
    #[arg(long, value_name = "URL")]
    public_url: Option<RelayRef>,
    /// Serve plain HTTP, for a proxy that ends TLS; --cert is then used only for address discovery
    #[arg(long)]
    plain_http: bool,
    /// PEM certificate chain, reloaded when renewed [default: self-signed, pinned in the URL]
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// PEM private key of the certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Allow only this agent; may be repeated [default: allow all]
    #[arg(long, value_name = "NODEID")]
    allow: Vec<NodeId>,
    /// Allow only the members of this fleet and those given with --allow; may be repeated
    #[arg(long, value_name = "FLEET_ID", value_parser = fleet_id)]
    fleet: Vec<FleetId>,
    /// Bytes per second that one client may send [default: no limit]
    #[arg(long, value_name = "BYTES")]
    rate: Option<u32>,
    /// Keep copies of the audit logs of fleet members that ask
    #[arg(long)]
    keep_logs: bool,
    #[command(flatten)]
    pub(super) join: JoinFlags,
    /// Store this much for fellow members that name the relay as a keeper: 500GB [default: 10GiB]
    #[arg(long, value_name = "SIZE", value_parser = super::fetch::size)]
    storage: Option<u64>,
}

fn fleet_id(text: &str) -> Result<FleetId, &'static str> {
    text.trim()
        .parse()
        .map_err(|_| "names are not unique, so use the fleet's ID: homing fleet show -o name")
}

/// `homing.relay/v1`: printed once the relay is ready.
#[derive(Debug, Serialize)]
struct Ready {
    schema: &'static str,
    relay: RelayRef,
    command: String,
    listen: SocketAddr,
    quic_listen: Option<SocketAddr>,
    address: Address,
    node_id: NodeId,
    pid: u32,
    home: String,
    /// `open`, `allow_list` or `fleet`.
    access: &'static str,
    allowed: Vec<NodeId>,
    fleets: Vec<FleetId>,
}

pub(crate) async fn run(session: &Session, command: RelayCommand) -> Outcome {
    let RelayCommand::Serve(args) = command;
    role::serve(session, "relay", settings(&args), &args.join, print).await
}

pub(super) fn settings(args: &ServeArgs) -> Flags {
    let text = |path: &PathBuf| path.display().to_string();
    let ids: Vec<_> = args.allow.iter().map(ToString::to_string).collect();
    let fleets: Vec<_> = args.fleet.iter().map(ToString::to_string).collect();
    let limited = !ids.is_empty();
    let all = [
        ("relay.enabled", Some("true".to_owned())),
        // Leave the gateway port free for an agent on the same machine.
        ("gateway.enabled", Some("false".to_owned())),
        ("relay.listen", args.listen.map(|l| l.to_string())),
        ("relay.quic_port", args.quic_port.map(|p| p.to_string())),
        ("relay.hostname", args.hostname.clone()),
        ("relay.public_url", args.public_url.as_ref().map(ToString::to_string)),
        ("relay.plain_http", args.plain_http.then(|| "true".to_owned())),
        ("relay.cert", args.cert.as_ref().map(text)),
        ("relay.key", args.key.as_ref().map(text)),
        ("relay.access", limited.then(|| "allow".to_owned())),
        ("relay.allow", limited.then(|| ids.join(","))),
        ("relay.fleets", (!fleets.is_empty()).then(|| fleets.join(","))),
        ("audit.keep", args.keep_logs.then(|| "true".to_owned())),
        ("content.max_bytes", args.storage.map(|bytes| bytes.to_string())),
        ("ephemeral", args.join.ephemeral.then(|| "true".to_owned())),
        ("relay.rate_limit_bytes_per_second", args.rate.map(|r| r.to_string())),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn print(out: Output, info: &Info, config: &ConfigView) -> Result<(), ApiError> {
    let served = info.serving_relay.as_ref().ok_or_else(|| {
        ApiError::new(Code::Internal, "the node is running, but not as a relay")
            .hint(format!("{HOMING} doctor"))
    })?;
    let ready = ready(info, served, config);

    if out.format.is_json() {
        out.line(&ready);
        return Ok(());
    }
    if out.format == Format::Name {
        output::print(&format!("{}\n", ready.relay));
        return Ok(());
    }

    output::show(&format!("✓ relay running (pid {})\n{}", ready.pid, block(&ready)));

    let is_set = |key: &str| {
        let setting = config.values.iter().find(|setting| setting.key == key);
        setting.is_some_and(|s| s.value == true || s.value.as_str().is_some_and(|v| !v.is_empty()))
    };
    if is_set("relay.public_url") {
        output::inform(&forwarding(&ready, is_set("relay.plain_http")));
    }
    let is_guessed = !is_set("relay.hostname") && !is_set("relay.public_url");
    if is_guessed && Addresses::new([ready.relay.authority()]).is_some_and(|it| it.are_private()) {
        output::inform("warning: other networks cannot reach this URL; for them, add --hostname");
    }

    output::inform(
        "\nif it replaces a fleet's relay, on the machine with the fleet key: homing fleet relay \
         add URL",
    );
    output::inform(&format!("\nagents use it with:\n  {}\n", ready.command));
    Ok(())
}

fn ready(info: &Info, served: &ServedRelay, config: &ConfigView) -> Ready {
    let fleets = config.values.iter().find(|setting| setting.key == "relay.fleets");
    let fleets: Vec<FleetId> =
        fleets.and_then(|s| serde_json::from_value(s.value.clone()).ok()).unwrap_or_default();
    let access = match (fleets.is_empty(), served.allowed.is_empty()) {
        (false, _) => "fleet",
        (true, false) => "allow_list",
        (true, true) => "open",
    };
    Ready {
        schema: "homing.relay/v1",
        relay: served.relay.clone(),
        command: format!("homing up --relay '{}'", served.relay),
        listen: served.listen,
        quic_listen: served.quic_listen,
        address: info.address,
        node_id: info.node_id,
        pid: info.pid,
        home: info.home.clone(),
        access,
        allowed: served.allowed.iter().copied().filter(|id| *id != info.node_id).collect(),
        fleets,
    }
}

fn admits(ready: &Ready) -> String {
    if ready.access == "open" {
        return "anyone (open); restrict it with --fleet or --allow".to_owned();
    }
    let mut groups: Vec<_> = ready
        .fleets
        .iter()
        .map(|fleet| format!("members of fleet {}", fleet.fmt_short()))
        .collect();
    if groups.is_empty() || !ready.allowed.is_empty() {
        groups.push(format!("{} on the allow-list", words::count(ready.allowed.len(), "agent")));
    }
    groups.join(" and ")
}

/// Says what a proxy or router has to forward to the relay.
fn forwarding(ready: &Ready, plain_http: bool) -> String {
    let how =
        if plain_http { "as plain HTTP, with WebSocket upgrades" } else { "without ending TLS" };
    let tcp = format!("tcp {} to {}, {how}", ready.relay.authority(), ready.listen);
    let udp = match ready.relay.quic_port.zip(ready.quic_listen) {
        Some((public, own)) => format!(
            "udp ports {public} and {} to {own} and {}, keeping the source address",
            public.saturating_add(1),
            own.port().saturating_add(1)
        ),
        None => "no udp: without address discovery, agents behind a NAT stay relayed".to_owned(),
    };
    format!("\nforward:\n  {tcp}\n  {udp}\n")
}

fn block(ready: &Ready) -> String {
    let quic =
        ready.quic_listen.map(|at| format!(" · udp {at} and {}", at.port().saturating_add(1)));
    let quic = quic.unwrap_or_default();
    fields(&[
        ("relay", ready.relay.to_string()),
        ("listening", format!("tcp {}{quic}", ready.listen)),
        ("admits", admits(ready)),
        ("address", ready.address.to_string()),
        ("node ID", ready.node_id.to_string()),
        ("home", super::info::tilde(&ready.home)),
    ])
}
