//! What is failing: attestation, services and calls.

use homing_api::calls::{Call, CallList, Direction};
use homing_api::client::with_query;
use homing_api::words::number;
use homing_api::{Stamp, operations as op};
use maud::{Markup, html};

use super::{ROWS, rest};
use crate::screens::services::Offers;
use crate::ui::format::{NONE, time, untrusted};
use crate::ui::state::{State, failed_attestation};
use crate::ui::{self, cells, peers};
use crate::visit::Visit;

/// The number of denied calls that are fetched and counted.
const DENIED_MAX: usize = 200;

/// An agent or service that does not work.
pub(super) struct Failure {
    state: State,
    subject: Markup,
    reason: String,
}

pub(super) fn list(visit: &Visit, offers: &Offers) -> Vec<Failure> {
    let mut failures = Vec::new();
    for verdict in &visit.attestation.peers {
        if let Some(reason) = failed_attestation(visit, verdict.peer.node_id) {
            let (state, subject) = (State::FailedAttestation, peers::link(&verdict.peer));
            failures.push(Failure { state, subject, reason: reason.to_owned() });
        }
    }
    for (state, name, reason) in offers.faults(visit) {
        let subject = html! { a.name href="/services" { (name) } };
        failures.push(Failure { state, subject, reason });
    }
    failures.sort_by_key(|failure| failure.state);
    failures
}

pub(super) fn table(failures: &[Failure]) -> Markup {
    let rows = html! { @for failure in failures.iter().take(ROWS) {
        tr { (cells(&[&failure.subject, &failure.state, &untrusted(&failure.reason)])) }
    } };
    html! { (ui::table("Failures", &["Name", "State", "Reason"], rows, html! {})) (rest(failures.len())) }
}

/// Fetches the last hour's denied calls, newest first; `None` if the agent keeps no call log.
pub(super) async fn denied(visit: &Visit) -> Option<Vec<Call>> {
    let (since, limit) = (Stamp::parse_since("1h").ok()?.to_string(), DENIED_MAX.to_string());
    let query = [
        ("denied", Some("true")),
        ("since", Some(since.as_str())),
        ("limit", Some(limit.as_str())),
    ];
    let mut calls = visit.fetch::<CallList>(&with_query(op::CALLS, &query)).await.ok()?.calls;
    calls.reverse();
    Some(calls)
}

pub(super) fn count(denied: Option<&[Call]>) -> String {
    match denied.map(<[Call]>::len) {
        None => NONE.to_owned(),
        Some(DENIED_MAX..) => format!("{DENIED_MAX}+"),
        Some(count) => number(count),
    }
}

/// Lists denied calls, with one row for all that differ only in time or path.
pub(super) fn calls(denied: &[Call]) -> Markup {
    let mut groups: Vec<(&Call, usize)> = Vec::new();
    for call in denied {
        match groups.iter_mut().find(|(latest, _)| is_repeat(latest, call)) {
            Some((_, count)) => *count += 1,
            None => groups.push((call, 1)),
        }
    }
    let rows = html! { @for (call, count) in groups.iter().take(ROWS) {
        @let peer = call.peer_name.clone().or(call.peer.map(|id| id.fmt_short()));
        tr { (cells(&[
            &html! {
                @if call.direction == Direction::In { "from " } @else { "to " }
                span.name { (untrusted(peer.as_deref().unwrap_or("an unknown agent"))) } " "
                span.service { (untrusted(&call.service)) }
                @if let Some(what) = call.tool.as_ref().or(call.method.as_ref()) { " " (ui::code(what)) }
                @if let Some(rule) = &call.rule { p.muted { "by " (untrusted(rule)) } }
            },
            &number(count),
            &time(call.at),
        ])) }
    } };
    html! {
        (ui::table("Denied calls", &["Call", "Times", "Latest"], rows, html! {}))
        p.inline {
            a href="/calls?denied=true" { "All at this agent" }
            a href="/map?denied=true" { "All in the fleet" }
        }
    }
}

fn is_repeat(a: &Call, b: &Call) -> bool {
    (a.direction, a.peer, &a.service, &a.tool, &a.method, &a.rule)
        == (b.direction, b.peer, &b.service, &b.tool, &b.method, &b.rule)
}
