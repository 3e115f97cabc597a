//! A map of the peers around this agent, at distances that show their round-trip times.

use homing_api::directory::{KnownAgent, is_trusted};
use homing_api::peers::PathKind;
use maud::{Html, html};

use super::{Point, figure, line};
use crate::ui::format::truncate;
use crate::ui::state::State;
use crate::ui::{Tone, peers};
use crate::visit::Visit;

/// Beyond this number of peers, labels would overlap.
const LABELS_MAX: usize = 24;
/// The radius at which labels are drawn.
const RIM: f64 = 165.0;

/// Draws the trusted agents that have a link.
pub(crate) fn draw(visit: &Visit, agents: &[KnownAgent]) -> Html {
    let me = visit.label();
    let trusted = agents.iter().filter(|agent| is_trusted(agent.trust, !agent.fleets.is_empty()));
    let mut linked: Vec<_> = trusted.filter_map(|a| Some((a, a.path.as_ref()?.kind))).collect();
    linked.retain(|(_, kind)| matches!(kind, PathKind::Direct | PathKind::Relay));
    // The order of IDs keeps the peers from changing places when the page is refreshed.
    linked.sort_by_key(|(agent, _)| agent.peer.node_id);

    let centre = Point(0, 0);
    let shapes = html! {
        @for ms in [1_000, 100, 10, 1] { (centre.dot("zone", radius(f64::from(ms)) as i32)) }
        @for (index, (agent, kind)) in linked.iter().enumerate() {
            @let turn = (index as f64 + 0.5) / linked.len() as f64;
            g.(tone(visit, agent, *kind)) {
                title { (agent.peer.label()) }
                (spoke(turn, agent.rtt_ms.map_or(RIM, radius), *kind))
                @if linked.len() <= LABELS_MAX {
                    (Point::polar(turn, RIM).outer_label(&truncate(&agent.peer.label(), 12)))
                }
            }
        }
        @for ms in [100, 10, 1] { (Point::polar(0.0, radius(f64::from(ms))).text("note", &format!("{ms} ms"))) }
        g.quiet { title { (me) } (centre.node(10)) }
    };

    // The key mentions failed attestation only if a peer has failed it.
    let key = [
        (Tone::Info, "Direct"),
        (Tone::Warn, "Relayed (dashed)"),
        (Tone::Bad, State::FailedAttestation.word()),
    ];
    let has_failed = linked.iter().any(|(agent, kind)| tone(visit, agent, *kind) == Tone::Bad);
    let key = &key[..2 + usize::from(has_failed)];

    figure("Peers by path and round-trip time", "-300 -200 600 400", shapes, key)
}

fn tone(visit: &Visit, agent: &KnownAgent, kind: PathKind) -> Tone {
    match State::of_agent(visit, agent) {
        State::FailedAttestation => Tone::Bad,
        _ => peers::tone(kind.into()),
    }
}

/// Maps a round-trip time to a radius on a logarithmic scale.
fn radius(ms: f64) -> f64 {
    RIM - 32.0 * (3.0 - ms.clamp(0.3, 1_000.0).log10())
}

fn spoke(turn: f64, radius: f64, kind: PathKind) -> Html {
    let (peer, relay) = (Point::polar(turn, radius), Point::polar(turn + 0.05, radius * 0.6));
    html! {
        (line("guide", &format!("M{peer}L{}", Point::polar(turn, RIM + 8.0))))
        @if kind == PathKind::Direct { (line("link", &format!("M0 0L{peer}"))) }
        @else { (line("link dashed", &format!("M0 0Q{relay} {peer}"))) }
        (peer.node(5))
    }
}
