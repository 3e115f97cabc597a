//! `homing fleet policy`: shows, edits, checks and tests the access policy.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::Command;

use homing_api::fleets::{SetPolicy, TestPolicy};
use homing_api::{ApiError, Code, HOMING};
use homing_base::fleet::Policy;
use homing_node::fleet::policy_file;
use serde_json::json;

use super::args::PolicyCommand;
use super::{Context, changes, read_input};
use crate::commands::{OK, Outcome};
use crate::render::words;

pub(super) async fn run(context: &Context<'_>, command: PolicyCommand) -> Outcome {
    match command {
        PolicyCommand::Show(_) => {
            let policy = context.admin.policy(context.fleet.as_deref()).await?;
            context.session.out.value(&policy, policy.text.trim_end());
            Ok(OK)
        }
        PolicyCommand::Edit(_) => edit(context).await,
        PolicyCommand::Set { file } => set(context, &file).await,
        PolicyCommand::Check { file } => check(context, file).await,
        PolicyCommand::Test { from, to, service, policy } => {
            let policy = policy.as_deref().map(read).transpose()?;
            test(context, &TestPolicy { fleet: context.fleet.clone(), from, to, service, policy })
                .await
        }
    }
}

fn read(file: &Path) -> Result<String, ApiError> {
    read_input(file, policy_file::BYTES_MAX)
}

async fn set(context: &Context<'_>, file: &Path) -> Outcome {
    let request = SetPolicy { fleet: context.fleet.clone(), policy: read(file)? };
    let policy = policy_file::parse(&request.policy)?;
    let change = context.admin.set_policy(&request).await?;
    changes::report(context, &change, &format!("the policy has {}", summary(&policy)));
    let ledger = context.admin.ledger(context.fleet.as_deref()).await?;
    for warning in policy_file::warnings(&policy, Some(&ledger)) {
        context.advise(&format!("warning: {warning}"));
    }
    Ok(OK)
}

async fn edit(context: &Context<'_>) -> Outcome {
    let fleet = context.fleet.as_deref();
    context.admin.require_key(fleet).await?;
    let before = context.admin.policy(fleet).await?;
    let draft = tempfile::Builder::new().prefix("policy-").suffix(".toml").tempfile();
    let draft = draft.and_then(|draft| std::fs::write(&draft, &before.text).map(|()| draft));
    let mut draft = draft.map_err(|error| cannot_edit(error.to_string()))?;
    run_editor(draft.path())?;
    let saved = async {
        if context.admin.policy(fleet).await?.version != before.version {
            let message = "the policy was changed while you were editing it";
            return Err(ApiError::new(Code::StaleSequence, message));
        }
        set(context, draft.path()).await
    };
    saved.await.map_err(|error| {
        draft.disable_cleanup(true);
        let (path, fleet) = (draft.path().display(), before.fleet);
        error.hint(format!(
            "your draft was kept; correct it, then: {HOMING} fleet policy set {path} --fleet {fleet}"
        ))
    })
}

fn run_editor(file: &Path) -> Result<(), ApiError> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let editor = (variable("VISUAL").or_else(|| variable("EDITOR")))
        .or_else(|| std::io::stdin().is_terminal().then(|| "vi".to_owned()))
        .ok_or_else(|| cannot_edit("there is no terminal, and EDITOR is not set".to_owned()))?;
    // The variable may include arguments, as in `code --wait`.
    match Command::new("/bin/sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(file).status()
    {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(cannot_edit(format!("{editor} failed ({status})"))),
        Err(error) => Err(cannot_edit(error.to_string())),
    }
}

fn cannot_edit(why: String) -> ApiError {
    ApiError::new(Code::Usage, "the policy was not changed")
        .why(why)
        .hint(format!("set EDITOR, or use a file: {HOMING} fleet policy set FILE"))
}

async fn check(context: &Context<'_>, mut file: Option<PathBuf>) -> Outcome {
    // Like the other subcommands, this one also accepts a fleet as its argument.
    let is_fleet = |path: &mut PathBuf| {
        !path.is_file() && path.to_string_lossy().parse::<homing_base::Name>().is_ok()
    };
    let fleet = file.take_if(is_fleet).map(|name| name.display().to_string());
    let fleet = context.selected(fleet).await?;
    let fleet = fleet.as_deref();
    let policy = policy_file::parse(&match file {
        Some(file) => read(&file)?,
        None => context.admin.policy(fleet).await?.text,
    })?;
    // A file can be checked without a fleet, but a fleet that was named has to exist.
    let ledger = context.admin.ledger(fleet).await;
    let ledger = if fleet.is_some() { Some(ledger?) } else { ledger.ok() };
    let warnings = policy_file::warnings(&policy, ledger.as_ref());
    let value = json!({
        "schema": "homing.fleet_policy_check/v1", "valid": true,
        "default": policy.default, "rules": policy.rules.len(), "warnings": warnings,
    });
    let out = context.session.out;
    out.result(&value, Vec::new, || {
        let warnings: String = warnings.iter().map(|text| format!("warning: {text}\n")).collect();
        format!("{} the policy is valid: {}\n{warnings}", out.good("✓"), summary(&policy))
    });
    Ok(OK)
}

fn summary(policy: &Policy) -> String {
    format!("{}, default {}", words::count(policy.rules.len(), "rule"), policy.default)
}

async fn test(context: &Context<'_>, request: &TestPolicy) -> Outcome {
    let mut verdict = context.admin.test_policy(request).await?;
    let is_denied_by_policy = !verdict.allowed;
    let daemon = context.daemon.filter(|_| context.has_own_keys);
    if let Some(client) = daemon {
        // Only the daemon knows whether a handshake has replaced the policy for this agent.
        verdict = client.test_fleet_policy(request).await?;
    }
    let TestPolicy { from, to, service, .. } = request;
    let (word, verb) = if verdict.allowed { ("allowed", "may") } else { ("denied", "may not") };
    let (fleet, reason) = (&verdict.fleet, &verdict.reason);
    let text = || {
        format!("{word}: {from} {verb} use {service} on {to} in fleet {fleet}\n  why: {reason}\n")
    };
    context.session.out.result(&verdict, || vec![word.to_owned()], text);
    if verdict.allowed {
        return Ok(OK);
    }
    let mut can_sign = true;
    if let Some(client) = daemon {
        can_sign = client.fleets().await?.fleets.iter().any(|f| f.name == *fleet && f.can_sign);
    }
    if is_denied_by_policy && can_sign {
        context.advise(&format!("  try: {HOMING} fleet policy edit {fleet}"));
    } else if is_denied_by_policy {
        context.advise(&format!(
            "  try: on the machine with the fleet key: homing fleet policy edit {fleet}"
        ));
    }
    Ok(Code::PolicyDenied.exit())
}
