//! The `homing gossip` commands.

use clap::Subcommand;
use homing_api::gossip::GossipStats;

use super::Outcome;
use crate::output;
use crate::render::{fields, traffic, words};
use crate::session::Session;

/// Inspect the gossip protocol that spreads agent records
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("gossip"))]
pub(crate) enum GossipCommand {
    /// Show gossip peers, record counts and traffic
    #[command(after_help = help_text!("gossip"))]
    Stats,
}

pub(crate) async fn run(session: &Session, command: GossipCommand) -> Outcome {
    let GossipCommand::Stats = command;
    let stats = session.client()?.gossip_stats().await?;
    if stats.enabled && stats.peers == 0 && !session.out.format.is_json() {
        output::inform(
            "note: gossip needs a link to a trusted or public node; an ordinary member of a fleet \
             leaves it to its relay",
        );
    }
    session.finish(&stats, || vec![stats.entries.to_string()], || stats_text(&stats))
}

fn stats_text(stats: &GossipStats) -> String {
    if !stats.enabled {
        return "gossip is disabled on this node (gossip.enabled = false)\n".to_owned();
    }

    let (records, rounds, counts) = (&stats.records, &stats.reconciliations, &stats.traffic);
    let received = traffic(counts.received_messages, "in", counts.received_bytes);
    let sent = traffic(counts.sent_messages, "out", counts.sent_bytes);
    fields(&[
        ("peers", format!("{}, {} receiving pushes", stats.peers, stats.peers_eager)),
        ("stored", holding(stats)),
        ("changed", stats.changed.map_or_else(|| "not since startup".into(), words::ago)),
        ("sent", format!("{} records pushed, {} resent", records.pushed, records.resent)),
        ("received", format!("{} records, {} duplicates", records.heard, records.duplicates)),
        (
            "compared",
            format!(
                "{} times, {} scheduled, {} with differences",
                rounds.begun, rounds.timed, rounds.differences
            ),
        ),
        ("messages", format!("{received}, {sent}")),
        (
            "refused",
            format!(
                "{} forged, {} stale, {} mistimed, {} over limits, {} ignored",
                records.forged, records.stale, records.untimely, counts.shed, counts.ignored
            ),
        ),
    ])
}

/// Formats the table size and, if the table is full, its horizon.
fn holding(stats: &GossipStats) -> String {
    let part = match stats.depth_bits {
        0 => String::new(),
        bits => format!("; the table is full and keeps IDs that share {bits} bits with this one"),
    };
    format!("{} records, {}{part}", stats.entries, words::bytes(stats.entries_bytes))
}
