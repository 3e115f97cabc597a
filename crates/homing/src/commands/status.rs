//! `homing status`: lists peers and explains the path to each.

use std::time::Duration;

use clap::Args;
use homing_api::agent::TunFacts;
use homing_api::attestation::{PeerAttestation, VerdictState};
use homing_api::documents::{PeerStatus, Status};
use homing_api::peers::{PathKind, Presence};
use homing_api::trust::TrustState;
use homing_api::{ApiError, HOMING};
use homing_os::spelling::is_tag;
use serde::Serialize;

use super::attest::view::{self, WithAttestation};
use super::{OK, Outcome};
use crate::output;
use crate::render::{Table, fields, health_item, identity, listed, words};
use crate::session::Session;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Show the path, latency and trust state of each peer
#[derive(Debug, Args)]
#[command(after_help = help_text!("status"))]
pub(crate) struct StatusArgs {
    /// Name, address or node ID of one peer, or tag:TAG for the members with that tag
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
        let fetch = async || overview(session, args).await;
        return watch(session, WATCH_INTERVAL, fetch, signature, |s| show(session, args, s)).await;
    }

    let status = overview(session, args).await?;
    show(session, args, &status);

    let is_overview = args.peer.is_none() && session.out.format.is_text();
    if !is_overview {
        return Ok(OK);
    }
    if session.client()?.export_fleets().await.is_ok_and(|all| !all.updates.is_empty()) {
        output::inform(&format!(
            "note: fleet members connect on demand; to list them all: {HOMING} status --fleet"
        ));
    } else if status.output.peers.iter().all(|peer| only_relay(peer) || only_dht(peer)) {
        output::inform(&format!(
            "to connect your own agents: {HOMING} fleet create NAME\n\
             for another owner's agent: {HOMING} handshake PEER"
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

/// Describes the trust with a peer, which counts for little while its evidence is rejected.
fn trust(overview: &Overview, peer: &PeerStatus) -> String {
    let is_blocked = overview.attestation.iter().flatten().any(|verdict| {
        verdict.peer.node_id == peer.peer.node_id
            && verdict.state == VerdictState::Rejected
            && !verdict.required.is_empty()
    });
    if is_blocked { "failed attestation".to_owned() } else { words::trust(&peer.trust) }
}

fn show(session: &Session, args: &StatusArgs, overview: &Overview) {
    let status = &overview.output;
    let names = || status.peers.iter().map(|p| p.peer.node_id.to_string()).collect();
    session.out.result(overview, names, || match (&args.peer, status.peers.first()) {
        (Some(given), Some(peer)) if !is_tag(given) => one(peer, overview),
        _ => table(overview),
    });
}

/// Calls `show` with each result of `fetch` whose `signature` has changed, until the timeout.
pub(super) async fn watch<T: Serialize, S: PartialEq>(
    session: &Session,
    interval: Duration,
    fetch: impl AsyncFn() -> Result<T, ApiError>,
    signature: impl Fn(&T) -> S,
    show: impl Fn(&T),
) -> Outcome {
    let (started, mut shown) = (tokio::time::Instant::now(), None);
    loop {
        let value = fetch().await?;
        if shown.replace(signature(&value)) != shown {
            if session.out.format.is_json() { session.out.line(&value) } else { show(&value) }
        }
        let left = session.timeout.unwrap_or(Duration::MAX).saturating_sub(started.elapsed());
        if left.is_zero() {
            return Ok(OK);
        }
        tokio::time::sleep(interval.min(left)).await;
    }
}

/// Summarises the status for change detection, ignoring counters and times.
fn signature(overview: &Overview) -> String {
    let status = &overview.output;
    let peer = |p: &PeerStatus| {
        format!("{}{:?}{:?}{:?}{:?}", p.peer.node_id, p.path, p.trust, p.why, p.instance)
            + &listed(p.lanes.as_ref().map(words::lanes))
            + &verdict(overview, p).unwrap_or_default()
    };
    let peers: Vec<_> = status.peers.iter().map(peer).collect();
    format!("{}{}{:?}", peers.join("\n"), status.online, status.health)
}

fn table(overview: &Overview) -> String {
    let status = &overview.output;
    let (relays, others): (Vec<_>, Vec<_>) = status.peers.iter().partition(|peer| only_relay(peer));
    let (dht_only, known): (Vec<_>, Vec<_>) = others.into_iter().partition(|peer| only_dht(peer));

    let mut text = Table::of(known)
        .column("NAME", name)
        .column("ADDRESS", |peer| peer.peer.address.fmt_short())
        .column("PATH", |peer| words::path_or(&peer.path, peer.presence))
        .list("RTT", |peer| peer.rtt_ms.map(words::millis))
        .column("LAST", last_seen)
        .column("TRUST", |peer| trust(overview, peer))
        .list("RX/TX", traffic)
        .list("VERSION", |peer| peer.software.as_deref().map(words::version))
        .optional(&["RX/TX", "ADDRESS", "RTT", "LAST", "VERSION"])
        .notes(|peer| verdict(overview, peer).map(|line| format!("attestation {line}")))
        .notes(|peer| peer.lanes.as_ref().filter(|lanes| !lanes.is_unused()).map(words::lanes))
        .notes(|peer| problem(peer).map(|why| format!("why: {why}")))
        .notes(|peer| peer.hint.as_ref().map(|hint| format!("try: {hint}")))
        .render_or("no peers yet\n");

    // A relay links only to the newest instance of an identity, so `netcheck` cannot help this one.
    if !status.health.iter().any(|item| item.code == "identity_in_use") {
        text.extend(relays.into_iter().map(|node| relay_line(node, status.online)));
    }
    for members in status.stand_ins.chunk_by(|a, b| a.fleet == b.fleet) {
        let names: Vec<_> = members.iter().map(|it| it.member.label()).collect();
        let fleet = &members[0].fleet;
        let role = if members[0].for_relay { "for the relay" } else { "in new tokens" };
        text.push_str(&format!("stand-ins {role} of {fleet}: {}\n", names.join(", ")));
    }
    if !dht_only.is_empty() {
        let nodes = words::count(dht_only.len(), "node");
        text.push_str(&format!("and {nodes} in the DHT: {HOMING} dht peers\n"));
    }

    if !status.online {
        let is_linked = status.peers.iter().any(|peer| peer.path.kind == PathKind::Direct);
        let extent = if is_linked { "reachable only directly" } else { "not reachable" };
        text.push_str(&format!("this agent is {extent}: {HOMING} doctor\n"));
    }
    if let Some(tun) = &status.tun {
        text.push_str(&interface(tun));
    }

    // One network needs no relay, so its absence is news only when a peer has a problem.
    let has_problem = status.peers.iter().any(|peer| problem(peer).is_some());
    for item in status.health.iter().filter(|item| has_problem || item.code != "no_relay") {
        text.push_str(&health_item("health", item));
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

/// Returns whether the peer is a relay's node and nothing else to this agent.
fn only_relay(peer: &PeerStatus) -> bool {
    peer.relay.is_some() && peer.trust.state == TrustState::None
}

fn name(peer: &PeerStatus) -> String {
    match (&peer.peer.name, &peer.relay) {
        (None, Some(relay)) => format!("relay {relay}"),
        _ => peer.peer.label(),
    }
}

/// Describes the link to a relay's node, such as `using relay example.net:3340, 12 ms, version 0.2.0`.
fn relay_line(node: &PeerStatus, is_online: bool) -> String {
    let relay = listed(&node.relay);
    let Some(rtt) = node.rtt_ms.map(words::millis) else {
        return format!("no link to relay {relay}: {HOMING} netcheck\n");
    };
    // The node can be reached in other ways while its relay refuses this agent.
    if !is_online {
        return format!("cannot use relay {relay}: {HOMING} netcheck\n");
    }

    let version = listed(node.software.as_deref().map(words::version));
    format!("using relay {relay}, {rtt}, version {version}\n")
}

/// Returns whether the peer is only a DHT contact.
fn only_dht(peer: &PeerStatus) -> bool {
    peer.dht && peer.trust.state == TrustState::None
}

fn last_seen(peer: &PeerStatus) -> String {
    match (peer.path.kind, peer.last_seen) {
        (PathKind::Direct | PathKind::Relay, _) => "now".to_owned(),
        (_, seen) => seen.map_or("never".to_owned(), words::ago),
    }
}

fn traffic(peer: &PeerStatus) -> Option<String> {
    let (received, sent) = (peer.received_bytes, peer.sent_bytes);
    (received + sent > 0).then(|| format!("{}/{}", words::bytes(received), words::bytes(sent)))
}

/// Returns why the path is not direct, unless the peer is merely idle.
fn problem(peer: &PeerStatus) -> Option<&str> {
    peer.why.as_deref().filter(|_| peer.presence != Some(Presence::Idle))
}

fn one(peer: &PeerStatus, overview: &Overview) -> String {
    let mut pairs = identity(&peer.peer);
    pairs.extend(peer.relay.clone().map(|relay| ("relay", relay)));
    pairs.extend([
        ("path", words::path_or(&peer.path, peer.presence)),
        ("RTT", listed(peer.rtt_ms.map(words::millis))),
        ("last seen", last_seen(peer)),
        ("trust", trust(overview, peer)),
        ("streams", peer.streams.to_string()),
        ("lanes", listed(peer.lanes.as_ref().map(words::lanes))),
        ("received", words::bytes(peer.received_bytes)),
        ("sent", words::bytes(peer.sent_bytes)),
        ("record", listed(peer.sequence.map(|s| format!("sequence {s}")))),
        ("software", listed(&peer.software)),
    ]);
    pairs.extend(verdict(overview, peer).map(|line| ("attestation", line)));
    let code = problem(peer).and(peer.why_code.as_ref()).map(|code| format!(" ({code})"));
    pairs.extend(peer.why.clone().map(|why| ("why", why + &code.unwrap_or_default())));
    pairs.extend(peer.hint.as_ref().map(|hint| ("try", hint.clone())));
    fields(&pairs)
}
