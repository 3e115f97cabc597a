//! Counts this agent's recent calls by peer, direction, service and tool, only in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_api::{Code, Stamp};
use homing_types::{Mono, NodeId, Service};
use serde::{Deserialize, Serialize};

use super::limits::{
    ROWS_MAX, ROWS_PER_PEER_MAX, RULE_CHARS_MAX, TOOL_CHARS_MAX, TOOLS_PER_PEER_MAX, WINDOW_MAX,
};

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
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) tools: Vec<ToolRow>,
    /// Makes it a row without calls, which says that the service is lent to the peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) share: Option<ShareEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShareEnd {
    pub(super) expires: Option<Stamp>,
}

/// The requests of a row that named one MCP tool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ToolRow {
    pub(super) name: String,
    pub(super) requests: Tally,
    pub(super) rule: Option<String>,
}

impl Row {
    /// Bounds the texts of a row that a peer has sent.
    pub(super) fn make_plain(&mut self) {
        self.rule = self.rule.as_deref().map(|rule| plain(rule, RULE_CHARS_MAX));
        for tool in &mut self.tools {
            tool.name = plain(&tool.name, TOOL_CHARS_MAX);
            tool.rule = tool.rule.as_deref().map(|rule| plain(rule, RULE_CHARS_MAX));
        }
    }
}

/// Replaces all but printable ASCII. Dropping it would let one name pass for another.
fn plain(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).map(|c| if (' '..='~').contains(&c) { c } else { '?' }).collect()
}

/// Streams are kept apart from the requests on them, because one side may see only the streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Counts {
    pub(super) streams: Tally,
    pub(super) requests: Tally,
    /// The streams that the caller's own copy of the policy refused. The host is told of them.
    pub(super) withheld: u64,
    /// The served requests of MCP sessions that call nothing, such as handshakes and lists.
    pub(super) upkeep: u64,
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
            CallKind::Http if call.mcp && call.outcome == CallOutcome::Ok => {
                Self { requests: Tally { served: 0, ..tally }, upkeep: 1, ..Self::default() }
            }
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
            upkeep: pick(self.upkeep, other.upkeep),
        }
    }

    fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
}

/// Returns the peer and the service of a call that counts.
fn subject(call: &Call) -> Option<(NodeId, Service)> {
    // Agents use these two among themselves, also to fetch summaries.
    if [Service::CARD, Service::ATTEST].contains(&call.service.as_str()) || call.is_upkeep() {
        return None;
    }
    call.peer.zip(call.service.parse().ok())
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

/// Histories by peer, and by what was called.
#[derive(Debug)]
struct Table<K> {
    histories: BTreeMap<(NodeId, K), History>,
    per_peer_max: usize,
}

impl<K: Clone + Ord> Table<K> {
    fn new(per_peer_max: usize) -> Self {
        Self { histories: BTreeMap::new(), per_peer_max }
    }

    fn add(&mut self, now: Mono, key: (NodeId, K), call: &Call) {
        if !self.histories.contains_key(&key) {
            self.make_room(key.0);
        }
        let history = self.histories.entry(key).or_default();
        history.add(now, Counts::of(call));
        if let Some(rule) = call.rule.as_ref().filter(|_| is_denied(call)) {
            history.denial = Some((now, plain(rule, RULE_CHARS_MAX)));
        }
    }

    fn make_room(&mut self, peer: NodeId) {
        let has_many =
            self.histories.keys().filter(|key| key.0 == peer).count() >= self.per_peer_max;
        if !has_many && self.histories.len() < ROWS_MAX {
            return;
        }
        let candidates = self.histories.iter().filter(|(key, _)| !has_many || key.0 == peer);
        let oldest = candidates.min_by_key(|(_, history)| history.periods.last().map(|it| it.last));
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.histories.remove(&key);
        }
    }

    /// Lists what was called in the window, with the rule behind its latest denial.
    fn within(
        &self,
        now: Mono,
        window: Duration,
    ) -> impl Iterator<Item = (NodeId, K, Counts, Option<String>)> {
        self.histories.iter().filter_map(move |((peer, what), history)| {
            let periods = history.periods.iter().filter(|period| now.since(period.last) <= window);
            let counts = periods.map(|period| period.counts).reduce(Counts::plus)?;
            let denial = history.denial.as_ref().filter(|(at, _)| now.since(*at) <= window);
            Some((*peer, what.clone(), counts, denial.map(|(_, rule)| rule.clone())))
        })
    }
}

