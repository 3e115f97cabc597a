//! This node's NAT and relays, and what keeps peers from connecting directly.

use homing_api::agent::RelayLink;
use homing_api::directory::AgentList;
use homing_api::documents::{Netcheck, PeerStatus, Status};
use homing_api::peers::PathKind;
use homing_api::trust::TrustState;
use homing_api::{ApiError, operations as op};
use maud::{Html, html};

use crate::drawings::map;
use crate::limits::PAGE_ROWS;
use crate::ui::format::{self, NONE, millis, untrusted};
use crate::ui::{self, Tone, card, cells, empty, peers};
use crate::visit::{Screen, Visit};

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    let check: Netcheck = visit.fetch(op::NETCHECK).await?;
    let agents = visit.fetch::<AgentList>(&format!("{}?sort=rtt", op::AGENTS)).await?.agents;
    let mut relayed = visit.fetch::<Status>(op::STATUS).await?.peers;
    relayed.retain(|peer| peer.path.kind == PathKind::Relay && is_obstacle(peer));

    let (nat, summary) = match check.nat.as_str() {
        "none" => (
            "None",
            "This node is not behind a NAT, so paths can be direct unless a firewall stops them.",
        ),
        "cone" => ("Cone", "This network keeps its port mappings, so most paths can be direct."),
        "symmetric" => (
            "Symmetric",
            "This NAT changes ports for each destination, so some paths stay relayed.",
        ),
        "udp blocked" => (
            "Unknown",
            "The relay does not answer over UDP, so paths to other networks are relayed.",
        ),
        _ => ("Unknown", "The NAT has not been measured. That requires a reachable relay."),
    };

    let udp = |works: Option<bool>| {
        works.map_or("Unknown", |works| if works { "Works" } else { "No reply" })
    };
    let seen = |address: Option<std::net::SocketAddr>| {
        address.map_or("no public address".to_owned(), |a| format!("seen as {a}"))
    };

    let body = html! {
        (ui::tiles(&[
            ("NAT", &nat, &"measured over IPv4"),
            ("UDP over IPv4", &udp(check.network.udp_v4), &seen(check.global_v4)),
            ("UDP over IPv6", &udp(check.network.udp_v6), &seen(check.global_v6)),
            (
                "Relays connected",
                &check.relays.iter().filter(|r| r.connected).count(),
                &format!("of {} configured", check.relays.len())
            ),
        ]))
        (card("What blocks a direct path", obstacles(visit, &relayed)))
        div.columns {
            (card("Paths", html! {
                (map::draw(visit, &agents))
                p.inline {
                    span.muted { "Idle agents have no path, and are not drawn." }
                    a href="/agents?sort=rtt" { "Show as a table" }
                }
            }))
            div.stack {
                (card("Relays", relays(&check.relays)))
                (card("Local addresses", html! {
                    p.inline { @for address in &check.direct { (ui::command(&address.to_string())) } }
                    p.muted {
                        @if visit.info.publishes_addresses { "These are in the public record." }
                        @else { "Only trusted peers learn these." }
                    }
                    p { a href="/audit?kind=record" { "History of this agent's endpoints" } }
                    p { a href="/dht" { "This agent's place in the DHT" } }
                }))
            }
        }
    };

    Ok(Screen::new("Network", summary, body)
        .source("homing netcheck", op::NETCHECK)
        .source("homing status", op::STATUS))
}

/// Returns whether something lasting keeps a trusted peer on the relay. Strangers belong there.
fn is_obstacle(peer: &PeerStatus) -> bool {
    let code = peer.why_code.as_deref().unwrap_or_default();
    peer.trust.state == TrustState::Mutual
        && peer.why.is_some()
        && !["punching", "connecting", "relay_forced"].contains(&code)
}

fn obstacles(visit: &Visit, relayed: &[PeerStatus]) -> Html {
    let rows = html! { @for peer in relayed.iter().skip(visit.offset("offset")).take(PAGE_ROWS) { tr { (cells(&[
        &peers::link(&peer.peer),
        &millis(peer.rtt_ms),
        &untrusted(peer.why.as_deref().unwrap_or(NONE)),
        &ui::hint(peer.hint.as_deref().unwrap_or(NONE)),
    ])) } } };
    html! {
        (ui::table(
            "Relayed peers",
            &["Agent", "Round trip", "Reason", "What to try"],
            rows,
            empty("Nothing keeps a trusted agent on a relay.", "")
        ))
        (ui::pager(visit, "offset", relayed.len()))
    }
}

fn relays(relays: &[RelayLink]) -> Html {
    let slowest = relays.iter().filter_map(|relay| relay.latency_ms).fold(100.0, f64::max);
    let rows = html! { @for relay in relays { tr {
        td { (ui::code(&relay.label)) @if relay.home { " " span.tag { "home" } } }
        td {
            @if relay.connected { (ui::badge(Tone::Good, "Connected")) } @else { (ui::badge(Tone::Bad, "Unreachable")) }
            @if let Some(error) = &relay.error { p.muted { (untrusted(&format::capitalize(error))) } }
        }
        td {
            span.gauge {
                (ui::bar(Tone::Info, relay.latency_ms.unwrap_or(0.0) / slowest)) (millis(relay.latency_ms))
            }
        }
    } } };
    let none = empty(
        "Without a relay, agents behind NATs cannot reach each other. Run one on a public host:",
        "homing relay serve",
    );
    ui::table("Relays", &["Relay", "State", "Round trip"], rows, none)
}
