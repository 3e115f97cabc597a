//! Commands that can end memberships or keys, and so may ask first; and `fleet readmit`.

use std::time::Duration;

use homing_api::documents::RevokeInvitation;
use homing_api::fleet_admin::{CompactFleet, ReadmitMember};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::Plan;
use homing_types::Name;
use serde::Serialize;

use super::report::{Report, report};
use super::{Context, invitation_argument};
use crate::commands::{OK, Outcome, prompt};
use crate::output;
use crate::render::words;

/// The number of removed agents that the result line names.
const NAMED_MAX: usize = 5;

/// The JSON result of a planned change.
#[derive(Serialize)]
struct Planned<'a> {
    #[serde(flatten)]
    change: &'a FleetChange,
    closed: Vec<String>,
    warnings: &'a [String],
}

pub(super) async fn remove(context: &Context<'_>, agents: Vec<String>, yes: bool) -> Outcome {
    let plan = context.admin.plan_removal(context.fleet.as_deref(), &agents).await?;
    let (count, names) = (plan.removed.len(), agents.join(", "));
    let members = words::count(count, "member");
    let what = match count {
        1 => format!("removed {names}"),
        _ if agents.len() <= NAMED_MAX => format!("removed {members} ({names})"),
        _ => format!("removed {members}"),
    };
    let question = format!("remove {members} from fleet {}?", plan.ledger().name());
    let asks = !yes && (count > 1 || !plan.closed.is_empty() || plan.frees_names);
    let change = carry_out(context, &plan, asks.then_some(&question), &what).await?;
    crate::commands::trust::report_outliving(context.session, &change.removed).await;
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

pub(super) async fn remove_absent(context: &Context<'_>, away: Duration, yes: bool) -> Outcome {
    let plan = context.admin.plan_removal_of_absent(context.fleet.as_deref(), away).await?;
    let roster = context.admin.member_list(context.fleet.as_deref()).await?;
    let absent = roster.members.iter().filter(|member| plan.removed.contains(&member.node_id));
    let names = absent
        .map(|it| it.membership.name.as_ref().map_or(it.node_id.fmt_short(), Name::to_string));
    let names = words::abridged(names.collect::<Vec<_>>().into_iter(), NAMED_MAX).join(", ");
    let members = words::count(plan.removed.len(), "member");
    let away = words::duration(away);
    let question = format!("remove {members} ({names}) from fleet {}?", plan.ledger().name());
    let (what, question) = if plan.removed.is_empty() {
        (format!("no member has been away for {away}"), None)
    } else {
        (format!("removed {members} not seen for {away} ({names})"), (!yes).then_some(&question))
    };
    let change = carry_out(context, &plan, question, &what).await?;
    crate::commands::trust::report_outliving(context.session, &change.removed).await;
    Ok(OK)
}

pub(super) async fn readmit(context: &Context<'_>, member: String) -> Outcome {
    let request = ReadmitMember { fleet: context.fleet.clone(), member };
    let change = context.admin.readmit(&request).await?;
    report(context, &change, &format!("readmitted {}", request.member));
    context.advise(
        "It returns by itself. If it is still refused after a minute, give it a new token.",
    );
    Ok(OK)
}

pub(super) async fn revoke(
    context: &Context<'_>,
    invitation: String,
    keep_members: bool,
    stolen: bool,
    yes: bool,
) -> Outcome {
    let invitation = invitation_argument(invitation);
    let request = RevokeInvitation { fleet: context.fleet.clone(), invitation, stolen };
    if let Some(plan) = context.admin.plan_relay_revocation(&request).await? {
        return revoke_relay(context, &plan, stolen, yes).await;
    }
    if keep_members {
        let plan = context.admin.plan_key_handover(&request).await?;
        let what = format!("revoked, and kept {}", words::count(plan.adopted(), "member"));
        return carry_out(context, &plan, None, &what).await.map(|_| OK);
    }
    let plan = context.admin.plan_key_revocation(&request).await?;
    let is_delegate = plan.ledger().delegates().any(|(_, it)| it.as_str() == request.invitation);
    let mut members = words::count(plan.removed.len(), "known member");
    if !plan.knows_members {
        members.push_str(" and any others that it admitted");
    }
    let choice = if is_delegate { " (--keep-members keeps them)" } else { "" };
    let fleet = plan.ledger().name();
    let question = format!("revoke it, and remove {members} from fleet {fleet}{choice}?");
    let has_effects = plan.removed.len() > 1 || !plan.closed.is_empty() || plan.frees_names;
    let asks = !yes && (has_effects || !plan.knows_members);
    let what = format!("revoked, which removes {members}");
    carry_out(context, &plan, asks.then_some(&question), &what).await?;
    Ok(OK)
}

async fn revoke_relay(context: &Context<'_>, plan: &Plan, stolen: bool, yes: bool) -> Outcome {
    let question = "revoke it, and end the members that it confirmed and nobody lists?".to_owned();
    let what = if stolen {
        "revoked the relay's key as stolen"
    } else {
        "revoked the relay's key; the members that it confirmed stay"
    };
    let change = carry_out(context, plan, (stolen && !yes).then_some(&question), what).await?;
    let after = context.admin.ledger(Some(change.fleet.as_str())).await?;
    if after.trusted_relays().next().is_none() {
        context.advise(&format!(
            "No relay confirms new members now. Once one runs with an empty home, pass the URL \
             that it prints: {HOMING} fleet relay trust URL"
        ));
    }
    Ok(OK)
}

pub(super) async fn rotate(context: &Context<'_>, yes: bool) -> Outcome {
    let plan = context.admin.plan_rotation(context.fleet.as_deref()).await?;
    let question = format!("replace the key of fleet {}?", plan.ledger().name());
    let asks = !yes && !plan.knows_members;
    carry_out(context, &plan, asks.then_some(&question), "replaced the fleet key").await?;
    context.advise(&format!(
        "Earlier backups lack the new key. Make one now: {HOMING} key backup ~/keys.json"
    ));
    Ok(OK)
}

pub(super) async fn compact(context: &Context<'_>, age: Option<Duration>, yes: bool) -> Outcome {
    let fleet = context.fleet.clone();
    let before = context.admin.ledger(fleet.as_deref()).await?.usage();
    let request = CompactFleet { fleet, forget_before_s: age.map(|age| age.as_secs()), force: yes };
    let change = match context.admin.compact(&request).await {
        Err(error) if error.code == Code::WouldUndo && prompt::is_possible() => {
            let why = error.why.unwrap_or_default();
            prompt::confirm(&format!("{}: {why}. Go on?", error.message))?;
            context.admin.compact(&CompactFleet { force: true, ..request }).await
        }
        result => result,
    }?;
    let after = context.admin.ledger(context.fleet.as_deref()).await?.usage();
    let [from, to] = [before.bytes, after.bytes].map(|size| words::bytes(size as u64));
    let what = format!("compacted the ledger from {from} to {to}; it is {}% full", after.percent);
    report(context, &change, &what);
    Ok(OK)
}

/// Asks the `question` if there is a terminal, then signs the change and prints it.
async fn carry_out(
    context: &Context<'_>,
    plan: &Plan,
    question: Option<&String>,
    what: &str,
) -> Result<FleetChange, ApiError> {
    let warnings = || plan.warnings.iter().map(|warning| format!("warning: {warning}"));
    let question = question.filter(|_| prompt::is_possible());
    if let Some(question) = question {
        for warning in warnings() {
            output::inform(&warning);
        }
        prompt::confirm(question)?;
    }
    let (change, out) = (context.admin.carry_out(plan).await?, context.session.out);
    let report = Report::new(context, &change);
    let closed = plan.closed.iter().map(ToString::to_string).collect();
    out.result(
        &Planned { change: &change, closed, warnings: &plan.warnings },
        || change.removed.iter().map(ToString::to_string).collect(),
        || report.line(what) + "\n",
    );
    report.print_notes();
    for warning in warnings().filter(|_| question.is_none()) {
        context.advise(&warning);
    }
    Ok(change)
}
