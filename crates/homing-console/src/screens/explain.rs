//! Why a call does or does not work, step by step.

use homing_api::call_map::CallEdge;
use homing_api::client::with_query;
use homing_api::explain::{Explanation, StepState};
use homing_api::{ApiError, operations as op};
use homing_types::NodeId;
use maud::{Html, html};
use serde_json::{Map, Value};

use super::rosters::{self, Roster};
use crate::backend::parse;
use crate::ui::format::{argument, capitalize, untrusted};
use crate::ui::{self, Tone, forms};
use crate::visit::{Screen, Visit};

/// The label, name and example of each field. The first [`REQUIRED`] ones must be filled in.
const FIELDS: [(&str, &str, &str); 7] = [
    ("Caller", "from", "worker-3"),
    ("Host", "to", "db-1 or tag:db"),
    ("Service", "service", "mcp or 5432"),
    ("Tool", "tool", "optional"),
    ("HTTP method", "method", "optional"),
    ("HTTP path", "path", "optional"),
    ("Fleet", "fleet", "optional"),
];
const REQUIRED: usize = 3;

/// Returns the link that explains a call; `details` are further fields.
pub(super) fn link(
    from: &str,
    to: &str,
    service: &str,
    details: &[(&str, Option<&str>)],
) -> String {
    let call = [("from", Some(from)), ("to", Some(to)), ("service", Some(service))];
    with_query("/explain", &[&call[..], details].concat())
}

/// Returns the link that explains an edge of the map, or one tool on it.
pub(super) fn of_edge(edge: &CallEdge, tool: Option<&str>, fleet: Option<&str>) -> String {
    let [from, to] = [&edge.from, &edge.to].map(|end| end.node_id.to_string());
    link(&from, &to, &edge.service, &[("tool", tool), ("fleet", fleet)])
}

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let (mut request, mut command) = (Map::new(), "homing explain".to_owned());
    let rosters = rosters::load(visit).await?;
    let text = |name: &str| {
        let typed = visit.query.text(name);
        let is_agent = name == "from" || name == "to";
        if is_agent && let Some(member) = member_name(&rosters, typed) {
            return member;
        }
        typed.to_owned()
    };

    // The command takes the required fields by position, and the others as flags.
    for (index, (_, name, _)) in FIELDS.into_iter().enumerate() {
        if visit.query.optional(name).is_none() {
            continue;
        }
        let value = text(name);
        let flag = if index < REQUIRED { String::new() } else { format!("--{name} ") };
        command.push_str(&format!(" {flag}{}", argument(&value)));
        request.insert(name.to_owned(), value.into());
    }

    let is_complete = FIELDS[..REQUIRED].iter().all(|(_, name, _)| request.contains_key(*name));
    let result = if is_complete {
        let reply = visit.session.backend.post(op::EXPLAIN, Value::Object(request)).await;
        match reply.and_then(|json| parse::<Explanation>(&json)) {
            Ok(explanation) => steps(&explanation),
            Err(error) => ui::problem(&error),
        }
    } else {
        "homing explain CALLER HOST SERVICE".clone_into(&mut command);
        ui::empty("Enter a caller, a host and a service.", "")
    };

    let (required, optional) = FIELDS.split_at(REQUIRED);
    let form = html! { form.stack {
        @for fields in [required, optional] { div.toolbar { @for (label, name, example) in fields {
            (forms::field(label, name, &text(name), example))
        } } }
        div.buttons { button.primary { "Explain" } }
    } };
    let body = html! { (ui::card("Call", form)) (ui::card("Steps", result)) };
    let summary = "Checks what one agent needs to call a service of another.";

    // An explanation can contact other agents, so it is not repeated unasked.
    Ok(Screen { live: false, ..Screen::new("Explain a call", summary, body).source(&command, "") })
}

/// Returns the full name of the member with a node ID, so that the steps do not speak in hex.
fn member_name(rosters: &[Roster], id: &str) -> Option<String> {
    let id: NodeId = id.parse().ok()?;
    let mut members = rosters.iter().flat_map(|roster| &roster.members);
    members.find(|member| member.node_id == id)?.membership.full_name()
}

fn steps(explanation: &Explanation) -> Html {
    let first = |state: StepState| explanation.steps.iter().find(|step| step.state == state);
    // A rule that passes has a hint only if it covers some of the service's requests.
    let is_partial = explanation
        .steps
        .iter()
        .any(|step| step.step == "rule" && step.state == StepState::Ok && step.hint.is_some());

    let (tone, verdict) = match (first(StepState::Failed), first(StepState::Unknown)) {
        (Some(failed), _) => (Tone::Bad, format!("The call fails at this step: {}", failed.step)),
        (None, _) if is_partial => {
            let advice = "Only some requests are allowed. Enter a tool, or a method and a path";
            (Tone::Warn, advice.to_owned())
        }
        (None, Some(_)) => {
            (Tone::Info, "No step fails, but some cannot be checked here".to_owned())
        }
        (None, None) => (Tone::Good, "The call works now".to_owned()),
    };

    html! {
        (ui::callout(tone, &verdict, html! {
            p { "This judges the present rules and state. An earlier call may have met others." }
            @if is_partial {
                p {
                    "The map does not know which requests were denied. "
                    a href="/calls?denied=true" { "Calls" } " lists them, on the caller and on the host."
                }
            }
        }))
        ol.steps { @for step in &explanation.steps { li {
            strong { (untrusted(&capitalize(&step.step))) }
            span { (state(step.state)) }
            div {
                p { (untrusted(&step.detail)) }
                @if let Some(hint) = &step.hint { p.muted { (ui::hint(hint)) } }
            }
        } } }
    }
}

fn state(state: StepState) -> Html {
    match state {
        StepState::Ok => ui::badge(Tone::Good, "OK"),
        StepState::Failed => ui::badge(Tone::Bad, "Failed"),
        StepState::Unknown => ui::badge(Tone::Quiet, "Unknown"),
    }
}
