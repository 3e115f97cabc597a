//! Topologies for gossip simulations.

use serde::{Deserialize, Serialize};

use crate::world::Random;

/// The network topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Graph {
    /// Each node is linked to the next.
    Line,
    /// A binary tree.
    Tree,
    /// A line whose ends are linked.
    Ring,
    /// Each node is linked to random earlier nodes.
    Random,
}

impl Graph {
    /// Returns the graph's edges. In a random graph, each node opens `links` of them.
    pub(super) fn edges(self, nodes: usize, links: usize, rng: &mut Random) -> Vec<(usize, usize)> {
        match self {
            Graph::Line => (1..nodes).map(|n| (n - 1, n)).collect(),
            Graph::Tree => (1..nodes).map(|n| ((n - 1) / 2, n)).collect(),
            Graph::Ring => (0..nodes).map(|n| (n, (n + 1) % nodes)).collect(),
            Graph::Random => {
                let mut edges = Vec::new();
                for n in 1..nodes {
                    edges.extend(some_below(n, links, rng).into_iter().map(|other| (other, n)));
                }
                edges
            }
        }
    }
}

/// Picks up to `count` distinct numbers below `n`.
pub(super) fn some_below(n: usize, count: usize, rng: &mut Random) -> Vec<usize> {
    let mut chosen: Vec<usize> = Vec::new();
    while chosen.len() < count.min(n) {
        let other = rng.index(n);
        if !chosen.contains(&other) {
            chosen.push(other);
        }
    }
    chosen
}
