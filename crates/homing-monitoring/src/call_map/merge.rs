//! Merges the two ends' views of each edge.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::call_map::{CallEdge, MapAgent};
use homing_api::calls::Direction;
use homing_base::{NodeId, Service};

use super::limits::EDGES_MAX;
use super::summary::{Counts, Row};

/// No reported number counts for more, so that sums stay exact in JSON.
const COUNT_MAX: u64 = 1 << 50;

/// The edges so far, by caller, host and service.
#[derive(Default)]
pub(super) struct Edges(BTreeMap<(NodeId, NodeId, Service), (Counts, Option<String>)>);

impl Edges {
    /// Adds a summary. A row names only its other end, so nobody can report on two others.
    pub(super) fn add(&mut self, reporter: NodeId, rows: &[Row]) {
        for row in rows.iter().filter(|row| row.peer != reporter) {
            let (from, to) = match row.direction {
                Direction::In => (row.peer, reporter),
                Direction::Out => (reporter, row.peer),
            };
            let (counts, rule) = self.0.entry((from, to, row.service.clone())).or_default();
            // Both ends count the same calls, and either may have missed some.
            *counts = counts.combine(row.counts, |a, b| a.max(b).min(COUNT_MAX));
            if row.rule.is_some() && (rule.is_none() || row.direction == Direction::In) {
                rule.clone_from(&row.rule);
            }
        }
    }

    /// Returns the edges, denied and busy ones first, and whether some were left out.
    pub(super) fn finish(self, describe: impl Fn(NodeId) -> MapAgent) -> (Vec<CallEdge>, bool) {
        let mut edges = Vec::new();
        for ((from, to, service), (Counts { streams, requests, withheld }, rule)) in self.0 {
            let has_requests = requests.served + requests.denied + requests.failed > 0;
            edges.push(CallEdge {
                from: describe(from),
                to: describe(to),
                service: service.to_string(),
                served: if has_requests { requests.served } else { streams.served },
                denied: withheld + streams.denied + requests.denied,
                failed: streams.failed.max(requests.failed),
                total_bytes: streams.bytes.max(requests.bytes),
                rule,
            });
        }
        edges.sort_by_key(|edge| (edge.denied == 0, Reverse(edge.served + edge.denied)));
        let is_cut = edges.len() > EDGES_MAX;
        edges.truncate(EDGES_MAX);
        (edges, is_cut)
    }
}

#[cfg(test)]
mod tests {
    use super::super::summary::Tally;
    use super::*;

    #[test]
    fn a_call_that_both_ends_saw_counts_once() {
        let (caller, host) = (NodeId([1; 32]), NodeId([2; 32]));
        let streams = Tally { served: 2, denied: 1, failed: 0, bytes: 900 };
        let requests = Tally { served: 5, denied: 1, failed: 0, bytes: 700 };
        let row = |peer, direction, counts, rule: &str| {
            let (service, rule) = ("web".parse().unwrap(), Some(rule.to_owned()));
            [Row { peer, direction, service, counts, rule }]
        };
        let mut edges = Edges::default();
        let served = Counts { streams, requests, withheld: 0 };
        edges.add(host, &row(caller, Direction::In, served, "the host's"));
        let made = Counts { streams, requests: Tally::default(), withheld: 3 };
        edges.add(caller, &row(host, Direction::Out, made, "the caller's"));
        let (edges, _) = edges.finish(|node_id| MapAgent { node_id, name: None, tags: Vec::new() });
        let [edge] = &edges[..] else { panic!("{edges:?}") };
        assert_eq!((edge.from.node_id, edge.to.node_id), (caller, host));
        assert_eq!((edge.served, edge.denied, edge.total_bytes), (5, 5, 900));
        assert_eq!(edge.rule.as_deref(), Some("the host's"));
    }
}
