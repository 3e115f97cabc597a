//! Starts the records of tool calls and tasks, and completes them from the responses.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use homing_api::Code;
use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_mcp::observe::{Refusal, Seen};
use hyper::StatusCode;
use parking_lot::Mutex;
use tracing::debug;

use super::running::RunningCall;
use super::source::CallSource;

/// Calls awaiting a response, per request or session. The oldest is recorded as unanswered.
pub(crate) const PENDING_MAX: usize = 1_024;
/// The error of a call whose response never came.
pub(super) const UNANSWERED: &str = "unanswered";
const CANCELLED: &str = "cancelled";

/// The HTTP request or stdio stream on which calls arrive.
pub struct Origin {
    /// The origin of the records of the underlying stream.
    pub source: Arc<CallSource>,
    /// The record of the HTTP request, until it becomes that of its first call.
    pub request: Option<RunningCall>,
    /// The calls that wait for a response.
    pub pending: Arc<Pending>,
    /// The request's path, once its record has gone.
    path: Option<String>,
    traceparent: Option<String>,
    /// The rule that admitted the latest message, unless `request` has it.
    rule: Option<String>,
}

impl Origin {
    /// Creates an origin on which no message has been admitted yet.
    pub fn new(
        source: Arc<CallSource>,
        request: Option<RunningCall>,
        pending: Arc<Pending>,
        traceparent: Option<String>,
    ) -> Self {
        Self { source, request, pending, path: None, traceparent, rule: None }
    }

    /// Returns the path of the HTTP request.
    pub(super) fn path(&self) -> Option<&str> {
        self.request.as_ref().map_or(&self.path, |request| &request.path).as_deref()
    }

    /// Notes that the request and its calls began this much earlier than their records.
    pub(super) fn backdate(&mut self, by: Duration) {
        let mut pending = self.pending.0.lock();
        for call in pending.iter_mut().map(|(_, call)| call).chain(&mut self.request) {
            call.backdate(by);
        }
    }

    /// Notes the rule that admitted the latest message, for its call record.
    pub fn on_admitted(&mut self, rule: String) {
        match &mut self.request {
            Some(request) => request.rule = Some(rule),
            None => self.rule = Some(rule),
        }
    }

    /// Notes a message on its way to the server.
    pub fn on_message(&mut self, seen: Seen) {
        if let Some(id) = &seen.cancels
            && let Some(mut call) = self.pending.take(Some(id))
        {
            call.error = Some(CANCELLED.to_owned());
        }
        if seen.is_tool_call() || seen.is_task_call() {
            let call = self.begin(&seen);
            // A notification gets no response, so its record is complete.
            if seen.id.is_some() {
                call.span.in_scope(|| log_request(&seen));
                self.pending.add(seen.id, call);
            }
        } else if seen.method.is_some() && seen.id.is_some() {
            // A session can also stall at a request that gets no record, such as `initialize`.
            self.source.span.in_scope(|| log_request(&seen));
        }
    }

    /// Notes a request in A2A's REST binding, which any response answers.
    pub fn on_rest(&mut self, seen: &Seen) {
        let call = self.begin(seen);
        self.pending.add(None, call);
    }

    /// Starts the record of a message.
    pub fn begin(&mut self, seen: &Seen) -> RunningCall {
        let kind = if seen.is_task_call() { CallKind::Task } else { CallKind::Tool };
        let is_first = self.request.is_some();
        let mut call = self.request.take().unwrap_or_else(|| self.source.begin(kind));
        if is_first {
            (self.path, self.rule) = (call.path.clone(), call.rule.clone());
        }
        // The first call keeps the request's span, which the server may have been told of.
        let is_traced = is_first && (call.parent_span_id.is_some() || seen.traceparent.is_none());
        if !is_traced {
            call.trace(seen.traceparent.as_deref().or(self.traceparent.as_deref()));
        }
        (call.kind, call.outcome, call.error) = (kind, CallOutcome::Ok, None);
        call.method.clone_from(&seen.method);
        call.path.clone_from(&self.path);
        call.tool.clone_from(&seen.tool);
        call.task.clone_from(&seen.task);
        *request_bytes(&mut call) = seen.bytes;
        if self.rule.is_some() {
            call.rule.clone_from(&self.rule);
        }
        call
    }
}

/// The calls that wait for a response, by their JSON-RPC ID. Each is recorded when it is removed.
#[derive(Default)]
pub struct Pending(Mutex<VecDeque<(Option<String>, RunningCall)>>);

impl Pending {
    /// Returns whether no call waits for a response.
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    fn add(&self, id: Option<String>, mut call: RunningCall) {
        (call.outcome, call.error) = (CallOutcome::Failed, Some(UNANSWERED.to_owned()));
        let mut calls = self.0.lock();
        if calls.len() == PENDING_MAX {
            calls.pop_front();
        }
        calls.push_back((id, call));
    }

    fn take(&self, id: Option<&str>) -> Option<RunningCall> {
        let mut calls = self.0.lock();
        let at = calls.iter().position(|(own, _)| own.is_none() || own.as_deref() == id)?;
        calls.remove(at).map(|(_, call)| call)
    }

    /// Notes the body of a REST request.
    pub fn on_rest_body(&self, seen: Seen) {
        if let Some((_, call)) = self.0.lock().front_mut() {
            call.task = call.task.take().or(seen.task);
            *request_bytes(call) = seen.bytes;
        }
    }

    /// Notes the status of the HTTP response, which is the outcome unless the body says more.
    pub fn on_status(&self, status: StatusCode, is_readable: bool) {
        for (id, call) in self.0.lock().iter_mut() {
            call.status = Some(status.as_u16());
            if !status.is_success() {
                call.error = None;
            } else if id.is_none() || !is_readable {
                (call.outcome, call.error) = (CallOutcome::Ok, None);
            }
        }
    }

    /// Ends all calls, because a rule has refused their HTTP request.
    pub(super) fn refuse_all(&self, code: Code, rule: &str) {
        self.0.lock().drain(..).for_each(|(_, mut call)| call.refuse(code, rule));
    }

    /// Notes a message of the server.
    pub fn on_message(&self, seen: Seen) {
        if seen.method.is_some() {
            return;
        }
        let Some(mut call) = self.take(seen.id.as_deref()) else { return };
        call.error = seen.error().map(str::to_owned);
        let is_ok = call.error.is_none() && call.status.is_none_or(|status| status < 300);
        call.outcome = if is_ok { CallOutcome::Ok } else { CallOutcome::Failed };
        if call.direction == Direction::In {
            call.sent_bytes = seen.bytes;
        } else {
            call.received_bytes = seen.bytes;
            // Only a peer's daemon can speak for its rules, not a local server.
            if let Some(Refusal { code, rule }) = &seen.refusal {
                call.refuse(Code::from_text(code).unwrap_or(Code::PolicyDenied), rule);
            }
        }
        if call.kind == CallKind::Task {
            call.task = call.task.take().or(seen.task);
        }
    }
}

fn log_request(seen: &Seen) {
    debug!(method = seen.method, tool = seen.tool, "waiting for the server's answer");
}

fn request_bytes(call: &mut Call) -> &mut u64 {
    if call.direction == Direction::In { &mut call.received_bytes } else { &mut call.sent_bytes }
}
