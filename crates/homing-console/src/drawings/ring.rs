//! The 256-bit keyspace as a ring, with this node, its contacts and a traced lookup.

use homing_api::dht::{DhtLookup, DhtPeer, DhtPeerState};
use homing_types::NodeId;
use maud::{Html, html};

use super::{Point, figure, line};
use crate::ui::Tone;
use crate::ui::format::truncate;

const RADIUS: f64 = 170.0;
/// The smallest horizontal or vertical distance between two labelled nodes.
const LABEL_GAP: Point = Point(110, 24);

pub(crate) fn draw(me: NodeId, contacts: &[DhtPeer], lookup: Option<&DhtLookup>) -> Html {
    let shapes = html! {
        (Point(0, 0).dot("track", RADIUS as i32))
        (scale())
        @for contact in contacts { g.(status(contact).0) {
            title { (contact.peer.label()) }
            @if lookup.is_none() { (chord("link faint", me, contact.peer.node_id)) }
            (at(contact.peer.node_id, RADIUS).dot(if contact.leafset { "dot" } else { "hollow" }, 6))
        } }
        @if let Some(lookup) = lookup { (trace(me, lookup)) }
        g.info { (at(me, RADIUS).node(8)) }
        (labels(me, contacts, lookup))
    };
    let key = [
        (Tone::Info, "This node"),
        (Tone::Good, "Neighbour (replica set)"),
        (Tone::Quiet, "Contact"),
        (Tone::Bad, "Suspect"),
        (Tone::Warn, "Lookup step"),
    ];
    let key = &key[..4 + usize::from(lookup.is_some())];
    figure("Positions of nodes in the keyspace", "-300 -215 600 430", shapes, key)
}

pub(crate) fn status(contact: &DhtPeer) -> (Tone, &'static str) {
    match contact.state {
        DhtPeerState::Suspect => (Tone::Bad, "Suspect"),
        DhtPeerState::Good if contact.leafset => (Tone::Good, "Neighbour"),
        DhtPeerState::Good => (Tone::Quiet, "Contact"),
    }
}

fn turn(id: NodeId) -> f64 {
    f64::from(u16::from_be_bytes([id.0[0], id.0[1]])) / 65_536.0
}

fn at(id: NodeId, radius: f64) -> Point {
    Point::polar(turn(id), radius)
}

/// Marks the first byte of the key around the ring.
fn scale() -> Html {
    html! { @for byte in (0..256).step_by(4) {
        @let point = |inset: f64| Point::polar(f64::from(byte) / 256.0, RADIUS - inset);
        (line("guide", &format!("M{}L{}", point(10.0), point(if byte % 32 == 0 { 20.0 } else { 14.0 }))))
        @if byte % 32 == 0 { (point(32.0).text("note", &format!("{byte:02x}"))) }
    } }
}

fn chord(class: &str, from: NodeId, to: NodeId) -> Html {
    let (from, to) = (at(from, RADIUS), at(to, RADIUS));
    line(class, &format!("M{from}Q{} {to}", Point((from.0 + to.0) / 3, (from.1 + to.1) / 3)))
}

fn trace(me: NodeId, lookup: &DhtLookup) -> Html {
    html! {
        g.info { (line("link dashed", &format!("M0 0L{}", at(lookup.target, RADIUS + 14.0)))) }
        (Point(0, 0).text("label strong", &format!("key {}", lookup.target.fmt_short())))
        @for (index, step) in lookup.steps.iter().enumerate() {
            @let point = at(step.peer.node_id, RADIUS);
            g.(if step.answered { Tone::Warn } else { Tone::Bad }) {
                (chord("link", me, step.peer.node_id))
                (point.dot("hollow", 10))
                (point.text("toned", &(index + 1).to_string()))
            }
        }
    }
}

/// Names as many nodes as fit, starting with the most relevant.
fn labels(me: NodeId, contacts: &[DhtPeer], lookup: Option<&DhtLookup>) -> Html {
    let asked = lookup.iter().flat_map(|lookup| &lookup.steps).map(|step| &step.peer);
    let mut shown = vec![(me, "this node".to_owned())];
    for peer in asked.chain(contacts.iter().map(|contact| &contact.peer)) {
        let Point(x, y) = at(peer.node_id, RADIUS);
        let is_clear = |p: Point| (p.0 - x).abs() > LABEL_GAP.0 || (p.1 - y).abs() > LABEL_GAP.1;
        if shown.iter().all(|(other, _)| is_clear(at(*other, RADIUS))) {
            shown.push((peer.node_id, truncate(&peer.label(), 11)));
        }
    }
    html! { @for (id, label) in &shown { (at(*id, RADIUS + 8.0).outer_label(label)) } }
}
