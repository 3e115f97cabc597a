//! Judges each message of a body or line, and words and records the refusals.

use std::borrow::Cow;
use std::mem::take;
use std::time::Duration;

use homing_api::Code;
use homing_mcp::message::{Message, NO_ID};
use homing_mcp::observe::{Framing, Observer, Seen};
use homing_mcp::rules::strict::{self, Doubt, Need};
use homing_mcp::rules::{View, joined, keep, offers};
use homing_mcp::wire::INVALID_REQUEST;
use homing_streams::calls::{CallSource, Denial, Origin};
use homing_types::permit::{Ask, McpAsk, Permit};
use serde_json::{Value, json};
use tracing::debug;

use super::dialogue::Inbound;
use super::view::PermitView;

// MCP reserves the range of JSON-RPC's server errors, so these are outside it.
const DENIED: i64 = -31_403;
const LIMITED: i64 = -31_429;

/// What becomes of one body or line.
#[derive(Debug, Default)]
pub(super) struct Ruling<'a> {
    /// The messages that go to the server.
    pub(super) allowed: Vec<Cow<'a, str>>,
    /// The responses to the requests that do not.
    pub(super) answers: Vec<String>,
    /// The first denial, if any message was refused.
    pub(super) denial: Option<Denial>,
    /// Whether any message was left out or rewritten.
    pub(super) is_changed: bool,
}

/// The way by which messages have come. The default is stdio.
#[derive(Clone, Copy, Default)]
pub(super) struct Way<'a> {
    pub(super) http: Option<(&'a str, &'a str)>,
    /// The paths of the event streams that they may belong to. A tool that is denied at one of
    /// them is denied here too.
    pub(super) feeds: &'a [String],
    /// Whether messages that are not calls count against a rate too.
    pub(super) always_counts: bool,
    /// Whether their HTTP request has been counted already, which covers the first call.
    pub(super) is_counted: bool,
}

/// How an allowed message is served.
enum Handling {
    Pass,
    Rewrite(String),
    Answer(Option<String>),
}

/// Judges the messages of a batch.
pub(super) fn judge<'a>(
    messages: Vec<strict::Message<'a>>,
    mut way: Way<'_>,
    inbound: &mut Inbound,
) -> Ruling<'a> {
    let mut ruling = Ruling::default();
    for message in messages {
        let admitted = admit(&message, &mut way, inbound);
        ruling.is_changed |= !matches!(admitted, Ok(Handling::Pass));
        match admitted {
            Ok(Handling::Pass) => {
                ruling.allowed.push(message.text.into());
                inbound.on_message(&message.seen);
            }
            Ok(Handling::Rewrite(text)) => {
                ruling.allowed.push(text.into());
                inbound.on_message(&message.seen);
            }
            Ok(Handling::Answer(response)) => ruling.answers.extend(response),
            Err(denial) => {
                ruling.answers.extend(deny(&message, &denial, &mut inbound.origin));
                ruling.denial.get_or_insert(denial);
            }
        }
    }
    ruling
}

/// Decides on a message, and counts it against its rate if it is a call.
fn admit(
    message: &strict::Message<'_>,
    way: &mut Way<'_>,
    inbound: &mut Inbound,
) -> Result<Handling, Denial> {
    let Inbound { origin, dialogue } = inbound;
    let tasks = dialogue.tasks.as_ref();
    let source = &*origin.source;
    let permit = source.permit();
    let view = PermitView { source, tasks, permit: &permit, path: way.http.map(|(_, path)| path) };

    let empty = |key| Handling::Answer(offers::empty_list(message, key));
    let tool_of_task;
    let (mcp, handling) = match &message.need {
        Need::Session => (McpAsk::Session, Handling::Pass),
        Need::Tool(tool) => (McpAsk::Tool(tool), Handling::Pass),
        Need::Other => (McpAsk::Other, Handling::Pass),
        _ if view.shows_rest() => (McpAsk::Other, Handling::Pass),
        Need::Task(task) => {
            tool_of_task = view.tool_of(task);
            (tool_of_task.as_deref().map_or(McpAsk::Other, McpAsk::Tool), Handling::Pass)
        }
        // Only a server that has returned an MCP task is sure to list tasks as the sieve expects.
        Need::Tasks if view.has_task() => (McpAsk::Session, Handling::Pass),
        Need::Tasks => (McpAsk::Session, empty("tasks")),
        Need::List(key) => (McpAsk::Session, empty(key)),
        Need::Subscription => {
            (McpAsk::Session, Handling::Rewrite(offers::narrowed_subscription(message, &view)))
        }
    };

    if let Some(denial) = way.feeds.iter().find_map(|path| tool_denial(source, path, mcp)) {
        return Err(denial);
    }

    // An answer to the server's question continues a call that has been counted already.
    let ask = Ask { http: way.http, mcp: Some(mcp) };
    let is_answer = message.may_answer() && source.answers_question(&message.seen);
    let is_call = message.is_call() && !is_answer;
    let counts = (is_call || way.always_counts) && !take(&mut way.is_counted);
    let rule = if counts { source.admit(&ask)? } else { source.decide(&ask)? };

    origin.on_admitted(rule);
    Ok(handling)
}

