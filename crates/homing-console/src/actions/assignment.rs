//! The actions that give a member another name or other tags.

use std::collections::BTreeSet;

use homing_api::client::with_query;
use homing_api::documents::FleetMembers;
use homing_api::fleets::{FleetChange, Membership};
use homing_api::{ApiError, Code, operations as op};
use maud::html;
use serde_json::{Value, json};

use super::fleet::{self, signed};
use super::plan;
use crate::backend::Backend;
use crate::session::Notice;
use crate::ui::{self, Tone};
use crate::visit::Fields;

pub(super) async fn rename(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let name = form.optional("new_name").map(str::to_ascii_lowercase);
    let name = name.ok_or_else(|| ApiError::new(Code::Usage, "enter the member's new name"))?;
    let has_it = |terms: &Membership| terms.name.as_ref().is_some_and(|it| it.as_str() == name);
    assign(
        backend,
        ("/fleet/rename", form),
        json!({"name": name}),
        &format!("the name {name}"),
        has_it,
    )
    .await
}

pub(super) async fn retag(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let plain = |tag: &str| tag.trim_prefix("tag:").to_ascii_lowercase();
    let tags: BTreeSet<_> = fleet::tags(form).into_iter().map(plain).collect();
    let listed: Vec<_> = tags.iter().map(|tag| format!("tag:{tag}")).collect();
    let what = if tags.is_empty() { "no tags".to_owned() } else { listed.join(", ") };
    let has_them = |terms: &Membership| tags == terms.tags.iter().cloned().collect();
    assign(backend, ("/fleet/retag", form), json!({"tags": tags}), &what, has_them).await
}

/// Signs an assignment, and says whether the member has taken it.
async fn assign(
    backend: &Backend,
    (action, form): (&str, &Fields),
    mut request: Value,
    what: &str,
    is_taken: impl Fn(&Membership) -> bool,
) -> Result<Notice, ApiError> {
    let fleet = form.text("fleet");
    let id = form.text("id");
    let label = form.text("name");
    request["fleet"] = fleet.into();
    request["member"] = id.into();
    let made = plan::carry_out(backend, (action, form), op::FLEET_ASSIGN, request).await?;
    let change: FleetChange = match made {
        Ok(change) => change,
        Err(question) => return Ok(vec![Ok(question)]),
    };

    let path = with_query(op::FLEET_MEMBERS, &[("fleet", Some(fleet))]);
    // The change is signed, so a list that cannot be read must not make it look like a failure.
    let roster = backend.fetch::<FleetMembers>(&path).await;
    let members = roster.map_or_default(|roster| roster.members);
    let member = members.iter().find(|member| member.node_id.to_string() == id);
    if member.is_some_and(|member| is_taken(&member.membership)) {
        let verb = if change.changed { "now has" } else { "already has" };
        return Ok(vec![Ok(signed(&format!("Member {label} {verb} {what}"), &change))]);
    }
    let title = format!("Member {label} will have {what} when it next connects");
    if change.changed && change.confirmed_by == 0 {
        return Ok(vec![Ok(signed(&title, &change))]);
    }
    let note = html! {
        p { "The change is signed. The list shows it once the member has taken it." }
        @if let Some(plan) = &change.plan { (plan::effects(plan)) }
    };
    Ok(vec![Ok(ui::callout(Tone::Info, &title, note))])
}
