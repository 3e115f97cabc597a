//! `homing fleet log`, and the text of an earlier policy.

use serde_json::json;

use super::Context;
use crate::commands::{OK, Outcome};
use crate::render::Table;

pub(super) async fn log(context: &Context<'_>) -> Outcome {
    let history = context.admin.history(context.fleet.as_deref()).await?;
    context.session.finish(&history, Vec::new, || {
        Table::of(&history.changes)
            .column("WHEN (UTC)", |change| {
                format!("{:.16}", change.at.to_string().replace('T', " "))
            })
            .column("SIGNED BY", |change| &change.signer)
            .column("CHANGE", |change| &change.summary)
            .render()
    })
}

pub(super) async fn show_policy(context: &Context<'_>, version: u32) -> Outcome {
    let fleet = context.fleet.as_deref();
    let (version, text) = context.admin.earlier_policy(fleet, Some(version)).await?;
    let value =
        json!({"schema": "homing.fleet_earlier_policy/v1", "version": version, "text": text});
    context.session.out.value(&value, text.trim_end());
    Ok(OK)
}
