//! Shows the plan of a change, and passes on what the user has seen and agreed to.
//!
//! The console checks nothing itself. The daemon makes the plan, and refuses by it.

use homing_api::plan::Planned;
use homing_api::{ApiError, Plan};
use maud::{Html, html};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::backend::{Backend, parse};
use crate::ui::format::{capitalize, untrusted};
use crate::ui::{self, Tone, forms};
use crate::visit::Fields;

/// The fields in which a form names the state that it was made for, and the user's consent.
const BASIS: &str = "basis";
const FORCE: &str = "force";

/// Adds those two to a request.
pub(super) fn as_reviewed(form: &Fields, mut request: Value) -> Value {
    if let Some(basis) = form.optional(BASIS) {
        request[BASIS] = basis.into();
    }
    if form.optional(FORCE).is_some() {
        request[FORCE] = true.into();
    }
    request
}

/// Makes a change whose plan the form could not show, because it depends on what was typed. If that
/// plan needs a look, this returns it as a question, which submits the form to `action` again.
pub(super) async fn carry_out<T: Planned + DeserializeOwned>(
    backend: &Backend,
    (action, form): (&str, &Fields),
    operation: &str,
    request: Value,
) -> Result<Result<T, Html>, ApiError> {
    let request = as_reviewed(form, request);
    if form.optional(FORCE).is_none() {
        let mut dry_run = request.clone();
        dry_run["dry_run"] = true.into();
        let mut planned: T = parse(&backend.post(operation, dry_run).await?)?;
        let plan = planned.plan().map_or_default(std::mem::take);

        // The daemon refuses a form that is out of date, and no question must make up for that.
        let is_current = form.optional(BASIS).is_none_or(|basis| basis == plan.basis);
        if is_current && (plan.needs_review || !plan.undoes.is_empty()) {
            return Ok(Err(question(action, form, &plan)));
        }
    }
    parse(&backend.post(operation, request).await?).map(Ok)
}

fn question(action: &str, form: &Fields, plan: &Plan) -> Html {
    let details = html! {
        @for change in &plan.changes { p { "This would " (untrusted(change)) "." } }
        (effects(plan))
        form method="post" action=(action) {
            @for (name, value) in form.pairs().filter(|(name, _)| *name != BASIS) {
                (forms::hidden(name, value))
            }
            (forms::hidden(BASIS, &plan.basis))
            p.buttons { button.danger name=(FORCE) value="yes" data-native { "Go on" } }
        }
    };
    ui::callout(Tone::Warn, "Nothing has been changed yet", details)
}

/// Lists what a change does besides.
pub(crate) fn effects(plan: &Plan) -> Html {
    html! {
        (access(plan))
        (labelled([
            ("cuts", &plan.cuts),
            ("undoes", &plan.undoes),
            ("warning", &plan.warnings),
            ("note", &plan.notes),
        ]))
    }
}

/// Lists who gains and who loses which access.
pub(crate) fn access(plan: &Plan) -> Html {
    labelled([("gains", &plan.gains), ("loses", &plan.losses)])
}

fn labelled<const N: usize>(lists: [(&str, &Vec<String>); N]) -> Html {
    html! { @for (label, list) in lists { @for text in list {
        p { b { (capitalize(label)) ": " } (ui::phrase(text)) }
    } } }
}
