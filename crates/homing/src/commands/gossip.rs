//! The `homing gossip` commands.

use clap::{Args, Subcommand};
use homing_api::gossip::GossipStats;

use super::{OK, Outcome};
use crate::render::{fields, time, words};
use crate::session::Session;

/// Inspect the gossip protocol that spreads agent records
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, after_help = help_text!("gossip"))]
pub(crate) struct GossipArgs {
    #[command(subcommand)]
    command: GossipCommand,
}

#[derive(Debug, Subcommand)]
enum GossipCommand {
    /// Show gossip peers, record counts and traffic
    #[command(after_help = help_text!("gossip"))]
    Stats,
}

pub(crate) async fn run(session: &Session, args: GossipArgs) -> Outcome {
    match args.command {
        GossipCommand::Stats => stats(session).await,
    }
}

async fn stats(session: &Session) -> Outcome {
    let stats = session.client()?.gossip_stats().await?;
    session.out.result(&stats, || vec![stats.entries.to_string()], || stats_text(&stats));
    Ok(OK)
}

fn stats_text(stats: &GossipStats) -> String {
    if !stats.enabled {
        return "gossip is disabled on this node (gossip.enabled = false)\n".to_owned();
    }
    let (records, rounds, traffic) = (&stats.records, &stats.reconciliations, &stats.traffic);
    fields(&[
        ("peers", format!("{}, {} receiving pushes", stats.peers, stats.peers_eager)),
        ("stored", holding(stats)),
        ("changed", stats.changed.map_or_else(|| "not since startup".into(), time::ago)),
        ("sent", format!("{} records pushed, {} resent", records.pushed, records.resent)),
        ("received", format!("{} records, {} duplicates", records.heard, records.duplicates)),
        (
            "compared",
            format!(
                "{} times, {} scheduled, {} with differences",
                rounds.begun, rounds.timed, rounds.differences
            ),
        ),
        (
            "messages",
            words::messages(
                (traffic.received_messages, traffic.received_bytes),
                (traffic.sent_messages, traffic.sent_bytes),
            ),
        ),
        (
            "refused",
            format!(
                "{} forged, {} stale, {} mistimed, {} over limits, {} ignored",
                records.forged, records.stale, records.untimely, traffic.shed, traffic.ignored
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
    format!("{} records, {} bytes{part}", stats.entries, words::bytes(stats.entries_bytes))
}
