//! Diagnostic commands: `events`, `metrics`, `api` and `schema`.

use std::io::Read;
use std::time::Duration;

use clap::{Args, ValueEnum};
use homing_api::client::EventStream;
use homing_api::exact_json::ExactJson;
use homing_api::operations::{self as op, Kind};
use homing_api::{ApiError, Code, OPERATIONS};
use serde_json::{Value, json};

use super::sidecar::SharedPath;
use super::{OK, Outcome};
use crate::render::{Table, yes_no};
use crate::session::{Session, daemon_stopped};
use crate::{help, output};

/// Print the daemon's events as they occur
#[derive(Debug, Args)]
#[command(after_help = help_text!("events"))]
pub(crate) struct EventsArgs {
    /// Stop after this many events
    #[arg(long, short, value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
}

/// Send a raw request to the daemon's local API
#[derive(Debug, Args)]
#[command(after_help = help_text!("api"))]
pub(crate) struct ApiArgs {
    /// GET or POST; optional
    #[arg(value_name = "METHOD")]
    first: String,
    /// The request path, such as /v1/info
    #[arg(value_name = "PATH")]
    second: Option<String>,
    /// JSON body, or - for standard input; implies POST
    #[arg(long, short)]
    data: Option<String>,
}

/// List API operations, error codes and commands
#[derive(Debug, Args)]
#[command(after_help = help_text!("schema"))]
pub(crate) struct SchemaArgs {
    /// Print only this part
    #[arg(value_enum)]
    part: Option<Part>,
    /// Print the OpenAPI document of the local API instead
    #[arg(long, conflicts_with = "part")]
    openapi: bool,
}

/// A part of `homing schema`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    // The local API.
    Operations,
    // Error codes with exit code and HTTP status.
    Errors,
    // Commands and their arguments.
    Commands,
}

pub(crate) async fn events(session: &Session, args: &EventsArgs) -> Outcome {
    let mut events = session.client()?.events().await?;
    let deadline = session.timeout.map(|t| tokio::time::Instant::now() + t);
    let mut seen = 0;

    while args.count.is_none_or(|count| seen < count) {
        let next = match deadline {
            None => events.recv_event().await,
            Some(deadline) => tokio::time::timeout_at(deadline, events.recv_event())
                .await
                .map_err(|_| event_timeout())?,
        };
        let Some(event) = next? else { break };
        seen += 1;
        match session.out.format {
            output::Format::Json | output::Format::Jsonl => session.out.line(&event),
            output::Format::Name => output::print(&format!("{}\n", event.kind)),
            output::Format::Auto | output::Format::Table => {
                let at = event.at.to_string();
                let who = event.peer.map_or_default(|p| format!(" {}", p.label()));
                output::show(&format!("{at}  {:<18}{who}  {}\n", event.kind, event.message));
            }
        }
    }

    if let Some(count) = args.count.filter(|count| seen < *count) {
        return Err(daemon_stopped().why(format!("only {seen} of {count} events had occurred")));
    }
    Ok(OK)
}

pub(crate) async fn metrics(session: &Session) -> Outcome {
    let text = session.client()?.metrics().await?;
    if session.out.format.is_json() {
        let metrics = json!({"schema": "homing.metrics/v1", "text": text});
        session.out.result(&metrics, Vec::new, String::new);
    } else {
        output::print(&text);
    }
    Ok(OK)
}

