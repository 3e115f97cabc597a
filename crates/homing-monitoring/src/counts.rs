//! Counts calls by service, with a bounded number of series.
//!
//! A caller can name any service, so names have two allowances. A name is *real* if a call to it
//! was served or this agent offers it. Other names share a smaller allowance, and cannot use up that
//! of the real ones. A name that finds no room is counted as `_other`.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_call_log::Observer;
use homing_http::metrics::Text;
use homing_types::Service;
use parking_lot::Mutex;

const REAL_NAMES_MAX: usize = 128;
const UNPROVEN_NAMES_MAX: usize = 16;
/// The label of all further names. No service can have it.
const OTHER: &str = "_other";
/// The upper bounds of the histogram, from a cached page to a long answer of a model.
const BUCKETS_SECONDS: [f64; 12] =
    [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0, 120.0, 600.0];
const OUTCOMES: [CallOutcome; 4] =
    [CallOutcome::Ok, CallOutcome::Denied, CallOutcome::Limited, CallOutcome::Failed];

/// The counters of all calls since the start.
pub(crate) struct CallCounts {
    table: Mutex<Table>,
    /// Lists the services that this agent offers.
    offered: Box<dyn Fn() -> Vec<Service> + Send + Sync>,
}

#[derive(Default)]
struct Table {
    real: BTreeSet<String>,
    unproven: BTreeSet<String>,
    services: BTreeMap<String, BTreeMap<(Direction, CallKind), Series>>,
}

#[derive(Default)]
struct Series {
    outcomes: BTreeMap<CallOutcome, u64>,
    received_bytes: u64,
    sent_bytes: u64,
    /// The calls in each bucket alone; the last has no upper bound.
    buckets: [u64; BUCKETS_SECONDS.len() + 1],
    seconds: f64,
}

impl CallCounts {
    pub(crate) fn new(offered: impl Fn() -> Vec<Service> + Send + Sync + 'static) -> Self {
        Self { table: Mutex::default(), offered: Box::new(offered) }
    }

    pub(crate) fn write(&self, text: &mut Text) {
        let table = self.table.lock();
        // The text format keeps a metric's samples together, so the series are walked once for
        // each.
        let mut all = Vec::new();
        for (service, kinds) in &table.services {
            for ((direction, kind), series) in kinds {
                let labels = [
                    ("service", service.as_str()),
                    ("direction", direction.label()),
                    ("kind", kind.label()),
                ];
                all.push((labels, *direction, series));
            }
        }

        // These exist from the start, because `increase` misses the first value of a new series.
        text.head("call_outcomes_total", "counter", "Calls of all services and kinds.");
        for direction in [Direction::In, Direction::Out] {
            for outcome in OUTCOMES {
                let matching = all.iter().filter(|(_, other, _)| *other == direction);
                let total: u64 = matching.map(|(.., series)| series.count(outcome)).sum();
                let labels = [("direction", direction.label()), ("outcome", outcome.label())];
                text.sample("call_outcomes_total", &labels, total);
            }
        }

        text.head("calls_total", "counter", "Calls that have ended.");
        for (labels, _, series) in &all {
            for outcome in OUTCOMES {
                let labels = [&labels[..], &[("outcome", outcome.label())]].concat();
                text.sample("calls_total", &labels, series.count(outcome));
            }
        }

        text.head("call_bytes_received_total", "counter", "Bytes received in ended calls.");
        for (labels, _, series) in &all {
            text.sample("call_bytes_received_total", labels, series.received_bytes);
        }
        text.head("call_bytes_sent_total", "counter", "Bytes sent in ended calls.");
        for (labels, _, series) in &all {
            text.sample("call_bytes_sent_total", labels, series.sent_bytes);
        }

        text.head("call_duration_seconds", "histogram", "Duration of calls that were not refused.");
        for (labels, _, series) in &all {
            series.write_histogram(text, labels);
        }
    }
}

impl Observer for CallCounts {
    fn on_calls(&self, calls: &[Call]) {
        let (mut table, mut offered) = (self.table.lock(), None);
        for call in calls {
            let is_real = || {
                let is_named = |service: &Service| service.as_str() == call.service;
                call.outcome == CallOutcome::Ok
                    || offered.get_or_insert_with(&self.offered).iter().any(is_named)
            };
            let label =
                if table.admit(&call.service, is_real) { call.service.as_str() } else { OTHER };
            let kinds = table.services.entry(label.to_owned()).or_default();
            kinds.entry((call.direction, call.kind)).or_default().add(call);
        }
    }
}

impl Table {
    /// Returns whether a name has a label of its own. Once it has, it keeps it.
    fn admit(&mut self, name: &str, is_real: impl FnOnce() -> bool) -> bool {
        if self.real.contains(name) {
            return true;
        }
        // This also keeps out what would need escaping.
        if !name.parse::<Service>().is_ok_and(|service| service.as_str() == name) {
            return false;
        }
        if self.real.len() < REAL_NAMES_MAX && is_real() {
            self.unproven.remove(name);
            self.real.insert(name.to_owned());
            return true;
        }
        if self.unproven.len() < UNPROVEN_NAMES_MAX {
            self.unproven.insert(name.to_owned());
        }
        self.unproven.contains(name)
    }
}

