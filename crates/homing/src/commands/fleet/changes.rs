//! Commands that create a fleet, or sign, export or import changes to it.

use std::path::Path;

use homing_api::fleets::CreateFleet;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::{Import, policy_file, update};
use serde_json::json;

use super::args::{CreateArgs, DelegateArgs};
use super::report::report;
use super::{Context, read_input};
use crate::commands::{OK, Outcome, join_flags, prompt};
use crate::output;
use crate::render::{fields, words};

pub(super) async fn create(context: &Context<'_>, args: CreateArgs) -> Outcome {
    if let Some(other) = context.fleet.as_ref().filter(|other| *other != args.name.as_str()) {
        let message = format!("--fleet {other} conflicts with the new fleet's name, {}", args.name);
        return Err(ApiError::new(Code::Usage, message).hint("omit --fleet"));
    }
    let policy = args.policy.as_ref().map(|file| read_input(file, policy_file::BYTES_MAX));
    let request = CreateFleet { name: args.name, policy: policy.transpose()? };
    let fleet = if args.trust_relay {
        context.admin.create_in_custody(&request, !args.no_join).await?
    } else {
        context.admin.create(&request, !args.no_join).await?
    };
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
    let joined = super::offer::with_openings(context.session, fleet.clone()).await;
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
    let change = if args.confirm_only {
        context.admin.delegate_confirming(fleet, name, &args.tag, &path).await?
    } else if let Some(lifetime) = args.max_lifetime {
        context.admin.delegate_inviting(fleet, name, &args.tag, lifetime, &path).await?
    } else {
        context.admin.delegate(fleet, name, &path).await?
    };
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
    yes: bool,
) -> Outcome {
    let text = read_input(file, update::BYTES_MAX)?;
    let mut import = context.admin.plan_import(context.fleet.as_deref(), &text).await?;
    import.signs_left_out = sign_again && import.can_repair;
    let undone = import.undone.descriptions.join("; ");
    let asks = !yes && !undone.is_empty() && prompt::is_possible();
    if asks {
        let question = if import.can_repair {
            "Import it, and sign these again?"
        } else {
            "Import it anyway?"
        };
        prompt::confirm(&format!("This update would undo {undone}. {question}"))?;
    }
    let change = context.admin.finish_import(&import, yes || asks).await?;
    report(context, &change, "imported");
    for line in [undone_note(&import), left_out_note(&import)].into_iter().flatten() {
        output::inform(&line);
    }
    let fleet = context.fleet.as_deref().or(Some(change.fleet.as_str()));
    super::policy::warn_of_conflict(context, fleet).await
}

/// Says what became of the changes that a confirmed import would have undone.
fn undone_note(Import { undone, can_repair, has_fleet_key, .. }: &Import) -> Option<String> {
    let what = Some(undone.descriptions.join("; ")).filter(|what| !what.is_empty())?;
    let kept = if *has_fleet_key { undone.confirmations.len() } else { 0 };
    Some(match undone.members.len() - kept {
        _ if !can_repair => format!("warning: this has undone {what}"),
        0 => format!("note: signed again: {what}"),
        lost => format!(
            "warning: this affects {what}. This key could not keep {}, and has signed the rest again",
            words::count(lost, "membership")
        ),
    })
}

/// Says what became of the changes in the file whose signer no longer has authority.
fn left_out_note(import: &Import) -> Option<String> {
    let what = Some(import.left_out.descriptions.join("; ")).filter(|what| !what.is_empty())?;
    if import.signs_left_out {
        return Some(format!("note: signed again: {what}"));
    }
    let advice = if import.can_repair { ". To adopt them, repeat with --sign-again" } else { "" };
    Some(format!(
        "warning: left out, because a revoked or replaced key signed them: {what}{advice}"
    ))
}
