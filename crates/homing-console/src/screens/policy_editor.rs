//! Edits a fleet's policy: a draft is compared with the current policy and tested, then signed.
//!
//! The form carries all state. It names the policy that the draft started from and the text that
//! was previewed, and the daemon signs a draft only on that basis. The screen is never refreshed.

use homing_api::documents::FleetPolicy;
use homing_api::fleet_preview::FleetPreview;
use homing_api::fleets::{Fleet, FleetChange, FleetList};
use homing_api::words::count;
use homing_api::{ApiError, Code, operations as op};
use maud::{Html, html};
use serde_json::json;

use super::rosters::source;
use super::{confirmation, fleets, history};
use crate::actions::signed;
use crate::backend::parse;
use crate::diff::{self, Edit};
use crate::limits::TEXT_CHARS_MAX;
use crate::session::hash;
use crate::ui::format::untrusted;
use crate::ui::{self, Tone, forms};
use crate::visit::{Fields, Screen, Visit};

pub(crate) const PATH: &str = "/policy/edit";
/// The unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 4;

/// What follows a submitted draft.
pub(crate) enum Outcome {
    /// It was signed; `next` is the screen on which to say so.
    Signed { notice: Html, next: String },
    /// The editor, with the draft still in it.
    Editing(Screen),
}

/// The state of the form.
struct Draft<'a> {
    fleet: &'a str,
    text: &'a str,
    /// The `basis` of the policy that the text was written against.
    base: &'a str,
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let Some((fleet, _)) = fleets::choose(visit).await? else {
        return Ok(fleets::without_fleet("Edit the policy"));
    };
    let current = current(visit, &fleet).await?;
    let draft = Draft { fleet: &fleet.id, text: &current.text, base: &current.basis };
    if let Some(fingerprint) = visit.query.optional("earlier") {
        let text = history::earlier_policy(visit, &fleet, fingerprint).await?;
        let review = review(visit, &fleet, &current, &text).await;
        let review = html! {
            p { "The draft is an earlier policy as it was signed, so it has no " code { "#" } " comments." }
            (review)
        };
        return Ok(editor(visit, &Draft { text: &text, ..draft }, review));
    }
    let advice = "A preview shows the differences, runs the policy's tests and looks for mistakes.";
    Ok(editor(visit, &draft, ui::empty(advice, "")))
}

/// Previews or signs a draft. No failure loses its text.
pub(crate) async fn submit(visit: &Visit, form: &Fields) -> Outcome {
    let text = form.verbatim("policy").replace("\r\n", "\n");
    let draft = Draft { fleet: form.text("fleet"), text: &text, base: form.text("base") };
    let outcome = advance(visit, form, &draft).await;
    outcome.unwrap_or_else(|error| Outcome::Editing(editor(visit, &draft, ui::problem(&error))))
}

async fn advance(visit: &Visit, form: &Fields, draft: &Draft<'_>) -> Result<Outcome, ApiError> {
    let known = visit.fetch::<FleetList>(op::FLEETS).await?.fleets;
    let fleet = fleets::find(&known, draft.fleet)?;
    let current = current(visit, fleet).await?;
    let base = form.optional("rebase").unwrap_or(draft.base);
    let overtaken = || {
        let review = html! { (overtaken(&current)) (changes(&current, draft.text)) };
        Ok(Outcome::Editing(editor(visit, draft, review)))
    };

    let confirmed = form.optional("sign");
    if confirmed == Some(hash(draft.text).as_str()) {
        // The preview has shown what the draft undoes.
        let request =
            json!({"fleet": fleet.id, "policy": draft.text, "basis": base, "force": true});
        let change: FleetChange =
            match visit.session.backend.post(op::FLEET_POLICY_SET, request).await {
                Err(error) if error.code == Code::StaleSequence => return overtaken(),
                reply => parse(&reply?)?,
            };
        let title = if change.changed {
            "Signed the new policy"
        } else {
            "These rules are already in force; the text was saved"
        };
        let next = source("/policy", fleet);
        return Ok(Outcome::Signed { notice: signed(title, &change), next });
    }

    if base != current.basis {
        return overtaken();
    }
    let review = review(visit, fleet, &current, draft.text).await;
    let review = html! {
        @if confirmed.is_some() {
            (ui::callout(Tone::Warn, "Not signed, because the text changed after its preview", html! {}))
        }
        (review)
    };
    Ok(Outcome::Editing(editor(visit, &Draft { base, ..*draft }, review)))
}