impl Series {
    fn add(&mut self, call: &Call) {
        *self.outcomes.entry(call.outcome).or_default() += 1;
        self.received_bytes = self.received_bytes.saturating_add(call.received_bytes);
        self.sent_bytes = self.sent_bytes.saturating_add(call.sent_bytes);
        // Refusals are instant, and would make a service look fast.
        if matches!(call.outcome, CallOutcome::Ok | CallOutcome::Failed) {
            let seconds = call.duration_ms / 1_000.0;
            self.buckets[BUCKETS_SECONDS.partition_point(|bound| *bound < seconds)] += 1;
            self.seconds += seconds;
        }
    }

    fn count(&self, outcome: CallOutcome) -> u64 {
        self.outcomes.get(&outcome).copied().unwrap_or(0)
    }

    fn write_histogram(&self, text: &mut Text, labels: &[(&str, &str)]) {
        let bounds = BUCKETS_SECONDS.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        let mut total = 0;
        for (bound, count) in bounds.zip(self.buckets) {
            total += count;
            let labels = [labels, &[("le", bound.as_str())]].concat();
            text.sample("call_duration_seconds_bucket", &labels, total);
        }
        text.sample("call_duration_seconds_sum", labels, self.seconds);
        text.sample("call_duration_seconds_count", labels, total);
    }
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use homing_types::Wall;

    use super::*;

    fn call(service: &str, outcome: CallOutcome, duration_ms: f64) -> Call {
        let mut call = Call::new(Stamp(Wall(0)), Direction::In, CallKind::Http, service);
        (call.outcome, call.duration_ms, call.sent_bytes) = (outcome, duration_ms, 10);
        call
    }

    fn scrape(calls: &[Call]) -> String {
        let counts = CallCounts::new(|| vec!["payroll".parse().unwrap()]);
        counts.on_calls(calls);
        let mut text = Text::default();
        counts.write(&mut text);
        text.written.replace(",direction=\"in\",kind=\"http\"", "")
    }

    #[track_caller]
    fn assert_lines(text: &str, lines: &[&str]) {
        for line in lines {
            assert!(text.lines().any(|other| other == *line), "{line} in\n{text}");
        }
    }

    #[test]
    fn refused_names_do_not_crowd_out_real_ones() {
        let junk = (0..1_000).map(|n| call(&format!("junk-{n}"), CallOutcome::Denied, 0.0));
        let real = [call("web", CallOutcome::Ok, 1.0), call("payroll", CallOutcome::Denied, 0.0)];
        let text = scrape(&junk.chain(real).collect::<Vec<_>>());
        let expected = [
            r#"calls_total{service="web",outcome="ok"} 1"#,
            r#"calls_total{service="payroll",outcome="denied"} 1"#,
            r#"calls_total{service="_other",outcome="denied"} 984"#,
            r#"call_outcomes_total{direction="in",outcome="denied"} 1001"#,
            r#"call_outcomes_total{direction="out",outcome="denied"} 0"#,
        ];
        assert_lines(&text, &expected);
    }

    #[test]
    fn served_names_are_bounded_and_none_needs_escaping() {
        let names = ["a\"} 1\n".to_owned()].into_iter().chain((0..500).map(|n| format!("s-{n}")));
        let text = scrape(&names.map(|name| call(&name, CallOutcome::Ok, 1.0)).collect::<Vec<_>>());
        let series = text.matches("\ncall_bytes_sent_total{").count();
        assert_eq!(series, REAL_NAMES_MAX + UNPROVEN_NAMES_MAX + 1);
        assert!(!text.contains("service=\"a\""), "{text}");
        assert!(OTHER.parse::<Service>().is_err());
    }

    #[test]
    fn the_histogram_is_cumulative_and_leaves_out_refusals() {
        let text = scrape(&[
            call("web", CallOutcome::Ok, 250.0),
            call("web", CallOutcome::Failed, 700_000.0),
            call("web", CallOutcome::Limited, 0.0),
        ]);
        let expected = [
            r#"call_duration_seconds_bucket{service="web",le="0.1"} 0"#,
            r#"call_duration_seconds_bucket{service="web",le="0.25"} 1"#,
            r#"call_duration_seconds_bucket{service="web",le="600"} 1"#,
            r#"call_duration_seconds_bucket{service="web",le="+Inf"} 2"#,
            r#"call_duration_seconds_sum{service="web"} 700.25"#,
            r#"call_duration_seconds_count{service="web"} 2"#,
            r#"call_bytes_sent_total{service="web"} 30"#,
        ];
        assert_lines(&text, &expected);
    }
}
