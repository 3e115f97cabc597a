//! `homing status`: lists peers and explains the path to each.

use std::time::Duration;

use clap::Args;
use homing_api::agent::TunFacts;
use homing_api::attestation::PeerAttestation;
use homing_api::peers::{PathKind, PeerStatus, Status};
use homing_api::trust::TrustState;
use homing_api::{ApiError, HOMING};

use super::attest::view::{self, WithAttestation};
use super::{OK, Outcome};
use crate::output::{self, Format};
use crate::render::{Table, fields, time, words};
use crate::session::Session;

/// Show the path, latency and trust state of each peer
#[derive(Debug, Args)]
#[command(after_help = help_text!("status"))]
pub(crate) struct StatusArgs {
    /// Name, address or node ID of one peer
    peer: Option<String>,
    /// List the members of a fleet instead [default: the only fleet]
    #[arg(long, value_name = "FLEET", num_args = 0..=1, default_missing_value = "", conflicts_with = "peer")]
    fleet: Option<String>,
    /// Print again after every change, until interrupted
    #[arg(long, short)]
    watch: bool,
}

pub(crate) async fn run(session: &Session, args: &StatusArgs) -> Outcome {
    if let Some(fleet) = args.fleet.as_deref() {
        let fleet = (!fleet.is_empty()).then_some(fleet);
        return super::fleet::members::run(session, fleet, &[], args.watch).await;
    }
    if args.watch {
        return watch(session, args).await;
    }
    let status = overview(session, args).await?;
    show(session, args, &status);
    let is_overview =
        args.peer.is_none() && matches!(session.out.format, Format::Auto | Format::Table);
    if is_overview
        && session.client()?.export_fleets().await.is_ok_and(|all| !all.updates.is_empty())
    {
        output::inform(&format!(
            "note: fleet members connect on demand; to list them all: {HOMING} status --fleet"
        ));
    }
    Ok(OK)
}

/// The peers, and this agent's verdicts on their evidence.
type Overview = WithAttestation<Status, Vec<PeerAttestation>>;

async fn overview(session: &Session, args: &StatusArgs) -> Result<Overview, ApiError> {
    let output = session.client()?.status(args.peer.as_deref()).await?;
    let mut verdicts = view::fetch(session).await.peers;
    verdicts.retain(|verdict| output.peers.iter().any(|p| p.peer.node_id == verdict.peer.node_id));
    Ok(Overview { output, attestation: Some(verdicts).filter(|list| !list.is_empty()) })
}

fn verdict(overview: &Overview, peer: &PeerStatus) -> Option<String> {
    let mut verdicts = overview.attestation.iter().flatten();
    verdicts.find(|verdict| verdict.peer.node_id == peer.peer.node_id).map(view::verdict_line)
}

fn show(session: &Session, args: &StatusArgs, overview: &Overview) {
    let status = &overview.output;
    let names = || status.peers.iter().map(|p| p.peer.node_id.to_string()).collect();
    session.out.result(overview, names, || match (&args.peer, status.peers.first()) {
        (Some(_), Some(peer)) => one(peer, verdict(overview, peer)),
        _ => table(overview),
    });
}

