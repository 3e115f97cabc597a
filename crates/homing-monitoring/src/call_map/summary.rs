//! Counts this agent's recent calls by peer, direction and service. It is kept only in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::Code;
use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_base::{Mono, NodeId, Service};
use serde::{Deserialize, Serialize};

use super::limits::{ROWS_MAX, ROWS_PER_PEER_MAX, RULE_CHARS_MAX, WINDOW_MAX};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// The calls between the reporting agent and one peer, in one direction and to one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub(super) peer: NodeId,
    pub(super) direction: Direction,
    pub(super) service: Service,
    pub(super) counts: Counts,
    /// The rule behind the latest denial.
    pub(super) rule: Option<String>,
}

/// Streams are kept apart from the requests on them, because one side may see only the streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Counts {
    pub(super) streams: Tally,
    pub(super) requests: Tally,
    /// The streams that the caller's own copy of the policy refused. The host is told of them.
    pub(super) withheld: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tally {
    pub(super) served: u64,
    pub(super) denied: u64,
    pub(super) failed: u64,
    pub(super) bytes: u64,
}

impl Counts {
    fn of(call: &Call) -> Self {
        let tally = Tally {
            served: (call.outcome == CallOutcome::Ok).into(),
            denied: is_denied(call).into(),
            failed: (call.outcome == CallOutcome::Failed).into(),
            bytes: call.received_bytes.saturating_add(call.sent_bytes),
        };
        let is_withheld = call.error.as_deref() == Some(Code::PolicyDenied.as_str());
        match call.kind {
            CallKind::Stream if is_withheld => Self { withheld: 1, ..Self::default() },
            CallKind::Stream => Self { streams: tally, ..Self::default() },
            _ => Self { requests: tally, ..Self::default() },
        }
    }

    /// Applies `pick` to each pair of numbers.
    pub(super) fn combine(self, other: Self, pick: fn(u64, u64) -> u64) -> Self {
        let tally = |a: Tally, b: Tally| Tally {
            served: pick(a.served, b.served),
            denied: pick(a.denied, b.denied),
            failed: pick(a.failed, b.failed),
            bytes: pick(a.bytes, b.bytes),
        };
        Self {
            streams: tally(self.streams, other.streams),
            requests: tally(self.requests, other.requests),
            withheld: pick(self.withheld, other.withheld),
        }
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
}

fn is_denied(call: &Call) -> bool {
    matches!(call.outcome, CallOutcome::Denied | CallOutcome::Limited)
}

/// The calls of up to a minute, or of up to an hour once they are older than that.
#[derive(Debug)]
struct Period {
    first: Mono,
    last: Mono,
    counts: Counts,
}

#[derive(Debug, Default)]
struct History {
    periods: Vec<Period>,
    denial: Option<(Mono, String)>,
}

impl History {
    fn add(&mut self, now: Mono, counts: Counts) {
        if let Some(period) = self.periods.last_mut().filter(|it| now.since(it.first) < MINUTE) {
            (period.last, period.counts) = (now, period.counts.plus(counts));
            return;
        }
        self.periods.retain(|period| now.since(period.last) <= WINDOW_MAX);
        self.periods.dedup_by(|later, earlier| {
            let joins = now.since(later.last) > HOUR && later.last.since(earlier.first) <= HOUR;
            if joins {
                (earlier.last, earlier.counts) = (later.last, earlier.counts.plus(later.counts));
            }
            joins
        });
        self.periods.push(Period { first: now, last: now, counts });
    }
}

type Key = (NodeId, Direction, Service);

#[derive(Debug, Default)]
pub(super) struct Summary {
    histories: BTreeMap<Key, History>,
}

impl Summary {
    pub(super) fn add(&mut self, now: Mono, call: &Call) {
        // Agents use these two among themselves, also to fetch summaries.
        if [Service::CARD, Service::ATTEST].contains(&call.service.as_str()) {
            return;
        }
        let (Some(peer), Ok(service)) = (call.peer, call.service.parse()) else { return };
        let key = (peer, call.direction, service);
        if !self.histories.contains_key(&key) {
            self.make_room(peer);
        }
        let history = self.histories.entry(key).or_default();
        history.add(now, Counts::of(call));
        if let Some(rule) = call.rule.as_ref().filter(|_| is_denied(call)) {
            history.denial = Some((now, rule.chars().take(RULE_CHARS_MAX).collect()));
        }
    }

    fn make_room(&mut self, peer: NodeId) {
        let has_many =
            self.histories.keys().filter(|key| key.0 == peer).count() >= ROWS_PER_PEER_MAX;
        if !has_many && self.histories.len() < ROWS_MAX {
            return;
        }
        let candidates = self.histories.iter().filter(|(key, _)| !has_many || key.0 == peer);
        let oldest = candidates.min_by_key(|(_, history)| history.periods.last().map(|it| it.last));
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.histories.remove(&key);
        }
    }

    pub(super) fn rows(&self, now: Mono, window: Duration) -> Vec<Row> {
        let row = |((peer, direction, service), history): (&Key, &History)| {
            let periods = history.periods.iter().filter(|period| now.since(period.last) <= window);
            let counts = periods.map(|period| period.counts).reduce(Counts::plus)?;
            let denial = history.denial.as_ref().filter(|(at, _)| now.since(*at) <= window);
            let rule = denial.map(|(_, rule)| rule.clone());
            Some(Row { peer: *peer, direction: *direction, service: service.clone(), counts, rule })
        };
        self.histories.iter().filter_map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use homing_base::Wall;

    use super::*;

    fn call(peer: u8, service: &str) -> Call {
        let mut call = Call::new(Stamp(Wall(0)), Direction::In, CallKind::Stream, service);
        call.peer = Some(NodeId([peer; 32]));
        call
    }

    #[test]
    fn days_of_calls_take_bounded_room_and_leave_the_window() {
        let (mut summary, mut now) = (Summary::default(), Mono::default());
        for _ in 0..3 * 24 * 60 {
            now = now.after(MINUTE);
            summary.add(now, &call(1, "web"));
        }
        assert!(summary.histories.values().all(|history| history.periods.len() < 100));
        assert_eq!(summary.rows(now, HOUR)[0].counts.streams.served, 61);
        let of_day = summary.rows(now, WINDOW_MAX)[0].counts.streams.served;
        assert!((24 * 60..=25 * 60 + 1).contains(&of_day), "{of_day}");
        assert_eq!(summary.rows(now.after(2 * HOUR), HOUR), []);
    }

    #[test]
    fn made_up_services_push_out_only_their_callers_rows() {
        let (mut summary, now) = (Summary::default(), Mono::default());
        summary.add(now, &call(1, "web"));
        summary.add(now, &call(1, Service::CARD));
        (0..ROWS_MAX).for_each(|port| summary.add(now.after(MINUTE), &call(2, &port.to_string())));
        let rows = summary.rows(now.after(MINUTE), HOUR);
        assert_eq!((rows.len(), rows[0].service.as_str()), (1 + ROWS_PER_PEER_MAX, "web"));
    }
}