/// Shows what a text changes, and either the button that signs it or why it cannot be signed.
async fn review(visit: &Visit, fleet: &Fleet, current: &FleetPolicy, text: &str) -> Html {
    let preview = confirmation::preview(visit, fleet, "policy", text).await;
    html! {
        (changes(current, text))
        @match &preview {
            Ok(preview) => (approval(preview, &hash(text))),
            Err(error) => (rejection(error)),
        }
    }
}

async fn current(visit: &Visit, fleet: &Fleet) -> Result<FleetPolicy, ApiError> {
    fleets::check_signer(visit, fleet)?;
    visit.fetch(&source(op::FLEET_POLICY, fleet)).await
}

fn editor(visit: &Visit, draft: &Draft<'_>, review: Html) -> Screen {
    let back = homing_api::client::with_query("/policy", &[("fleet", Some(draft.fleet))]);
    let text = html! {
        // A parser drops the line break that follows the start tag.
        textarea #policy .editor name="policy" rows="26" wrap="off" aria-label="Policy as TOML"
            spellcheck="false" autocapitalize="none" { "\n" (draft.text) }
        div.buttons { button.primary { "Preview" } a.button href=(back) { "Cancel" } }
    };
    let cards = html! { div.columns { (ui::card("Draft", text)) (ui::card("Review", review)) } };
    let form = forms::action(visit, PATH, &[("fleet", draft.fleet), ("base", draft.base)], cards);
    let summary = "Nothing changes until you have seen a preview and signed it.";
    let screen = Screen::new("Edit the policy", summary, form)
        .source("homing fleet policy check FILE", "")
        .source("homing fleet policy edit", "");
    Screen { live: false, ..screen }
}

fn overtaken(current: &FleetPolicy) -> Html {
    let details = html! {
        p {
            "Nothing was signed. Version " (current.version) " is in force, and the removed lines "
            "below are what your draft would undo. Copy what you want to keep."
        }
        p { button name="rebase" value=(current.basis) { "Continue from version " (current.version) } }
    };
    ui::callout(Tone::Bad, "The policy changed while you were editing", details)
}

fn approval(preview: &FleetPreview, fingerprint: &str) -> Html {
    html! {
        @if preview.tests == 0 {
            (ui::callout(Tone::Quiet, "The policy is untested", html! {}))
        } @else {
            (ui::callout(Tone::Good, &format!("{} passed", count(preview.tests, "test")), html! {}))
        }
        (confirmation::remarks(preview))
        p.muted { "Signing sends it to all members, and they close the streams that it forbids." }
        div.buttons { button.primary name="sign" value=(fingerprint) data-native { "Sign and publish" } }
    }
}

/// Shows why a draft cannot be signed, without the hint for the command line.
fn rejection(error: &ApiError) -> Html {
    let why = html! { @if let Some(why) = &error.why { p { (untrusted(why)) } } };
    ui::callout(Tone::Bad, &error.message, why)
}

fn changes(current: &FleetPolicy, draft: &str) -> Html {
    let lines = diff::lines(&current.text, draft);
    let total = |wanted: Edit| lines.iter().filter(|(edit, _)| *edit == wanted).count();
    let (added, removed) = (total(Edit::Added), total(Edit::Removed));
    if added + removed == 0 {
        return html! { p { "The draft is the same as version " (current.version) "." } };
    }
    let is_shown = |index: usize| {
        let near = index.saturating_sub(CONTEXT_LINES)..lines.len().min(index + CONTEXT_LINES + 1);
        lines[near].iter().any(|(edit, _)| *edit != Edit::Kept)
    };
    html! {
        p { "Compared with version " (current.version) ": " (count(added, "line")) " added, " (removed) " removed." }
        div.diff { @for (index, (edit, text)) in lines.iter().enumerate() {
            @if is_shown(index) { @match edit {
                Edit::Kept => { div { "  " (line(text)) } }
                Edit::Removed => { del.bad { "- " (line(text)) } }
                Edit::Added => { ins.good { "+ " (line(text)) } }
            } } @else if index == 0 || is_shown(index - 1) { div.muted { "  …" } }
        } }
    }
}

/// Shows a line of a policy as untrusted text, but in full.
pub(super) fn line(text: &str) -> Html {
    let chars: Vec<_> = text.chars().collect();
    html! { @for part in chars.chunks(TEXT_CHARS_MAX) { (untrusted(&part.iter().collect::<String>())) } }
}
