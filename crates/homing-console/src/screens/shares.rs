//! What this agent lends outside its fleets, with the forms that lend a service and end a share.

use homing_api::documents::{Share, Shares};
use homing_api::operations as op;
use homing_types::Service;
use maud::{Html, html};

use crate::limits::PAGE_ROWS;
use crate::ui::format::{capitalize, time_or};
use crate::ui::{self, Tone, forms, peers};
use crate::visit::Visit;

const ELSEWHERE: &str = "To lend a service of another member, use that member's console.";

/// Shows the shares, and offers to lend one of the `exposed` services.
pub(super) async fn render(visit: &Visit, exposed: &[&Service]) -> Html {
    let list = match visit.fetch::<Shares>(op::SHARES).await {
        Ok(shares) => table(visit, &shares.lent),
        Err(error) => ui::problem(&error),
    };
    ui::card(
        "Shares",
        html! {
            @if exposed.is_empty() {
                p.muted { "An agent lends only its own services, and this one exposes none. " (ELSEWHERE) }
            } @else {
                (form(visit, exposed))
            }
            (list)
        },
    )
}

fn form(visit: &Visit, exposed: &[&Service]) -> Html {
    let controls = html! { div.stack {
        div.toolbar {
            label.field {
                span { "Service to lend" }
                // Without the empty choice, a service that goes away would leave another selected.
                select name="service" required {
                    option value="" { "choose…" }
                    @for service in exposed { option value=(service) { (service) } }
                }
            }
            (forms::field("Expires after", "expiry", "", "optional: 12h, 7d"))
            button.primary { "Lend" }
        }
        p.muted { "This shows a line to send to someone outside your fleet. It opens only this service. " (ELSEWHERE) }
    } };
    forms::action(visit, "/share", &[], controls)
}

fn table(visit: &Visit, lent: &[Share]) -> Html {
    let rows = html! { @for share in lent.iter().skip(visit.offset("start")).take(PAGE_ROWS) {
        (row(visit, share))
    } };
    let mut columns = vec!["Service", "Lent to", "State", "Expires"];
    columns.extend(visit.is_admin().then_some("Actions"));
    html! {
        (ui::table("Shares", &columns, rows, ui::empty("Nothing is lent.", "")))
        (ui::pager(visit, "start", lent.len()))
    }
}

fn row(visit: &Visit, share: &Share) -> Html {
    let line = share.id.clone().unwrap_or_default();
    // A borrower chooses its name, so only its node ID selects the share.
    let (id, borrower) = match &share.peer {
        Some(peer) => (peer.node_id.to_string(), peer.label()),
        None => (line.clone(), format!("line {line}")),
    };
    let name = format!("{} for {borrower}", share.service);
    let values =
        [("id", id.as_str()), ("service", share.service.as_str()), ("name", name.as_str())];
    let end =
        forms::confirm("End", &name, "This closes its open streams, and the line stops working.");
    let tone = if share.state == "active" { Tone::Info } else { Tone::Quiet };
    // The ID keeps an open confirmation with its share when the rows change.
    html! { tr id={ "share-" (id) "-" (share.service) } {
        td { span.service { (share.service) } (peers::limits(&share.limits)) }
        td { @if let Some(peer) = &share.peer { (peers::link(peer)) } @else { (borrower) } }
        td { (ui::badge(tone, &capitalize(&share.state))) }
        td { (time_or(share.expires, "never")) }
        @if visit.is_admin() { td { (forms::action(visit, "/share/end", &values, end)) } }
    } }
}