pub(crate) async fn api(session: &Session, args: &ApiArgs) -> Outcome {
    let (method, path) = match &args.second {
        Some(path) => (args.first.to_ascii_uppercase(), path.as_str()),
        None => (if args.data.is_some() { "POST" } else { "GET" }.to_owned(), args.first.as_str()),
    };
    if !path.starts_with('/') {
        return Err(ApiError::new(Code::Usage, format!("{path:?} is not an API path"))
            .hint("list the paths: homing schema operations"));
    }

    let body = args.data.as_deref().map(body).transpose()?.filter(|body| !body.is_empty());
    let body = body.map(|body| crate::json::parse_exact("--data", &body)).transpose()?;
    let mut body = body.map(|body| body.to_string().into_bytes());

    let route = path.split('?').next().unwrap_or(path);
    // The SDKs come here for a path that the daemon cannot reach, so those rules exist only once.
    let mut _shared = None;
    if method == "POST"
        && let Some(body) = body.as_mut()
    {
        if path == op::CONTENT_FETCH && super::fetch::stand_in(session, body).await? {
            return Ok(OK);
        }
        _shared = SharedPath::in_request(session, path, body).await?;
    }

    if OPERATIONS.iter().any(|o| o.method == method && o.path == route && o.kind == Kind::Events) {
        let body = (method == "POST").then(|| body.unwrap_or_default());
        let printing = print_events(session.client()?.stream_events(path, body).await?);
        let limited = tokio::time::timeout(session.timeout.unwrap_or(Duration::MAX), printing);
        return limited.await.map_err(|_| event_timeout())?;
    }

    let answer = session.client()?.raw(&method, path, body).await?;
    if answer.status >= 400 {
        return Err(serde_json::from_slice(&answer.body).unwrap_or_else(|_| {
            ApiError::new(Code::Internal, format!("the daemon returned HTTP {}", answer.status))
        }));
    }

    let text = String::from_utf8_lossy(&answer.body);
    match text.parse::<ExactJson>() {
        Ok(json) if session.out.format == output::Format::Jsonl => session.out.line(&json),
        Ok(json) => output::print(&format!("{json:#}\n")),
        Err(_) => output::print(&text),
    }
    Ok(OK)
}

/// Prints the data of each event as a line of JSON.
async fn print_events(mut events: EventStream) -> Outcome {
    while let Some(event) = events.recv().await? {
        if let Ok(error) = serde_json::from_str::<ApiError>(&event.data) {
            return Err(error);
        }
        output::print(&(event.data + "\n"));
    }
    Ok(OK)
}

fn event_timeout() -> ApiError {
    ApiError::new(Code::Timeout, "timed out waiting for the next event")
}

