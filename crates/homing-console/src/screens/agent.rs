//! One agent: its path from both ends, identity, services, access and history.

use homing_api::directory::FullAgentDetails;
use homing_api::events::Event;
use homing_api::peers::{PathKind, PeerStatus, Presence};
use homing_api::trust::TrustState;
use homing_api::{ApiError, Stamp, operations as op, words};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::attestation;
use crate::drawings::timeline::Mark;
use crate::drawings::{path, timeline};
use crate::limits::PAGE_ROWS;
use crate::ui::format::{self, NONE, untrusted};
use crate::ui::{self, Tone, card, cells, empty, forms, peers, proofs};
use crate::visit::{Screen, Visit};

pub(super) async fn render(visit: &Visit, peer: &str) -> Result<Screen, ApiError> {
    let source = op::AGENT.replace("{peer}", peer);
    let agent: FullAgentDetails = visit.fetch(&source).await?;
    let peer = &agent.status.peer;
    let presence = agent.status.presence.unwrap_or(agent.status.path.kind.into());
    let evidence = attestation::of_peer(visit, peer.node_id).await?;
    let body = html! { div.columns {
        div.stack {
            (card("Path", both_ends(visit, &agent, presence)))
            (card("Paths and moves", html! {
                (timeline::draw(
                    "Paths and moves over time", &marks(&agent.history, agent.status.path.kind), Stamp::now().0
                ))
                (peers::events(&agent.history, PAGE_ROWS))
            }))
            @if let Some(document) = &agent.card { (card("Agent card", agent_card(document))) }
        }
        div.stack {
            (card("Identity", identity(&agent)))
            (evidence)
            (card("Services", services(visit, &agent)))
            (card("Access", access(visit, &agent)))
        }
    } };
    Ok(Screen::new(&peer.label(), &summary(&agent.status, presence), body)
        .source(&format!("homing netcheck {}", peer.address), &source)
        .source(&format!("homing resolve {}", peer.address), ""))
}

fn summary(status: &PeerStatus, presence: Presence) -> String {
    let state = format::capitalize(words::presence(presence));
    let rtt = status.rtt_ms.map(|ms| format!(", with a round trip of {}", words::millis(ms)));
    // An agent that is only known by its record has never been dialled, so nothing has failed.
    let is_tried = presence != Presence::Unlinked || status.last_seen.is_some();
    let why = status.why.as_ref().filter(|_| is_tried).map(|why| format!(": {why}"));
    format!("{state}{}{}.", rtt.unwrap_or_default(), why.unwrap_or_default())
}

fn both_ends(visit: &Visit, agent: &FullAgentDetails, presence: Presence) -> Markup {
    let status = &agent.status;
    let ours = status.path.reason_text.as_deref().filter(|_| status.last_seen.is_some());
    let theirs =
        agent.their_why.as_deref().or(ours.filter(|_| status.path.kind == PathKind::Direct));
    let ends = [
        (visit.label(), Some(&visit.info.network), ours),
        (status.peer.label(), agent.their_network.as_ref(), theirs),
    ];
    let rows = html! { @for (name, network, reason) in ends {
        @let (tone, text) = peers::network(network);
        tr {
            (cells(&[
                &html! { p.name { (name) } (ui::badge(tone, text)) },
                &untrusted(reason.unwrap_or("not reported"))
            ]))
        }
    } };
    let (received, sent) = (words::bytes(status.received_bytes), words::bytes(status.sent_bytes));
    html! {
        (path::draw(&visit.label(), &visit.info.network, agent, presence))
        (ui::table("Both ends", &["Seen from", "Reason"], rows, html! {}))
        @if let Some(hint) = &status.hint { (ui::callout(Tone::Info, "What to try", html! { p { (ui::hint(hint)) } })) }
        (ui::facts(&[
            ("Reached at", &ui::code(status.path.remote.as_deref().unwrap_or(NONE))),
            ("Traffic", &format!("{received} received, {sent} sent")),
            ("Last seen", &format::time_or(status.last_seen, NONE)),
        ]))
    }
}

/// Converts events to the periods spent on each kind of path and the times of moves.
fn marks(history: &[Event], current: PathKind) -> Vec<Mark<'static>> {
    let (mut marks, mut end) = (Vec::new(), None);
    let lane = |presence| (peers::tone(presence), words::presence(presence));
    for event in history.iter().rev() {
        let start = event.at.0;
        let is_direct = event.detail.get("path").is_some_and(|path| path["kind"] == "direct");
        let (tone, lane) = match event.kind.as_str() {
            "path_changed" if is_direct => lane(Presence::Direct),
            "path_changed" => lane(Presence::Relayed),
            "peer_disconnected" => lane(Presence::Unlinked),
            // This event omits the path, so the path is known only if it has not changed since.
            "peer_connected" if end.is_none() => lane(current.into()),
            "peer_connected" => (Tone::Info, "linked"),
            "peer_moved" => {
                marks.push(Mark { lane: "moved", tone: Tone::Info, start, end: None });
                continue;
            }
            _ => continue,
        };
        let until = end.replace(start).unwrap_or(Stamp::now().0);
        marks.push(Mark { lane, tone, start, end: Some(until) });
    }
    marks
}

