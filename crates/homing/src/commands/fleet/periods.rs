//! `homing fleet extend` and `homing fleet close`, which change how long an invitation admits.

use std::io::IsTerminal;

use homing_api::fleet_admin::{CloseInvitation, ExtendInvitation};
use homing_api::fleets::Invitation;
use homing_api::{Apply, HOMING};
use homing_types::fleet::limits::NEVER;

use super::args::PeriodArgs;
use super::report::{Report, report};
use super::{Context, invitation_argument};
use crate::commands::plan::PlanFlags;
use crate::commands::{OK, Outcome};

pub(super) async fn extend(
    context: &Context<'_>,
    invitation: String,
    period: &PeriodArgs,
    flags: &PlanFlags,
) -> Outcome {
    let request = ExtendInvitation {
        fleet: context.fleet.clone(),
        invitation: invitation_argument(invitation),
        lifetime_s: period.lifetime_s(),
        window_s: period.window_s(),
        never_expires: period.never_expires(),
        apply: Apply::default(),
    };
    let extend =
        async |apply| context.admin.extend(&ExtendInvitation { apply, ..request.clone() }).await;
    let Some(extended) = flags.carry_out(context.session, extend).await? else { return Ok(OK) };

    let (out, invitation) = (context.session.out, &extended.invitation);
    let ledger =
        context.admin.ledger(context.fleet.as_deref().or(Some(invitation.fleet.as_str()))).await?;
    let is_closed = invitation.id.parse().is_ok_and(|key| ledger.is_closed(&key));
    let terms = if is_closed && extended.lasting {
        format!("stays closed, and its members can be confirmed until {}", invitation.expires)
    } else {
        terms(invitation, extended.lasting)
    };
    let report = Report::new(context, &extended.change);
    let line = report.line(&format!("invitation {:.10} {terms}", invitation.id));
    // `fleet extend TOKEN > FILE` saves the extended token; a terminal has no use for it.
    let is_read = out.format.is_json() || !std::io::stdout().is_terminal();
    if let Some(token) = extended.token.as_ref().filter(|_| is_read) {
        crate::output::protect("token");
        out.value(&extended, token);
        context.advise(&line);
    } else {
        out.result(&extended, || vec![invitation.id.clone()], || format!("{line}\n"));
    }
    report.print_notes();
    context.advise(if is_closed {
        "Members need nothing, and it admits nobody else."
    } else {
        "Members need nothing, and its token stays the same."
    });
    Ok(OK)
}

pub(super) async fn close(context: &Context<'_>, invitation: String, flags: &PlanFlags) -> Outcome {
    let invitation = invitation_argument(invitation);
    let close = async |apply| {
        let (fleet, invitation) = (context.fleet.clone(), invitation.clone());
        context.admin.close(&CloseInvitation { fleet, invitation, apply }).await
    };
    let Some(change) = flags.carry_out(context.session, close).await? else { return Ok(OK) };

    report(context, &change, "closed the invitation to new members");
    context.advise(&format!(
        "Its members stay as long as they would have; unconfirmed ones end with the join window. To \
         see them: {HOMING} fleet show {}",
        change.fleet
    ));
    Ok(OK)
}

/// Says what ends when, as the rest of a sentence about the invitation.
pub(super) fn terms(invitation: &Invitation, lasting: bool) -> String {
    let expires = invitation.expires;
    if expires.0 >= NEVER {
        "admits agents until it is closed or revoked; they stay until they are removed".to_owned()
    } else if lasting {
        format!("admits agents until {expires}; they stay until they are removed")
    } else {
        format!("and its memberships end at {expires}")
    }
}
