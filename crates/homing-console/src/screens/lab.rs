//! `homing lab plan` as a form and a report.

use homing_api::lab::{PlanRequest, PlanRun};
use homing_api::{ApiError, Code, operations as op};
use maud::{Html, html};
use serde_json::Value;

use crate::ui::format::{self, millis};
use crate::ui::{self, Tone, card, cells, forms};
use crate::visit::{Screen, Visit};

const MODELS: [&str; 5] = ["exponential", "weibull", "log-normal", "pareto", "fixed"];
const BOUND: &str = "The score rates the worst failure rate that these lookups leave possible. \
                     Without a failure, it rises with the number of lookups.";
const EXAMPLE: PlanRequest = PlanRequest {
    agents: 200,
    lifetime_s: 3_600,
    model: None,
    audit: false,
    content: false,
    self_contained: false,
    budget_s: None,
};

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let run = match visit.fetch::<PlanRun>(op::LAB_PLAN).await {
        Err(error) if error.code == Code::NotFound => None,
        run => Some(run?),
    };
    let request = run.as_ref().map_or(EXAMPLE, |run| run.request.clone());

    let body = html! {
        @if visit.is_admin() { (card("Your fleet", forms::action(visit, "/plan", &[], form(&request)))) }
        @match &run {
            None => (ui::empty(
                "No plan yet. A plan simulates the daemon's own DHT code at your fleet's size and churn.", ""
            )),
            Some(PlanRun { report: Some(plan), .. }) => (report(plan)),
            Some(PlanRun { error: Some(error), .. }) => (ui::problem(error)),
            Some(run) => (card("Simulating", html! {
                progress aria-label="Simulating" {}
                p.muted { "Started " (format::time(run.started)) ". The plan keeps running if you leave this page." }
                noscript { p { a.button href="/lab" { "Check again" } } }
            })),
        }
    };

    let arguments: Vec<_> = request.arguments().iter().map(|text| format::argument(text)).collect();
    Ok(Screen::new(
        "Lab",
        "Find the discovery settings that suit your fleet before you deploy it.",
        body,
    )
    .source(
        &format!("homing lab plan {}", arguments.join(" ")),
        if run.is_some() { op::LAB_PLAN } else { "" },
    ))
}

fn form(request: &PlanRequest) -> Html {
    let options = [
        ("audit", "Needs an audit trail", request.audit),
        ("content", "Shares content", request.content),
        ("self_contained", "Avoids external services", request.self_contained),
    ];
    html! { div.stack {
        div.toolbar {
            (forms::field("Number of agents", "agents", &request.agents.to_string(), "200"))
            (forms::field("Median lifetime", "lifetime", &exact(request.lifetime_s), "40m"))
            label.field { span { "Distribution" } select name="model" { @for model in MODELS {
                option selected[request.model.as_deref() == Some(model)] { (model) }
            } } }
            (forms::field("Time budget", "budget", &request.budget_s.map_or_default(exact), "90s"))
        }
        div.toolbar {
            @for (name, label, checked) in options {
                label.check { input type="checkbox" name=(name) checked[checked]; (label) }
            }
            button.primary { "Run plan" }
        }
    } }
}

/// Formats a duration in the largest unit that needs no rounding.
fn exact(seconds: u64) -> String {
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (size, unit) =
        units.into_iter().find(|(size, _)| seconds.is_multiple_of(*size)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

fn report(plan: &Value) -> Html {
    let (advice, config) = (&plan["advice"], text(&plan["config"]));
    let expected = &advice["expected"];
    let basis = if expected["extrapolated"] == true { "extrapolated" } else { "simulated" };
    let list = |value| html! { ul.prose { @for item in items(value) { li { (text(item)) } } } };
    html! {
        (ui::callout(Tone::Good, "Recommendation", html! { p { (text(&plan["recommendation"])) } }))
        (ui::tiles(&[
            (
                "Strategy",
                &text(&advice["strategy"]),
                &format!("from {} of {} trials", advice["trials"][0], advice["trials"][1])
            ),
            ("Failed lookups", &format!("< {:.2} %", number(&expected["failure_below"]) * 100.0), &basis),
            ("Median DHT lookup", &millis(expected["network_p50_ms"].as_f64().filter(|ms| *ms > 0.0)), &basis),
            ("Upkeep", &format!("{:.0} B/s", number(&expected["upkeep_bytes"])), &"per agent"),
        ]))
        div.columns {
            (card("Reasoning", html! { (list(&advice["steps"])) h3 { "Limitations" } (list(&advice["limits"])) }))
            (card("Settings", html! { p.inline { code { "config.toml" } (ui::copy(config)) } pre { (config) } }))
        }
        (card("Evidence", evidence(advice)))
    }
}

/// Compares the DHT's modes. References are simulated too, but they are not a mode.
fn evidence(advice: &Value) -> Html {
    let is_chosen = |candidate: &Value| candidate["strategy"] == advice["strategy"];
    let (references, mut modes): (Vec<&Value>, Vec<&Value>) =
        items(&advice["candidates"]).iter().partition(|c| text(&c["strategy"]).starts_with("ipns"));
    let is_tied = modes.first().is_some_and(|best| !is_chosen(best));
    modes.sort_by_key(|candidate| !is_chosen(candidate));
    html! {
        @for candidate in modes { details open[is_chosen(candidate)] {
            summary {
                span.strategy { (text(&candidate["strategy"])) } (score(&candidate["total"]))
                @if is_chosen(candidate) { " " (ui::badge(Tone::Good, "Recommended")) }
            }
            (scores(candidate))
        } }
        @if is_tied { p.muted { "The scores are too close to tell apart, so the default is recommended." } }
        @if !references.is_empty() {
            h3 { "References" }
            p.muted { "They work on top of either mode, so they are not ranked against the modes." }
            @for candidate in references { details {
                summary { span.strategy { (text(&candidate["strategy"])) } }
                (scores(candidate))
            } }
        }
    }
}

fn scores(candidate: &Value) -> Html {
    let rows = html! { @for item in items(&candidate["scores"]) {
        @let is_bound = item["criterion"] == "churn resistance";
        tr { (cells(&[
            &text(&item["criterion"]),
            &html! { (score(&item["points"])) @if is_bound { " or more" } },
            &html! { (text(&item["evidence"])) @if is_bound { p.muted { (BOUND) } } },
        ])) }
    } };
    let columns = ["Criterion", "Score out of 10", "Evidence"];
    ui::table(text(&candidate["strategy"]), &columns, rows, html! {})
}

fn score(points: &Value) -> Html {
    html! { span.gauge { (ui::bar(Tone::Info, number(points) / 10.0)) (format!("{:.1}", number(points))) } }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_default()
}
