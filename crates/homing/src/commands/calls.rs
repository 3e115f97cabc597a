//! `homing calls`: lists, follows and proves the calls that this agent made or received.

mod follow;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use homing_api::calls::{Call, CallList, CallOutcome, CallQuery, Direction, one_row_each};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_call_log::query::Filter;
use serde_json::json;

use super::own_service::is_own;
use super::{OK, Outcome};
use crate::output::{self, Format};
use crate::render::wrap::{columns, cut};
use crate::render::{Table, fields, listed, words};
use crate::session::Session;

/// The calls that are listed by default, and those that `--follow` begins with.
const LIMIT_DEFAULT: u32 = 100;
const LIMIT_FOLLOW: u32 = 10;

/// Show who called which service or tool, and what was refused
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = help_text!("calls"))]
pub(crate) struct CallsArgs {
    #[command(subcommand)]
    command: Option<CallsCommand>,
    /// Show only calls with this peer: a name, alias, address, node ID or tag:NAME
    #[arg(long, value_name = "PEER", value_parser = NonEmptyStringValueParser::new())]
    peer: Option<String>,
    /// Show only calls of this service
    #[arg(long, value_name = "SERVICE", value_parser = NonEmptyStringValueParser::new())]
    service: Option<String>,
    /// Show only calls of this MCP tool
    #[arg(long, value_name = "TOOL", value_parser = NonEmptyStringValueParser::new())]
    tool: Option<String>,
    /// Show only calls that were denied or over a limit
    #[arg(long)]
    denied: bool,
    /// Show only calls that failed; with --denied, show both kinds
    #[arg(long)]
    failed: bool,
    /// Show only calls newer than this, such as 30m, 7d or 2026-11-21 (UTC)
    #[arg(long, value_name = "TIME", value_parser = Stamp::parse_since)]
    since: Option<Stamp>,
    /// Show only calls with a lower ID
    #[arg(long, value_name = "ID", conflicts_with = "follow")]
    before: Option<u64>,
    /// Show the latest N calls, at most 10000 [default: 100, or 10 with --follow]
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// Also list the streams that carry requests, and what sets up MCP sessions, as --json and --follow do
    #[arg(long)]
    all: bool,
    /// Keep printing new calls
    #[arg(long, short)]
    follow: bool,
}

