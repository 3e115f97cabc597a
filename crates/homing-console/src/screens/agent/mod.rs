//! One agent: its state, membership, services, access, path, identity and history.

mod access;

use homing_api::documents::{AgentDetails, FleetMember, PeerStatus};
use homing_api::events::Event;
use homing_api::fleets::FleetList;
use homing_api::peers::{PathKind, Presence};
use homing_api::{ApiError, Stamp, operations as op, words};
use maud::{Html, html};
use serde_json::{Value, json};

use super::{attestation, fleets, rosters};
use crate::drawings::timeline::Mark;
use crate::drawings::{path, timeline};
use crate::limits::PAGE_ROWS;
use crate::ui::format::{self, NONE, untrusted};
use crate::ui::state::{State, failed_attestation};
use crate::ui::{self, Tone, card, cells, empty, peers, proofs};
use crate::visit::{Screen, Visit};

pub(super) async fn render(visit: &Visit, peer: &str) -> Result<Screen, ApiError> {
    let source = op::AGENT.replace("{peer}", peer);
    let agent: AgentDetails = visit.fetch(&source).await?;
    let peer = &agent.status.peer;
    let id = peer.node_id;

    let rosters = if agent.fleets.is_empty() { Vec::new() } else { rosters::load(visit).await? };
    let all = || rosters.iter().flat_map(|roster| &roster.members);
    let memberships: Vec<_> = all().filter(|member| member.node_id == id).collect();
    let member = memberships.first().copied();

    // It counts as expired only if it has dropped out of all its fleets. A more urgent state still
    // comes first.
    let mut state = State::of_peer(visit, &agent.status, member);
    if member.is_some() && memberships.iter().all(|member| member.has_dropped_out()) {
        state = state.min(State::Expired);
    }
    let presence = agent.status.presence.unwrap_or_else(|| {
        let online = member.is_some_and(|member| member.online);
        Presence::of(Some(&agent.status.path), online, agent.status.trust.state)
    });

    let members = all().count();
    let fleets = visit.fetch::<FleetList>(op::FLEETS).await?.fleets;
    let verdicts = access::Verdicts::load(visit, &agent, members).await;
    let trust_list = visit.fetch(op::TRUST).await?;
    let name = access::name(&trust_list, &agent, member);

    let body = html! {
        p.inline {
            (state)
            a href={ "/calls?peer=" (id) } { "Calls" }
            a href={ "/explain?from=" (visit.node_id()) "&to=" (name) } { "Explain a call" }
            a href={ "/audit?subject=" (id) } { "Audit history" }
        }
        @if let Some(reason) = failed_attestation(visit, id) {
            (ui::callout(Tone::Bad, "It cannot use anything that requires evidence", html! {
                p { (untrusted(&format::capitalize(reason))) }
            }))
        }
        div.columns {
            div.stack {
                @for member in &memberships { (membership(member)) }
                (card("Services", access::services(visit, &agent, &name, &verdicts)))
                (card("Access", access::grants(visit, &trust_list, &agent, &name, &verdicts, &fleets)))
                (attestation::of_peer(visit, id))
                @if let Some(document) = &agent.card { (card("Agent card", agent_card(document))) }
            }
            div.stack {
                (card("Path", both_ends(visit, &agent, presence)))
                (card("Identity", identity(&agent, member)))
                (card("Paths and moves", html! {
                    (timeline::draw(
                        "Paths and moves over time", &marks(&agent.history, agent.status.path.kind), Stamp::now().0
                    ))
                    (peers::events(&agent.history, PAGE_ROWS))
                }))
            }
        }
    };

    Ok(Screen::new(&peer.label(), &summary(&agent.status, state, presence), body)
        .source(&format!("homing netcheck {}", peer.address), &source)
        .source(&format!("homing resolve {}", peer.address), ""))
}

