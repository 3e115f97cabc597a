//! Components that describe peers: names, paths, trust and scopes. Their state is in
//! [`super::state`], and none of these is green.

use std::collections::BTreeSet;

use homing_api::call_map::MapAgent;
use homing_api::documents::TrustEntry;
use homing_api::events::Event;
use homing_api::network::NetworkFacts;
use homing_api::peers::{PeerSummary, Presence};
use homing_api::trust::{GrantEffect, ServiceLimits, TrustState};
use homing_api::words;
use homing_types::permit::describe_limits;
use homing_types::{NodeId, Service};
use maud::{Html, html};

use super::format::{capitalize, time, untrusted};
use super::state::State;
use super::{Tone, badge, cells, empty, table};
use crate::visit::Visit;

/// The agents that a sentence names.
const FEW: usize = 3;

/// An agent in a compact list.
pub(crate) struct Pill {
    state: State,
    name: String,
    id: NodeId,
}

impl Pill {
    pub(crate) fn new(state: State, name: Option<String>, id: NodeId) -> Self {
        Self { state, name: name.unwrap_or_else(|| id.fmt_short()), id }
    }
}

/// Names at most `limit` agents, the most urgent first, and links to the `full` list for the rest.
pub(crate) fn pills(visit: &Visit, mut agents: Vec<Pill>, limit: usize, full: &str) -> Html {
    agents.sort_by(|a, b| (a.state, &a.name).cmp(&(b.state, &b.name)));
    html! { @if !agents.is_empty() { ul.pills {
        @for Pill { state, name, id } in agents.iter().take(limit) { li.key.(state.tone()) {
            @if *id == visit.node_id() { (untrusted(name)) } @else { a href={ "/agents/" (id) } { (untrusted(name)) } }
            " " small.unseen[*state == State::Online] { (state.word()) }
        } }
        @if agents.len() > limit { li { a href=(full) { "and " (words::number(agents.len() - limit)) " more" } } }
    } } }
}

pub(crate) fn link(peer: &PeerSummary) -> Html {
    html! { a.name href={ "/agents/" (peer.node_id) } { (peer.label()) } }
}

pub(crate) fn label(agent: &MapAgent) -> String {
    agent.name.clone().unwrap_or_else(|| agent.node_id.fmt_short())
}

/// Links to the first few of some agents, and counts the others. An agent may be given twice.
pub(crate) fn few<'a>(visit: &Visit, agents: impl IntoIterator<Item = &'a MapAgent>) -> Html {
    let agents: BTreeSet<_> =
        agents.into_iter().map(|agent| (label(agent), agent.node_id)).collect();
    html! {
        @for (index, (name, id)) in agents.iter().take(FEW).enumerate() {
            @if index > 0 { ", " }
            @if *id == visit.node_id() { span.name { (untrusted(name)) } }
            @else { a.name href={ "/agents/" (id) } { (untrusted(name)) } }
        }
        @if agents.len() > FEW { " and " (words::number(agents.len() - FEW)) " more" }
    }
}

pub(crate) fn tone(presence: Presence) -> Tone {
    match presence {
        Presence::Direct => Tone::Info,
        Presence::Relayed => Tone::Warn,
        _ => Tone::Quiet,
    }
}

/// Says how an agent is reached.
pub(crate) fn presence(presence: Presence) -> Html {
    html! { span.muted { (words::presence(presence)) } }
}

pub(crate) fn trust(state: TrustState) -> Html {
    let tone = match state {
        TrustState::None | TrustState::RejectedByUs | TrustState::RevokedByUs => Tone::Quiet,
        TrustState::Requested | TrustState::Mutual => Tone::Info,
        TrustState::Pending => Tone::Warn,
        TrustState::Expired | TrustState::RejectedByPeer | TrustState::RevokedByPeer => Tone::Bad,
    };
    badge(tone, &capitalize(words::trust_state(state)))
}

pub(crate) fn may_use_here(entry: &TrustEntry) -> Html {
    access(
        entry,
        entry.trust.allowed.as_deref(),
        entry.standing.our_effect(),
        &entry.standing.limits,
    )
}

pub(crate) fn may_use_there(entry: &TrustEntry) -> Html {
    let services = entry.trust.allowed_by_peer.as_deref();
    access(entry, services, entry.standing.their_effect(), &entry.standing.limits_by_peer)
}

/// Shows what one side may use, and how that relates to a fleet's policy.
fn access(
    entry: &TrustEntry,
    services: Option<&[Service]>,
    effect: Option<GrantEffect>,
    limits: &[ServiceLimits],
) -> Html {
    let is_trusted = entry.trust.state == TrustState::Mutual;
    let services = if is_trusted { services } else { Some(&[][..]) };
    let is_by_policy = entry.is_left_to_policy(effect) && services.is_some_and(<[_]>::is_empty);
    let tone = if effect == Some(GrantEffect::BeyondPolicy) { Tone::Warn } else { Tone::Quiet };
    html! {
        @if is_by_policy { "as the policy allows" } @else {
            (scope(services))
            @if let Some(effect) = effect { " " (badge(tone, words::grant_effect(effect))) }
        }
        @if is_by_policy || is_trusted { (self::limits(limits)) }
    }
}

/// Lists services, where `None` means all.
pub(crate) fn scope(services: Option<&[Service]>) -> Html {
    html! { @match services {
        None => span.service { "all services" },
        Some([]) => span.muted { "none" },
        Some(services) => @for service in services { span.service.warn[service.is_console()] { (service) } " " },
    } }
}

/// Shows the tools, methods, paths and rates to which services are limited.
pub(crate) fn limits(limits: &[ServiceLimits]) -> Html {
    let text = describe_limits(&ServiceLimits::by_service(limits));
    html! { @if !limits.is_empty() {
        " limited:"
        // Untrusted text is cut short, which must not hide the end of a long list.
        @for word in text.split(' ') { " " (untrusted(word)) }
    } }
}

/// Summarises a network as the property that matters most for a direct path.
pub(crate) fn network(facts: Option<&NetworkFacts>) -> (Tone, &'static str) {
    match facts.map(|facts| (facts.udp_v4, facts.udp_v6, facts.mapping_varies)) {
        Some((Some(false), Some(true), _)) => (Tone::Info, "IPv6 only"),
        Some((Some(false), ..)) => (Tone::Bad, "UDP blocked"),
        Some((.., Some(true))) => (Tone::Warn, "Symmetric NAT"),
        Some((Some(true), ..)) => (Tone::Info, "UDP works"),
        _ => (Tone::Quiet, "Not measured"),
    }
}

/// Lists the latest events first.
pub(crate) fn events(events: &[Event], limit: usize) -> Html {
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
