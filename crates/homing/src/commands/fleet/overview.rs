//! `homing fleet list` and `homing fleet show`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::documents::FleetQuery;
use homing_api::documents::{FleetDelegate, FleetDetails, FleetMember, InvitationStatus};
use homing_api::fleets::Fleet;
use homing_api::{HOMING, Stamp};
use homing_fleet::oidc::IssuerRule;
use homing_types::fleet::Ledger;
use homing_types::fleet::limits::NEVER;

use super::{Context, members};
use crate::commands::{Outcome, join_flags};
use crate::render::{Table, fields, words};

/// The number of removals in the text form of `fleet show`.
const REMOVALS_SHOWN: usize = 20;

pub(super) async fn list(context: &Context<'_>) -> Outcome {
    let joined = match context.daemon {
        Some(client) => client.fleets(&FleetQuery::default()).await?.fleets,
        None => {
            context.advise("note: the daemon is not running, so memberships are not shown");
            Vec::new()
        }
    };
    let mut list = context.admin.current_list(joined).await?;
    if let Some(wanted) = &context.fleet {
        let id = context.admin.ledger(Some(wanted)).await?.id().to_string();
        list.fleets.retain(|fleet| fleet.id == id);
    }

    let mut durations = BTreeMap::new();
    if context.session.out.format.is_text() {
        for fleet in &list.fleets {
            durations.insert(&fleet.id, own_duration(context, fleet).await);
        }
    }

    let names = || list.fleets.iter().map(|fleet| fleet.name.to_string()).collect();
    context.session.finish(&list, names, || {
        Table::of(&list.fleets)
            .column("FLEET", |fleet| &fleet.name)
            .column("ID", |fleet| format!("{:.10}", fleet.id))
            .column("STATE", |fleet| words::membership(&fleet.state))
            .list("THIS AGENT", |fleet| fleet.membership.as_ref().map(join_flags::describe))
            .list("STAYS", |fleet| durations.get(&fleet.id).cloned().flatten())
            .column("MEMBERS", |fleet| fleet.members)
            .list("KEY", |fleet| fleet.can_sign.then_some("here"))
            .optional(&["ID", "STAYS", "KEY"])
            .render_or(&format!("no fleets yet; to create one: {HOMING} fleet create NAME\n"))
    })
}

/// Says how long this agent stays in a fleet, unless it is not a member.
async fn own_duration(context: &Context<'_>, fleet: &Fleet) -> Option<String> {
    let is_outside = matches!(fleet.state.as_str(), "removed" | "not_member");
    let own = fleet.membership.as_ref().filter(|_| !is_outside)?;
    let mut confirmed = None;
    if let Some(client) = context.daemon.filter(|_| own.renewable_until.0 < NEVER) {
        let listed = client.fleet_members(Some(&fleet.id)).await.into_iter();
        confirmed =
            listed.flat_map(|list| list.members).find(|m| m.is_self).and_then(|m| m.confirmed);
    }
    Some(members::duration(own, confirmed))
}

pub(super) async fn show(context: &Context<'_>) -> Outcome {
    let ledger = context.admin.ledger(context.fleet.as_deref()).await?;
    let (details, members) = context.admin.details_and_members(&ledger).await?;
    let text = || text(&details, &ledger, &members);
    context.session.finish(&details, || vec![details.id.clone()], text)
}

