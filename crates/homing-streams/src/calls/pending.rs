//! Matches the responses on one HTTP request or stdio stream with the calls that wait for them.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use homing_api::Code;
use homing_api::calls::CallKind;
use homing_mcp::methods::{Effect, Method};
use homing_mcp::observe::{Seen, TaskState};
use hyper::StatusCode;
use parking_lot::Mutex;

use super::running::RunningCall;
use super::source::CallSource;
use super::unfinished::Ticket;
use super::verdict::{
    CANCELLED, NEXT_REQUEST_MAX, UNANSWERED, refusal_of_handshake, request_bytes,
};
use super::work::Tracker;

/// Calls awaiting a response, per request or session. The oldest is recorded as unanswered.
const PENDING_MAX: usize = 1_024;

/// The requests that wait for a response. Each call is recorded when it is removed.
#[derive(Default)]
pub struct Pending {
    /// Set with the first request.
    source: OnceLock<Arc<CallSource>>,
    /// By their JSON-RPC ID, which a request in A2A's REST binding lacks.
    requests: Mutex<VecDeque<(Option<String>, Request)>>,
    pub(super) work: Tracker,
}

enum Request {
    Call(RunningCall),
    /// A call that another request of its session may cancel or answer.
    InSession(Ticket),
    /// A call that has found its session gone.
    Unread(Ticket),
    /// A request whose response may end the call that returned this MCP task.
    Poll {
        task: String,
        effect: Effect,
        collects: bool,
    },
    /// A subscription, which may bring news of tasks.
    Subscription,
    /// A handshake, and where the record of its HTTP request looks for an error.
    Handshake(Option<Arc<OnceLock<i64>>>),
}

impl Pending {
    /// Returns whether no response is of interest.
    pub fn is_empty(&self) -> bool {
        self.requests.lock().is_empty() && !self.work.is_pending()
    }

    /// Returns whether a tool call waits for its response.
    pub fn has_tool_call(&self) -> bool {
        let mut is_found = false;
        self.update(|call| is_found |= call.tool.is_some());
        is_found
    }

    pub(super) fn add_call(
        &self,
        source: &Arc<CallSource>,
        id: Option<String>,
        mut call: RunningCall,
    ) {
        source.excuse_unread(&call);
        call.set_error(Some(UNANSWERED));
        let request = match call.session.zip(id.as_deref()) {
            Some((session, id)) => {
                let kept = source.unfinished.keep(source.request_key(session, id), call);
                kept.map_or_else(Request::Call, Request::InSession)
            }
            None => Request::Call(call),
        };
        self.add(source, id, request);
    }

    /// Notes a request that is not a call, if its response can tell of one.
    pub(super) fn add_other(&self, source: &Arc<CallSource>, seen: &Seen) {
        let effect = seen.effect();
        let collects = seen.entry().is_some_and(|entry| entry.collects());
        let id = seen.id.clone();
        match seen.task.clone() {
            Some(task) => self.add(source, id, Request::Poll { task, effect, collects }),
            None if effect == Effect::Listens => self.add(source, id, Request::Subscription),
            None => {}
        }
    }

    /// Notes a handshake. On stdio it has no `request`, and gets a record only if it is refused.
    pub(super) fn add_handshake(
        &self,
        source: &Arc<CallSource>,
        seen: &Seen,
        request: Option<&mut RunningCall>,
    ) {
        let error = request.map(|it| it.handshake.get_or_insert_default().clone());
        self.add(source, seen.id.clone(), Request::Handshake(error));
    }

    fn add(&self, source: &Arc<CallSource>, id: Option<String>, request: Request) {
        self.source.get_or_init(|| source.clone());
        let mut requests = self.requests.lock();
        if requests.len() == PENDING_MAX
            && let Some((_, oldest)) = requests.pop_front()
        {
            self.call_of(oldest);
        }
        requests.push_back((id, request));
    }

    fn take(&self, id: Option<&str>) -> Option<(Option<String>, Request)> {
        let mut requests = self.requests.lock();
        let at = requests.iter().position(|(own, _)| own.is_none() || own.as_deref() == id)?;
        requests.remove(at)
    }

    pub(super) fn take_call(&self, id: &str) -> Option<RunningCall> {
        self.call_of(self.take(Some(id))?.1)
    }

    /// Takes all calls, whose HTTP request has come to nothing.
    pub(super) fn take_calls(&self) -> impl Iterator<Item = RunningCall> {
        let requests = std::mem::take(&mut *self.requests.lock());
        requests.into_iter().filter_map(|(_, request)| self.call_of(request))
    }

    fn call_of(&self, request: Request) -> Option<RunningCall> {
        match request {
            Request::Call(call) => Some(call),
            Request::InSession(ticket) | Request::Unread(ticket) => {
                self.source.get()?.unfinished.take(ticket)
            }
            Request::Poll { .. } | Request::Subscription | Request::Handshake(_) => None,
        }
    }