/// Records a refused message, and returns its response if it is a request.
fn deny(message: &strict::Message<'_>, denial: &Denial, origin: &mut Origin) -> Option<String> {
    let method = message.method.as_deref().unwrap_or_default();
    let what = match &message.need {
        Need::Tool(tool) => format!("the tool {tool}"),
        Need::Task(_) => format!("{method} of this task"),
        _ => method.to_owned(),
    };
    let error = error_of(denial, &what);
    let response =
        message.id.as_ref().map(|id| Message::error_response(&id.to_string(), &error).line);
    record(origin, &message.seen, denial, response.as_ref().map_or(0, String::len));
    response
}

fn tool_denial(source: &CallSource, path: &str, mcp: McpAsk<'_>) -> Option<Denial> {
    let permit = source.permit();
    let clause = permit.decide(&Ask { http: Some(("POST", path)), mcp: Some(mcp) });
    let is_denied = !clause.allows && !clause.filter.tools.is_empty();
    is_denied.then(|| Denial { rule: clause.rule.clone(), retry_after: None })
}

/// Refuses what cannot be judged, and returns the response. `seen` is what it seems to hold.
pub(super) fn refuse(doubt: Doubt, mut seen: Vec<Seen>, origin: &mut Origin) -> (Denial, String) {
    debug!(reason = %doubt, "refused a request that cannot be checked");
    let denial = Denial { rule: strictest_rule(&origin.source.permit()), retry_after: None };
    let mut error = error_of(&denial, "");
    error["code"] = INVALID_REQUEST.into();
    error["message"] = format!("cannot check the request against {}: {doubt}", denial.rule).into();
    seen.retain(|seen| seen.method.is_some());
    if seen.is_empty() {
        seen.push(Seen::default());
    }
    let mut responses = Vec::new();
    for seen in &seen {
        let response = Message::error_response(seen.id.as_deref().unwrap_or(NO_ID), &error).line;
        // An HTTP request without a recognisable message keeps its own record.
        if seen.method.is_some() || origin.request.is_none() {
            record(origin, seen, &denial, response.len());
        }
        responses.push(response);
    }
    (denial, joined(&responses, responses.len() > 1))
}

/// Returns the first messages that a body seems to hold.
pub(super) fn observe(bytes: &[u8]) -> Vec<Seen> {
    let mut all = Vec::new();
    Observer::new(Framing::Json).push(bytes, |seen| keep(&mut all, seen));
    all
}

pub(super) fn code_of(denial: &Denial) -> Code {
    if denial.retry_after.is_some() { Code::RateLimited } else { Code::PolicyDenied }
}

fn error_of(denial: &Denial, what: &str) -> Value {
    let rule = &denial.rule;
    let mut homing = json!({ "code": code_of(denial).as_str(), "rule": rule });
    let (code, message) = match denial.retry_after.map(milliseconds) {
        None => (DENIED, format!("{what} is not allowed ({rule})")),
        Some(wait) => {
            homing["retry_after_ms"] = wait.into();
            (LIMITED, format!("too many calls ({rule}); try again in {} s", wait.div_ceil(1_000)))
        }
    };
    json!({ "code": code, "message": message, "data": { "homing": homing } })
}

pub(super) fn milliseconds(wait: Duration) -> u64 {
    (wait.as_micros().div_ceil(1_000) as u64).max(1)
}

fn record(origin: &mut Origin, seen: &Seen, denial: &Denial, sent_bytes: usize) {
    let mut call = origin.begin_refused(seen);
    call.fail(code_of(denial));
    call.rule = Some(denial.rule.clone());
    call.sent_bytes = sent_bytes as u64;
}

/// Returns the rule because of which messages have to be read.
fn strictest_rule(permit: &Permit) -> String {
    let for_tools = permit.clauses().iter().find(|clause| !clause.filter.tools.is_empty());
    for_tools.unwrap_or(permit.for_stream()).rule.clone()
}
