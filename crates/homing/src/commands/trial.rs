//! Has the daemon try an MCP server, and reports its tools or its error output.

use std::time::Duration;

use futures_util::future::join_all;
use homing_api::documents::{RestartServiceRequest, ServiceTrial, ServiceView, TrialRequest};
use homing_api::{ApiError, Code, HOMING, words};
use homing_types::Service;
use serde_json::json;
use tokio::time::timeout;

use super::{OK, Outcome};
use crate::session::{Session, outdated_daemon};

/// The tools that text output names. `--json` has them all.
const TOOLS_SHOWN_MAX: usize = 30;

/// Returns whether the daemon takes a service for an MCP server.
pub(super) fn is_due(service: &ServiceView) -> bool {
    service.target.is_tried(&service.name, service.options.mode, service.speaks)
}

/// Waits for a trial. If the service `is_new`, the daemon has begun one already.
pub(super) async fn fetch(session: &Session, name: &Service, is_new: bool) -> Option<ServiceTrial> {
    let request = TrialRequest { name: name.clone(), reuse: is_new };
    // The service is saved, so a slow server must not make the whole command time out.
    let wait = session.timeout.map_or(Duration::MAX, |limit| limit / 2);
    let note = match timeout(wait, session.client().ok()?.try_service(&request)).await {
        Ok(Ok(trial)) => return Some(trial),
        Ok(Err(error)) => format!("was not tried: {}", outdated_daemon(&error).unwrap_or(error)),
        Err(_) => format!("has not answered yet; see: {HOMING} logs --service {name}"),
    };
    session.out.advise(&format!("note: {name} {note}"));
    None
}

/// Reports on the MCP servers among services that have just been exposed.
pub(super) async fn report_all(session: &Session, services: &[ServiceView]) {
    // Only people read this report.
    if !session.out.format.is_json() {
        try_all(session, services).await;
    }
}

/// Does the same in any format, and returns the trials.
pub(super) async fn try_all(session: &Session, services: &[ServiceView]) -> Vec<ServiceTrial> {
    let due = services.iter().filter(|service| is_due(service));
    let trials = join_all(due.map(|it| fetch(session, &it.name, true))).await;
    for trial in trials.iter().flatten() {
        if let Some(tools) = tools(trial) {
            session.out.advise(&format!("tools of {}: {tools}", trial.name));
        }
        warn(session, trial);
    }
    trials.into_iter().flatten().collect()
}

/// Returns why the trial has found the server down.
pub(super) fn fault(trial: &ServiceTrial) -> Option<&ApiError> {
    trial.error.as_ref().filter(|error| error.code == Code::TargetDown)
}

/// Returns the line with the tools, if they are known.
pub(super) fn text(trial: Option<&ServiceTrial>) -> String {
    trial.and_then(tools).map_or_default(|tools| format!("  tools:      {tools}\n"))
}

fn tools(trial: &ServiceTrial) -> Option<String> {
    let names = trial.tools.as_ref()?.iter().map(|name| name.replace('\n', " "));
    let shown = words::abridged(names, TOOLS_SHOWN_MAX);
    Some(if shown.is_empty() { "none".to_owned() } else { shown.join(", ") })
}

/// Says why a server has failed, with its last output.
pub(super) fn warn(session: &Session, trial: &ServiceTrial) {
    let ServiceTrial { name, error: Some(error), .. } = trial else { return };
    let cause = error.message_with_cause().replace('\n', " ");
    let output = output(trial);
    session.out.advise(&if fault(trial).is_some() {
        format!(
            "warning: {name} is saved, but down: {cause}{output}\n  \
             once it is fixed: {HOMING} expose restart {name}"
        )
    } else {
        let hint = error.hint.as_ref().map_or_default(|hint| format!("\n  try: {hint}"));
        format!("note: {name} is saved, but {cause}{output}{hint}")
    });
}

fn output(trial: &ServiceTrial) -> String {
    trial.output.iter().flat_map(|line| ["\n  | ", line.text.as_str()]).collect()
}

/// Runs `expose restart`, which fails if the service is down afterwards.
pub(super) async fn restart(session: &Session, name: &Service) -> Outcome {
    let client = session.client()?;
    let done = client.restart_service(&RestartServiceRequest { name: name.clone() }).await?;

    let mut trial = None;
    let service = client.services().await?.services.into_iter().find(|it| it.name == *name);
    if service.as_ref().is_some_and(is_due) {
        trial = Some(client.try_service(&TrialRequest { name: name.clone(), reuse: true }).await?);
    }

    let error = match &trial {
        Some(trial) => fault(trial).cloned(),
        None => service.and_then(|service| service.error),
    };
    if let Some(mut error) = error {
        let why = error.message_with_cause() + &trial.as_ref().map_or_default(output);
        error.message = format!("{name} is down");
        return Err(error.why(why));
    }

    let result = json!({ "schema": done.schema, "changed": done.changed, "trial": trial });
    let what = if done.changed { "restarted" } else { "is not a command, so it was only checked" };
    let mark = session.out.mark(done.changed);
    let lines = || format!("{mark} {name} {what}\n{}", text(trial.as_ref()));
    session.out.result(&result, || vec![name.to_string()], lines);
    if let Some(trial) = &trial {
        warn(session, trial);
    }
    Ok(OK)
}
