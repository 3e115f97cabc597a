//! Commands that create a fleet, or sign, export or import changes to it.

use std::path::{Path, PathBuf};

use homing_api::fleets::{CreateFleet, FleetChange, RevokeInvitation};
use homing_api::{ApiError, Code, HOMING};
use homing_base::fleet::{Body, Notice, short_key};
use homing_base::{Name, PublicKey};
use homing_node::fleet::{policy_file, startup, update};
use serde_json::json;

use super::args::CreateArgs;
use super::{Context, read_input};
use crate::commands::{OK, Outcome, join_flags};
use crate::render::{fields, words};

pub(super) async fn create(context: &Context<'_>, args: CreateArgs) -> Outcome {
    if let Some(other) = context.fleet.as_ref().filter(|other| *other != args.name.as_str()) {
        let message = format!("--fleet {other} conflicts with the new fleet's name, {}", args.name);
        return Err(ApiError::new(Code::Usage, message).hint("omit --fleet"));
    }
    let policy = args.policy.as_ref().map(|file| read_input(file, policy_file::BYTES_MAX));
    let request = CreateFleet { name: args.name, policy: policy.transpose()? };
    let fleet = context.admin.create(&request, !args.no_join).await?;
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
    pairs.extend(fleet.membership.iter().map(|own| ("this agent", join_flags::describe(own))));
    let text = || format!("{} created fleet {name}\n{}", out.good("✓"), fields(&pairs));
    out.result(&fleet, || vec![fleet.id.clone()], text);
    context.advise(&format!(
        "Back up the key's directory. To add agents: {HOMING} fleet invite {name} --tag worker"
    ));
    Ok(OK)
}

pub(super) async fn remove(context: &Context<'_>, agents: Vec<String>) -> Outcome {
    let change = context.admin.remove_all(context.fleet.as_deref(), &agents).await?;
    report(context, &change, &format!("removed {}", agents.join(", ")));
    let ledger =
        context.admin.ledger(context.fleet.as_deref().or(Some(change.fleet.as_str()))).await?;
    for (_, invitation) in ledger.invitations() {
        if invitation.limit.is_some_and(|limit| change.removed.contains(&limit.counter.node_id())) {
            let id = short_key(&invitation.key);
            context.advise(&format!(
                "warning: a removed member counted the uses of invitation {id}, so everyone who \
                 joined with that invitation is removed too"
            ));
        }
    }
    context.advise("note: any trust from a pairwise handshake stays in force");
    if let Some(invitation) = &change.invitation {
        context.advise(&format!(
            "note: its token can still admit new keys. To revoke the token and remove everyone who \
             used it: {HOMING} fleet revoke {invitation:.10} --fleet {}",
            change.fleet
        ));
    }
    Ok(OK)
}

pub(super) async fn revoke(context: &Context<'_>, mut invitation: String) -> Outcome {
    if invitation == "-" || Path::new(&invitation).is_file() {
        // If the file holds no token, the argument may be a delegate of the same name.
        invitation = startup::read_token(&invitation).map_or(invitation, |token| token.to_string());
    }
    let request = RevokeInvitation { fleet: context.fleet.clone(), invitation };
    let change = context.admin.revoke(&request).await?;
    let members = words::count(change.removed.len(), "known member");
    report(context, &change, &format!("revoked, which removes {members}"));
    let ledger =
        context.admin.ledger(context.fleet.as_deref().or(Some(change.fleet.as_str()))).await?;
    let policy = ledger.notices().find(|notice| matches!(notice.body(), Body::Policy { .. }));
    let is_dismissed = |signer: PublicKey| {
        ledger
            .notices()
            .any(|notice| matches!(notice.body(), Body::Dismissal { key, .. } if *key == signer))
    };
    if policy.map(Notice::signer).is_some_and(is_dismissed) {
        context.advise(&format!(
            "warning: a revoked delegate signed the current policy, which stays in force; review \
             it: {HOMING} fleet policy show"
        ));
    }
    Ok(OK)
}

pub(super) async fn delegate(context: &Context<'_>, name: &Name, to: Option<PathBuf>) -> Outcome {
    let path = to.unwrap_or_else(|| format!("{name}.key").into());
    let change = context.admin.delegate(context.fleet.as_deref(), name, &path).await?;
    report(context, &change, &format!("wrote the key of delegate {name} to {}", path.display()));
    context
        .advise("Keep the file secret. On the machine that will use it: homing fleet import FILE");
    Ok(OK)
}

pub(super) async fn rotate(context: &Context<'_>) -> Outcome {
    let change = context.admin.rotate(context.fleet.as_deref()).await?;
    report(context, &change, "replaced the fleet key");
    let path = context.admin.keyring().key_file(&change.fleet);
    context.advise(&format!(
        "Copies of the old key can no longer sign. Back up the directory of {}",
        path.display()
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

pub(super) async fn import(context: &Context<'_>, file: &Path) -> Outcome {
    let text = read_input(file, update::BYTES_MAX)?;
    let change = context.admin.import_for(context.fleet.as_deref(), &text).await?;
    report(context, &change, "imported");
    Ok(OK)
}

/// Prints a change, with a note if the fleet has not received it.
pub(super) fn report(context: &Context<'_>, change: &FleetChange, what: &str) {
    let (out, fleet) = (context.session.out, &change.fleet);
    let mark = out.mark(change.changed);
    let names = || change.removed.iter().map(ToString::to_string).collect();
    out.result(change, names, || format!("{mark} fleet {fleet}: {what}\n"));
    if !change.published {
        context.advise(&format!(
            "note: the daemon is not running, so members have not received this. Start it, or run: \
             {HOMING} fleet export {fleet} > FILE; on any running member: homing fleet import FILE"
        ));
    } else if change.confirmed_by == 0 {
        context.advise("note: no other node has confirmed this yet; keep the daemon running until one connects");
    }
}
