//! `homing fleet list` and `homing fleet show`.

use homing_api::HOMING;
use homing_api::fleets::{FleetDetails, InvitationStatus};

use super::Context;
use crate::commands::{Outcome, join_flags};
use crate::render::{Table, fields, words};

pub(super) async fn list(context: &Context<'_>) -> Outcome {
    let joined = match context.daemon {
        Some(client) => client.fleets().await?.fleets,
        None => {
            context.advise("note: the daemon is not running, so memberships are not shown");
            Vec::new()
        }
    };
    let mut list = context.admin.list(joined)?;
    if let Some(wanted) = &context.fleet {
        let id = context.admin.ledger(Some(wanted)).await?.id().to_string();
        list.fleets.retain(|fleet| fleet.id == id);
    }
    let names = || list.fleets.iter().map(|fleet| fleet.name.to_string()).collect();
    context.session.finish(&list, names, || {
        Table::of(&list.fleets)
            .column("FLEET", |f| &f.name)
            .column("ID", |f| format!("{:.10}", f.id))
            .column("STATE", |f| words::membership(&f.state))
            .list("THIS AGENT", |f| f.membership.as_ref().map(join_flags::describe))
            .list("EXPIRES", |f| f.membership.as_ref().map(|own| words::left(own.renewable_until)))
            .column("MEMBERS", |f| f.members)
            .list("KEY", |f| f.can_sign.then_some("here"))
            .render_or(&format!("no fleets yet; to create one: {HOMING} fleet create NAME\n"))
    })
}

pub(super) async fn show(context: &Context<'_>) -> Outcome {
    let details = context.admin.details(context.fleet.as_deref()).await?;
    context.session.finish(&details, || vec![details.id.clone()], || text(&details))
}

fn text(details: &FleetDetails) -> String {
    let mut pairs = vec![("fleet", details.name.to_string()), ("ID", details.id.clone())];
    if details.key.to_string() != details.id {
        pairs.push(("current key", details.key.to_string()));
    }
    pairs.extend(details.delegates.iter().map(|delegate| ("delegate", delegate.name.to_string())));
    pairs.extend(details.removals.iter().map(|removal| {
        ("removed", format!("{}, {}", removal.node_id.fmt_short(), words::ago(removal.at)))
    }));
    let table = Table::of(&details.invitations)
        .column("INVITATION", |s| format!("{:.10}", s.invitation.id))
        .column("TAGS", |s| s.invitation.tags.join(","))
        .list("NAME", |s| &s.invitation.name)
        .column("USES", uses)
        .column("STATE", |s| {
            if s.revoked { "revoked".into() } else { words::left(s.invitation.expires) }
        });
    let gap = if details.invitations.is_empty() { "" } else { "\n" };
    fields(&pairs) + gap + &table.render_or("")
}

fn uses(status: &InvitationStatus) -> String {
    match (status.used, status.invitation.uses) {
        (_, None) => "unlimited".to_owned(),
        (None, Some(limit)) => format!("up to {limit}"),
        (Some(used), Some(limit)) => format!("{used} of {limit}"),
    }
}
