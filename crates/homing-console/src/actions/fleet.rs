//! The actions that sign changes to a fleet's members and invitations.

use homing_api::client::with_query;
use homing_api::documents::Invited;
use homing_api::fleet_admin::ExtendedInvitation;
use homing_api::fleets::{FleetChange, Invitation};
use homing_api::words::count;
use homing_api::{ApiError, operations as op};
use homing_types::fleet::limits::NEVER;
use maud::{Html, html};
use serde_json::{Value, json};

use super::{invalid, plan, seconds};
use crate::backend::{Backend, parse};
use crate::session::Notice;
use crate::ui::{self, Tone};
use crate::visit::Fields;

pub(super) async fn invite(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let uses = form.optional("uses").map(str::parse::<std::num::NonZeroU32>).transpose();
    let mut request = with_period(form)?;
    request["tags"] = json!(tags(form));
    request["name"] = json!(form.optional("name"));
    request["uses"] = json!(
        uses.map_err(|_| invalid("number of uses", &"enter 1 or more, or nothing for no limit"))?
    );
    request["label"] = json!(form.optional("label"));
    let made = plan::carry_out(backend, ("/invite", form), op::FLEET_INVITE, request).await?;
    let invited: Invited = match made {
        Ok(invited) => invited,
        Err(question) => return Ok(vec![Ok(question)]),
    };

    let (invitation, token) = (&invited.invitation, &invited.token);
    // Without a reserved name, the agent takes its machine's. A placeholder would be pasted as is.
    let command = match invitation.name.as_deref() {
        None => format!("homing up --join {token}"),
        Some(name) => {
            format!("homing up --hostname {} --join {token}", name.replace('*', "$(hostname -s)"))
        }
    };
    let details = html! {
        p { "It " (terms(invitation, invited.lasting)) ". Run this on each new agent:" }
        pre #token tabindex="0" { (command) }
        p.buttons {
            button.scripted type="button" data-copy=(command) { "Copy the command" }
            button.scripted type="button" data-copy=(token) { "Copy the token" }
        }
        p { "Keep the token secret. It is not stored, and is gone when you leave this page or make another change." }
        @if let Some(plan) = &invited.plan { (plan::effects(plan)) }
    };
    let verb = if invited.changed { "Created" } else { "This label already names" };
    let title = format!("{verb} invitation {:.10}", invitation.id);
    Ok(vec![Ok(ui::callout(Tone::Good, &title, details))])
}

pub(super) async fn extend(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let mut request = with_period(form)?;
    request["invitation"] = form.text("id").into();
    let result: ExtendedInvitation = parse(&backend.post(op::FLEET_EXTEND, request).await?)?;
    let (name, change) = (form.text("name"), &result.change);
    let title = if change.changed {
        format!("Extended {name}")
    } else {
        format!("Nothing changed, because {name} already lasts that long")
    };
    Ok(vec![Ok(signed(&title, change))])
}

pub(super) async fn close(backend: &Backend, fleet: &str, id: &str) -> Result<Html, ApiError> {
    let request = json!({"fleet": fleet, "invitation": id});
    let change: FleetChange = parse(&backend.post(op::FLEET_CLOSE, request).await?)?;
    let verb = if change.changed { "Closed" } else { "Already closed:" };
    Ok(signed(&format!("{verb} invitation {id:.10}"), &change))
}

pub(super) async fn revoke(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let mut request = json!({"fleet": form.text("fleet"), "invitation": form.text("id")});
    let is_stolen = form.optional("stolen").is_some();
    if is_stolen {
        request["stolen"] = true.into();
    }
    let request = plan::as_reviewed(form, request);
    let change: FleetChange = parse(&backend.post(op::FLEET_REVOKE, request).await?)?;
    let (name, members) = (form.text("name"), count(change.removed.len(), "known member"));
    let title = if change.changed {
        let manner = if is_stolen { " as stolen" } else { "" };
        format!("Revoked {name}{manner}, which removed {members}")
    } else {
        format!("Already revoked: {name}")
    };
    Ok(vec![Ok(signed(&title, &change))])
}

