//! A fleet's policy: its rules with their comments and limits, and its text.

use homing_api::documents::{FleetPolicy, PolicyRule};
use homing_api::words::count;
use homing_api::{ApiError, operations as op};
use maud::{Html, html};
use toml::{Table, Value};

use super::rosters::source;
use super::{fleets, history, policy_editor};
use crate::ui::format::{capitalize, untrusted};
use crate::ui::{self, Tone, cells, peers};
use crate::visit::{Screen, Visit};

/// The keys with which a rule covers only some requests.
const LIMITS: [&str; 4] = ["tools", "methods", "paths", "rate"];

/// What only the policy's text says about a rule.
#[derive(Debug, Default, PartialEq)]
struct Details {
    comment: String,
    limits: Vec<(&'static str, Vec<String>)>,
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let Some((fleet, switcher)) = fleets::choose(visit).await? else {
        return Ok(fleets::without_fleet("Policy"));
    };
    let (path, name) = (source(op::FLEET_POLICY, &fleet), &fleet.name);
    let policy: FleetPolicy = visit.fetch(&path).await?;
    let edit = html! { div.buttons {
        a.button.primary href=(source(policy_editor::PATH, &fleet)) { "Edit the policy" }
        a.button href=(source(history::PATH, &fleet)) { "Earlier versions" }
        a.button href="/explain" { "Explain a call" }
    } };
    let rules =
        html! { (table(&policy)) (fleets::for_signer(visit, &fleet, "edit the policy", edit)) };
    let text =
        html! { pre { @for line in policy.text.lines() { (policy_editor::line(line)) "\n" } } };
    let body = html! { (switcher) (ui::card("Rules", rules)) (ui::card("As TOML", text)) };
    let rules = count(policy.rules.len(), "rule");
    let summary =
        format!("Version {}, with {rules}. The first rule that matches decides.", policy.version);
    Ok(Screen::new(&format!("Policy of {name}"), &summary, body)
        .source(&format!("homing fleet policy show {name}"), &path)
        .source(&format!("homing fleet policy edit {name}"), ""))
}

fn table(policy: &FleetPolicy) -> Html {
    let (details, none) = (details(&policy.text), Details::default());
    let rows = html! {
        @for (index, rule) in policy.rules.iter().enumerate() {
            tr { (row(rule, details.get(index).unwrap_or(&none))) }
        }
        tr { (cells(&[
            &"Otherwise", &action(&policy.default), &"any member", &"any member", &peers::scope(None), &"",
        ])) }
    };
    ui::table("Policy", &["Rule", "Action", "From", "To", "Services", "Comment"], rows, html! {})
}

fn row(rule: &PolicyRule, details: &Details) -> Html {
    let services = html! {
        (peers::scope(rule.services.as_deref()))
        @if !rule.also_services.is_empty() {
            " " (peers::scope(Some(rule.also_services.as_slice())))
        }
        @for (key, values) in &details.limits {
            p.limit { span.muted { (key) } @for value in values { " " (ui::code(value)) } }
        }
        @if let Some(evidence) = &rule.require { p.limit { span.muted { "if attested" } " " (ui::code(evidence)) } }
    };
    let (from, to) = (ui::tags(&rule.from), ui::tags(&rule.to));
    cells(&[
        &rule.number,
        &action(&rule.action),
        &from,
        &to,
        &services,
        &untrusted(&details.comment),
    ])
}

fn action(text: &str) -> Html {
    ui::badge(if text == "allow" { Tone::Good } else { Tone::Bad }, &capitalize(text))
}

/// Reads each rule's limits, and its `comment` or else the `#` lines directly above it.
fn details(text: &str) -> Vec<Details> {
    let document = text.parse::<Table>().unwrap_or_default();
    let rules = document.get("rule").or_else(|| document.get("rules")).and_then(Value::as_array);

    // The parser drops comments, so they are read from the text and matched to the rules by
    // position.
    let (mut notes, mut above) = (Vec::new(), Vec::new());
    for line in text.lines().map(str::trim) {
        if let Some(note) = line.strip_prefix('#') {
            above.push(note.trim());
            continue;
        }
        if line.starts_with("[[rule") {
            notes.push(above.join(" "));
        }
        above.clear();
    }

    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let of_rule = |(index, rule): (usize, &Value)| {
        let limit = |key: &'static str| match rule.get(key)? {
            Value::Array(values) => Some((key, values.iter().map(plain).collect())),
            value => Some((key, vec![plain(value)])),
        };
        let comment = rule.get("comment").map(plain).or_else(|| notes.get(index).cloned());
        Details {
            comment: comment.unwrap_or_default(),
            limits: LIMITS.into_iter().filter_map(limit).collect(),
        }
    };
    rules.into_iter().flatten().enumerate().map(of_rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_keeps_its_comment_and_its_limits() {
        let text = "# All\ndefault = 'deny'\n[[rule]]\ntools = 'search'\nrate = '5/s'\n\
                    # For the\n# backups\n[[rule]]\n[[rule]]\ncomment = 'signed'\n";
        let found = details(text);
        let comments: Vec<_> = found.iter().map(|rule| rule.comment.as_str()).collect();
        assert_eq!(comments, ["", "For the backups", "signed"]);
        let limits = [("tools", vec!["search".to_owned()]), ("rate", vec!["5/s".to_owned()])];
        assert_eq!(found[0].limits, limits);
    }
}