#[derive(Debug, Subcommand)]
enum CallsCommand {
    Map(super::call_map::MapArgs),
    /// Create a proof of one call that can be verified offline and reveals no other call
    #[command(after_help = help_text!("calls-prove"))]
    Prove {
        /// The call's ID, as `homing calls` shows it
        id: u64,
        /// The output file [default: standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
}

pub(crate) async fn run(session: &Session, args: CallsArgs) -> Outcome {
    match args.command {
        Some(CallsCommand::Map(args)) => return super::call_map::run(session, args).await,
        Some(CallsCommand::Prove { id, to }) => return prove(session, id, to.as_deref()).await,
        None => {}
    }
    let mut query = CallQuery::default();
    (query.peer, query.service, query.tool) = (args.peer, args.service.clone(), args.tool);
    if let Some((host, service)) = args.service.as_ref().and_then(|it| it.split_once('/')) {
        query.service = Some(service.to_owned());
        let is_own = is_own(session, host).await?;
        // Both sides may have a service of this name.
        query.direction = Some(if is_own { Direction::In } else { Direction::Out });
        if !is_own && query.peer.replace(host.to_owned()).is_some() {
            return Err(ApiError::new(Code::Usage, "the peer is given twice").hint("omit --peer"));
        }
    }
    (query.denied, query.since, query.before) = (args.denied, args.since, args.before);
    query.failed = args.failed;
    query.limit = args.limit.or(Some(if args.follow { LIMIT_FOLLOW } else { LIMIT_DEFAULT }));
    if args.follow {
        follow::run(session, &query).await
    } else {
        list(session, &query, args.all).await
    }
}

async fn list(session: &Session, query: &CallQuery, all: bool) -> Outcome {
    let list = match session.client()?.calls(query).await {
        // The call log is on disk, so it can be read without the daemon.
        Err(error) if error.code == Code::DaemonNotRunning && session.home.dir().is_dir() => {
            let calls = Filter::new(query, None)?.read(session.home.dir())?;
            CallList { calls, ..Default::default() }
        }
        answer => answer?,
    };

    if session.out.format == Format::Jsonl {
        for call in &list.calls {
            session.out.line(call);
        }
    } else if session.out.format.is_text() && !all {
        let shown = one_row_each(&list.calls);
        output::show(&table(&shown));
        if let hidden @ 1.. = list.calls.len() - shown.len() {
            let hidden = words::count(hidden, "more row");
            output::inform(&format!("for {hidden} of streams and MCP sessions, add --all"));
        }
    } else {
        let ids = || list.calls.iter().map(|call| call.id.to_string()).collect();
        session.out.result(&list, ids, || table(&list.calls));
    }

    let is_full = query.limit.is_some_and(|limit| list.calls.len() == limit as usize);
    if is_full
        && session.out.format.is_text()
        && let Some(first) = list.calls.first()
    {
        output::inform(&format!("for earlier calls, add --before {} or --limit N", first.id));
    }
    warn_of_dropped(session, &list);
    Ok(OK)
}

async fn prove(session: &Session, id: u64, to: Option<&Path>) -> Outcome {
    let proof = session.client()?.call_proof(id).await?;
    let text = serde_json::to_string_pretty(&proof).expect("our types serialise") + "\n";

    match to {
        None if session.out.format == Format::Jsonl => session.out.line(&proof),
        None => output::print(&text),
        Some(path) => {
            super::audit::save(path, &text)?;
            let file = path.display().to_string();
            let (witnesses, anchors) = (proof.audit.witnesses.len(), proof.audit.anchors.len());
            let result = json!({
                "schema": "homing.call_proven/v1", "id": id, "file": file,
                "witnesses": witnesses, "anchors": anchors,
            });
            let summary = fields(&[
                ("proof", format!("of call {id}, {file}")),
                ("cosigned by", words::count(witnesses, "peer")),
                ("anchors", anchors.to_string()),
            ]);
            session.out.result(&result, || vec![file.clone()], || summary);
            session.out.advise(&format!("check it: {HOMING} verify {}", shell_path(path)));
        }
    }

    if proof.audit.witnesses.is_empty() {
        session
            .out
            .advise("note: no peer has cosigned it yet; a later proof includes those that do");
    }
    Ok(OK)
}

fn warn_of_dropped(session: &Session, list: &CallList) {
    if list.dropped > 0 && session.out.format != Format::Json {
        output::inform(&format!(
            "warning: {} not recorded since the daemon started, because of a slow or failing \
             disk or a flood of refused calls",
            words::count_as(list.dropped, "call was", "calls were")
        ));
    }
}

/// Renders one row for each call. A terminal gets the columns that fit, with long texts cut.
fn table(calls: &[Call]) -> String {
    /// What PEER, SERVICE and CALL need for their headings, and WHY with its gap.
    const HEADINGS_WIDTH: usize = 20;

    let widest = |cell: &dyn Fn(&Call) -> String, least: usize, most: usize| {
        calls.iter().map(|call| columns(&cell(call))).max().unwrap_or(0).min(most).max(least)
    };
    let used = widest(&|call: &Call| call.id.to_string(), "ID".len(), usize::MAX)
        + widest(&time, "UTC".len(), usize::MAX)
        + widest(&result, "RESULT".len(), usize::MAX);
    // The peer, service and call share what those columns and five gaps leave.
    let mut room = output::width().unwrap_or(usize::MAX).saturating_sub(used + 10);
    // If not even the headings fit, each call becomes a block, which has room for whole texts.
    if room < HEADINGS_WIDTH {
        room = usize::MAX;
    }
    let peers = widest(&peer, "PEER".len(), room / 5 * 2);
    let services = widest(&|call: &Call| one_line(&call.service), "SERVICE".len(), room / 4);
    let actions = room.saturating_sub(peers + services).max("CALL".len());
    Table::of(calls)
        .column("ID", |call| call.id)
        .column("UTC", time)
        .column("PEER", |call| cut(&peer(call), peers))
        .column("SERVICE", |call| cut(&one_line(&call.service), services))
        .column("CALL", |call| cut(&action(call), actions))
        .column("RESULT", result)
        .column("BYTES", bytes)
        .column("TOOK", took)
        .column("WHY", reason)
        .optional(&["BYTES", "TOOK"])
        .render_or("no calls\n")
}

/// Lists everything that a record says, for `homing verify`.
pub(super) fn describe(call: &Call) -> Vec<(&'static str, String)> {
    let side = if call.direction == Direction::In { "called by" } else { "made to" };
    let names = call.peer_name.iter().cloned().chain(call.peer.map(|id| id.to_string()));
    let (received, sent) = (words::bytes(call.received_bytes), words::bytes(call.sent_bytes));
    let all = [
        ("call", format!("{} ({})", call.id, call.kind.label())),
        ("began", format!("{} and took {}", call.at, took(call))),
        (side, one_line(&listed(names))),
        ("its tags", one_line(&listed(&call.peer_tags))),
        ("service", one_line(&call.service)),
        ("request", action(call)),
        ("result", one_line(&listed([result(call)].iter().chain(&call.error)))),
        ("removed", if call.tasks_removed { "other callers' tasks" } else { "-" }.to_owned()),
        ("rule", one_line(&listed(&call.rule))),
        ("bytes", format!("{received} received, {sent} sent")),
        ("trace", one_line(&listed(&call.trace_id))),
    ];
    all.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

/// Formats the time of day, with the date unless it is today.
fn time(call: &Call) -> String {
    let (at, now) = (call.at.to_string(), Stamp::now().to_string());
    if at[..10] == now[..10] { at[11..19].to_owned() } else { at[5..16].replace('T', " ") }
}

fn peer(call: &Call) -> String {
    let name = call.peer_name.clone().or_else(|| call.peer.map(|id| id.fmt_short()));
    let side = if call.direction == Direction::In { "from" } else { "to" };
    one_line(&format!("{side} {}", name.as_deref().unwrap_or("unknown")))
}

fn action(call: &Call) -> String {
    let subject = call.resource.as_ref().or(call.prompt.as_ref()).or(call.task.as_ref());
    let parts: Vec<&str> = match (&call.tool, subject) {
        (Some(tool), _) => vec!["tool", tool],
        (None, Some(subject)) => vec![call.method.as_deref().unwrap_or("task"), subject],
        (None, None) => {
            let all = [&call.method, &call.path, &call.reference, &call.content];
            all.into_iter().flatten().map(String::as_str).collect()
        }
    };
    if parts.is_empty() { call.kind.label().to_owned() } else { one_line(&parts.join(" ")) }
}

fn result(call: &Call) -> String {
    let status = call.status.map_or_default(|status| format!(" {status}"));
    format!("{}{status}", call.outcome.label())
}

/// Names the error of a call that has failed, and otherwise the rule that has decided.
fn reason(call: &Call) -> String {
    let (rule, error) = (call.rule.as_deref(), call.error.as_deref());
    // The rule that admitted a call is not why it failed.
    let reason = if call.outcome == CallOutcome::Failed { error } else { rule.or(error) };
    one_line(reason.unwrap_or_default())
}

fn bytes(call: &Call) -> String {
    words::bytes(call.received_bytes.saturating_add(call.sent_bytes))
}

fn took(call: &Call) -> String {
    match Duration::try_from_secs_f64(call.duration_ms / 1_000.0) {
        Ok(duration) if duration.as_secs() >= 10 => words::duration(duration),
        _ => words::millis(call.duration_ms),
    }
}

/// Escapes a peer's text before it is measured, and keeps it from starting a row of its own.
fn one_line(text: &str) -> String {
    output::escape(text).replace('\r', "\\r").replace('\n', "\\n").replace('\t', "\\t")
}
