//! Starts the records of MCP and A2A calls.

use std::sync::Arc;
use std::time::Duration;

use homing_api::calls::CallKind;
use homing_mcp::handshake::Handshake;
use homing_mcp::methods::{Method, Protocol};
use homing_mcp::observe::Seen;
use tracing::debug;

use super::pending::Pending;
use super::running::{Key, RunningCall};
use super::secrets;
use super::source::CallSource;
use super::verdict::{CANCELLED, request_bytes};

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
    session: Option<Key>,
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
        let session = request.as_ref().and_then(|request| request.session);
        Self { source, request, pending, path: None, session, traceparent, rule: None }
    }

    /// Returns the path of the HTTP request.
    pub(super) fn path(&self) -> Option<&str> {
        self.request.as_ref().map_or(&self.path, |request| &request.path).as_deref()
    }

    /// Notes that the request and its calls began this much earlier than their records.
    pub(super) fn backdate(&mut self, by: Duration) {
        self.pending.update(|call| call.backdate(by));
        if let Some(call) = &mut self.request {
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
    pub fn on_message(&mut self, seen: &Seen) {
        self.pending.work.on_request(&self.source, self.session, seen);
        if let Some(request) = &mut self.request {
            request.mcp |= seen.entry().is_some_and(|entry| entry.protocol == Protocol::Mcp);
        }
        if let Some(mut call) = seen.cancels.as_deref().and_then(|id| self.take_call(id)) {
            call.set_error(Some(CANCELLED));
        }
        if seen.entry().is_some_and(Method::is_call) {
            let call = self.begin(seen);
            // A notification gets no response, so its record is complete.
            if seen.id.is_some() {
                call.span.in_scope(|| log_request(seen));
                let call = self.with_earlier_rounds(call, seen);
                self.pending.add_call(&self.source, seen.id.clone(), call);
            }
        } else if seen.method.is_some() && seen.id.is_some() {
            // A session can also stall at a request that gets no record, such as `initialize`.
            self.source.span.in_scope(|| log_request(seen));
            if Handshake::begins(seen) {
                self.pending.add_handshake(&self.source, seen, self.request.as_mut());
            } else {
                self.pending.add_other(&self.source, seen);
            }
        }
    }

    /// Takes a running call of this stream, or of another request of its session.
    fn take_call(&self, id: &str) -> Option<RunningCall> {
        let source = &self.source;
        let in_session = || source.unfinished.take_first(source.request_key(self.session?, id));
        self.pending.take_call(id).or_else(in_session)
    }

    /// Returns the record of the call whose question a request answers, or else the request's own.
    fn with_earlier_rounds(&self, round: RunningCall, seen: &Seen) -> RunningCall {
        if !seen.has_answers && seen.request_state.is_none() {
            return round;
        }
        let key = self.source.question_key(&round, seen);
        let Some(mut call) = self.source.unfinished.take_first(key) else { return round };
        *request_bytes(&mut call) += seen.bytes;
        round.discard();
        call
    }

    /// Notes a request in A2A's REST binding, which any response answers.
    pub fn on_rest(&mut self, seen: &Seen) {
        self.pending.work.on_rest(&self.source, seen);
        let call = self.begin(seen);
        self.pending.add_call(&self.source, None, call);
    }

    /// Returns the record of a message that is refused. If that is an answer, its call ends with it.
    pub fn begin_refused(&mut self, seen: &Seen) -> RunningCall {
        self.source.close_question(seen);
        let round = self.begin(seen);
        self.with_earlier_rounds(round, seen)
    }

    /// Starts the record of a message.
    fn begin(&mut self, seen: &Seen) -> RunningCall {
        let kind = if seen.is_task_call() { CallKind::Task } else { CallKind::Tool };

        // The request's record becomes that of its first call. Its path and rule are kept for the
        // further calls of a batch.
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

        call.kind = kind;
        call.set_error(None);
        call.session = self.session;
        call.is_stateless = seen.version.is_some();
        call.request_id = seen.id.as_ref().map(|id| id.trim_matches('"').to_owned());
        call.prompt.clone_from(&seen.prompt);
        call.resource = seen.resource.as_deref().map(secrets::resource_of);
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

fn log_request(seen: &Seen) {
    debug!(method = seen.method, tool = seen.tool, "waiting for the server's answer");
}
