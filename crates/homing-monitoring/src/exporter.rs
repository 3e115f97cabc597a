//! Sends spans to an OTLP/HTTP receiver in batches, one request at a time.
//!
//! The call log never waits for it: a span that finds the queue full is dropped and counted, and so
//! is a batch that has failed a few times. Nothing runs while there are no spans.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use homing_api::calls::Call;
use homing_call_log::Observer;
use homing_home::config::otlp::OtlpConfig;
use homing_home::health::Health;
use homing_http::Outbound;
use homing_http::client::read_body;
use homing_os::task;
use homing_types::attestation::printable;
use homing_types::with_causes;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, RETRY_AFTER};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::{VERSION, spans};

const CODE: &str = "otlp_failed";
/// The spans that may wait, which take a few megabytes.
const QUEUE_MAX: usize = 8_192;
/// The spans in one request, as in OpenTelemetry's SDKs.
const BATCH_MAX: usize = 512;
/// How long a span waits for others.
const BATCH_DELAY: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pauses before a batch is sent again.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// The longest `Retry-After` that is honoured in full.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);
/// How long the remaining spans may delay a stop.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 16 * 1_024;

/// The queue of spans, and the task that empties it.
pub(crate) struct Exporter {
    queue: mpsc::Sender<Call>,
    totals: Arc<Totals>,
    stopping: watch::Sender<bool>,
    task: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct Totals {
    exported: AtomicU64,
    dropped: AtomicU64,
}

impl Exporter {
    pub(crate) fn start(config: OtlpConfig, resource: Value, health: Arc<Health>) -> Arc<Self> {
        let ((queue, calls), (stopping, stop)) = (mpsc::channel(QUEUE_MAX), watch::channel(false));
        let (totals, client) = (Arc::new(Totals::default()), client(&config));
        let worker = Worker { config, client, resource, health, totals: totals.clone(), stop };
        let task = Mutex::new(Some(task::spawn(worker.run(calls))));
        Arc::new(Self { queue, totals, stopping, task })
    }

    /// Returns the numbers of exported and of dropped spans.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.totals.exported.load(Ordering::Relaxed), self.totals.dropped.load(Ordering::Relaxed))
    }

    /// Sends what is queued without further pauses, and ends the task.
    pub(crate) async fn finish(&self) {
        self.stopping.send_replace(true);
        let Some(mut task) = self.task.lock().take() else { return };
        if timeout(FINISH_TIMEOUT, &mut task).await.is_err() {
            task.abort();
        }
    }
}