/// Removes a member, which closes its invitation unless the form says to keep that.
pub(super) async fn remove(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let fleet = form.text("fleet");
    let member = form.optional("id").or(form.optional("peer"));
    let keeps = form.optional("keep_invitation").is_some();
    let request = json!({"fleet": fleet, "member": member, "keep_invitation": keeps});
    let request = plan::as_reviewed(form, request);
    let change: FleetChange = parse(&backend.post(op::FLEET_REMOVE, request).await?)?;
    let title = format!("Removed {} from the fleet", form.text("name"));
    let mut results = vec![Ok(signed(&title, &change))];
    if let Some(id) = change.invitation.as_deref() {
        let link = with_query("/fleet/close", &[("fleet", Some(fleet)), ("id", Some(id))]);
        let offer = html! { p {
            "To stop that and keep the other members: "
            @if backend.is_local() { a.button href=(link) { "Close the invitation…" } }
            @else { (ui::code(&format!("homing fleet close {id:.10} --fleet {}", change.fleet))) }
        } };
        results.push(Ok(ui::callout(Tone::Warn, "Its token can still admit new keys", offer)));
    }
    Ok(results)
}

/// Reports a change. It counts as a success only if another node has received it.
pub(crate) fn signed(title: &str, change: &FleetChange) -> Html {
    if !change.changed {
        return ui::callout(Tone::Info, title, html! {});
    }
    let effects = html! { @if let Some(plan) = &change.plan { (plan::effects(plan)) } };
    if change.confirmed_by > 0 {
        return ui::callout(Tone::Good, title, effects);
    }
    let prefix = if change.published { "" } else { "Signed, not yet published: " };
    let note = html! {
        p { "No other node has confirmed this yet. Keep the daemon running until one connects." }
        (effects)
    };
    ui::callout(Tone::Warn, &format!("{prefix}{title}"), note)
}

pub(super) fn tags(form: &Fields) -> Vec<&str> {
    form.text("tags").split([',', ' ']).filter(|tag| !tag.is_empty()).collect()
}

/// Starts a request with the form's fleet and period.
fn with_period(form: &Fields) -> Result<Value, ApiError> {
    let mut request = json!({"fleet": form.text("fleet")});
    if form.text("validity").eq_ignore_ascii_case("never") {
        request["never_expires"] = true.into();
    } else {
        let period = seconds(form, "validity")?;
        let period = period.ok_or_else(|| invalid("validity", &"enter 12h, 30d or never"))?;
        let field = if form.optional("members_end").is_some() { "lifetime_s" } else { "window_s" };
        request[field] = period.into();
    }
    Ok(request)
}

/// Says what ends when, as the rest of a sentence about the invitation.
fn terms(invitation: &Invitation, lasting: bool) -> String {
    let expires = invitation.expires;
    if expires.0 >= NEVER {
        "admits agents until it is closed or revoked".to_owned()
    } else if lasting {
        format!("admits agents until {expires}, and they stay until they are removed")
    } else {
        format!("ends at {expires}, together with its memberships")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_a_success_only_once_another_node_has_it() {
        let report = |published: bool, confirmed_by: u64| {
            let change = json!({
                "schema": "homing.fleet_change/v1", "fleet": "lab", "changed": true, "removed": [],
                "published": published, "confirmed_by": confirmed_by, "update": "",
            });
            signed("Done", &serde_json::from_value(change).unwrap()).into_string()
        };
        assert!(report(true, 1).contains("callout good"));
        assert!(report(true, 0).contains("callout warn"));
        assert!(report(false, 0).contains("Signed, not yet published: Done"));
    }

    #[test]
    fn a_form_sets_exactly_one_period() {
        let period = |form: &str| with_period(&Fields::parse(form.as_bytes())).ok();
        assert_eq!(period("validity=1h"), Some(json!({"fleet": "", "window_s": 3_600})));
        let ending = json!({"fleet": "", "lifetime_s": 3_600});
        assert_eq!(period("validity=1h&members_end=on"), Some(ending));
        assert_eq!(period("validity=never"), Some(json!({"fleet": "", "never_expires": true})));
        assert_eq!(["validity=soon", "validity=30", ""].map(period), [None, None, None]);
    }
}
