//! Judges each message of a body or line, and words and records the refusals.

use std::mem::take;
use std::time::Duration;

use homing_api::Code;
use homing_base::permit::{Ask, McpAsk, Permit};
use homing_mcp::observe::{Framing, Observer, Seen};
use homing_mcp::wire::{INVALID_REQUEST, Message};
use homing_streams::calls::{CallSource, Denial, Origin};
use serde_json::{Value, json};
use tracing::debug;

use super::limits::BATCH_MAX;
use super::strict::{Batch, Doubt};

// MCP reserves the range of JSON-RPC's server errors, so these are outside it.
const DENIED: i64 = -31_403;
const LIMITED: i64 = -31_429;

/// What becomes of one body or line.
#[derive(Debug, Default)]
pub(super) struct Ruling<'a> {
    /// The messages that go to the server.
    pub(super) allowed: Vec<&'a str>,
    /// The responses to the requests that do not.
    pub(super) refusals: Vec<String>,
    /// The first denial, if any message was refused.
    pub(super) denial: Option<Denial>,
}

/// Judges a batch. If its HTTP request `is_counted` against the rate already, that covers the first
/// call and the messages of the session. A tool that is denied at the path of one of the `feeds`
/// is denied here too.
pub(super) fn judge<'a>(
    batch: &Batch<'a>,
    http: Option<(&str, &str)>,
    feeds: &[String],
    is_counted: bool,
    origin: &mut Origin,
) -> Ruling<'a> {
    let (mut ruling, mut is_first) = (Ruling::default(), true);
    for message in &batch.messages {
        let seen = observe(message.text.as_bytes()).pop().unwrap_or_default();
        let ask = Ask { http, mcp: Some(message.ask()) };
        let is_covered = is_counted && (message.ask() == McpAsk::Session || take(&mut is_first));
        let source = &origin.source;
        let admitted = match feeds.iter().find_map(|path| tool_denial(source, path, message.ask()))
        {
            Some(denial) => Err(denial),
            None if is_covered => source.decide(&ask),
            None => source.admit(&ask),
        };
        match admitted {
            Ok(rule) => {
                origin.on_admitted(rule);
                origin.on_message(seen);
                ruling.allowed.push(message.text);
            }
            Err(denial) => {
                let what = match message.ask() {
                    McpAsk::Tool(tool) => format!("the tool {tool}"),
                    _ => message.method.clone().unwrap_or_default(),
                };
                let error = error_of(&denial, &what);
                let response = message.id.as_ref().map(|id| Message::error_response(id, &error));
                let sent = response.as_ref().map_or(0, |response| response.line.len());
                record(origin, &seen, &denial, sent);
                ruling.refusals.extend(response.map(|response| response.line));
                ruling.denial.get_or_insert(denial);
            }
        }
    }
    ruling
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
        let id = seen.id.as_deref().and_then(|id| serde_json::from_str::<Value>(id).ok());
        let response = Message::error_response(&id.unwrap_or_default(), &error).line;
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

pub(super) fn keep(all: &mut Vec<Seen>, seen: Seen) {
    if all.len() < BATCH_MAX {
        all.push(seen);
    }
}

/// Joins messages to a batch. Without `is_array`, there is just one.
pub(super) fn joined(messages: &[impl AsRef<str>], is_array: bool) -> String {
    let all = messages.iter().map(AsRef::as_ref).collect::<Vec<&str>>().join(",");
    if is_array { format!("[{all}]") } else { all }
}

/// Returns a test of whether the caller may see a tool, if its permit hides any.
pub(super) fn visibility<'a>(
    source: &CallSource,
    path: Option<&'a str>,
) -> Option<impl Fn(&str) -> bool + use<'a>> {
    let permit = Some(source.permit()).filter(|permit| permit.names_tools())?;
    let http = path.map(|path| ("POST", path));
    Some(move |tool: &str| permit.decide(&Ask { http, mcp: Some(McpAsk::Tool(tool)) }).allows)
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
    let mut call = origin.begin(seen);
    call.fail(code_of(denial));
    call.rule = Some(denial.rule.clone());
    call.sent_bytes = sent_bytes as u64;
}

/// Returns the rule because of which messages have to be read.
fn strictest_rule(permit: &Permit) -> String {
    let for_tools = permit.clauses().iter().find(|clause| !clause.filter.tools.is_empty());
    for_tools.unwrap_or(permit.for_stream()).rule.clone()
}
