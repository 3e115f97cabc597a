//! Every setting with its value and origin.

use std::collections::BTreeMap;

use homing_api::agent::{ConfigValue, ConfigView, Origin};
use homing_api::words::count_as;
use homing_api::{ApiError, operations as op};
use maud::{Html, html};
use serde_json::Value;

use crate::ui::{self, Tone, card, forms};
use crate::visit::{Screen, Visit};

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let config: ConfigView = visit.fetch(op::CONFIG).await?;
    let (defaults, changed): (Vec<_>, Vec<_>) =
        config.values.iter().partition(|setting| setting.origin == Origin::Default);

    let body = html! {
        form.toolbar role="search" data-instant {
            (forms::field("Search", "q", visit.query.text("q"), "key or description"))
            button.unscripted { "Search" }
        }
        (card("Configured", table(visit, "Configured", &changed)))
        (card("Defaults", html! {
            @if visit.query.optional("q").is_some() { (table(visit, "Defaults", &defaults)) }
            @else { (folded(visit, &defaults)) }
        }))
        p.muted {
            "For developers: the " a href="/dht" { "DHT" } " shows lookups step by step, and the "
            a href="/lab" { "Lab" } " finds discovery settings by simulation."
        }
    };

    let count = count_as(changed.len(), "setting is", "settings are");
    let summary = format!(
        "{count} configured. Flags override the environment, which overrides {}.",
        config.file
    );
    Ok(Screen::new("Settings", &summary, body)
        .source("homing config list", op::CONFIG)
        .source("homing config set KEY VALUE", ""))
}

/// Folds settings by the first part of their keys.
fn folded(visit: &Visit, settings: &[&ConfigValue]) -> Html {
    let mut sections = BTreeMap::<&str, Vec<&ConfigValue>>::new();
    for setting in settings.iter().copied() {
        let section = setting.key.split_once('.').map_or("general", |(section, _)| section);
        sections.entry(section).or_default().push(setting);
    }
    html! { div.folds { @for (section, settings) in &sections { details id={ "section-" (section) } {
        summary { code.name { (section) } " " span.muted { (settings.len()) } }
        (table(visit, section, settings))
    } } } }
}

fn table(visit: &Visit, title: &str, settings: &[&ConfigValue]) -> Html {
    let wanted = visit.query.text("q").to_lowercase();
    let rows = html! { @for setting in settings {
        @let about = (visit.session.describe)(&setting.key).unwrap_or_default();
        @if setting.key.contains(&wanted) || about.to_lowercase().contains(&wanted) { tr.setting {
            td { code.name { (setting.key) } p.muted { (about) } }
            td { (value(&setting.value)) }
            td { @match setting.origin {
                Origin::Default => (ui::badge(Tone::Quiet, "Default")),
                Origin::File => (ui::badge(Tone::Good, "File")),
                Origin::Env => (ui::badge(Tone::Warn, "Environment")),
                Origin::Flag => (ui::badge(Tone::Info, "Flag")),
            } }
        } }
    } };
    let none =
        if wanted.is_empty() { "Every setting has its default." } else { "No setting matches." };
    ui::table(title, &["Setting", "Value", "Origin"], rows, ui::empty(none, ""))
}

fn value(setting: &Value) -> Html {
    html! { @match setting {
        Value::Array(items) if !items.is_empty() => @for item in items { p { (value(item)) } },
        Value::Null | Value::Array(_) => span.muted { "not set" },
        Value::String(text) => (ui::code(text)),
        other => (ui::code(&other.to_string())),
    } }
}
