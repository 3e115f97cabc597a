//! `homing fleet rename` and `homing fleet retag`.

use homing_api::fleet_upkeep::AssignMember;

use super::Context;
use super::report::report;
use crate::commands::plan::{self, PlanFlags};
use crate::commands::{OK, Outcome};

pub(super) async fn rename(
    context: &Context<'_>,
    member: String,
    name: &str,
    flags: &PlanFlags,
) -> Outcome {
    let what = format!("{member} has the name {name}");
    let mut request = request(context, member);
    request.name = Some(name.to_owned());
    assign(context, &request, &what, flags).await
}

pub(super) async fn retag(
    context: &Context<'_>,
    member: String,
    tags: Vec<String>,
    flags: &PlanFlags,
) -> Outcome {
    let listed: Vec<_> = tags.iter().map(|tag| tag.trim_start_matches("tag:")).collect();
    let what = match &listed[..] {
        [] => format!("{member} has no tags"),
        listed => format!("{member} has tag:{}", listed.join(", tag:")),
    };
    let mut request = request(context, member);
    request.tags = Some(tags);
    assign(context, &request, &what, flags).await
}

async fn assign(
    context: &Context<'_>,
    request: &AssignMember,
    what: &str,
    flags: &PlanFlags,
) -> Outcome {
    let assign =
        async |apply| context.admin.assign(&AssignMember { apply, ..request.clone() }).await;
    let Some(change) = flags.carry_out(context.session, assign).await? else { return Ok(OK) };

    report(context, &change, what);
    plan::remark_on_access(context.session, change.plan.as_ref());
    if change.changed && request.name.is_some() {
        context.advise(
            "Its old name no longer counts in the fleet, so give its callers the new one.\n\
             The agent's own name, which it has from --hostname, stays the same.",
        );
    }
    Ok(OK)
}

fn request(context: &Context<'_>, member: String) -> AssignMember {
    let mut request = AssignMember::default();
    request.fleet.clone_from(&context.fleet);
    request.member = member;
    request
}
