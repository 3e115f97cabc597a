//! Components that describe peers: names, paths, trust and scopes.

use homing_api::events::Event;
use homing_api::network::NetworkFacts;
use homing_api::peers::{Path, PathKind, PeerSummary};
use homing_api::trust::TrustState;
use homing_base::Service;
use maud::{Markup, html};

use super::format::{time, untrusted};
use super::{Tone, badge, cells, empty, table};

pub(crate) fn link(peer: &PeerSummary) -> Markup {
    html! { a.name href={ "/agents/" (peer.node_id) } { (peer.label()) } }
}

pub(crate) fn path_status(kind: PathKind) -> (Tone, &'static str) {
    match kind {
        PathKind::Direct => (Tone::Good, "Direct"),
        PathKind::Relay => (Tone::Warn, "Relayed"),
        PathKind::Connecting => (Tone::Info, "Connecting"),
        PathKind::Offline => (Tone::Quiet, "Away"),
    }
}

pub(crate) fn path(path: Option<&Path>, online: bool, trusted: bool) -> Markup {
    let (tone, text) = match path {
        Some(path) if path.kind != PathKind::Offline => path_status(path.kind),
        // Members of a fleet connect only on demand.
        _ if online => (Tone::Info, "Online"),
        _ if trusted => path_status(PathKind::Offline),
        _ => (Tone::Quiet, "No link"),
    };
    badge(tone, text)
}

pub(crate) fn trust(state: TrustState) -> Markup {
    let (tone, text) = match state {
        TrustState::None => (Tone::Quiet, "Untrusted"),
        TrustState::Requested => (Tone::Info, "Requested"),
        TrustState::Pending => (Tone::Warn, "Pending"),
        TrustState::Mutual => (Tone::Good, "Trusted"),
        TrustState::Expired => (Tone::Bad, "Expired"),
        TrustState::RejectedByUs => (Tone::Quiet, "Rejected"),
        TrustState::RejectedByPeer => (Tone::Bad, "Rejected us"),
        TrustState::RevokedByUs => (Tone::Quiet, "Revoked"),
        TrustState::RevokedByPeer => (Tone::Bad, "Revoked us"),
    };
    badge(tone, text)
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
