//! The `homing dht` commands.

use std::time::Duration;

use clap::Subcommand;
use homing_api::dht::{
    DhtConvergence, DhtIntervals, DhtLookup, DhtPeer, DhtPeerState, DhtPeers, DhtStats,
};
use homing_api::{Code, HOMING};

use super::{OK, Outcome};
use crate::output;
use crate::render::{Table, fields, fields_in, traffic, words};
use crate::session::Session;

/// Allows for a lookup that has to wait for several unresponsive nodes.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Inspect or query the distributed hash table
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("dht"))]
pub(crate) enum DhtCommand {
    /// List the routing table, closest node IDs first
    #[command(after_help = help_text!("dht-peers"))]
    Peers,
    /// Look up a key and show each step
    #[command(after_help = help_text!("dht-lookup"))]
    Lookup {
        /// Name, address, node ID, or any other key of 64 hexadecimal digits
        key: String,
    },
    /// Show the role, network size, timers, traffic and convergence
    #[command(after_help = help_text!("dht-stats"))]
    Stats,
}

pub(crate) async fn run(session: &Session, command: DhtCommand) -> Outcome {
    match command {
        DhtCommand::Peers => peers(session).await,
        DhtCommand::Lookup { key } => lookup(session, &key).await,
        DhtCommand::Stats => stats(session).await,
    }
}

async fn peers(session: &Session) -> Outcome {
    let peers = session.client()?.dht_peers().await?;
    let names = || peers.peers.iter().map(|p| p.peer.node_id.to_string()).collect();
    session.finish(&peers, names, || peers_text(&peers))
}

fn peers_text(peers: &DhtPeers) -> String {
    let relay = |peer: &DhtPeer| if peer.relayed { "relay " } else { "" };
    Table::of(&peers.peers)
        .column("ID", |p| p.peer.node_id.fmt_short())
        .list("NAME", |p| &p.peer.name)
        .list("ENDPOINT", |p| p.place.as_ref().map(|place| format!("{}{place}", relay(p))))
        .column("BUCKET", |p| p.bucket)
        .list("RTT", |p| p.rtt_ms.map(words::millis))
        .column("SEEN", |p| words::ago(p.heard))
        .column("STATE", state)
        .optional(&["BUCKET", "SEEN", "RTT"])
        .render_or(&format!("no contacts yet; join a network with `{HOMING} up --peer TICKET`\n"))
}

/// Formats a peer's state, such as `good, leafset, linked` or `suspect (1 unanswered)`.
fn state(peer: &DhtPeer) -> String {
    let mut words = match peer.state {
        DhtPeerState::Good => vec!["good".to_owned()],
        DhtPeerState::Suspect => vec![format!("suspect ({} unanswered)", peer.failures)],
    };
    words.extend(peer.leafset.then(|| "leafset".to_owned()));
    words.extend(peer.linked.then(|| "linked".to_owned()));
    words.join(", ")
}

async fn lookup(session: &Session, key: &str) -> Outcome {
    let timeout = session.timeout.unwrap_or(LOOKUP_TIMEOUT);
    let found = session.client()?.dht_lookup(key, timeout).await?;
    let names = || found.values.iter().map(|v| v.peer.node_id.to_string()).collect();
    session.out.result(&found, names, || lookup_text(&found));
    if found.values.is_empty() {
        output::inform(&format!("the DHT has no record for {key}"));
        return Ok(Code::NotFound.exit());
    }
    Ok(OK)
}

fn lookup_text(found: &DhtLookup) -> String {
    let steps = Table::of(&found.steps)
        .column("HOP", |step| step.hop)
        .column("NODE", |step| step.peer.label())
        .column("TIME", |step| words::millis(step.at_ms))
        .column("REPLY", |step| if step.answered { "yes" } else { "timed out" });
    let mut text = if found.steps.is_empty() { String::new() } else { steps.render() + "\n" };
    for value in &found.values {
        let left = if value.withdrawn { "withdrawn".into() } else { words::left(value.expires) };
        let (peer, signed) = (&value.peer, words::ago(value.issued));
        let name = peer.name.as_ref().map_or_default(|n| format!("{n} "));
        let record = format!("sequence {}, signed {signed}, {left}", value.sequence);
        let pairs = [("node ID", peer.node_id.to_string()), ("record", record)];
        text += &format!("{name}{}\n{}", peer.address, fields_in(PRICE_WIDTH, &pairs));
    }
    if found.values.is_empty() {
        text.push_str(&format!("no record found for key {}\n", found.target));
    }
    text + &price(found)
}

