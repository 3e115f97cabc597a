//! `homing fleet policy`: shows, edits, checks and tests the access policy.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::Command;

use homing_api::documents::FleetQuery;
use homing_api::documents::TestPolicy;
use homing_api::fleets::{FleetChange, SetPolicy};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::{PolicyPlan, describe_conflict, policy_file};
use homing_types::Name;
use homing_types::fleet::Policy;
use homing_types::permit::ExampleRequest;
use serde::Serialize;
use serde_json::json;

use super::args::PolicyCommand;
use super::report::report;
use super::{Context, history, read_input};
use crate::commands::plan::{self, PlanFlags};
use crate::commands::{OK, Outcome};
use crate::render::words;

pub(super) async fn run(context: &Context<'_>, command: PolicyCommand) -> Outcome {
    match command {
        PolicyCommand::Show { at: Some(version), .. } => {
            history::show_policy(context, version).await
        }
        PolicyCommand::Revert { number, plan } => revert(context, number, &plan).await,
        PolicyCommand::Show { overridden: false, .. } => show(context).await,
        PolicyCommand::Show { overridden: true, .. } => show_overridden(context).await,
        PolicyCommand::Edit(_) => edit(context).await,
        PolicyCommand::Set { file, plan } => sign(context, read(&file)?, None, &plan).await,
        PolicyCommand::Check { file } => check(context, file).await,
        PolicyCommand::Test { from, to, service, policy, tool, method, path } => {
            let policy = policy.as_deref().map(read).transpose()?;
            let fleet = context.fleet.clone();
            let request = TestPolicy { fleet, from, to, service, policy, tool, method, path };
            test(context, &request).await
        }
    }
}

fn read(file: &Path) -> Result<String, ApiError> {
    read_input(file, policy_file::BYTES_MAX)
}

async fn show(context: &Context<'_>) -> Outcome {
    let policy = context.admin.fleet_policy(context.fleet.as_deref()).await?;
    context.session.out.value(&policy, policy.text.trim_end());
    warn_of_conflict(context, context.fleet.as_deref()).await
}

async fn show_overridden(context: &Context<'_>) -> Outcome {
    let policies = context.admin.list_overridden(context.fleet.as_deref()).await?;
    let texts = policies.iter().map(|lost| {
        format!("# Version {}, which is not in force\n{}", lost.version, lost.text.trim_end())
    });
    let text = texts.reduce(|all, next| format!("{all}\n\n{next}"));
    let value = json!({"schema": "homing.fleet_overridden_policies/v1", "policies": policies});
    context.session.out.value(&value, text.as_deref().unwrap_or("# No policy is overridden."));
    Ok(OK)
}

/// Prints a warning if the fleet's policies conflict.
pub(super) async fn warn_of_conflict(context: &Context<'_>, fleet: Option<&str>) -> Outcome {
    let ledger = context.admin.ledger(fleet).await?;
    if let Some(conflict) = describe_conflict(&ledger) {
        let fleet = ledger.name();
        context.advise(&format!(
            "warning: two policies conflict: {conflict}\n  see it: {HOMING} fleet policy show \
             {fleet} --overridden; then sign what should apply: {HOMING} fleet policy edit {fleet}"
        ));
    }
    Ok(OK)
}

/// The result of signing a policy.
#[derive(Serialize)]
struct PolicyChange<'a> {
    #[serde(flatten)]
    change: &'a FleetChange,
    warnings: Vec<String>,
    notes: &'a [String],
    tests_passed: usize,
}

/// An earlier policy is reviewed like a new one, because members have changed since it was written.
async fn revert(context: &Context<'_>, version: Option<u32>, flags: &PlanFlags) -> Outcome {
    let (version, text) = context.admin.earlier_policy(context.fleet.as_deref(), version).await?;
    sign(context, text, Some(version), flags).await
}

async fn sign(
    context: &Context<'_>,
    text: String,
    earlier_version: Option<u32>,
    flags: &PlanFlags,
) -> Outcome {
    let policy = policy_file::parse(&text)?;
    let set = async |apply| {
        let request = SetPolicy { fleet: context.fleet.clone(), policy: text.clone(), apply };
        context.admin.set_tested_policy(&request).await
    };
    let Some((change, tests_passed)) = flags.carry_out(context.session, set).await? else {
        return Ok(OK);
    };

    if context.session.out.format.is_json() {
        let plan = change.plan.clone().unwrap_or_default();
        let (warnings, notes) = (plan.cautions(), &plan.notes);
        let result = PolicyChange { change: &change, warnings, notes, tests_passed };
        context.session.out.value(&result, "");
        return Ok(OK);
    }
    let what = match earlier_version {
        Some(version) => format!("the rules of policy {version} apply"),
        None => format!("the policy has {}", summary(&policy, tests_passed)),
    };
    report(context, &change, &what);
    plan::remark_on_access(context.session, change.plan.as_ref());
    warn_of_conflict(context, context.fleet.as_deref()).await
}

