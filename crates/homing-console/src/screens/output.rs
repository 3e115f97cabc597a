//! What the processes of one of this agent's services have written.

use homing_api::client::with_query;
use homing_api::documents::{ServiceOutput, Services};
use homing_api::words::count;
use homing_api::{ApiError, operations as op};
use maud::html;

use crate::ui::format::{capitalize, time, untrusted};
use crate::ui::{self, Tone, card, empty};
use crate::visit::{Screen, Visit};

/// The latest lines that the page shows.
const LINES_MAX: usize = 200;

pub(super) async fn render(visit: &Visit, service: &str) -> Result<Screen, ApiError> {
    let path = with_query(op::SERVICE_OUTPUT, &[("service", Some(service))]);
    let ServiceOutput { name, lines, .. } = visit.fetch(&path).await?;
    let services = visit.fetch::<Services>(op::SERVICES).await?.services;
    let fault = services.into_iter().find(|view| view.name == name).and_then(|view| view.error);

    let shown = &lines[lines.len().saturating_sub(LINES_MAX)..];
    let output = html! {
        @if let Some(last) = shown.last() {
            pre { @for line in shown {
                span.muted { (line.source.to_string()) } " " (untrusted(&line.text)) "\n"
            } }
            p.muted { "Last line: " (time(last.at)) }
        } @else {
            (empty("It has written nothing since it was started.", ""))
        }
    };

    let body = html! {
        @if let Some(fault) = fault {
            (ui::callout(Tone::Bad, "This service is down", html! {
                p { (untrusted(&capitalize(&fault.message))) ". Once it is fixed:" }
                (ui::command(&format!("homing expose restart {name}")))
            }))
        }
        (card("Output", output))
    };

    let summary = format!("The last {} of its output, oldest first.", count(shown.len(), "line"));
    let command = format!("homing logs --service {name}");
    Ok(Screen::new(&format!("Service {name}"), &summary, body).source(&command, ""))
}