/// The longest label of a lookup: `replicas`.
const PRICE_WIDTH: usize = 8;

/// Formats a lookup's cost and replica count.
fn price(found: &DhtLookup) -> String {
    let unanswered = match found.timeouts {
        0 => String::new(),
        n => format!(" ({n} unanswered)"),
    };
    let (hops, messages) =
        (words::count(found.hops, "hop"), words::count(found.requests, "message"));
    let elapsed = words::millis(found.elapsed_ms);
    let replicas = match (found.values.is_empty(), found.requests) {
        (true, _) => format!("not stored on any of {} nodes", found.nodes.len()),
        (false, 0) => "stored locally".to_owned(),
        (false, _) => format!("returned by {}", words::count(found.replicas, "node")),
    };
    fields_in(
        PRICE_WIDTH,
        &[("cost", format!("{hops}, {messages}{unanswered}, {elapsed}")), ("replicas", replicas)],
    )
}

async fn stats(session: &Session) -> Outcome {
    let stats = session.client()?.dht_stats().await?;
    session.finish(&stats, || vec![stats.brief.role.as_str().to_owned()], || stats_text(&stats))
}

fn stats_text(stats: &DhtStats) -> String {
    let (brief, counts) = (&stats.brief, &stats.traffic);
    let received = traffic(counts.received_messages, "in", counts.received_bytes);
    let sent = traffic(counts.sent_messages, "out", counts.sent_bytes);
    let size = stats.size_estimate.map_or_else(|| "not known yet".into(), |n| format!("about {n}"));
    let joined = if brief.joined { "" } else { ", not in the network yet" };
    fields(&[
        ("role", format!("{} (dht.server = {}){joined}", brief.role.as_str(), stats.server)),
        ("mode", form(stats)),
        ("contacts", format!("{}, {} unresponsive", brief.contacts, stats.suspects)),
        ("links", format!("{} used only by the DHT", stats.links)),
        ("nodes", format!("{size}, mean uptime {}", seconds(stats.session_estimate_s as f64))),
        ("stored", format!("{} records, {}", stats.values, words::bytes(stats.values_bytes))),
        ("settling", convergence_time(&stats.convergence)),
        ("intervals", intervals(&stats.intervals)),
        ("messages", format!("{received}, {sent}")),
        ("requests", format!("{} sent, {} unanswered", counts.requests, counts.timeouts)),
        (
            "refused",
            format!(
                "{} invalid values, {} over limits, {} unsolicited replies",
                counts.unverified, counts.shed, counts.unsolicited,
            ),
        ),
    ])
}

fn form(stats: &DhtStats) -> String {
    let forming = || if stats.mode == "cluster" { ", forming".to_owned() } else { String::new() };
    let cluster = stats.cluster.map_or_else(forming, |c| {
        let changes = format!("{} splits, {} merges", c.splits, c.merges);
        format!(" of {} members at depth {} ({changes})", c.members, c.depth)
    });
    let chosen = stats.chosen_by.map(|id| format!(", set by {}", id.fmt_short()));
    let chosen = chosen.unwrap_or_default();
    format!("{}{cluster}{chosen}, k {}, alpha {}", stats.mode, stats.k, stats.alpha)
}

fn seconds(seconds: f64) -> String {
    words::duration(Duration::from_secs_f64(seconds.clamp(0.0, 1e9)))
}

fn intervals(every: &DhtIntervals) -> String {
    let all = [
        ("exchange", every.exchange_s),
        ("probe", every.probe_s),
        ("refresh", every.refresh_s),
        ("sync", every.sync_s),
        ("republish", every.republish_s),
        ("expiry", every.expiry_s),
    ];
    let texts: Vec<_> = all.iter().map(|(name, s)| format!("{name} {}", seconds(*s))).collect();
    texts.join(", ")
}

/// Formats the leafset's convergence time.
fn convergence_time(c: &DhtConvergence) -> String {
    let slow = if c.slow { "; slower than expected" } else { "" };
    let max = c.rounds_max;
    match (c.ongoing_rounds, c.last_rounds) {
        (Some(rounds), _) => format!("{rounds:.1} rounds so far, at most {max:.1} expected{slow}"),
        (None, Some(rounds)) => {
            let took = seconds(c.last_s.unwrap_or_default());
            format!("{rounds:.1} rounds ({took}) last time, at most {max:.1} expected{slow}")
        }
        (None, None) => "no changes yet".into(),
    }
}