#[derive(Debug)]
pub(super) struct Summary {
    services: Table<(Direction, Service)>,
    tools: Table<(Direction, Service, String)>,
}

impl Default for Summary {
    fn default() -> Self {
        Self { services: Table::new(ROWS_PER_PEER_MAX), tools: Table::new(TOOLS_PER_PEER_MAX) }
    }
}

impl Summary {
    pub(super) fn add(&mut self, now: Mono, call: &Call) {
        let Some((peer, service)) = subject(call) else { return };
        if let Some(tool) = &call.tool {
            let what = (call.direction, service.clone(), plain(tool, TOOL_CHARS_MAX));
            self.tools.add(now, (peer, what), call);
        }
        self.services.add(now, (peer, (call.direction, service)), call);
    }

    /// Lists the calls of the window, and counts the streams that are still `open` as served.
    pub(super) fn rows(&self, now: Mono, window: Duration, open: &[Call]) -> Vec<Row> {
        let mut rows = BTreeMap::new();
        for (peer, (direction, service), counts, rule) in self.services.within(now, window) {
            let key = (peer, direction, service.clone());
            rows.insert(
                key,
                Row { peer, direction, service, counts, rule, tools: Vec::new(), share: None },
            );
        }

        for (peer, (direction, service, name), counts, rule) in self.tools.within(now, window) {
            if let Some(row) = rows.get_mut(&(peer, direction, service)) {
                row.tools.push(ToolRow { name, requests: counts.requests, rule });
            }
        }

        // A stream is recorded only when it ends, so a long one would be missing until then.
        for call in open {
            let Some((peer, service)) = subject(call) else { continue };
            let direction = call.direction;
            let key = (peer, direction, service.clone());
            let counts = Counts::default();
            let blank = Row {
                peer,
                direction,
                service,
                counts,
                rule: None,
                tools: Vec::new(),
                share: None,
            };
            rows.entry(key).or_insert(blank).counts.streams.served += 1;
        }

        rows.into_values().take(ROWS_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use homing_types::Wall;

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
        assert!(summary.services.histories.values().all(|history| history.periods.len() < 100));
        assert_eq!(summary.rows(now, HOUR, &[])[0].counts.streams.served, 61);
        let of_day = summary.rows(now, WINDOW_MAX, &[])[0].counts.streams.served;
        assert!((24 * 60..=25 * 60 + 1).contains(&of_day), "{of_day}");
        assert_eq!(summary.rows(now.after(2 * HOUR), HOUR, &[]), []);
    }

    #[test]
    fn made_up_tools_push_out_no_service_and_fit_a_report() {
        let mut summary = Summary::default();
        let now = Mono::default();
        for number in 0..2 * ROWS_MAX {
            let mut call = call((number % 128) as u8, &format!("s{:0>30}", number % ROWS_MAX));
            call.kind = CallKind::Tool;
            call.outcome = CallOutcome::Denied;
            call.rule = Some("r".repeat(512));
            call.tool = Some(format!("{number}\u{1b}{}", "\"".repeat(200)));
            summary.add(now, &call);
        }
        let rows = summary.rows(now, HOUR, &[]);
        assert_eq!(rows.len(), ROWS_MAX);
        assert_eq!(rows.iter().flat_map(|row| &row.tools).count(), ROWS_MAX);
        let report = serde_json::to_string(&rows).unwrap();
        assert!(report.len() < 2 << 20 && !report.contains("\\u"), "{}", report.len());
    }

    #[test]
    fn made_up_services_push_out_only_their_callers_rows() {
        let (mut summary, now) = (Summary::default(), Mono::default());
        summary.add(now, &call(1, "web"));
        summary.add(now, &call(1, Service::CARD));
        (0..ROWS_MAX).for_each(|port| summary.add(now.after(MINUTE), &call(2, &port.to_string())));
        let rows = summary.rows(now.after(MINUTE), HOUR, &[]);
        assert_eq!((rows.len(), rows[0].service.as_str()), (1 + ROWS_PER_PEER_MAX, "web"));
    }
}
