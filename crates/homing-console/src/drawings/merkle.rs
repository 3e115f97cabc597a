//! The path from an audit entry to the root of its Merkle tree.

use std::ops::Range;

use maud::{Html, html};

use super::{Point, figure, line};
use crate::ui::Tone;

const LEVEL: i32 = 62;

/// Returns the entries under each hash of an inclusion proof, from the root down (RFC 9162 §2.1.3).
pub(crate) fn siblings(index: u64, size: u64) -> Vec<Range<u64>> {
    let (mut tree, mut siblings) = (0..size, Vec::new());
    while tree.end - tree.start > 1 {
        let split = tree.start + (1 << (tree.end - tree.start - 1).ilog2());
        let (left, right) = (tree.start..split, split..tree.end);
        let (ours, sibling) = if index < split { (left, right) } else { (right, left) };
        siblings.push(sibling);
        tree = ours;
    }
    siblings
}

pub(crate) fn describe(entries: &Range<u64>) -> String {
    match entries.end - entries.start {
        1 => format!("entry {}", entries.start),
        _ => format!("entries {}–{}", entries.start, entries.end - 1),
    }
}

pub(crate) fn draw(index: u64, siblings: &[Range<u64>]) -> Html {
    // The deeper the tree, the smaller the steps to the side, so that the path stays in view.
    let step = (110 / siblings.len().max(1) as i32).min(40);
    let (mut node, mut levels) = (Point(0, 0), Vec::new());
    for entries in siblings {
        let side = if entries.start > index { 1 } else { -1 };
        let sibling = Point(node.0 + side * 80, node.1 + LEVEL - 14);
        let child = Point(node.0 - side * step, node.1 + LEVEL);
        let anchor = if side > 0 { "note start" } else { "note end" };
        levels.push(html! {
            g.quiet { (line("link faint", &format!("M{node}L{sibling}l14 22h-28l14-22"))) (sibling.dot("hollow", 5)) }
            (Point(sibling.0 + side * 18, sibling.1).text(anchor, &describe(entries)))
            (line("link thick", &format!("M{node}L{child}")))
            (node.dot("dot", 7))
        });
        node = child;
    }

    let shapes = html! { g.info.proven {
        @for level in &levels { (level) }
        (Point(0, 0).node(9)) (Point(0, -32).text("label strong", "signed root"))
        (node.node(9)) (Point(node.0, node.1 + 32).text("label strong", &format!("entry {index}")))
    } };

    let view = format!("-300 -50 600 {}", node.1 + 100);
    figure(
        "The path from the entry to the root",
        &view,
        shapes,
        &[(Tone::Quiet, "Hash supplied by the proof")],
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn siblings_match_the_example_in_rfc_9162() {
        assert_eq!(super::siblings(3, 7), [4..7, 0..2, 2..3]);
        assert_eq!(super::siblings(6, 7), [0..4, 4..6]);
        assert!(super::siblings(0, 1).is_empty());
    }
}
