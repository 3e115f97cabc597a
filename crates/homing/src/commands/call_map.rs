//! `homing calls map`: who calls whom.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use homing_api::call_map::{CallEdge, CallMap, CallMapQuery, MapAgent};

use super::Outcome;
use crate::options::whole_seconds;
use crate::render::{Table, listed, words};
use crate::session::Session;

/// How many agents are named for each reason why a summary is missing.
const NAMED_MAX: usize = 5;

/// Show who calls whom, from the summaries of the fleet's members
#[derive(Debug, Args)]
#[command(after_help = help_text!("calls-map"))]
pub(crate) struct MapArgs {
    /// How far to look back, at most 24h [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    window: Option<Duration>,
    /// The fleet, if this agent has several
    #[arg(long, value_name = "FLEET")]
    fleet: Option<String>,
}

pub(crate) async fn run(session: &Session, args: MapArgs) -> Outcome {
    let mut query = CallMapQuery::default();
    (query.fleet, query.window_s) = (args.fleet, args.window.map(|window| window.as_secs()));
    let map = session.client()?.call_map(&query).await?;
    let name = |it: &CallEdge| format!("{} {} {}", it.from.node_id, it.to.node_id, it.service);
    session.finish(&map, || map.edges.iter().map(name).collect(), || text(&map))
}

fn text(map: &CallMap) -> String {
    let window = words::duration(Duration::from_secs(map.window_s));
    let mut text = Table::of(&map.edges)
        .column("FROM", |edge| label(&edge.from))
        .column("TO", |edge| label(&edge.to))
        .column("SERVICE", |edge| &edge.service)
        .column("SERVED", |edge| edge.served)
        .column("DENIED", |edge| edge.denied)
        .column("FAILED", |edge| edge.failed)
        .column("BYTES", |edge| words::bytes(edge.total_bytes))
        .list("LAST DENIED BY", |edge| &edge.rule)
        .optional(&["BYTES", "FAILED"])
        .render_or(&format!("no calls are known from the last {window}\n"));

    if !map.tools.is_empty() {
        text.push('\n');
        text.push_str(&tools(map));
    }
    if !map.shares.is_empty() {
        text.push('\n');
        text.push_str(&shares(map));
    }

    // Many agents may be missing for the same reason, so each reason gets one line.
    let mut reasons = BTreeMap::<&str, Vec<String>>::new();
    for missing in &map.missing {
        reasons.entry(&missing.reason).or_default().push(label(&missing.agent));
    }
    for (why, agents) in reasons {
        let agents = words::abridged(agents.into_iter(), NAMED_MAX);
        text.push_str(&format!("no summary ({}): {}\n", why.replace('_', " "), listed(agents)));
    }
    if map.truncated {
        text.push_str("there are too many edges, so some are left out\n");
    }
    text
}

fn tools(map: &CallMap) -> String {
    Table::of(&map.tools)
        .column("FROM", |it| label(&it.edge.from))
        .column("TO", |it| format!("{}/{}", label(&it.edge.to), it.edge.service))
        .column("TOOL", |it| &it.tool)
        .column("SERVED", |it| it.edge.served)
        .column("DENIED", |it| it.edge.denied)
        .column("FAILED", |it| it.edge.failed)
        .list("LAST DENIED BY", |it| &it.edge.rule)
        .optional(&["FAILED"])
        .render()
}

fn shares(map: &CallMap) -> String {
    Table::of(&map.shares)
        .column("LENDER", |it| label(&it.lender))
        .column("SERVICE", |it| &it.service)
        .column("LENT TO", |it| label(&it.borrower))
        .column("EXPIRES", |it| it.expires.map_or("never".to_owned(), words::left))
        .render()
}

fn label(agent: &MapAgent) -> String {
    agent.name.clone().unwrap_or_else(|| agent.node_id.fmt_short())
}