    pub(super) fn update(&self, mut change: impl FnMut(&mut RunningCall)) {
        let Some(source) = self.source.get() else { return };
        for (_, request) in self.requests.lock().iter_mut() {
            match request {
                Request::Call(call) => change(call),
                Request::InSession(ticket) | Request::Unread(ticket) => {
                    source.unfinished.update(*ticket, &mut change);
                }
                Request::Poll { .. } | Request::Subscription | Request::Handshake(_) => {}
            }
        }
    }

    /// Notes the body of a REST request.
    pub fn on_rest_body(&self, seen: &Seen) {
        self.work.on_rest_body(seen);
        self.update(|call| {
            call.task = call.task.take().or_else(|| seen.task.clone());
            *request_bytes(call) = seen.bytes;
        });
    }

    /// Notes the status of the HTTP response, which is the outcome unless a message says more.
    pub fn on_status(&self, status: StatusCode, is_readable: bool) {
        if !status.is_success() || !is_readable {
            self.work.on_unreadable();
        }
        self.update(|call| {
            call.status = Some(status.as_u16());
            let is_deferred = status == StatusCode::ACCEPTED && call.session.is_some();
            if !status.is_success() {
                call.error = None;
            } else if call.request_id.is_none() || !(is_readable || is_deferred) {
                call.set_error(None);
            }
        });
        if status == StatusCode::NOT_FOUND {
            self.on_session_gone();
        }
    }

    fn on_session_gone(&self) {
        let Some(source) = self.source.get() else { return };
        for (_, request) in self.requests.lock().iter_mut() {
            if let Request::InSession(ticket) = *request
                && let Some(call) = source.unfinished.take(ticket)
                && let Some(ticket) = source.await_repetition(call)
            {
                *request = Request::Unread(ticket);
            }
        }
    }

    /// Ends all calls, because a rule has refused their HTTP request.
    pub(super) fn refuse_all(&self, code: Code, rule: &str) {
        self.take_calls().for_each(|mut call| call.refuse(code, rule));
    }

    /// Notes a message of the server.
    pub fn on_message(&self, seen: &Seen) {
        self.work.on_response(seen);
        let Some(source) = self.source.get() else { return };
        let call_of_task = |task: &str| source.unfinished.take_first(source.task_key(task));

        // A message with a method answers no request, but it may bring news of a task.
        if seen.method.is_some() {
            if let Some(call) = seen.state.and(seen.task.as_deref()).and_then(call_of_task) {
                source.settle(call, seen);
            }
            return;
        }

        let Some((id, request)) = self.take(seen.id.as_deref()) else { return };
        let call = match request {
            Request::Handshake(error) => return on_handshake(source, error.as_deref(), seen),
            Request::Unread(_) => return self.add(source, id, request),
            // A refused poll says nothing of its task.
            Request::Poll { .. } if seen.refusal.is_some() => None,
            Request::Poll { task, collects, .. } if collects || seen.state.is_some() => {
                call_of_task(&task)
            }
            Request::Poll { task, effect: Effect::Ends, .. } if seen.error_code.is_none() => {
                if let Some(mut call) = call_of_task(&task) {
                    call.set_error(Some(CANCELLED));
                }
                None
            }
            request => self.call_of(request),
        };
        let Some(mut call) = call else { return };

        let is_last = seen.error_code.is_some() || seen.state.is_some_and(TaskState::is_final);
        if call.kind == CallKind::Task && call.status.is_some() && !is_last {
            // A2A streams a task's updates as further responses, of which the last one counts.
            let was_running = call.has_running_task;
            call.has_running_task =
                seen.state.map_or(was_running, |state| state == TaskState::Working);
            call.on_answer(seen);
            let streams =
                call.method.as_deref().and_then(Method::named).is_some_and(Method::streams);
            if streams && call.has_running_task {
                call.set_error(Some(UNANSWERED));
            }
            self.add(source, id, Request::Call(call));
        } else {
            source.settle(call, seen);
        }
    }
}

fn on_handshake(source: &CallSource, error: Option<&OnceLock<i64>>, response: &Seen) {
    let Some(code) = refusal_of_handshake(response) else { return };
    if let Some(error) = error {
        error.get_or_init(|| code);
    } else {
        let mut call = source.begin(CallKind::Tool);
        call.method = Some("initialize".to_owned());
        call.on_answer(response);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let Some(source) = self.source.get() else { return };
        for (_, request) in self.requests.get_mut() {
            let Request::InSession(ticket) = *request else { continue };
            let mut is_open = false;
            source
                .unfinished
                .update(ticket, |it| is_open = it.error.as_deref() == Some(UNANSWERED));
            if is_open {
                source.unfinished.expire(ticket, NEXT_REQUEST_MAX);
            } else {
                source.unfinished.take(ticket);
            }
        }
    }
}
