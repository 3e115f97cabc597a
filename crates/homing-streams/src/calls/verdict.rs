//! Gives a call the outcome that its protocol reports. Both sides use this, and so agree.

use std::hash::Hash;
use std::time::Duration;

use homing_api::Code;
use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_mcp::methods::{Effect, Method};
use homing_mcp::observe::{Refusal, Seen, TaskState};
use homing_mcp::wire::{METHOD_NOT_FOUND, UNSUPPORTED_VERSION};
use hyper::HeaderMap;

use super::running::{Key, RPC_ERROR, RunningCall};
use super::source::CallSource;
use super::unfinished::Ticket;

/// The error of a call whose response never came.
pub(super) const UNANSWERED: &str = "unanswered";
pub(super) const CANCELLED: &str = "cancelled";
const TASK_FAILED: &str = "task_failed";
const GRPC_CANCELLED: i64 = 1;

/// How long a person may take over a question, or a client between two polls of a task.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// How long a client takes to send the request that follows at once. The official SDKs resume a
/// broken stream after a second.
pub(super) const NEXT_REQUEST_MAX: Duration = Duration::from_secs(3);
/// How long a client takes to repeat a call in a new session, whose server may have to start first.
const REPETITION_MAX: Duration = Duration::from_secs(20);

impl RunningCall {
    /// Returns whether it opens the event stream of an MCP session. A client may leave that at any
    /// time, and a short session ends before the server has answered.
    pub(super) fn is_listening(&self) -> bool {
        self.session.is_some() && self.method.as_deref() == Some("GET")
    }

    /// Takes the outcome from a gRPC status in a response's headers or trailers.
    pub fn on_grpc_status(&mut self, fields: &HeaderMap) {
        let code = fields.get("grpc-status").and_then(|code| code.to_str().ok()?.parse().ok());
        if self.outcome == CallOutcome::Ok && code.is_some_and(|code| code != 0) {
            self.rpc_code = code;
            self.set_error(Some(if code == Some(GRPC_CANCELLED) { CANCELLED } else { RPC_ERROR }));
        }
    }

    /// Notes that the response was cut short.
    pub fn on_cut(&mut self) {
        if self.outcome == CallOutcome::Ok && !self.is_listening() {
            self.fail(Code::StreamBroken);
        }
    }

    pub(super) fn set_error(&mut self, error: Option<&str>) {
        self.outcome = if error.is_some() { CallOutcome::Failed } else { CallOutcome::Ok };
        self.error = error.map(str::to_owned);
    }

    /// Takes the outcome from a response, or from an event about the call's task.
    pub(super) fn on_answer(&mut self, seen: &Seen) {
        let effect = || Some(Method::named(self.method.as_deref()?)?.effect);
        let of_task = match seen.state {
            Some(TaskState::Failed) => Some(TASK_FAILED),
            Some(TaskState::Cancelled) if effect() != Some(Effect::Ends) => Some(CANCELLED),
            _ => None,
        };
        self.set_error(seen.error().or(of_task));
        if self.status.is_some_and(|status| status >= 300) {
            self.outcome = CallOutcome::Failed;
        }
        self.rpc_code = seen.error_code;
        *response_bytes(self) += seen.bytes;
        if self.task.is_none() && (self.kind == CallKind::Task || seen.state.is_some()) {
            self.task.clone_from(&seen.task);
        }
        // Only a peer's daemon can speak for its rules, not a local server.
        if let (Direction::Out, Some(Refusal { code, rule })) = (self.direction, &seen.refusal) {
            self.refuse(Code::from_text(code).unwrap_or(Code::PolicyDenied), rule);
            self.rpc_code = None;
        }
    }
}

impl CallSource {
    /// Records an MCP call with its response, unless that is a question or a running task.
    pub(super) fn settle(&self, mut call: RunningCall, seen: &Seen) {
        call.on_answer(seen);
        call.session = None;
        if call.outcome != CallOutcome::Ok || call.kind != CallKind::Tool {
            return;
        }
        let key = match &call.task {
            Some(task) if seen.state.is_some() => self.task_key(task),
            None if seen.needs_input => self.question_key(&call, seen),
            _ => return,
        };
        if seen.state != Some(TaskState::Completed) {
            call.set_error(Some(UNANSWERED));
            self.unfinished.park(key, call, SILENCE_MAX);
        } else if !call.is_stateless {
            // In a session, the client now fetches the result, which may still be a tool's error.
            self.unfinished.park(key, call, NEXT_REQUEST_MAX);
        }
    }

    /// Keeps the record of a request whose session is gone. The server has not taken it for a call,
    /// so it has failed only if its client does not repeat it.
    pub(super) fn await_repetition(&self, mut call: RunningCall) -> Option<Ticket> {
        let key = self.unread_key(&call);
        call.kind = CallKind::Http;
        call.method = Some("POST".to_owned());
        call.tool = None;
        call.prompt = None;
        call.resource = None;
        call.request_id = None;
        call.session = None;
        let ticket = self.unfinished.keep(key, call).ok()?;
        self.unfinished.expire(ticket, REPETITION_MAX);
        Some(ticket)
    }

    /// Records the request that a new call repeats as a part of its handshake.
    pub(super) fn excuse_unread(&self, call: &Call) {
        if let Some(mut request) = self.unfinished.take_first(self.unread_key(call)) {
            request.set_error(None);
        }
    }

    fn unread_key(&self, call: &Call) -> Key {
        self.key(("unread", &call.tool, &call.prompt, &call.resource))
    }

    pub(super) fn key(&self, link: impl Hash) -> Key {
        self.unfinished.key((self.peer, &self.service, self.direction, link))
    }

    pub(super) fn task_key(&self, task: &str) -> Key {
        self.key(("task", task))
    }

    /// Includes what was called, so that no call can hide in the record of another.
    pub(super) fn question_key(&self, call: &Call, seen: &Seen) -> Key {
        self.key(("question", &call.tool, &call.prompt, &call.resource, seen.request_state))
    }

    pub(super) fn request_key(&self, session: Key, id: &str) -> Key {
        self.key(("request", session, id))
    }
}

/// Returns the error that refuses a handshake, unless it only asks for another version of MCP.
pub(super) fn refusal_of_handshake(response: &Seen) -> Option<i64> {
    response.error_code.filter(|code| ![METHOD_NOT_FOUND, UNSUPPORTED_VERSION].contains(code))
}

pub(super) fn request_bytes(call: &mut Call) -> &mut u64 {
    if call.direction == Direction::In { &mut call.received_bytes } else { &mut call.sent_bytes }
}

fn response_bytes(call: &mut Call) -> &mut u64 {
    if call.direction == Direction::In { &mut call.sent_bytes } else { &mut call.received_bytes }
}
