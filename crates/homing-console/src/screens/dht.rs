//! The DHT's health, its keyspace and traced lookups.

use homing_api::dht::{DhtLookup, DhtPeer, DhtPeers, DhtStats};
use homing_api::words::{count, number};
use homing_api::{ApiError, operations as op};
use homing_types::NodeId;
use maud::{Html, html};
use serde_json::json;

use crate::backend::parse;
use crate::drawings::ring;
use crate::ui::format::{self, NONE, millis};
use crate::ui::{self, Tone, card, cells, empty, forms};
use crate::visit::{Screen, Visit};

const LOOKUP_TIMEOUT_MS: u64 = 10_000;

pub(super) async fn render(visit: &Visit) -> Result<Screen, ApiError> {
    if visit.info.dht.is_none() {
        let advice =
            empty("Enable the DHT, then restart the daemon.", "homing config set dht.enabled true");
        let summary = "The DHT is off. Agents are found through neighbours and gossip only.";
        return Ok(Screen::new("DHT", summary, advice).source("homing info", op::INFO));
    }

    let stats: DhtStats = visit.fetch(op::DHT_STATS).await?;
    let contacts = visit.fetch::<DhtPeers>(op::DHT_PEERS).await?.peers;

    // A failed lookup is shown below its form, and leaves the rest of the page in place.
    let key = visit.query.optional("key");
    let lookup = match key {
        Some(key) => Some(look_up(visit, key).await),
        None => None,
    };

    let body = html! {
        (figures(&stats))
        div.columns {
            (card("Keyspace", ring::draw(visit.node_id(), &contacts, lookup.iter().flatten().next())))
            div.stack {
                (card("Trace a lookup", html! {
                    form.toolbar {
                        (forms::field("Key", "key", key.unwrap_or_default(), "name, address or node ID"))
                        button.primary { "Look up" }
                    }
                    @for result in lookup.iter() {
                        @match result { Ok(lookup) => (steps(lookup)), Err(error) => (ui::problem(error)), }
                    }
                }))
                (card("Routing table", routing_table(&contacts)))
            }
        }
    };

    let screen = Screen::new("DHT", summary(&stats), body)
        .source("homing dht stats", op::DHT_STATS)
        .source("homing dht peers", op::DHT_PEERS)
        .source(&format!("homing dht lookup {}", format::argument(key.unwrap_or("KEY"))), "");
    // Refreshing would repeat the lookup.
    Ok(Screen { live: key.is_none(), ..screen })
}

async fn look_up(visit: &Visit, key: &str) -> Result<DhtLookup, ApiError> {
    let request = json!({"key": key, "timeout_ms": LOOKUP_TIMEOUT_MS});
    parse(&visit.session.backend.post(op::DHT_LOOKUP, request).await?)
}

fn summary(stats: &DhtStats) -> &'static str {
    if !stats.brief.joined || stats.brief.contacts == 0 {
        "This node has not reached any other DHT node."
    } else if stats.suspects > stats.brief.contacts / 2 {
        "Discovery is degraded: most contacts missed their last request."
    } else if stats.convergence.slow {
        "Discovery works, but the neighbours are slow to settle after changes."
    } else {
        "Discovery is healthy."
    }
}

fn figures(stats: &DhtStats) -> Html {
    let size = stats.size_estimate.map_or(NONE.to_owned(), |size| format!("≈ {}", number(size)));
    ui::tiles(&[
        ("Contacts", &stats.brief.contacts, &format!("{} suspect", stats.suspects)),
        ("Network size", &size, &format!("{} mode, k = {}", stats.mode, stats.k)),
        ("Records held", &number(stats.values), &format!("as a {}", stats.brief.role.as_str())),
        (
            "Timeouts",
            &stats.traffic.timeouts,
            &format!("in {}", count(stats.traffic.requests, "request")),
        ),
    ])
}

fn routing_table(contacts: &[DhtPeer]) -> Html {
    let rows = html! { @for contact in contacts {
        @let (tone, state) = ring::status(contact);
        tr { (cells(&[
            &html! { a.name href={ "/dht?key=" (contact.peer.node_id) } { (contact.peer.label()) } },
            &ui::badge(tone, state),
            &ui::code(&contact.peer.node_id.fmt_short()),
            &contact.bucket,
            &millis(contact.rtt_ms),
        ])) }
    } };
    let none = empty(
        "No contacts yet. Join a network through a relay or a peer.",
        "homing up --peer TICKET",
    );
    ui::table("Contacts", &["Node", "State", "Position", "Bucket", "Round trip"], rows, none)
}

fn steps(lookup: &DhtLookup) -> Html {
    let rows = html! { @for (index, step) in lookup.steps.iter().enumerate() {
        @let tone = if step.answered { Tone::Warn } else { Tone::Bad };
        tr {
            (cells(&[&(index + 1), &step.peer.label(), &step.hop, &shared_bits(step.peer.node_id, lookup.target)]))
            td { span.gauge {
                (ui::bar(tone, step.at_ms / lookup.elapsed_ms))
                @if step.answered { (millis(Some(step.at_ms))) } @else { "timed out" }
            } }
        }
    } };

    let (tone, title) = match lookup.values.len() {
        0 => (Tone::Warn, "No record found".to_owned()),
        found => (Tone::Good, format!("Found {}", count(found, "record"))),
    };

    html! {
        (ui::callout(tone, &title, html! {
            @for value in &lookup.values {
                p { (value.peer.label()) " " (ui::identifier(&value.peer.address.to_string())) }
            }
            p {
                (count(lookup.requests, "request")) " in " (millis(Some(lookup.elapsed_ms))) "; "
                (count(lookup.replicas, "replica")) " answered."
            }
        }))
        (ui::table("Lookup steps", &["Step", "Asked", "Hop", "Shared bits", "Answered after"], rows, html! {}))
    }
}

fn shared_bits(a: NodeId, b: NodeId) -> u32 {
    let differences = (0..).zip(a.0.iter().zip(b.0).map(|(a, b)| a ^ b));
    let first = differences.into_iter().find(|(_, bits)| *bits != 0);
    first.map_or(256, |(byte, bits): (u32, u8)| byte * 8 + bits.leading_zeros())
}
