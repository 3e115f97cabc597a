//! Who can reach this agent, why, and until when.

use homing_api::documents::{TrustEntry, TrustList};
use homing_api::trust::{GrantEffect, ServiceLimits, TrustState};
use homing_api::words::{count, grant_effect};
use homing_api::{ApiError, operations as op};
use homing_base::Service;
use maud::{Markup, html};

use super::{attestation, requests};
use crate::limits::PAGE_ROWS;
use crate::ui::format::{NONE, time, time_or, untrusted};
use crate::ui::state::{State, failed_attestation};
use crate::ui::{self, Tone, card, empty, peers};
use crate::visit::{Screen, Visit};

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let mut entries = visit.fetch::<TrustList>(op::TRUST).await?.entries;
    entries.retain(|entry| entry.trust.state != TrustState::Pending);
    entries.sort_by_cached_key(|entry| (!is_trusted(entry), entry.peer.label()));
    let body = html! {
        (requests::render(visit))
        (card("Peers", table(visit, &entries)))
        (attestation::of_all(visit))
        p.muted {
            "Members of a " a href="/fleet" { "fleet" } " need no approval. Its "
            a href="/policy" { "policy" } " decides what they may use."
        }
    };
    let summary = format!(
        "{} has {} and {}.",
        visit.label(),
        count(entries.iter().filter(|entry| is_trusted(entry)).count(), "approved peer"),
        count(visit.pending.len(), "pending request"),
    );
    Ok(Screen::new("Trust", &summary, body)
        .source("homing pending", op::PENDING)
        .source("homing approve PEER --allow mcp --expires 30d", "")
        .source("homing trust list", op::TRUST)
        .source("homing attest status", op::ATTESTATION))
}

fn is_trusted(entry: &TrustEntry) -> bool {
    entry.trust.state == TrustState::Mutual
}

pub(super) fn may_use_here(entry: &TrustEntry) -> Markup {
    access(
        entry,
        entry.trust.allowed.as_deref(),
        entry.standing.our_effect(),
        &entry.standing.limits,
    )
}

pub(super) fn may_use_there(entry: &TrustEntry) -> Markup {
    let services = entry.trust.allowed_by_peer.as_deref();
    access(entry, services, entry.standing.their_effect(), &entry.standing.limits_by_peer)
}

/// Shows what one side may use, and how that relates to a fleet's policy.
fn access(
    entry: &TrustEntry,
    services: Option<&[Service]>,
    effect: Option<GrantEffect>,
    limits: &[ServiceLimits],
) -> Markup {
    let services = if is_trusted(entry) { services } else { Some(&[][..]) };
    let is_by_policy = entry.is_left_to_policy(effect) && services.is_some_and(<[_]>::is_empty);
    let tone = if effect == Some(GrantEffect::BeyondPolicy) { Tone::Warn } else { Tone::Quiet };
    html! {
        @if is_by_policy { "as the policy allows" } @else {
            (peers::scope(services))
            @if let Some(effect) = effect { " " (ui::badge(tone, grant_effect(effect))) }
        }
        @if is_by_policy || is_trusted(entry) { (peers::limits(limits)) }
    }
}

fn table(visit: &Visit, entries: &[TrustEntry]) -> Markup {
    let rows = html! { @for entry in entries.iter().skip(visit.offset("offset")).take(PAGE_ROWS) {
        @let reason = entry.theirs.iter().chain(&entry.ours).find_map(|s| s.reason.as_deref());
        tr { (ui::cells(&[
            &html! {
                (peers::link(&entry.peer))
                @for warning in entry.standing.warnings() { p.muted { "Warning: " (warning) "." } }
            },
            &html! { p.inline {
                (peers::trust(entry.trust.state))
                @if failed_attestation(visit, entry.peer.node_id).is_some() { (State::FailedAttestation) }
            } },
            &may_use_here(entry),
            &may_use_there(entry),
            &untrusted(reason.unwrap_or(NONE)),
            &html! {
                @if let Some(ours) = &entry.ours {
                    a href={ "/audit?subject=" (entry.peer.node_id) } { (time(ours.issued)) }
                }
            },
            &time_or(entry.trust.expires, if is_trusted(entry) { "never" } else { NONE }),
        ])) }
    } };
    let columns =
        ["Agent", "Trust", "It may use", "We may use", "Reason given", "Decided", "Expires"];
    html! {
        (ui::table("Peers", &columns, rows, empty("No peer has been approved yet.", "")))
        (ui::pager(visit, "offset", entries.len()))
    }
}
