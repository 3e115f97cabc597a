//! Turns daemons' observations into join and leave events.
//!
//! An agent joins when any daemon sees it and leaves after `--patience` without contact. No leaves
//! are recorded while all daemons are unreachable.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_types::{NodeId, Wall};
use serde::{Deserialize, Serialize};

/// One line of the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Line {
    /// The time in RFC 3339 format.
    pub(super) at: String,
    /// `join` or `leave`.
    pub(super) event: String,
    pub(super) agent: String,
}

/// Maximum number of agents tracked.
const AGENTS_MAX: usize = 200_000;

#[derive(Debug)]
pub(super) struct Roster {
    up: BTreeMap<NodeId, Wall>,
    timeout: Duration,
    last: Wall,
    watched: Wall,
}

impl Roster {
    /// Resumes from the online agents and last timestamp of an existing log.
    pub(super) fn new(timeout: Duration, up: Vec<NodeId>, last: Wall, now: Wall) -> Self {
        // Restart the timeout for agents that were online.
        let up = up.into_iter().map(|id| (id, now)).collect();
        Self { up, timeout, last, watched: now }
    }

    pub(super) fn len(&self) -> usize {
        self.up.len()
    }

    /// Creates a log line, keeping timestamps monotonic.
    fn line(&mut self, at: Wall, event: &str, agent: &NodeId) -> Line {
        self.last = self.last.max(at);
        Line { at: self.last.to_string(), event: event.to_owned(), agent: agent.to_string() }
    }

    /// Marks agents as seen and returns any joins.
    pub(super) fn heard(&mut self, now: Wall, who: &[NodeId]) -> Vec<Line> {
        let mut lines = Vec::new();
        for id in who {
            let new = !self.up.contains_key(id);
            if new && self.up.len() >= AGENTS_MAX {
                continue;
            }
            self.up.insert(*id, now);
            if new {
                lines.push(self.line(now, "join", id));
            }
        }
        lines
    }

    /// Returns the leaves after a poll, provided that at least one daemon answered.
    pub(super) fn looked(&mut self, now: Wall, answered: bool) -> Vec<Line> {
        if !answered {
            return Vec::new();
        }
        let blind = now.since(self.watched);
        self.watched = now;
        if blind > self.timeout {
            // Time without observations does not count towards the timeout.
            self.up.values_mut().for_each(|heard| *heard = now);
            return Vec::new();
        }
        let silent =
            |(id, heard): (&NodeId, &Wall)| (now.since(*heard) > self.timeout).then_some(*id);
        let gone: Vec<NodeId> = self.up.iter().filter_map(silent).collect();
        gone.into_iter()
            .map(|id| {
                self.up.remove(&id);
                self.line(now, "leave", &id)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_LIMIT: Duration = Duration::from_secs(30);

    fn id(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    fn at(seconds: u64) -> Wall {
        Wall(1_800_000_000_000 + seconds * 1_000)
    }

    fn events(lines: &[Line]) -> Vec<(&str, &str)> {
        lines.iter().map(|l| (l.event.as_str(), &l.agent[..2])).collect()
    }

    #[test]
    fn agents_join_when_heard_and_leave_when_silent() {
        let mut roster = Roster::new(WAIT_LIMIT, Vec::new(), Wall(0), at(0));
        let joined = roster.heard(at(1), &[id(1), id(2), id(1)]);
        assert_eq!(events(&joined), [("join", "01"), ("join", "02")]);
        assert!(roster.heard(at(20), &[id(1)]).is_empty());
        assert!(roster.looked(at(25), true).is_empty());
        assert_eq!(events(&roster.looked(at(32), true)), [("leave", "02")]);
        assert_eq!(roster.len(), 1);
    }

    #[test]
    fn no_leaves_are_recorded_while_all_daemons_are_down() {
        let mut roster = Roster::new(WAIT_LIMIT, vec![id(1)], at(0), at(0));
        for second in (5..300).step_by(5) {
            assert!(roster.looked(at(second), false).is_empty());
        }
        assert!(roster.looked(at(300), true).is_empty(), "a restarted daemon knows nothing yet");
        assert!(roster.looked(at(325), true).is_empty());
        assert_eq!(events(&roster.looked(at(335), true)), [("leave", "01")]);
    }

    #[test]
    fn times_do_not_go_back_with_the_clock() {
        let mut roster = Roster::new(WAIT_LIMIT, Vec::new(), at(100), at(50));
        let lines = roster.heard(at(50), &[id(1)]);
        assert_eq!(lines[0].at, at(100).to_string());
    }
}
