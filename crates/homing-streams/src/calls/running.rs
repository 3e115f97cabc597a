//! The record of a call that has not ended yet.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_api::{Code, Stamp};
use homing_call_log::CallLog;
use homing_os::clock::Clock;
use homing_types::{Mono, Service, Wall};
use tracing::{Span, debug};

use super::secrets::path_of;

pub(super) const RPC_ERROR: &str = "rpc_error";

/// A hash of what links the parts of a call, and of its peer, service and direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key(pub(super) u64);

/// Counts the requests of one stream.
#[derive(Debug, Default)]
pub(crate) struct RequestCounts {
    pub(crate) begun: AtomicU64,
    /// Those that have ended with another outcome than `ok`.
    pub(crate) unserved: AtomicU64,
}

/// A call whose record is written, with its duration, when this is dropped.
#[derive(Debug)]
pub struct RunningCall {
    /// `None` only while it is being dropped. The box keeps the futures that hold a call small.
    call: Option<Box<Call>>,
    pub(super) log: Arc<CallLog>,
    clock: Clock,
    pub(super) began: Mono,
    /// The MCP session of a request over HTTP.
    pub(super) session: Option<Key>,
    /// Whether it is an MCP call that needs no session.
    pub(super) is_stateless: bool,
    /// Whether the latest state of its A2A task was that it runs.
    pub(super) has_running_task: bool,
    /// For the HTTP request of a handshake: the JSON-RPC error with which the server refuses it.
    pub(super) handshake: Option<Arc<OnceLock<i64>>>,
    /// The counts of a request's stream.
    pub(super) counts: Option<Arc<RequestCounts>>,
    /// The span in the daemon's log, for a request on a stream.
    pub span: Span,
}

impl RunningCall {
    pub(crate) fn new(
        log: &Arc<CallLog>,
        clock: Clock,
        direction: Direction,
        kind: CallKind,
        service: &Service,
    ) -> Self {
        let now = clock.now();
        let call = Call::new(Stamp(now.wall), direction, kind, service.as_str());
        Self {
            call: Some(Box::new(call)),
            log: log.clone(),
            clock,
            began: now.mono,
            session: None,
            is_stateless: false,
            has_running_task: false,
            handshake: None,
            counts: None,
            span: Span::none(),
        }
    }

    /// Ends the call without a record.
    pub fn discard(mut self) {
        self.call = None;
        if let Some(counts) = &self.counts {
            counts.begun.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Notes that the call began this much earlier than its record.
    pub(crate) fn backdate(&mut self, by: Duration) {
        self.at = Stamp(Wall(self.at.0.0.saturating_sub(Wall(0).after(by).0)));
        self.duration_ms = millis(by);
    }

    /// Notes the first line of an HTTP request.
    pub fn set_request(&mut self, method: &str, target: &str) {
        self.span.in_scope(|| debug!(method, "waiting for the response"));
        (self.method, self.path) = (Some(method.to_owned()), Some(path_of(target)));
    }

    /// Notes that a rule has refused the call.
    pub fn refuse(&mut self, code: Code, rule: &str) {
        self.fail(code);
        self.rule = Some(rule.to_owned());
    }

    /// Notes an error with which the serving agent has answered a request itself.
    pub fn fail_with(&mut self, code: &str) {
        self.outcome = Code::from_text(code).map_or(CallOutcome::Failed, outcome_of);
        self.error = Some(code.to_owned());
    }

    /// Notes that the call ended in an error with this code.
    pub fn fail(&mut self, code: Code) {
        self.outcome = outcome_of(code);
        self.error = Some(code.as_str().to_owned());
    }
}

/// Fails the HTTP request of a handshake that its server has refused.
fn judge_handshake(request: &mut Call, error: Option<i64>) {
    // With HTTP+SSE, the answer comes on another request, and may be later than this record.
    let error = error.filter(|_| request.status != Some(202));
    let is_refused = error.is_some() || matches!(request.status, Some(401 | 403));
    if is_refused && request.outcome == CallOutcome::Ok {
        request.outcome = CallOutcome::Failed;
        request.error = error.map(|_| RPC_ERROR.to_owned());
        request.rpc_code = error;
    }
}

fn log_end(call: &Call) {
    debug!(
        outcome = call.outcome.label(),
        status = call.status,
        code = call.error,
        rule = call.rule,
        elapsed_ms = call.duration_ms,
        "call ended"
    );
}

fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

fn outcome_of(code: Code) -> CallOutcome {
    match code {
        _ if code.denies_access() => CallOutcome::Denied,
        Code::RateLimited => CallOutcome::Limited,
        _ => CallOutcome::Failed,
    }
}

impl Deref for RunningCall {
    type Target = Call;

    fn deref(&self) -> &Call {
        self.call.as_deref().expect("a running call has its record")
    }
}

impl DerefMut for RunningCall {
    fn deref_mut(&mut self) -> &mut Call {
        self.call.as_deref_mut().expect("a running call has its record")
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        if let Some(mut call) = self.call.take() {
            if let Some(error) = &self.handshake {
                judge_handshake(&mut call, error.get().copied());
            }
            let took = millis(self.clock.mono().since(self.began));
            call.duration_ms = ((call.duration_ms + took) * 1e3).round() / 1e3;
            // A request that has turned out to be a tool call says so by its kind.
            call.mcp &= call.kind == CallKind::Http;
            if !self.span.is_disabled() {
                self.span.in_scope(|| log_end(&call));
            }
            if let Some(counts) = self.counts.as_ref().filter(|_| call.outcome != CallOutcome::Ok) {
                counts.unserved.fetch_add(1, Ordering::Relaxed);
            }
            self.log.record(*call);
        }
    }
}