fn identity(agent: &FullAgentDetails) -> Markup {
    let status = &agent.status;
    let (address, node_id) = (status.peer.address.to_string(), status.peer.node_id.to_string());
    html! { div.stack data-claims {
        (ui::facts(&[
            ("Address", &proofs::signed_as("address", &address, ui::command(&address))),
            ("Node ID", &proofs::signed_as("node_id", &node_id, ui::identifier(&node_id))),
            ("Version", &untrusted(status.software.as_deref().unwrap_or(NONE))),
            ("Record expires", &format::time_or(status.record_expires, NONE)),
        ]))
        @match &agent.record {
            Some(record) => (proofs::checks("record", &json!({"record": record}).to_string())),
            None => (empty("Its record is not known here.", &format!("homing resolve {address}"))),
        }
        p.muted { "Anyone can claim a name. Only the address identifies an agent." }
    } }
}

fn services(visit: &Visit, agent: &FullAgentDetails) -> Markup {
    let address = agent.status.peer.address;
    let rows = html! { @for service in &agent.services {
        @let target = match &visit.info.gateway {
            Some(gateway) => format!("{}/@{address}/{service}/", gateway.url),
            None => format!("homing connect {address} {service}"),
        };
        tr { td { span.tag { (service) } } td { (ui::command(&target)) } }
    } };
    let from = format!("How to reach it from {}, if allowed", visit.label());
    ui::table("Services", &["Service", &from], rows, empty("Its record lists no services.", ""))
}

fn agent_card(document: &Value) -> Markup {
    let text = |value: &Value| untrusted(value.as_str().unwrap_or(NONE));
    let skills = html! { @for skill in document["skills"].as_array().into_iter().flatten().take(PAGE_ROWS) {
        tr { (cells(&[&text(&skill["name"]), &text(&skill["description"])])) }
    } };
    html! {
        (ui::facts(&[("Name", &text(&document["name"])), ("Description", &text(&document["description"]))]))
        (ui::table("Skills", &["Skill", "Description"], skills, html! {}))
    }
}

fn access(visit: &Visit, agent: &FullAgentDetails) -> Markup {
    let PeerStatus { peer, trust, .. } = &agent.status.rest;
    let (id, name) = (peer.node_id.to_string(), peer.label());
    let values = [("peer", id.as_str()), ("name", name.as_str())];
    html! {
        p.inline {
            @if agent.fleets.is_empty() || trust.state != TrustState::None { (peers::trust(trust.state)) }
            @for fleet in &agent.fleets { (ui::badge(Tone::Info, &format!("Member of {fleet}"))) }
            a href={ "/audit?subject=" (id) } { "Audit history" }
            @if trust.state == TrustState::Pending { a href="/trust" { "Review its request" } }
        }
        @if !agent.fleets.is_empty() && trust.state != TrustState::None && !trust.is_by_fleet() {
            (forms::action(visit, "/reset", &values, html! { button { "Return to the fleet's policy" } }))
        }
        @let is_open = matches!(trust.state, TrustState::None | TrustState::Requested | TrustState::Pending);
        @if trust.is_by_fleet() || (is_open && !agent.fleets.is_empty()) {
            p { "The " a href="/trust" { "fleet's policy" } " decides what it may use." }
        } @else if trust.state == TrustState::Mutual {
            (ui::facts(&[
                ("It may use", &peers::scope(trust.allowed.as_deref())),
                ("We may use", &peers::scope(trust.allowed_by_peer.as_deref())),
                ("Expires", &format::time_or(trust.expires, "never")),
            ]))
            (forms::action(visit, "/grant", &values, html! { div.toolbar {
                (forms::field("Allowed services", "services", "", "unchanged"))
                (forms::field("Expires after", "expiry", "", "unchanged"))
                @if !agent.fleets.is_empty() { (super::requests::beyond_policy()) }
                button { "Update access" }
            } }))
            (forms::action(
                visit,
                "/revoke",
                &values,
                forms::confirm("Revoke", &name, "Its open streams close immediately.")
            ))
        }
        @for fleet in &agent.fleets {
            @let confirm = forms::confirm("Remove", &format!("from {fleet}"), "This requires the fleet's key.");
            (forms::action(visit, "/remove", &[values[0], values[1], ("fleet", fleet.as_str())], confirm))
        }
    }
}
