//! Commands that create a fleet, or sign, export or import changes to it.

use std::path::Path;

use homing_api::fleets::CreateFleet;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Apply, Code, HOMING};
use homing_fleet::{Powers, policy_file, update};
use serde_json::json;

use super::args::{CreateArgs, DelegateArgs};
use super::report::report;
use super::{Context, read_input};
use crate::commands::plan::PlanFlags;
use crate::commands::{OK, Outcome, join_flags};
use crate::render::fields;

pub(super) async fn create(context: &Context<'_>, args: CreateArgs) -> Outcome {
    if let Some(other) = context.fleet.as_ref().filter(|other| *other != args.name.as_str()) {
        let message = format!("--fleet {other} conflicts with the new fleet's name, {}", args.name);
        return Err(ApiError::new(Code::Usage, message).hint("omit --fleet"));
    }
    let policy = args.policy.as_ref().map(|file| read_input(file, policy_file::BYTES_MAX));
    let request =
        CreateFleet { name: args.name, policy: policy.transpose()?, apply: Apply::default() };
    let create = async |apply| {
        let request = CreateFleet { apply, ..request.clone() };
        context.admin.create(&request, !args.no_join, args.trust_relay).await
    };
    let Some(created) = args.plan.carry_out(context.session, create).await? else { return Ok(OK) };

    let is_new = created.changed == Some(true);
    let joined = super::offer::with_openings(context.session, created).await;
    let fleet = &joined.fleet;
    if !is_new {
        let text = || format!("unchanged: fleet {} exists\n", fleet.name);
        return context.session.finish(&joined, || vec![fleet.id.clone()], text);
    }

    let (name, out) = (&fleet.name, context.session.out);
    let policy = match args.policy {
        Some(file) => file.display().to_string(),
        None => format!(
            "all members can reach each other; to restrict that: {HOMING} fleet policy edit {name}"
        ),
    };
    let mut pairs = vec![
        ("ID", fleet.id.clone()),
        ("key", context.admin.keyring().key_file(name).display().to_string()),
        ("policy", policy),
    ];
    let relays = context.admin.ledger(Some(&fleet.id)).await?.relays();
    let role = if args.trust_relay { ", which confirms new members" } else { "" };
    pairs.extend(relays.iter().map(|relay| ("relay", format!("{}{role}", relay.authority()))));
    pairs.extend(fleet.membership.iter().map(|own| ("this agent", join_flags::describe(own))));
    let opens = if args.no_join { String::new() } else { super::offer::after_join(&joined) };
    let text = || format!("{} created fleet {name}\n{}{opens}", out.good("✓"), fields(&pairs));
    out.result(&joined, || vec![fleet.id.clone()], text);
    if name.as_str() == "tag" {
        context
            .advise("warning: TAG.tag.agent.internal now names a member of this fleet, not a tag");
    }
    context.advise(&format!("Back up its key: {HOMING} key backup ~/keys.json"));
    if context.daemon.is_none() && relays.is_empty() && !args.no_join {
        context.advise(&format!("Start this agent, so that tokens can lead to it: {HOMING} up"));
    }
    context.advise(&format!("Add agents: {HOMING} fleet invite {name} --tag worker"));
    Ok(OK)
}

pub(super) async fn delegate(context: &Context<'_>, args: DelegateArgs) -> Outcome {
    let (name, fleet) = (&args.name, context.fleet.as_deref());
    let path = args.to.unwrap_or_else(|| format!("{name}.key").into());
    if path == Path::new("-") {
        return Err(ApiError::new(Code::Usage, "a delegate's key cannot go to standard output")
            .hint(format!("name a file: --to {name}.key")));
    }
    let tags = args.tag.clone();
    let powers = match args.max_lifetime {
        _ if args.confirm_only => Powers::Confirm { tags },
        Some(lifetime_max) => Powers::Invite { tags, lifetime_max },
        None => Powers::All,
    };
    let delegate = async |apply| context.admin.delegate(fleet, name, &powers, &path, &apply).await;
    let Some(change) = args.plan.carry_out(context.session, delegate).await? else { return Ok(OK) };

    if !change.changed {
        report(context, &change, &format!("{} has the key of delegate {name}", path.display()));
        return Ok(OK);
    }
    report(context, &change, &format!("wrote the key of delegate {name} to {}", path.display()));
    if args.confirm_only && args.tag.is_empty() {
        context.advise("warning: without --tag, it can only confirm members that have no tags");
    }
    context.advise(&format!(
        "Keep the file secret. On the machine that will use it: homing fleet import {}",
        shell_path(path.file_name().unwrap_or_default())
    ));
    Ok(OK)
}

pub(super) async fn export(context: &Context<'_>) -> Outcome {
    let ledger = context.admin.ledger(context.fleet.as_deref()).await?;
    let text = update::encode(ledger.notices());
    let value = json!({"schema": "homing.fleet_update/v1", "fleet": ledger.name(), "update": text});
    context.session.out.value(&value, &text);
    Ok(OK)
}

pub(super) async fn import(
    context: &Context<'_>,
    file: &Path,
    sign_again: bool,
    flags: &PlanFlags,
) -> Outcome {
    let text = read_input(file, update::BYTES_MAX)?;
    let fleet = context.fleet.as_deref();
    let import = async |apply| context.admin.import(fleet, &text, sign_again, &apply).await;
    let Some(change) = flags.carry_out(context.session, import).await? else { return Ok(OK) };

    report(context, &change, "imported");
    let fleet = context.fleet.as_deref().or(Some(change.fleet.as_str()));
    super::policy::warn_of_conflict(context, fleet).await
}
