//! Registry metrics in the Prometheus text format (0.0.4).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use homing_http::metrics::{CONTENT_TYPE, Text};

use super::problem::Outcome;
use super::request::{NoParams, Params};
use super::{App, clock, operations};
use crate::storage::Put;

/// Upper bounds of the histogram buckets.
const BUCKETS_MS: [u64; 6] = [1, 5, 25, 100, 500, 2_500];

/// Time after which a scrape omits the database counts; Prometheus gives up after 10 s.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Metrics {
    /// By path template: one counter per status class, 1xx to 5xx.
    by_path: HashMap<&'static str, [AtomicU64; 5]>,
    elsewhere: [AtomicU64; 5],
    durations: [AtomicU64; BUCKETS_MS.len() + 1],
    duration_us: AtomicU64,
    puts: [AtomicU64; 6],
    answer_hits: AtomicU64,
    answer_misses: AtomicU64,
    limited: AtomicU64,
}

const PUTS: [&str; 6] = ["created", "updated", "same", "stale", "equivocation", "full"];

impl Metrics {
    pub(super) fn new() -> Self {
        let by_path =
            operations::paths().into_iter().map(|path| (path, Default::default())).collect();
        Self { by_path, ..Self::default() }
    }

    /// Records a completed request.
    pub(super) fn answered(&self, path: Option<&str>, status: u16, took: Duration) {
        let counters = path.and_then(|p| self.by_path.get(p)).unwrap_or(&self.elsewhere);
        let class = usize::from(status / 100).clamp(1, 5) - 1;
        counters[class].fetch_add(1, Ordering::Relaxed);
        let ms = took.as_millis();
        let bucket = BUCKETS_MS.iter().position(|b| ms < u128::from(*b));
        self.durations[bucket.unwrap_or(BUCKETS_MS.len())].fetch_add(1, Ordering::Relaxed);
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.duration_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Records the result of a registration.
    pub(super) fn put(&self, put: &Put) {
        let n = match put {
            Put::Created => 0,
            Put::Updated => 1,
            Put::Same => 2,
            Put::Stale { .. } | Put::Superseded { .. } => 3,
            Put::Equivocation => 4,
            Put::Full => 5,
        };
        self.puts[n].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn answer_hit(&self) {
        self.answer_hits.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn answer_miss(&self) {
        self.answer_misses.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a rate-limited request.
    pub(super) fn limited(&self) {
        self.limited.fetch_add(1, Ordering::Relaxed);
    }

    fn write(&self, text: &mut Text) {
        text.head("requests_total", "counter", "Requests answered.");
        let mut paths: Vec<_> = self.by_path.iter().collect();
        paths.sort_by_key(|(path, _)| **path);
        for (path, counters) in paths.into_iter().chain([(&"other", &self.elsewhere)]) {
            for (class, n) in (1..).zip(counters.iter().map(load)).filter(|(_, n)| *n > 0) {
                let status = format!("{class}xx");
                text.sample("requests_total", &[("path", path), ("status", &status)], n);
            }
        }
        self.histogram(text);
        let puts = PUTS.iter().zip(self.puts.iter().map(load));
        text.by("registrations_total", "Records received, by result.", "result", puts);
        for (name, counter, help) in [
            ("answer_hits_total", &self.answer_hits, "Lookups served from the response cache."),
            ("answer_misses_total", &self.answer_misses, "Lookups that queried the database."),
            ("limited_total", &self.limited, "Requests rejected by the rate limiter."),
        ] {
            text.counter(name, help, load(counter));
        }
    }

    fn histogram(&self, text: &mut Text) {
        text.head("request_seconds", "histogram", "Time from request headers to response headers.");
        let mut sum = 0;
        for (n, counter) in self.durations.iter().enumerate() {
            sum += load(counter);
            let le = match BUCKETS_MS.get(n) {
                Some(ms) => format!("{}.{:03}", ms / 1_000, ms % 1_000),
                None => "+Inf".into(),
            };
            text.sample("request_seconds_bucket", &[("le", &le)], sum);
        }
        let us = load(&self.duration_us);
        let seconds = format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
        text.sample("request_seconds_sum", &[], seconds);
        text.sample("request_seconds_count", &[], sum);
    }
}

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// Handles `GET /metrics`.
pub(super) async fn read(State(app): State<App>, _: Params<NoParams>) -> Outcome {
    let totals = tokio::time::timeout(DATABASE_TIMEOUT, app.storage.totals(clock::now())).await;
    let totals = totals.ok().and_then(Result::ok);
    let mut text = Text { prefix: "homing_registry_", ..Text::default() };
    app.metrics.write(&mut text);
    if let Some(totals) = &totals {
        text.gauge("entities", "Active and inactive entities.", totals.entities);
        text.gauge("tombstones", "Tombstones kept.", totals.withdrawn);
        text.gauge("cards", "Cards kept.", totals.cards);
        text.gauge("changes", "Changes so far.", totals.changes);
        text.gauge("evidence", "Pairs of records that contradict each other.", totals.evidence);
    }
    let is_up = u8::from(totals.is_some());
    text.gauge("database_up", "1 if the database responded to this scrape.", is_up);
    text.gauge("answers", "Entries in the response cache.", app.answers.len());
    let used = app.settings.requests_max - app.requests.available_permits();
    text.gauge("requests_in_flight", "Requests in progress.", used);
    let streams = app.settings.subscribers_max - app.subscribers.available_permits();
    text.gauge("event_streams", "Event streams open.", streams);
    let fields = [(header::CONTENT_TYPE, CONTENT_TYPE), (header::CACHE_CONTROL, "no-store")];
    Ok((fields, text.written).into_response())
}