async fn edit(context: &Context<'_>) -> Outcome {
    let fleet = context.fleet.as_deref();
    context.admin.hear_again(fleet).await?;
    let before = context.admin.fleet_policy(fleet).await?;
    let draft = tempfile::Builder::new().prefix("policy-").suffix(".toml").tempfile();
    let draft = draft.and_then(|draft| std::fs::write(&draft, &before.text).map(|()| draft));
    let mut draft = draft.map_err(|error| cannot_edit(error.to_string()))?;
    run_editor(draft.path())?;
    let flags = PlanFlags::after_editing(before.basis);
    let saved = async { sign(context, read(draft.path())?, None, &flags).await };
    saved.await.map_err(|error| {
        draft.disable_cleanup(true);
        let (path, fleet) = (shell_path(draft.path()), before.fleet);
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
    let is_fleet =
        |path: &mut PathBuf| !path.is_file() && path.to_string_lossy().parse::<Name>().is_ok();
    let fleet = file.take_if(is_fleet).map(|name| name.display().to_string());
    let fleet = context.selected(fleet).await?;
    let fleet = fleet.as_deref();
    let text = match &file {
        Some(file) => read(file)?,
        None => context.admin.fleet_policy(fleet).await?.text,
    };
    // A file can be checked without a fleet, but a fleet that was named has to exist.
    let ledger = context.admin.ledger(fleet).await;
    let ledger = if fleet.is_some() { Some(ledger?) } else { ledger.ok() };
    let PolicyPlan { policy, mut plan, tests_passed } =
        context.admin.plan_policy(ledger.as_ref(), &text, file.is_some()).await?;
    let conflict = ledger.as_ref().and_then(describe_conflict);
    plan.warnings.extend(conflict.map(|text| format!("two policies conflict: {text}")));

    let warnings = plan.cautions();
    let value = json!({
        "schema": "homing.fleet_policy_check/v1", "valid": true,
        "default": policy.default, "rules": policy.rules.len(), "tests": policy.tests.len(),
        "warnings": warnings, "notes": plan.notes, "tests_passed": tests_passed, "plan": plan,
    });
    let out = context.session.out;
    out.result(&value, Vec::new, || {
        let warnings = warnings.iter().map(|text| format!("warning: {text}\n"));
        let notes = plan.notes.iter().map(|text| format!("note: {text}\n"));
        let (summary, remarks) = (summary(&policy, tests_passed), warnings.chain(notes));
        format!("{} the policy is valid: {summary}\n{}", out.good("✓"), String::from_iter(remarks))
    });
    Ok(OK)
}

fn summary(policy: &Policy, tests_passed: usize) -> String {
    let rules = words::count(policy.rules.len(), "rule");
    let mut parts = vec![format!("{rules}, default {}", policy.default)];
    let unjudged = policy.tests.len() - tests_passed;
    for (count, result) in [(tests_passed, "passed"), (unjudged, "not judged")] {
        if count > 0 {
            parts.push(format!("{} {result}", words::count(count, "test")));
        }
    }
    parts.join("; ")
}

async fn test(context: &Context<'_>, request: &TestPolicy) -> Outcome {
    let daemon = context.daemon.filter(|_| context.has_own_keys);
    // Only the daemon knows this agent's handshakes and the ports that it exposes.
    let verdict = match daemon {
        Some(client) => client.test_fleet_policy(request).await?,
        None => context.admin.test_fleet_policy(request, None).await?,
    };

    let is_denied_by_policy =
        !matches!(verdict.decided_by.as_deref(), Some("trust" | "not_usable" | "not_offered"));
    let TestPolicy { from, to, service, tool, method, path, .. } = request;
    let service = match ExampleRequest::new(tool.as_deref(), method.as_deref(), path.as_deref()) {
        Ok(Some(example)) => format!("{example} of {service}"),
        _ => service.to_string(),
    };
    let (word, verb) = if verdict.allowed { ("allowed", "may") } else { ("denied", "may not") };
    let (fleet, reason) = (&verdict.fleet, &verdict.reason);
    let text = || {
        format!("{word}: {from} {verb} use {service} on {to} in fleet {fleet}\n  why: {reason}\n")
    };
    context.session.out.result(&verdict, || vec![word.to_owned()], text);
    if verdict.allowed {
        return Ok(OK);
    }

    // Editing the policy helps only if the policy has denied the call, and it needs the fleet's
    // key.
    let mut can_sign = true;
    if let Some(client) = daemon {
        can_sign = client
            .fleets(&FleetQuery::BRIEF)
            .await?
            .fleets
            .iter()
            .any(|f| f.name == *fleet && f.can_sign);
    } else {
        context.advise("note: grants beyond the policy were not checked, and would override this");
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
