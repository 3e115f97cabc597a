//! `homing fleet join` and `homing fleet leave`.

use homing_api::fleets::LeaveFleet;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::expect_fleet;

use super::Context;
use crate::commands::join_flags::{self, JoinFlags};
use crate::commands::plan::{self, PlanFlags};
use crate::commands::service::lifecycle;
use crate::commands::start::StartArgs;
use crate::commands::{OK, Outcome, up};

pub(super) async fn run(context: &Context<'_>, mut join: JoinFlags, flags: &PlanFlags) -> Outcome {
    let session = context.session;
    join.apply = flags.to_apply();
    let start = StartArgs { join, ..StartArgs::default() };
    if let Some(token) = start.join.credential()? {
        expect_fleet(token.ledger(), context.fleet.as_deref())?;
    }
    let is_new = context.daemon.is_none();
    if flags.dry_run {
        let planned = if is_new { up::starting() } else { start.join.foresee(session).await? };
        plan::print(session, &planned);
        return Ok(OK);
    }

    if is_new {
        start.prepare(session)?;
        lifecycle::start(session, &start, &[]).await?;
    }
    let joined = start.join.complete(session, is_new).await?.ok_or_else(|| {
        ApiError::new(Code::Timeout, "the fleet has not admitted this agent yet")
            .why("the daemon keeps trying")
            .hint(format!("{HOMING} status"))
    })?;
    session.out.result(
        &joined,
        || vec![joined.fleet.id.clone()],
        || join_flags::summary(session, &joined),
    );
    let info = session.client()?.info().await?;
    crate::commands::public::announce(session, &info).await;
    for item in info.health.iter().filter(|item| item.code.starts_with("fleet_")) {
        context.advise(&format!("warning: {}: {}", item.title, item.text));
    }
    Ok(OK)
}

pub(super) async fn leave(context: &Context<'_>, flags: &PlanFlags) -> Outcome {
    let session = context.session;
    let client = session.client()?;
    let ledger = context.admin.ledger(context.fleet.as_deref()).await;
    let leave =
        async |apply| client.leave_fleet(&LeaveFleet { fleet: context.fleet.clone(), apply }).await;
    let Some(done) = flags.carry_out(session, leave).await? else { return Ok(OK) };

    let what = if done.changed { "left the fleet" } else { "this agent is not a member" };
    session.out.result(&done, Vec::new, || format!("{} {what}\n", session.out.mark(done.changed)));
    plan::remark(session, done.plan.as_ref());
    let key = ledger.ok().map(|ledger| context.admin.keyring().key_file(ledger.name()));
    if let Some(folder) = key.as_ref().filter(|key| key.exists()).and_then(|key| key.parent()) {
        context.advise(&format!(
            "note: the fleet goes on, and this machine still has its key. To end it, let the other \
             members leave, and then delete {}",
            shell_path(folder)
        ));
    }
    Ok(OK)
}