async fn watch(session: &Session, args: &StatusArgs) -> Outcome {
    let started = tokio::time::Instant::now();
    let mut shown = String::new();
    loop {
        let status = overview(session, args).await?;
        let now = signature(&status);
        if now != shown {
            match session.out.format.is_json() {
                true => session.out.line(&status),
                false => show(session, args, &status),
            }
            shown = now;
        }
        if session.timeout.is_some_and(|t| started.elapsed() >= t) {
            return Ok(OK);
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Summarises the status for change detection, ignoring counters and times.
fn signature(overview: &Overview) -> String {
    let status = &overview.output;
    let peer = |p: &PeerStatus| {
        format!("{}{:?}{:?}{:?}{:?}", p.peer.node_id, p.path, p.trust, p.why, p.instance)
            + &verdict(overview, p).unwrap_or_default()
    };
    let peers: Vec<_> = status.peers.iter().map(peer).collect();
    format!("{}{}{:?}", peers.join("\n"), status.online, status.health)
}

fn table(overview: &Overview) -> String {
    let status = &overview.output;
    let headings = ["NAME", "ADDRESS", "PATH", "RTT", "LAST", "TRUST", "RX/TX", "VERSION"];
    let mut table = Table::new(&headings).optional(&["RX/TX", "RTT"]);
    let (dht_only, known): (Vec<_>, Vec<_>) = status.peers.iter().partition(|p| only_dht(p));
    for peer in known {
        table.row(row(peer));
        verdict(overview, peer).iter().for_each(|line| table.note(format!("attestation {line}")));
        if let Some(why) = &peer.why {
            table.note(format!("why: {why}"));
            if let Some(hint) = &peer.hint {
                table.note(format!("try: {hint}"));
            }
        }
    }
    let mut text = match table.is_empty() {
        true => format!("no peers yet; to add one: {HOMING} handshake PEER\n"),
        false => table.render(),
    };
    if !dht_only.is_empty() {
        let nodes = words::count(dht_only.len() as u64, "node");
        text.push_str(&format!("and {nodes} in the DHT: {HOMING} dht peers\n"));
    }
    if !status.online {
        text.push_str(&format!("this agent is not reachable: {HOMING} doctor\n"));
    }
    if let Some(tun) = &status.tun {
        text.push_str(&interface(tun));
    }
    for item in &status.health {
        text.push_str(&format!("health: {} ({})\n  {}\n", item.title, item.code, item.text));
    }
    text
}

/// Formats the traffic counters of the network interface.
fn interface(tun: &TunFacts) -> String {
    let dropped: u64 = tun.dropped.values().sum();
    let reasons: Vec<_> = tun.dropped.iter().map(|(why, n)| format!("{why} {n}")).collect();
    let dropped = match dropped {
        0 => String::new(),
        _ => format!(", dropped {dropped} ({})", reasons.join(", ")),
    };
    format!(
        "interface {}: received {} in {}, sent {} in {}{dropped}\n",
        tun.name,
        words::bytes(tun.received_bytes),
        words::count(tun.received_packets, "packet"),
        words::bytes(tun.sent_bytes),
        words::count(tun.sent_packets, "packet"),
    )
}

/// Returns whether the peer is only a DHT contact.
fn only_dht(peer: &PeerStatus) -> bool {
    peer.dht && peer.trust.state == TrustState::None
}

fn row(peer: &PeerStatus) -> Vec<String> {
    let live = matches!(peer.path.kind, PathKind::Direct | PathKind::Relay);
    let last = match (live, peer.last_seen) {
        (true, _) => "now".to_owned(),
        (false, Some(at)) => time::ago(at),
        (false, None) => "never".to_owned(),
    };
    let traffic = match peer.received_bytes + peer.sent_bytes {
        0 => String::new(),
        _ => format!("{}/{}", words::bytes(peer.received_bytes), words::bytes(peer.sent_bytes)),
    };
    vec![
        peer.peer.label(),
        peer.peer.address.fmt_short(),
        words::path(&peer.path),
        peer.rtt_ms.filter(|_| live).map(time::millis).unwrap_or_default(),
        last,
        words::trust(&peer.trust),
        traffic,
        words::version(peer.software.as_deref()),
    ]
}

fn one(peer: &PeerStatus, verdict: Option<String>) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "–".into());
    let seen = peer.last_seen.map_or_else(|| "never".to_owned(), time::ago);
    let mut pairs = vec![
        ("name", peer.peer.name.as_ref().map_or_else(|| "–".to_owned(), ToString::to_string)),
        ("address", peer.peer.address.to_string()),
        ("node ID", peer.peer.node_id.to_string()),
        ("path", words::path(&peer.path)),
        ("RTT", peer.rtt_ms.map_or_else(|| "–".to_owned(), time::millis)),
        ("last seen", seen),
        ("trust", words::trust(&peer.trust)),
        ("streams", peer.streams.to_string()),
        ("received", words::bytes(peer.received_bytes)),
        ("sent", words::bytes(peer.sent_bytes)),
        ("record", peer.sequence.map_or_else(|| "–".to_owned(), |s| format!("sequence {s}"))),
        ("software", text(&peer.software)),
    ];
    pairs.extend(verdict.map(|line| ("attestation", line)));
    if let Some(why) = &peer.why {
        let code = peer.why_code.as_ref().map(|code| format!(" ({code})")).unwrap_or_default();
        pairs.push(("why", format!("{why}{code}")));
    }
    if let Some(hint) = &peer.hint {
        pairs.push(("try", hint.clone()));
    }
    fields(&pairs)
}

pub(crate) async fn of(session: &Session, peer: &str) -> Result<Option<PeerStatus>, ApiError> {
    Ok(session.client()?.status(Some(peer)).await?.peers.into_iter().next())
}
