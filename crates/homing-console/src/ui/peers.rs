//! Components that describe peers: names, paths, trust and scopes.

use homing_api::events::Event;
use homing_api::network::NetworkFacts;
use homing_api::peers::{PeerSummary, Presence};
use homing_api::trust::TrustState;
use homing_api::words;
use homing_base::Service;
use maud::{Markup, html};

use super::format::{capitalize, time, untrusted};
use super::{Tone, badge, cells, empty, table};

pub(crate) fn link(peer: &PeerSummary) -> Markup {
    html! { a.name href={ "/agents/" (peer.node_id) } { (peer.label()) } }
}

pub(crate) fn tone(presence: Presence) -> Tone {
    match presence {
        Presence::Direct => Tone::Good,
        Presence::Relayed => Tone::Warn,
        Presence::Connecting | Presence::Idle => Tone::Info,
        _ => Tone::Quiet,
    }
}

pub(crate) fn presence(presence: Presence) -> Markup {
    badge(tone(presence), &capitalize(words::presence(presence)))
}

pub(crate) fn trust(state: TrustState) -> Markup {
    let tone = match state {
        TrustState::None | TrustState::RejectedByUs | TrustState::RevokedByUs => Tone::Quiet,
        TrustState::Requested => Tone::Info,
        TrustState::Pending => Tone::Warn,
        TrustState::Mutual => Tone::Good,
        TrustState::Expired | TrustState::RejectedByPeer | TrustState::RevokedByPeer => Tone::Bad,
    };
    badge(tone, &capitalize(words::trust_state(state)))
}

/// Lists services, where `None` means all.
pub(crate) fn scope(services: Option<&[Service]>) -> Markup {
    html! { @match services {
        None => span.tag { "all services" },
        Some([]) => span.muted { "none" },
        Some(services) => @for service in services { span.tag.warn[service.is_console()] { (service) } " " },
    } }
}

/// Summarises a network as the property that matters most for a direct path.
pub(crate) fn network(facts: Option<&NetworkFacts>) -> (Tone, &'static str) {
    match facts.map(|facts| (facts.udp_v4, facts.udp_v6, facts.mapping_varies)) {
        Some((Some(false), Some(true), _)) => (Tone::Info, "IPv6 only"),
        Some((Some(false), ..)) => (Tone::Bad, "UDP blocked"),
        Some((.., Some(true))) => (Tone::Warn, "Symmetric NAT"),
        Some((Some(true), ..)) => (Tone::Good, "UDP works"),
        _ => (Tone::Quiet, "Not measured"),
    }
}

/// Lists the latest events first.
pub(crate) fn events(events: &[Event], limit: usize) -> Markup {
    let rows = html! { @for event in events.iter().rev().take(limit) {
        tr { (cells(&[&time(event.at), &untrusted(&event.message)])) }
    } };
    table(
        "Changes",
        &["When", "Change"],
        rows,
        empty("Nothing has changed since the daemon started.", ""),
    )
}