fn body(data: &str) -> Result<Vec<u8>, ApiError> {
    if data != "-" {
        return Ok(data.as_bytes().to_vec());
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .read_to_end(&mut bytes)
        .map_err(|e| ApiError::new(Code::Usage, format!("standard input: {e}")))?;
    Ok(bytes)
}

pub(crate) fn schema(session: &Session, args: &SchemaArgs) -> Outcome {
    if args.openapi {
        if session.out.format == output::Format::Jsonl {
            session.out.line(&serde_json::from_str::<Value>(homing_node::OPENAPI).expect("JSON"));
        } else {
            output::print(homing_node::OPENAPI);
        }
        return Ok(OK);
    }

    let wanted = |part| args.part.is_none_or(|p| p == part);
    let mut all = json!({"schema": "homing.schema/v1", "version": env!("CARGO_PKG_VERSION")});
    if wanted(Part::Operations) {
        all["operations"] = json!(OPERATIONS);
    }
    if wanted(Part::Errors) {
        all["errors"] = Code::ALL.iter().map(|c| c.catalogue_entry()).collect();
    }
    if wanted(Part::Commands) {
        all["commands"] = command_facts(&help::command(), None);
        all["aliases"] = ALIASES
            .into_iter()
            .map(|(alias, command)| json!({"alias": alias, "command": command}))
            .collect();
    }

    match (session.out.format, args.part) {
        (output::Format::Auto | output::Format::Table, Some(part)) => output::print(&table(part)),
        (output::Format::Name, Some(part)) => session.out.result(&all, || names(part), String::new),
        (output::Format::Jsonl, _) => session.out.line(&all),
        _ => output::print(&(serde_json::to_string_pretty(&all).expect("plain values") + "\n")),
    }
    Ok(OK)
}

/// The other spellings of commands, each with the command that it stands for.
const ALIASES: [(&str, &str); 3] =
    [("daemon start", "up"), ("daemon stop", "down"), ("untrust", "trust revoke")];

/// Returns the visible command tree with its arguments.
///
/// Global options appear at the root. `--identity` is repeated below it, because version 0.1.0
/// listed it per command.
fn command_facts(command: &clap::Command, identity: Option<&clap::Arg>) -> Value {
    let visible = command.get_subcommands().filter(|c| !c.is_hide_set());
    let own = command.get_arguments().find(|a| a.get_long() == Some("identity"));
    let inherited = identity.filter(|_| own.is_none());
    let arguments = command.get_arguments().filter(|a| !a.is_hide_set()).chain(inherited);

    let argument = |arg: &clap::Arg| {
        let valued = arg.get_action().takes_values().then_some(arg);
        let choices = valued.into_iter().flat_map(clap::Arg::get_possible_values);
        let choices = choices.filter(|it| !it.is_hide_set()).map(|it| it.get_name().to_owned());
        let defaults = valued.into_iter().flat_map(clap::Arg::get_default_values);
        json!({
            "name": arg.get_long().map_or_else(|| arg.get_id().to_string(), |l| format!("--{l}")),
            "help": arg.get_help().map(ToString::to_string),
            "required": arg.is_required_set(),
            "value_name": valued.and_then(|a| a.get_value_names()?.first()).map(ToString::to_string),
            "choices": choices.collect::<Vec<_>>(),
            "defaults": defaults.map(|it| it.to_string_lossy()).collect::<Vec<_>>(),
        })
    };

    json!({
        "name": command.get_name(),
        "aliases": command.get_all_aliases().collect::<Vec<_>>(),
        "about": command.get_about().map(ToString::to_string),
        "arguments": arguments.map(argument).collect::<Vec<_>>(),
        "commands": visible.map(|sub| command_facts(sub, own.or(identity))).collect::<Vec<_>>(),
    })
}

/// Lists the identifiers of a part, for `-o name`.
fn names(part: Part) -> Vec<String> {
    match part {
        Part::Operations => OPERATIONS.iter().map(|o| format!("{} {}", o.method, o.path)).collect(),
        Part::Errors => Code::ALL.iter().map(ToString::to_string).collect(),
        Part::Commands => {
            command_rows(&help::command(), "homing").into_iter().map(|row| row.0).collect()
        }
    }
}

fn table(part: Part) -> String {
    match part {
        Part::Operations => Table::of(OPERATIONS)
            .column("METHOD", |o| o.method)
            .column("PATH", |o| o.path)
            .column("RESPONSE", |o| o.response)
            .column("DESCRIPTION", |o| o.summary)
            .render(),
        Part::Errors => Table::of(Code::ALL)
            .column("CODE", |code| code)
            .column("EXIT", |code| code.exit())
            .column("HTTP", |code| code.http_status())
            .column("RETRY", |code| yes_no(code.retryable()))
            .column("MEANING", |code| code.meaning())
            .render(),
        Part::Commands => {
            let mut rows = command_rows(&help::command(), "homing");
            for (alias, command) in ALIASES {
                let alias = format!("homing {alias}");
                if !rows.iter().any(|row| row.0 == alias) {
                    rows.push((alias, format!("Same as `homing {command}`")));
                }
            }
            Table::of(&rows).column("COMMAND", |r| &r.0).column("DESCRIPTION", |r| &r.1).render()
        }
    }
}

fn command_rows(command: &clap::Command, path: &str) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for sub in command.get_subcommands().filter(|c| !c.is_hide_set()) {
        let path = format!("{path} {}", sub.get_name());
        let about = sub.get_about().map_or_default(ToString::to_string);
        rows.push((path.clone(), about));
        rows.extend(command_rows(sub, &path));
    }
    rows
}