impl Observer for Exporter {
    fn on_calls(&self, calls: &[Call]) {
        for call in calls.iter().filter(|call| call.span_id.is_some()) {
            if let Ok(slot) = self.queue.try_reserve() {
                slot.send(call.clone());
            } else {
                self.totals.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

fn client(config: &OtlpConfig) -> Result<reqwest::Client, String> {
    let builder = Outbound::current().http_client(&config.url).map_err(|e| e.to_string())?;
    let builder = builder.user_agent(format!("homing/{VERSION}")).timeout(REQUEST_TIMEOUT);
    builder.default_headers(config.headers.clone()).build().map_err(|e| with_causes(&e))
}

struct Worker {
    config: OtlpConfig,
    client: Result<reqwest::Client, String>,
    resource: Value,
    health: Arc<Health>,
    totals: Arc<Totals>,
    stop: watch::Receiver<bool>,
}

/// A request that lost spans.
struct Failure {
    why: String,
    /// The spans that arrived all the same.
    accepted: usize,
    /// The least time to wait before trying again; `None` if that would not help.
    retry_after: Option<Duration>,
}

impl Failure {
    fn permanent(why: String) -> Self {
        Self { why, accepted: 0, retry_after: None }
    }
}

impl Worker {
    async fn run(mut self, mut calls: mpsc::Receiver<Call>) {
        loop {
            let first = tokio::select! { biased;
                call = calls.recv() => call,
                _ = self.stop.wait_for(|stop| *stop) => None,
            };
            let Some(first) = first else { return };
            if calls.len() < BATCH_MAX {
                self.pause(BATCH_DELAY).await;
            }
            let rest = std::iter::from_fn(|| calls.try_recv().ok());
            let batch: Vec<_> = std::iter::once(first).chain(rest).take(BATCH_MAX).collect();
            let accepted = self.export(&batch).await;
            self.totals.exported.fetch_add(accepted as u64, Ordering::Relaxed);
            self.totals.dropped.fetch_add((batch.len() - accepted) as u64, Ordering::Relaxed);
        }
    }

    /// Waits, unless the node stops.
    async fn pause(&mut self, duration: Duration) {
        let _ = timeout(duration, self.stop.wait_for(|stop| *stop)).await;
    }

    /// Returns how many spans of the batch were accepted.
    async fn export(&mut self, batch: &[Call]) -> usize {
        let (body, mut pauses) = (spans::request(&self.resource, batch), RETRY_PAUSES.into_iter());
        loop {
            let Err(failure) = self.post(body.clone(), batch.len()).await else {
                self.health.clear(CODE);
                return batch.len();
            };
            self.health.raise(CODE, format!("{}: {}", self.config.url.authority(), failure.why));
            let Some((least, pause)) = failure.retry_after.zip(pauses.next()) else {
                return failure.accepted;
            };
            self.pause(pause.max(least.min(RETRY_AFTER_MAX))).await;
        }
    }

    async fn post(&self, body: String, spans: usize) -> Result<(), Failure> {
        let client = self.client.as_ref().map_err(|why| Failure::permanent(why.clone()))?;
        let request = client.post(self.config.url.clone()).header(CONTENT_TYPE, "application/json");
        let response = request.body(body).send().await.map_err(|error| Failure {
            retry_after: Some(Duration::ZERO),
            ..Failure::permanent(with_causes(&error.without_url()))
        })?;
        let status = response.status();
        if !status.is_success() {
            let seconds = response.headers().get(RETRY_AFTER);
            let seconds = seconds.and_then(|value| value.to_str().ok()?.parse().ok());
            let retry_after =
                is_retryable(status).then(|| Duration::from_secs(seconds.unwrap_or(0)));
            return Err(Failure { retry_after, ..Failure::permanent(format!("HTTP {status}")) });
        }
        let body = read_body(response, RESPONSE_BYTES_MAX).await.ok().flatten();
        partial_success(&body.unwrap_or_default(), spans).map_or(Ok(()), Err)
    }
}

/// Follows "Retryable Response Codes" in the OTLP specification.
fn is_retryable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 502..=504)
}

/// Reads how many spans an `ExportTraceServiceResponse` rejects. They must not be sent again.
fn partial_success(body: &[u8], spans: usize) -> Option<Failure> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let partial = &response["partialSuccess"];
    let count = &partial["rejectedSpans"];
    let rejected = count.as_u64().or_else(|| count.as_str()?.parse().ok()).filter(|n| *n > 0)?;
    let message = printable(partial["errorMessage"].as_str().unwrap_or("no reason given"));
    Some(Failure {
        accepted: (spans as u64).saturating_sub(rejected) as usize,
        ..Failure::permanent(format!("it rejected {rejected} spans ({message})"))
    })
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::post;
    use homing_api::Stamp;
    use homing_api::calls::{CallKind, Direction};
    use homing_testing::until_async;
    use homing_types::Wall;

    use super::*;

    /// Starts an exporter whose receiver gives these answers in turn, and then accepts everything.
    async fn start(answers: &[(u16, &'static str)]) -> (Arc<Exporter>, Arc<Health>) {
        let answers = Arc::new(Mutex::new(Vec::from(answers).into_iter()));
        let answer = move || {
            let (status, body) = answers.lock().next().unwrap_or((200, "{}"));
            std::future::ready((StatusCode::from_u16(status).unwrap(), body))
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let routes = Router::new().route("/", post(answer));
        tokio::spawn(axum::serve(listener, routes).into_future());
        let (config, health) = (OtlpConfig { url, headers: Default::default() }, Arc::default());
        (Exporter::start(config, Value::Null, Arc::clone(&health)), health)
    }

    fn calls(count: usize) -> Vec<Call> {
        let mut call = Call::new(Stamp(Wall(0)), Direction::In, CallKind::Http, "web");
        call.span_id = Some("1".repeat(16));
        vec![call; count]
    }

    async fn until_totals(exporter: &Exporter, totals: (u64, u64)) {
        until_async("the spans are counted", || async { exporter.totals() == totals }).await;
    }

    #[tokio::test]
    async fn a_refused_batch_is_dropped_and_reported_and_a_busy_receiver_is_asked_again() {
        let partial = r#"{"partialSuccess":{"rejectedSpans":"1","errorMessage":"too old"}}"#;
        let (exporter, health) = start(&[(401, ""), (200, partial), (503, "")]).await;
        // Stopping removes the pauses. The task runs on while its queue is not empty.
        exporter.on_calls(&calls(2 * BATCH_MAX + 1));
        exporter.stopping.send_replace(true);
        until_totals(&exporter, (BATCH_MAX as u64, BATCH_MAX as u64 + 1)).await;
        assert!(!health.holds(CODE));

        let (exporter, health) = start(&[(401, "")]).await;
        exporter.on_calls(&calls(2));
        until_totals(&exporter, (0, 2)).await;
        assert!(health.text_of(CODE).unwrap().contains("HTTP 401"));
    }

    #[tokio::test]
    async fn a_full_queue_drops_spans_without_waiting() {
        let (exporter, _) = start(&[]).await;
        // The task cannot run in between, because this runtime has one thread.
        exporter.on_calls(&calls(QUEUE_MAX + 3));
        assert_eq!(exporter.totals(), (0, 3));
    }
}
