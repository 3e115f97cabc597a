//! The actions that lend a service and end a share.

use std::net::{IpAddr, SocketAddr};

use homing_api::documents::{NewShare, Shares};
use homing_api::{ApiError, operations as op};
use homing_types::UnverifiedRecord;
use homing_types::ticket::ShareTicket;
use maud::html;
use serde_json::json;

use super::{plan, seconds};
use crate::backend::{Backend, parse};
use crate::session::Notice;
use crate::ui::format::time_or;
use crate::ui::{self, Tone};
use crate::visit::Fields;

pub(super) async fn lend(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let request = json!({"service": form.text("service"), "lifetime_s": seconds(form, "expiry")?});
    let new: NewShare = parse(&backend.post(op::SHARE, request).await?)?;
    let details = html! {
        p {
            "Send this line privately. The first agent to run it can use " (new.share.service)
            ", and nothing else. Expires: " (time_or(new.share.expires, "never")) "."
        }
        pre #token tabindex="0" { (new.line) }
        p.buttons { button.scripted type="button" data-copy=(new.line) { "Copy the line" } }
        p { "It is not stored, and is gone when you leave this page or make another change." }
    };
    let title = format!("Created a line that lends {}", new.share.service);
    let mut results: Notice = vec![Ok(ui::callout(Tone::Good, &title, details))];
    if stays_in_network(&new.line) == Some(true) {
        let advice = html! { p {
            "It holds only private addresses. For other networks, run "
            (ui::code("homing restart --relay public")) " and lend the service again."
        } };
        results.push(Ok(ui::callout(Tone::Warn, "This line works on this network only", advice)));
    }
    Ok(results)
}

pub(super) async fn end(backend: &Backend, form: &Fields) -> Result<Notice, ApiError> {
    let request = json!({"share": form.text("id"), "service": form.text("service")});
    let ended: Shares = parse(&backend.post(op::SHARE_END, request).await?)?;
    let effects = html! { @if let Some(plan) = &ended.plan { (plan::effects(plan)) } };
    let title = format!("Ended {}", form.text("name"));
    Ok(vec![Ok(ui::callout(Tone::Good, &title, effects))])
}

/// Returns whether a line names no relay and only private addresses, or `None` if it is unreadable.
fn stays_in_network(line: &str) -> Option<bool> {
    let ticket = line.rsplit(' ').next()?.parse::<ShareTicket>().ok()?.ticket;
    let record = UnverifiedRecord::parse(&ticket.record).ok()?.verify_signature().ok()?;
    let is_direct = record.relays.is_empty() && !ticket.direct.is_empty();
    Some(is_direct && ticket.direct.iter().all(is_private))
}

fn is_private(address: &SocketAddr) -> bool {
    match address.ip() {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}
