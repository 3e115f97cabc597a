//! What has changed lately: peers and relays from the history, and fleets from the audit log.

use std::cmp::Reverse;

use homing_api::directory::History;
use homing_api::documents::{AuditEntry, AuditLog};
use homing_api::events::Event;
use homing_api::{ApiError, Stamp, operations as op};
use maud::{Html, html};

use super::ROWS;
use crate::screens::audit::{field, predicate};
use crate::screens::rosters::Roster;
use crate::ui::{self, cells, empty, format};
use crate::visit::Visit;

/// Events that links cause by themselves as they open and close.
const ROUTINE_EVENTS: [&str; 3] = ["peer_connected", "peer_disconnected", "path_changed"];
/// Entries that a fleet's signer writes by itself.
const ROUTINE_ENTRIES: [&str; 2] = ["confirmed", "compacted"];

/// Lists the time and description of the latest changes, newest first.
pub(super) async fn load(
    visit: &Visit,
    rosters: &[Roster],
) -> Result<Vec<(Stamp, String)>, ApiError> {
    // A request has its own card, which warns if it claims a member's name.
    let is_request = |event: &Event| {
        let id = event.peer.as_ref().map(|peer| peer.node_id);
        visit.pending.iter().any(|request| Some(request.peer.node_id) == id)
    };
    let mut events = visit.fetch::<History>(op::HISTORY).await?.events;
    events.retain(|event| !ROUTINE_EVENTS.contains(&event.kind.as_str()) && !is_request(event));
    let mut changes: Vec<_> = events.into_iter().rev().map(|e| (e.at, e.message)).collect();
    // One page of all kinds, because a search for one kind can read the whole log.
    let path = format!("{}?reverse=true", op::AUDIT);
    if !rosters.is_empty()
        && let Ok(mut log) = visit.fetch::<AuditLog>(&path).await
    {
        log.entries.retain(|entry| {
            field(entry, "kind") == "fleet" && !ROUTINE_ENTRIES.contains(&field(entry, "event"))
        });
        changes.extend(log.entries.iter().map(|entry| (entry.time, describe(entry, rosters))));
    }
    changes.sort_by_key(|(at, _)| Reverse(*at));
    changes.truncate(ROWS);
    Ok(changes)
}

fn describe(entry: &AuditEntry, rosters: &[Roster]) -> String {
    let mut members = rosters.iter().flat_map(|roster| &roster.members);
    let member = members.find(|member| member.node_id.to_string() == entry.subject);
    let fleet = field(entry, "name");
    match member.and_then(|member| member.membership.name.as_ref()).zip(predicate(entry)) {
        Some((name, _)) if field(entry, "event") == "admitted" => format!("{name} joined {fleet}"),
        Some((name, what)) => format!("{fleet}: {name} {what}"),
        None => format!("{fleet}: {}", field(entry, "detail")),
    }
}

pub(super) fn table(changes: &[(Stamp, String)]) -> Html {
    let rows = html! { @for (at, text) in changes {
        tr { (cells(&[&format::time(*at), &format::untrusted(text)])) }
    } };
    let none = empty("Nothing has changed recently.", "");
    ui::table("Changes", &["When", "Change"], rows, none)
}