fn summary(status: &PeerStatus, state: State, presence: Presence) -> String {
    let path = match presence {
        Presence::Direct => " The path is direct",
        Presence::Relayed => " The path is relayed",
        Presence::Connecting => " A link is being set up",
        Presence::Idle => return format!("{}. It is idle, and connects on demand.", state.word()),
        _ => " There is no link",
    };
    let rtt = status.rtt_ms.map(|ms| format!(", with a round trip of {}", words::millis(ms)));
    // An agent that is only known by its record has never been dialled, so nothing has failed.
    let is_tried = presence != Presence::Unlinked || status.last_seen.is_some();
    let why = status.why.as_ref().filter(|_| is_tried).map(|why| format!(": {why}"));
    format!("{}.{path}{}{}.", state.word(), rtt.unwrap_or_default(), why.unwrap_or_default())
}

fn membership(member: &FleetMember) -> Html {
    let terms = &member.membership;
    let facts = ui::facts(&[
        ("Name", &ui::code(terms.full_name().as_deref().unwrap_or(NONE))),
        ("Tags", &html! { (ui::tags(&terms.tags)) @if terms.tags.is_empty() { (NONE) } }),
        ("Joined", &format::time(terms.since)),
        (
            "Invitation",
            &terms.invitation.as_deref().map_or_else(|| html! { (NONE) }, ui::identifier),
        ),
        (
            "Ends",
            &html! {
                (format::time_or(fleets::expiry(member), "when it is removed"))
                @if member.confirmed == Some(false) && !member.has_dropped_out() { ", unless it is confirmed" }
                @if terms.ephemeral { "; it is ephemeral" }
            },
        ),
    ]);

    card(
        &format!("Member of {}", terms.fleet),
        html! {
            (facts)
            @if let Some(limit) = &terms.may_use { p { "It may use only " (peers::scope(Some(limit.as_slice()))) } }
            @if let Some(limit) = &terms.may_offer { p { "It may offer only " (peers::scope(Some(limit.as_slice()))) } }
            @if member.has_dropped_out() { p { (State::Expired) " Extend its invitation to bring it back." } }
            @if member.draining { p { (State::Draining) " It takes no new calls." } }
        },
    )
}

fn both_ends(visit: &Visit, agent: &AgentDetails, presence: Presence) -> Html {
    let status = &agent.status;
    let ours = if status.last_seen.is_some() { status.path.reason_text.as_deref() } else { None };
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

fn identity(agent: &AgentDetails, member: Option<&FleetMember>) -> Html {
    let status = &agent.status;
    let software = status.software.as_deref().or_else(|| member?.software.as_deref());
    let (address, node_id) = (status.peer.address.to_string(), status.peer.node_id.to_string());
    html! { div.stack data-claims {
        (ui::facts(&[
            ("Address", &proofs::signed_as("address", &address, ui::command(&address))),
            ("Node ID", &proofs::signed_as("node_id", &node_id, ui::identifier(&node_id))),
            ("Version", &untrusted(software.unwrap_or(NONE))),
            ("Record expires", &format::time_or(status.record_expires, NONE)),
        ]))
        @match &agent.record {
            Some(record) => (proofs::checks("record", &json!({"record": record}).to_string())),
            None => (empty("Its record is not known here.", &format!("homing resolve {address}"))),
        }
        p.muted { "Anyone can claim a name. Only the address identifies an agent." }
    } }
}

fn agent_card(document: &Value) -> Html {
    let text = |value: &Value| untrusted(value.as_str().unwrap_or(NONE));
    let skills = html! { @for skill in document["skills"].as_array().into_iter().flatten().take(PAGE_ROWS) {
        tr { (cells(&[&text(&skill["name"]), &text(&skill["description"])])) }
    } };
    html! {
        (ui::facts(&[("Name", &text(&document["name"])), ("Description", &text(&document["description"]))]))
        (ui::table("Skills", &["Skill", "Description"], skills, html! {}))
    }
}
