//! `mcp tools`: lists the tools that this agent may call.

use std::time::Duration;

use clap::Args;
use homing_api::tools::{Tool, ToolList, ToolQuery};
use homing_api::{Code, HOMING, words};
use serde_json::Value;

use crate::commands::{OK, Outcome, info};
use crate::output;
use crate::render::Table;
use crate::render::wrap::cut;
use crate::session::Session;

/// How long servers may take when the user waits for nothing else: those of one peer, or all if
/// no tool has been found.
const PEER_WAIT: Duration = Duration::from_secs(15);
/// The widest cell with a server's text; `--json` has all of it.
const CELL_COLUMNS_MAX: usize = 72;
/// The servers without an answer that are named.
const FAILURES_SHOWN_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Ask only this peer or tag:TAG, and optionally only this service [default: all peers]
    #[arg(value_name = "PEER[/SERVER]")]
    server: Option<String>,
    /// List only the tools with one of these words in their name, description or server's name
    #[arg(long, value_name = "WORDS")]
    search: Option<String>,
    /// Ask every server again instead of using cached lists; a PEER is always asked
    #[arg(long)]
    refresh: bool,
    /// Use the service even if its host does not say that it speaks MCP
    #[arg(long, requires = "server")]
    assume_mcp: bool,
}

pub(super) async fn run(session: &Session, args: &ListArgs) -> Outcome {
    let mut query = ToolQuery::default();
    query.server.clone_from(&args.server);
    query.query = args.search.clone().unwrap_or_default();
    query.definitions = true;
    query.refresh = args.refresh || args.server.is_some();
    query.assume_mcp = args.assume_mcp;
    let wait = session.timeout.or(args.server.is_some().then_some(PEER_WAIT));
    query.timeout_ms = wait.map(|wait| wait.as_millis() as u64);

    let mut list = session.client()?.tools(&query).await?;
    if wait.is_none() && homing_mcp_client::is_worth_waiting(&list) {
        session
            .out
            .advise(&format!("waiting up to {} s for the servers to start", PEER_WAIT.as_secs()));
        query.timeout_ms = Some(PEER_WAIT.as_millis() as u64);
        list = session.client()?.tools(&query).await?;
    }

    // A request for one peer or tag fails if all its servers do. Offline members come last,
    // because any other error says more.
    let mut failures: Vec<_> = list.servers.iter().filter_map(|it| it.error.as_ref()).collect();
    failures.sort_by_key(|error| error.code == Code::PeerOffline);
    if args.server.is_some()
        && failures.len() == list.servers.len()
        && let Some(&first) = failures.first()
    {
        return Err(first.clone());
    }

    let is_explained = (list.tools.is_empty() || !list.lost_fleets.is_empty())
        && info::warn_if_no_member(session).await;
    let names = || list.tools.iter().map(|tool| one_line(&tool.name)).collect();
    session.out.result(&list, names, || text(&list, is_explained));

    let notes = failures.iter().map(|error| one_line(&error.message_with_cause()));
    for note in words::abridged(notes, FAILURES_SHOWN_MAX) {
        session.out.advise(&format!("note: {note}"));
    }
    // The note cannot say why a server broke off.
    let broken =
        failures.iter().find(|error| matches!(error.code, Code::StreamBroken | Code::TargetDown));
    if let Some(hint) = broken.and_then(|error| error.hint.as_deref()) {
        session.out.advise(hint);
    }

    if list.tools.len() < list.total {
        output::inform(
            "note: there are more tools than fit one list; name a peer, or use --search",
        );
    }
    if !list.complete && !list.tools.is_empty() {
        session
            .out
            .advise("note: not every member or server could be asked, so tools may be missing");
    }

    Ok(exit_code(&list))
}

/// Fails if no server has answered, unless it is certain that none offers anything.
fn exit_code(list: &ToolList) -> u8 {
    if list.complete || list.servers.iter().any(|server| server.error.is_none()) {
        return OK;
    }
    let first = list.servers.iter().find_map(|server| server.error.as_ref());
    let unasked =
        if list.lost_fleets.is_empty() { Code::RelayUnavailable } else { Code::PeerNotTrusted };
    let code = first.map_or(unasked, |error| error.code);
    if list.is_pending() { Code::Timeout.exit() } else { code.exit() }
}

fn text(list: &ToolList, is_explained: bool) -> String {
    let none = if list.complete && list.servers.is_empty() && !is_explained {
        format!(
            "there is no MCP server that this agent may use\n\
             to see whether a rule denies one: {HOMING} explain PEER/SERVICE\n\
             to offer one: {HOMING} mcp expose --help\n"
        )
    } else if list.is_pending() {
        "some servers have not answered yet; try again, or wait longer with --timeout 1m\n"
            .to_owned()
    } else if !list.lost_fleets.is_empty() {
        format!("this agent is no longer a member of {}\n", list.lost_fleets.join(", "))
    } else if !list.complete {
        "the tools are not known, because not every member or server could be asked\n".to_owned()
    } else {
        "no tools found\n".to_owned()
    };
    Table::of(&list.tools)
        .column("SERVER", |tool| &tool.server)
        .column("TOOL", |tool| &tool.name)
        .column("ARGUMENTS", |tool| cut(&arguments(tool).unwrap_or_default(), CELL_COLUMNS_MAX))
        .column("DESCRIPTION", |tool| cut(&one_line(&tool.description), CELL_COLUMNS_MAX))
        .render_or(&none)
}

/// Names a tool's arguments, the optional ones in brackets.
fn arguments(tool: &Tool) -> Option<String> {
    let schema = tool.definition.as_ref()?.get("inputSchema")?;
    let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
    let names = schema["properties"].as_object()?.keys().map(|name| {
        if required.contains(&Value::from(name.as_str())) {
            name.clone()
        } else {
            format!("[{name}]")
        }
    });
    Some(names.collect::<Vec<_>>().join(" "))
}

/// Keeps a server's text from passing for a line of ours.
pub(super) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
