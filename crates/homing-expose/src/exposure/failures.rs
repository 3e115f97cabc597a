//! Ends a fellow member's connection to a target that is dead or keeps failing.
//!
//! A client behind `forward` or `CONNECT` gets another replica only when it connects again, and
//! this daemon would keep its connection alive for good. HTTP/1 is told with a response, because a
//! close between requests could cross the next one. HTTP/2 gets a `GOAWAY`, which loses nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use homing_gateway::{hop, outcome};
use hyper::{HeaderMap, Response};
use tokio::sync::Notify;

use super::context::{Content, StreamContext};
use super::guard::Refusal;

/// The failed requests in a row after which a connection ends.
const FAILURES_MAX: u32 = 3;

/// The failed requests of one connection.
#[derive(Default)]
pub(super) struct Failures {
    in_a_row: AtomicU32,
    too_many: Notify,
}

/// One request, which is counted when this is dropped.
pub(super) struct Tally {
    failures: Arc<Failures>,
    /// The failures that it counts for.
    weight: u32,
}

impl Failures {
    /// Begins a request, which has failed if its client leaves before the response.
    pub(super) fn begin(self: &Arc<Self>) -> Tally {
        Tally { failures: self.clone(), weight: 1 }
    }

    /// Resolves after too many failures, or when the target goes down.
    pub(super) async fn exceeded(&self, context: &StreamContext) {
        let Content::Proxy(proxy) = &context.host.content else {
            return self.too_many.notified().await;
        };
        tokio::select! {
            () = self.too_many.notified() => {}
            () = proxy.upstream.goes_down() => {}
        }
    }
}

impl Tally {
    /// Notes the response's head, and returns whether the connection should end with it.
    pub(super) fn on_response<B>(&mut self, response: &Response<B>) -> bool {
        self.weight = if response.headers().contains_key(hop::UNPROCESSED) {
            FAILURES_MAX
        } else if response.extensions().get::<Refusal>().is_some() {
            // A rule's refusal says nothing about the target.
            0
        } else {
            u32::from(outcome::is_failure(response.status(), response.headers()))
        };
        self.is_too_many(self.failures.in_a_row.load(Ordering::Relaxed))
    }

    pub(super) fn on_trailers(&mut self, trailers: &HeaderMap) {
        if outcome::is_grpc_failure(trailers) {
            self.fail();
        }
    }

    pub(super) fn fail(&mut self) {
        self.weight = self.weight.max(1);
    }

    fn is_too_many(&self, earlier: u32) -> bool {
        self.weight > 0 && earlier.saturating_add(self.weight) >= FAILURES_MAX
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let Failures { in_a_row, too_many } = &*self.failures;
        if self.weight == 0 {
            in_a_row.store(0, Ordering::Relaxed);
        } else if self.is_too_many(in_a_row.fetch_add(self.weight, Ordering::Relaxed)) {
            too_many.notify_one();
        }
    }
}
