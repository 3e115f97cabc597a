//! The direct and relayed paths between two agents, with each side's network in between.

use homing_api::documents::AgentDetails;
use homing_api::network::NetworkFacts;
use homing_api::peers::Presence;
use homing_api::words;
use maud::{Html, html};

use super::{Point, figure, line};
use crate::ui::format::{capitalize, truncate};
use crate::ui::peers;

const DIRECT: &str = "M-220 0H220";
const RELAYED: &str = "M-220 0H-140C-70 0-80-80 0-80S70 0 140 0H220";

pub(crate) fn draw(
    me: &str,
    ours: &NetworkFacts,
    agent: &AgentDetails,
    presence: Presence,
) -> Html {
    let status = &agent.status;
    let (tone, word) = (peers::tone(presence), capitalize(words::presence(presence)));
    let caption =
        status.rtt_ms.map_or(word.clone(), |ms| format!("{word} · {}", words::millis(ms)));
    let is_blocked = !matches!(presence, Presence::Direct | Presence::Idle | Presence::Unlinked);
    let relay = Point(0, -80);
    let shapes = html! {
        @for x in [-295, 140] { rect.zone x=(x) y="-70" width="155" height="135" rx="14" {} }
        (line("guide dashed", DIRECT)) (line("guide dashed", RELAYED))
        g.quiet { (relay.dot("hollow", 8)) }
        g.(tone) { @match presence {
            Presence::Direct => (line("link thick", DIRECT)),
            Presence::Relayed => { (line("link thick", RELAYED)) (relay.node(9)) }
            _ => {}
        } }
        @if is_blocked { g.bad { (line("link thick", "M-6-6L6 6M6-6L-6 6")) } }
        (Point(0, -112).text("note", "relay"))
        (Point(0, 42).text("label strong", &caption))
        g.info { (end(-1, me, Some(ours))) }
        g.(tone) { (end(1, &status.peer.label(), agent.their_network.as_ref())) }
    };
    figure(&format!("The path to this agent: {caption}"), "-300 -128 600 200", shapes, &[])
}

/// Draws an agent and the edge of its network, on the left (-1) or right (1).
fn end(side: i32, name: &str, network: Option<&NetworkFacts>) -> Html {
    let (tone, text) = peers::network(network);
    html! {
        (Point(220 * side, 0).node(11))
        (Point(218 * side, 42).text("label strong", &truncate(name, 14)))
        g.(tone) {
            rect.hollow x=(140 * side - 5) y="-16" width="10" height="32" rx="4" {}
            (Point(218 * side, -48).text("toned", text))
        }
    }
}
