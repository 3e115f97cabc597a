//! This agent's call log, newest first.

use homing_api::calls::{Call, CallList, CallOutcome, Direction, one_row_each};
use homing_api::client::with_query;
use homing_api::words::{self, count};
use homing_api::{ApiError, Code, operations as op};
use maud::{Html, html};

use super::explain;
use crate::limits::{CALLS_READ_MAX, PAGE_ROWS};
use crate::ui::format::{NONE, argument, capitalize, time, untrusted};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

/// The label, name and example of each filter that takes text.
const FILTERS: [(&str, &str, &str); 3] = [
    ("Peer", "peer", "name, address or tag:worker"),
    ("Service", "service", "mcp"),
    ("Tool", "tool", "search"),
];

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let is_set = |name: &&str| !matches!(visit.query.text(name), "" | "false" | "0");
    let outcomes: Vec<_> = ["denied", "failed"].into_iter().filter(is_set).collect();
    let texts = FILTERS.map(|(_, name, _)| (name, visit.query.optional(name)));

    let flags =
        texts.iter().filter_map(|(name, value)| Some(format!(" --{name} {}", argument((*value)?))));
    let flags: String = flags.chain(outcomes.iter().map(|name| format!(" --{name}"))).collect();

    let limit = CALLS_READ_MAX.to_string();
    let mut query = [&texts[..], &[("limit", Some(limit.as_str()))]].concat();
    query.extend(outcomes.iter().map(|name| (*name, Some("true"))));
    query.push(("before", visit.query.optional("before")));
    let path = with_query(op::CALLS, &query);

    // A name that is half typed is an error, which must not replace the form.
    let list = visit.fetch::<CallList>(&path).await;
    let body = html! { section.card aria-label="Call log" {
        form.toolbar role="search" data-instant {
            @for (label, name, example) in FILTERS { (forms::field(label, name, visit.query.text(name), example)) }
            @for name in &outcomes { (forms::hidden(name, "true")) }
            button.unscripted { "Search" }
            div.chips { @for (label, name) in [("All", ""), ("Failed", "failed"), ("Denied", "denied")] {
                @let query = [&texts[..], &[(name, (!name.is_empty()).then_some("true"))]].concat();
                @let current = (outcomes.concat() == name).then_some("true");
                a.chip href=(with_query("/calls", &query)) aria-current=[current] { (label) }
            } }
        }
        @match &list {
            Ok(list) => (table(visit, list, !flags.is_empty())),
            Err(error) => (ui::problem(error)),
        }
        p.muted {
            "The " a href="/map" { "map" } " counts the calls of the whole fleet. "
            (ui::code("homing calls --all")) " also lists the requests that set up MCP sessions."
        }
    } };

    let summary =
        format!("The latest calls to and from {}, without their contents.", visit.label());
    Ok(Screen::new("Calls", &summary, body).source(&format!("homing calls{flags}"), &path))
}

fn table(visit: &Visit, list: &CallList, is_filtered: bool) -> Html {
    let shown = one_row_each(&list.calls);
    let calls = shown.iter().rev().take(PAGE_ROWS);
    let next_page = if shown.len() > PAGE_ROWS {
        shown.get(shown.len() - PAGE_ROWS)
    } else {
        list.calls.first().filter(|_| list.calls.len() >= CALLS_READ_MAX)
    };
    let rows = html! { @for call in calls { tr id={ "call-" (call.id) } { (row(visit, call)) } } };
    let columns = ["When", "Peer", "Service", "Request", "Outcome", "Rule", "Size", "Took"];
    let nothing = if is_filtered { "No call matches." } else { "No call has been recorded yet." };
    html! {
        @if list.dropped > 0 {
            (ui::callout(Tone::Warn, &format!("{} could not be recorded", count(list.dropped, "call")), html! {}))
        }
        div.calls { (ui::table("Calls", &columns, rows, ui::empty(nothing, ""))) }
        p.pager {
            @if visit.query.optional("before").is_some() { a.button href=(visit.link("before", "")) { "Newest" } }
            @if let Some(oldest) = next_page {
                a.button href=(visit.link("before", &oldest.id.to_string())) { "Older" }
            }
        }
    }
}

fn row(visit: &Visit, call: &Call) -> Html {
    let name = call.peer_name.clone().or_else(|| call.peer.map(|id| id.fmt_short()));
    let name = untrusted(name.as_deref().unwrap_or("unknown"));

    let tone = match call.outcome {
        CallOutcome::Ok => Tone::Good,
        CallOutcome::Denied => Tone::Bad,
        CallOutcome::Limited | CallOutcome::Failed => Tone::Warn,
    };
    let is_ok = call.outcome == CallOutcome::Ok;
    let outcome = if is_ok { "Served".to_owned() } else { capitalize(call.outcome.label()) };

    let subject = call.resource.as_deref().or(call.prompt.as_deref()).or(call.path.as_deref());
    let subject = subject.or(call.reference.as_deref()).or(call.content.as_deref());
    let request = match (call.tool.as_ref().or(call.task.as_ref()), &call.method) {
        (Some(name), _) => format!("{} {name}", call.kind.label()),
        (None, Some(method)) => format!("{method} {}", subject.unwrap_or_default()),
        (None, None) => call.kind.label().to_owned(),
    };

    // The badge already says that the call was denied.
    let error = call.error.as_deref().filter(|error| *error != Code::PolicyDenied.as_str());

    ui::cells(&[
        &time(call.at),
        &html! {
            span.muted { @if call.direction == Direction::In { "from " } @else { "to " } }
            @if let Some(id) = call.peer { a.name href={ "/agents/" (id) } { (name) } } @else { span { (name) } }
            " " (ui::tags(&call.peer_tags))
        },
        &html! { span.service { (untrusted(&call.service)) } },
        &ui::code(&request),
        &html! {
            (ui::badge(tone, &outcome))
            @if let Some(status) = call.status { " " span.muted { (status) } }
            @if let Some(error) = error { " " span.muted { (untrusted(error)) } }
        },
        &html! {
            span { (untrusted(call.rule.as_deref().unwrap_or(NONE))) }
            @if let Some(link) = explanation(visit, call).filter(|_| !is_ok) { " " a.button href=(link) { "Explain" } }
        },
        &words::bytes(call.received_bytes.saturating_add(call.sent_bytes)),
        &took(call.duration_ms),
    ])
}

/// Formats a duration, in seconds if it is long, as that of a stream often is.
fn took(ms: f64) -> String {
    if ms < 10_000.0 { words::millis(ms) } else { format!("{:.0} s", ms / 1_000.0) }
}

fn explanation(visit: &Visit, call: &Call) -> Option<String> {
    let (peer, me) = (call.peer?.to_string(), visit.node_id().to_string());
    let (from, to) = if call.direction == Direction::In { (peer, me) } else { (me, peer) };
    // The method of a tool call or task is that of JSON-RPC.
    let is_http = call.kind == homing_api::calls::CallKind::Http;
    let details = [
        ("tool", call.tool.as_deref()),
        ("method", call.method.as_deref().filter(|_| is_http)),
        ("path", call.path.as_deref().filter(|_| is_http)),
    ];
    Some(explain::link(&from, &to, &call.service, &details))
}
