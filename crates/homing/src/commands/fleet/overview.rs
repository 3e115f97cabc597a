//! `homing fleet list` and `homing fleet show`.

use homing_api::HOMING;
use homing_api::fleets::{Fleet, FleetDetails, InvitationStatus};

use super::Context;
use crate::commands::{OK, Outcome, join_flags};
use crate::render::{Table, fields, time};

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
    context.session.out.result(&list, names, || {
        let mut table =
            Table::new(&["FLEET", "ID", "STATE", "THIS AGENT", "EXPIRES", "MEMBERS", "KEY"]);
        list.fleets.iter().for_each(|fleet| table.row(fleet_row(fleet)));
        match table.is_empty() {
            true => format!("no fleets yet; to create one: {HOMING} fleet create NAME\n"),
            false => table.render(),
        }
    });
    Ok(OK)
}

fn fleet_row(fleet: &Fleet) -> Vec<String> {
    let own = fleet.membership.as_ref();
    vec![
        fleet.name.to_string(),
        format!("{:.10}", fleet.id),
        fleet.state.replace("not_member", "not a member"),
        own.map(join_flags::describe).unwrap_or_default(),
        own.map(|own| time::left(own.renewable_until)).unwrap_or_default(),
        fleet.members.to_string(),
        if fleet.can_sign { "here" } else { "" }.to_owned(),
    ]
}

pub(super) async fn show(context: &Context<'_>) -> Outcome {
    let details = context.admin.details(context.fleet.as_deref()).await?;
    context.session.out.result(&details, || vec![details.id.clone()], || text(&details));
    Ok(OK)
}

fn text(details: &FleetDetails) -> String {
    let mut pairs = vec![("fleet", details.name.to_string()), ("ID", details.id.clone())];
    if details.key.to_string() != details.id {
        pairs.push(("current key", details.key.to_string()));
    }
    pairs.extend(details.delegates.iter().map(|delegate| ("delegate", delegate.name.to_string())));
    pairs.extend(details.removals.iter().map(|removal| {
        ("removed", format!("{}, {}", removal.node_id.fmt_short(), time::ago(removal.at)))
    }));
    let mut table = Table::new(&["INVITATION", "TAGS", "NAME", "USES", "STATE"]);
    details.invitations.iter().for_each(|status| table.row(invitation_row(status)));
    match table.is_empty() {
        true => fields(&pairs),
        false => format!("{}\n{}", fields(&pairs), table.render()),
    }
}

fn invitation_row(status: &InvitationStatus) -> Vec<String> {
    let invitation = &status.invitation;
    let uses = match (status.used, invitation.uses) {
        (_, None) => "unlimited".to_owned(),
        (None, Some(limit)) => format!("up to {limit}"),
        (Some(used), Some(limit)) => format!("{used} of {limit}"),
    };
    vec![
        format!("{:.10}", invitation.id),
        invitation.tags.join(","),
        invitation.name.clone().unwrap_or_default(),
        uses,
        if status.revoked { "revoked".to_owned() } else { time::left(invitation.expires) },
    ]
}
