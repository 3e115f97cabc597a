//! Feeds the messages of a stream to its service's ledger, and answers from that ledger.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use homing_api::calls::Direction;
use homing_mcp::observe::{Handle, Seen};
use homing_mcp::work::{Admission, Channel, ChannelId, Ledger, TaskOwner};
use homing_os::clock;
use homing_types::{Mono, NodeId};
use parking_lot::Mutex;

use super::running::{Key, RunningCall};
use super::source::CallSource;
use crate::activity::Activity;

/// The ledger of one service, in one direction.
pub(crate) type SharedLedger = Arc<Mutex<Ledger<NodeId>>>;

/// Where the work of one stream is noted.
#[derive(Debug)]
pub(crate) struct StreamWork {
    pub(crate) id: u64,
    pub(crate) ledger: SharedLedger,
    pub(crate) activity: Arc<Activity>,
    pub(crate) pushes: Weak<dyn PushObserver>,
}

/// Is told of each push notification that a local program sends.
pub(crate) trait PushObserver: Send + Sync {
    fn on_push(&self, seen: &Seen);
}

/// Follows one HTTP request, event stream or stdio session, from its first message of MCP or A2A.
#[derive(Default)]
pub(super) struct Tracker(OnceLock<Tracked>);

struct Tracked {
    ledger: SharedLedger,
    channel: ChannelId,
    /// The caller and session of a stdio stream, whose tasks end with its process.
    stdio: Option<(NodeId, u64)>,
}

/// Returns the time as the ledgers count it.
pub(crate) fn ledger_time() -> Duration {
    clock::since_boot().since(Mono(0))
}

impl Tracker {
    /// Follows an event stream that resumes the responses of a session.
    pub(super) fn resume(&self, source: &CallSource, session: Key) {
        self.open(source, Some(session), true);
    }

    pub(super) fn on_request(&self, source: &CallSource, session: Option<Key>, seen: &Seen) {
        // A push notification has a task's state, but no method (A2A 1.0 §4.3.3).
        let is_push =
            source.direction == Direction::Out && seen.method.is_none() && seen.state.is_some();
        if is_push && let Some(observer) = source.work.get().and_then(|it| it.pushes.upgrade()) {
            observer.on_push(seen);
        }
        // Other protocols look like JSON-RPC too, and their answers may not.
        if self.0.get().is_none() && seen.entry().is_some() {
            self.open(source, session, false);
        }
        self.with(|ledger, channel| ledger.on_request(ledger_time(), channel, seen));
    }

    pub(super) fn on_rest(&self, source: &CallSource, seen: &Seen) {
        self.open(source, None, false);
        self.with(|ledger, channel| ledger.add_request(ledger_time(), channel, seen));
    }

    pub(super) fn on_rest_body(&self, seen: &Seen) {
        self.with(|ledger, channel| ledger.on_rest_body(ledger_time(), channel, seen));
    }

    pub(super) fn on_unreadable(&self) {
        self.with(Ledger::on_unreadable);
    }

    pub(super) fn on_response(&self, seen: &Seen) {
        self.with(|ledger, channel| ledger.on_response(ledger_time(), channel, seen));
    }

    pub(super) fn is_pending(&self) -> bool {
        self.with(|ledger, channel| ledger.is_pending(channel)).unwrap_or(false)
    }

    fn with<T>(&self, act: impl FnOnce(&mut Ledger<NodeId>, ChannelId) -> T) -> Option<T> {
        self.0.get().map(|tracked| act(&mut tracked.ledger.lock(), tracked.channel))
    }

    fn open(&self, source: &CallSource, session: Option<Key>, resumes: bool) {
        let Some(work) = source.work.get() else { return };
        let is_stdio = work.activity.on_rpc();
        // The gateway counts the HTTP requests of local programs.
        if !is_stdio && (source.direction == Direction::Out || !work.activity.is_http()) {
            return;
        }
        self.0.get_or_init(|| {
            let channel = Channel {
                caller: source.peer,
                caller_name: source.peer_name(),
                stream: work.id,
                session: if is_stdio { Some(work.id) } else { session.map(|key| key.0) },
            };
            Tracked {
                ledger: work.ledger.clone(),
                channel: work.ledger.lock().open(channel, resumes.then(ledger_time)),
                stdio: is_stdio.then_some((source.peer, work.id)),
            }
        });
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        let mut ledger = self.ledger.lock();
        ledger.close(ledger_time(), self.channel);
        if let Some((caller, session)) = self.stdio {
            ledger.end_session(caller, session);
        }
    }
}

impl CallSource {
    /// Returns whose request has begun a task of this stream's service.
    pub fn task_owner(&self, task: &str) -> TaskOwner {
        self.ask_ledger(|ledger| ledger.task_owner(self.peer, task)).unwrap_or(TaskOwner::Unknown)
    }

    /// Returns whether one of the caller's tool calls has returned a task.
    pub fn has_task(&self) -> bool {
        self.ask_ledger(|ledger| ledger.has_task(self.peer)).unwrap_or(false)
    }

    /// Returns whether a request answers a question to this caller, which passing it on closes.
    pub fn answers_question(&self, seen: &Seen) -> bool {
        self.ask_ledger(|ledger| ledger.answers_question(self.peer, seen)).unwrap_or(false)
    }

    /// Stops waiting for the answer to a question, which has come and was refused.
    pub(super) fn close_question(&self, answer: &Seen) {
        if let Some(work) = self.work.get() {
            work.ledger.lock().on_refused(self.peer, answer);
        }
    }

    /// Returns whether the service has announced a task, question or context.
    pub fn holds(&self, handle: &Handle) -> bool {
        self.ask_ledger(|ledger| ledger.holds(self.peer, handle)).unwrap_or(false)
    }

    /// Decides on a message whose stream was opened during a drain.
    pub fn admission_in_drain(&self, seen: &Seen) -> Admission {
        self.ask_ledger(|ledger| ledger.admission(self.peer, seen)).unwrap_or(Admission::Refused)
    }

    /// Gives up the work of the session that a request has ended.
    pub fn end_session(&self, request: &RunningCall) {
        if let Some((work, session)) = self.work.get().zip(request.session) {
            work.ledger.lock().end_session(self.peer, session.0);
        }
    }

    fn ask_ledger<T>(&self, ask: impl FnOnce(&Ledger<NodeId>) -> T) -> Option<T> {
        self.work.get().map(|work| ask(&work.ledger.lock()))
    }
}