fn text(details: &FleetDetails, ledger: &Ledger, members: &[FleetMember]) -> String {
    let mut pairs = vec![("fleet", details.name.to_string()), ("ID", details.id.clone())];
    if details.key.to_string() != details.id {
        pairs.push(("current key", details.key.to_string()));
    }
    pairs.extend(details.ledger.map(|usage| {
        let (size, notices) =
            (words::bytes(usage.size_bytes), words::count(usage.notices, "notice"));
        let folded = format!(", {} folded", words::number(usage.folded));
        let folded = if usage.folded == 0 { "" } else { &folded };
        ("ledger", format!("{}% full: {size}, {notices}{folded}", usage.percent))
    }));

    let mut invitations = Vec::new();
    for status in &details.invitations {
        // In the table, it would look like a forgotten token that should be revoked.
        match status.creator(members) {
            Some(creator) => pairs.push(("created by", join_flags::describe(&creator.membership))),
            None => invitations.push(status.clone()),
        }
    }

    pairs.extend(details.relays.iter().map(|relay| ("relay", relay.authority().to_owned())));
    pairs.extend(details.delegates.iter().map(|it| ("delegate", delegate(it, ledger))));
    pairs.extend(
        IssuerRule::all(ledger)
            .iter()
            .map(|rule| ("issuer", format!("{} for invitation {:.10}", rule.issuer, rule.id))),
    );

    let mut removals: Vec<_> = details.removals.iter().collect();
    removals.sort_by_key(|removal| Reverse(removal.at));
    pairs.extend(removals.iter().take(REMOVALS_SHOWN).map(|removal| {
        ("removed", format!("{}, {}", removal.node_id.fmt_short(), words::ago(removal.at)))
    }));
    if let more @ 1.. = removals.len().saturating_sub(REMOVALS_SHOWN) {
        pairs.push(("removed", format!("{} more, which --json lists", words::number(more))));
    }

    pairs.extend(details.earlier_invitations.iter().map(|(id, count)| {
        ("other invitation", format!("{id:.10}, {}", words::count(count, "member")))
    }));

    let table = Table::of(&invitations)
        .column("INVITATION", |status| {
            let label =
                status.invitation.label.as_ref().map_or_default(|label| format!(" ({label})"));
            format!("{:.10}{label}", status.invitation.id)
        })
        .column("TAGS", |status| status.invitation.tags.join(","))
        .list("NAME", |status| &status.invitation.name)
        .column("USES", uses)
        .column("STATE", state)
        .list("MEMBERS", member_count)
        .list("THEY STAY", stay)
        .optional(&["USES", "NAME"]);
    let gap = if invitations.is_empty() { "" } else { "\n" };
    fields(&pairs) + gap + &table.render_or("")
}

fn delegate(delegate: &FleetDelegate, ledger: &Ledger) -> String {
    let name = &delegate.name;
    match (delegate.confirm_only, &delegate.tags[..]) {
        (false, []) => name.to_string(),
        (false, tags) => {
            let limit = ledger.invite_limits(&delegate.key).map(|limits| {
                format!(
                    " for up to {}",
                    words::duration(Duration::from_millis(limits.lifetime_ms_max))
                )
            });
            format!(
                "{name} (only invites tag:{}{})",
                tags.join(", tag:"),
                limit.unwrap_or_default()
            )
        }
        (true, []) => format!("{name} (only confirms members without tags)"),
        (true, [all]) if all == "*" => format!("{name} (trusted relay)"),
        (true, tags) => format!("{name} (only confirms tag:{})", tags.join(", tag:")),
    }
}

/// Says whether, and for how long, an invitation admits agents.
fn state(status: &InvitationStatus) -> String {
    match status.invitation.expires {
        _ if status.revoked => "revoked".to_owned(),
        _ if status.closed => "closed".to_owned(),
        Stamp(NEVER) => "open".to_owned(),
        expires => words::left(expires),
    }
}

fn member_count(status: &InvitationStatus) -> Option<String> {
    let members = words::number(status.members?);
    Some(match status.unconfirmed {
        Some(count @ 1..) => format!("{members} ({} unconfirmed)", words::number(count)),
        _ => members,
    })
}

fn stay(status: &InvitationStatus) -> Option<String> {
    let expires = status.invitation.expires;
    let is_lasting = status.lasting || expires.0 >= NEVER;
    let text = match status.unconfirmed {
        Some(1..) => format!("until removed (unconfirmed: {})", words::left(expires)),
        _ if is_lasting => "until removed".to_owned(),
        _ => words::left(expires),
    };
    (!status.revoked).then_some(text)
}

fn uses(status: &InvitationStatus) -> String {
    match (status.used, status.invitation.uses) {
        (_, None) => "unlimited".to_owned(),
        (None, Some(limit)) => format!("up to {limit}"),
        (Some(used), Some(limit)) => format!("{used} of {limit}"),
    }
}
