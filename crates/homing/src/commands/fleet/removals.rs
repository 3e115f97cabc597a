//! Commands that can end memberships or keys, and `fleet readmit`.

use std::time::Duration;

use homing_api::HOMING;
use homing_api::documents::RevokeInvitation;
use homing_api::fleet_admin::{CompactFleet, ReadmitMember};
use homing_api::fleets::FleetChange;
use homing_fleet::Extent;
use serde::Serialize;

use super::Context;
use super::report::{Report, report};
use crate::commands::plan::PlanFlags;
use crate::commands::{OK, Outcome};
use crate::render::words;

/// The number of removed agents that the result line names.
const NAMED_MAX: usize = 5;

/// The JSON result of a change that ends memberships or keys.
#[derive(Serialize)]
struct Ended<'a> {
    #[serde(flatten)]
    change: &'a FleetChange,
    closed: Vec<String>,
    warnings: Vec<String>,
}

pub(super) async fn remove(
    context: &Context<'_>,
    agents: &[String],
    keep_invitation: bool,
    flags: &PlanFlags,
) -> Outcome {
    let fleet = context.fleet.as_deref();
    let remove =
        async |apply| context.admin.remove_all(fleet, agents, keep_invitation, &apply).await;
    let Some((change, extent)) = flags.carry_out(context.session, remove).await? else {
        return Ok(OK);
    };

    let (count, names) = (change.removed.len(), agents.join(", "));
    let members = words::count(count, "member");
    let what = match count {
        1 => format!("removed {names}"),
        _ if agents.len() <= NAMED_MAX => format!("removed {members} ({names})"),
        _ => format!("removed {members}"),
    };
    print(context, &change, &extent, &what);

    if let [id] = change.removed[..] {
        context
            .advise(&format!("To undo it: {HOMING} fleet readmit {id} --fleet {}", change.fleet));
    }
    if let Some(id) = &change.invitation {
        context.advise(&format!(
            "note: its token can still admit new keys. To stop that and keep the other members: \
             {HOMING} fleet close {id:.10} --fleet {}",
            change.fleet
        ));
    }
    Ok(OK)
}

pub(super) async fn remove_absent(
    context: &Context<'_>,
    away: Duration,
    flags: &PlanFlags,
) -> Outcome {
    let fleet = context.fleet.as_deref();
    let remove = async |apply| context.admin.remove_absent(fleet, away, &apply).await;
    let Some((change, extent)) = flags.carry_out(context.session, remove).await? else {
        return Ok(OK);
    };

    let names = words::abridged(extent.removed.iter().cloned(), NAMED_MAX).join(", ");
    let (members, away) = (words::count(extent.removed.len(), "member"), words::duration(away));
    let what = match extent.removed[..] {
        [] => format!("no member has been away for {away}"),
        _ => format!("removed {members} not seen for {away} ({names})"),
    };
    print(context, &change, &extent, &what);
    Ok(OK)
}

pub(super) async fn readmit(context: &Context<'_>, member: String, flags: &PlanFlags) -> Outcome {
    let readmit = async |apply| {
        let (fleet, member) = (context.fleet.clone(), member.clone());
        context.admin.readmit(&ReadmitMember { fleet, member, apply }).await
    };
    let Some(change) = flags.carry_out(context.session, readmit).await? else { return Ok(OK) };

    report(context, &change, &format!("readmitted {member}"));
    context.advise(
        "It returns by itself. If it is still refused after a minute, give it a new token.",
    );
    Ok(OK)
}

pub(super) async fn revoke(
    context: &Context<'_>,
    request: &RevokeInvitation,
    flags: &PlanFlags,
) -> Outcome {
    let revoke =
        async |apply| context.admin.revoke(&RevokeInvitation { apply, ..request.clone() }).await;
    let Some((change, extent)) = flags.carry_out(context.session, revoke).await? else {
        return Ok(OK);
    };

    let known = words::count(extent.removed.len(), "known member");
    let what = match extent {
        Extent { is_of_relay: true, .. } if request.stolen => {
            "revoked the relay's key as stolen".to_owned()
        }
        Extent { is_of_relay: true, .. } => {
            "revoked the relay's key; the members that it confirmed stay".to_owned()
        }
        _ if request.keep_members => {
            format!("revoked, and kept {}", words::count(extent.kept, "member"))
        }
        Extent { knows_members: true, .. } => format!("revoked, which removes {known}"),
        _ => format!("revoked, which removes {known} and any others that it admitted"),
    };
    print(context, &change, &extent, &what);

    if extent.is_of_relay {
        let after = context.admin.ledger(Some(change.fleet.as_str())).await?;
        if after.trusted_relays().next().is_none() {
            context.advise(&format!(
                "No relay confirms new members now. Once one runs with an empty home, pass the URL \
                 that it prints: {HOMING} fleet relay trust URL"
            ));
        }
    }
    Ok(OK)
}

pub(super) async fn rotate(context: &Context<'_>, flags: &PlanFlags) -> Outcome {
    let rotate = async |apply| context.admin.rotate(context.fleet.as_deref(), &apply).await;
    let Some((change, extent)) = flags.carry_out(context.session, rotate).await? else {
        return Ok(OK);
    };

    print(context, &change, &extent, "replaced the fleet key");
    context.advise(&format!(
        "Earlier backups lack the new key. Make one now: {HOMING} key backup ~/keys.json"
    ));
    Ok(OK)
}

pub(super) async fn compact(
    context: &Context<'_>,
    age: Option<Duration>,
    flags: &PlanFlags,
) -> Outcome {
    let fleet = context.fleet.as_deref();
    let before = context.admin.ledger(fleet).await?.usage();
    let compact = async |apply| {
        let (fleet, forget_before_s) = (context.fleet.clone(), age.map(|age| age.as_secs()));
        context.admin.compact(&CompactFleet { fleet, forget_before_s, apply }).await
    };
    let Some(change) = flags.carry_out(context.session, compact).await? else { return Ok(OK) };

    let after = context.admin.ledger(fleet).await?.usage();
    let [from, to] = [before.bytes, after.bytes].map(|size| words::bytes(size as u64));
    let what = format!("compacted the ledger from {from} to {to}; it is {}% full", after.percent);
    report(context, &change, &what);
    Ok(OK)
}

fn print(context: &Context<'_>, change: &FleetChange, extent: &Extent, what: &str) {
    let report = Report::new(context, change);
    let closed = extent.closed.iter().map(ToString::to_string).collect();
    let warnings = change.plan.as_ref().map_or_default(|plan| plan.warnings.clone());
    context.session.out.result(
        &Ended { change, closed, warnings },
        || change.removed.iter().map(ToString::to_string).collect(),
        || report.line(what) + "\n",
    );
    report.print_notes();
}
