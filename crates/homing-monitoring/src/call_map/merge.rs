//! Merges the two ends' views of each edge.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::call_map::{CallEdge, CallMap, MapAgent, ToolEdge};
use homing_api::calls::Direction;
use homing_types::{NodeId, Service};

use super::limits::EDGES_MAX;
use super::summary::{Counts, Row};

/// No reported number counts for more, so that sums stay exact in JSON.
const COUNT_MAX: u64 = 1 << 50;

/// The caller, the host, the service and perhaps one of its tools.
type Key = (NodeId, NodeId, Service, Option<String>);

/// The edges so far, each with the rule behind its latest denial.
#[derive(Default)]
pub(super) struct Edges(BTreeMap<Key, (Counts, Option<String>)>);

impl Edges {
    /// Adds a summary. A row names only its other end, so nobody can report on two others.
    pub(super) fn add(&mut self, reporter: NodeId, rows: &[Row]) {
        for row in rows.iter().filter(|row| row.peer != reporter && row.share.is_none()) {
            let (from, to) = match row.direction {
                Direction::In => (row.peer, reporter),
                Direction::Out => (reporter, row.peer),
            };
            let tools = row.tools.iter().map(|tool| {
                let counts = Counts { requests: tool.requests, ..Counts::default() };
                (Some(tool.name.clone()), counts, &tool.rule)
            });
            for (tool, reported, denial) in tools.chain([(None, row.counts, &row.rule)]) {
                let (counts, rule) =
                    self.0.entry((from, to, row.service.clone(), tool)).or_default();
                // Both ends count the same calls, and either may have missed some.
                *counts = counts.combine(reported, |a, b| a.max(b).min(COUNT_MAX));
                if denial.is_some() && (rule.is_none() || row.direction == Direction::In) {
                    rule.clone_from(denial);
                }
            }
        }
    }

    /// Puts the edges and tools on the map: denied ones first, then failed and busy ones.
    pub(super) fn finish(self, map: &mut CallMap, describe: impl Fn(NodeId) -> MapAgent) {
        for ((from, to, service, tool), (counts, rule)) in self.0 {
            let Counts { streams, requests, withheld, upkeep } = counts;
            // A stream can carry many requests. Where those were seen, they count in its place.
            let has_requests = requests.served + requests.denied + requests.failed + upkeep > 0;
            let edge = CallEdge {
                from: describe(from),
                to: describe(to),
                service: service.to_string(),
                served: if has_requests { requests.served } else { streams.served },
                denied: withheld + streams.denied + requests.denied,
                failed: streams.failed.max(requests.failed),
                total_bytes: streams.bytes.max(requests.bytes),
                rule,
            };

            match tool {
                // A search for tools asks every server for its list, which is not a call.
                _ if edge.served + edge.denied + edge.failed == 0 => {}
                Some(tool) => map.tools.push(ToolEdge::new(tool, edge)),
                None => map.edges.push(edge),
            }
        }

        // The order decides which edges survive the limit.
        let rank = |edge: &CallEdge| {
            (edge.denied == 0, edge.failed == 0, Reverse(edge.served + edge.denied))
        };
        map.edges.sort_by_key(rank);
        map.tools.sort_by_key(|tool| rank(&tool.edge));
        map.truncated = map.edges.len().max(map.tools.len()) > EDGES_MAX;
        map.edges.truncate(EDGES_MAX);
        map.tools.truncate(EDGES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::super::summary::{Tally, ToolRow};
    use super::*;

    #[test]
    fn a_call_that_both_ends_saw_counts_once() {
        let (caller, host) = (NodeId([1; 32]), NodeId([2; 32]));
        let streams = Tally { served: 2, denied: 1, failed: 0, bytes: 900 };
        let requests = Tally { served: 5, denied: 1, failed: 0, bytes: 700 };
        let row = |peer, direction, counts, rule: &str| {
            let (service, rule) = ("web".parse().unwrap(), Some(rule.to_owned()));
            let tools = vec![ToolRow { name: "search".to_owned(), requests, rule: rule.clone() }];
            [Row { peer, direction, service, counts, rule, tools, share: None }]
        };
        let mut edges = Edges::default();
        let served = Counts { streams, requests, withheld: 0, upkeep: 3 };
        edges.add(host, &row(caller, Direction::In, served, "the host's"));
        let made = Counts { streams, withheld: 3, ..Counts::default() };
        edges.add(caller, &row(host, Direction::Out, made, "the caller's"));
        let mut map = CallMap::default();
        edges.finish(&mut map, |node_id| MapAgent { node_id, name: None, tags: Vec::new() });
        let ([edge], [tool]) = (&map.edges[..], &map.tools[..]) else { panic!("{map:?}") };
        assert_eq!((tool.edge.served, tool.edge.denied, &tool.edge.rule), (5, 1, &edge.rule));
        assert_eq!((edge.from.node_id, edge.to.node_id), (caller, host));
        assert_eq!((edge.served, edge.denied, edge.total_bytes), (5, 5, 900));
        assert_eq!(edge.rule.as_deref(), Some("the host's"));
    }
}
