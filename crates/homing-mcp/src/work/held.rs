//! The work that outlasts a request: tasks, questions and A2A contexts.
//!
//! The host only overhears what the server tells its clients. If nobody polls a task, its end is
//! never seen, so a drain waits only while the caller shows interest. A caller that has asked for
//! push notifications has no reason to poll, so its task is awaited until the host has seen its last
//! notification leave, or else for the whole grace period.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use super::limits::{
    DELIVERY, HELD_MAX, INPUT_PATIENCE, POLL_PATIENCE_MAX, POLL_PATIENCE_MIN, UNATTENDED_MAX,
};
use super::{Item, Request, Weight};
use crate::methods::{Effect, Method};
use crate::observe::{Handle, Seen, TaskState};

/// The errors for an unknown task in A2A: in JSON-RPC, and in the REST binding.
const A2A_UNKNOWN_TASK: [i64; 2] = [-32_001, 404];
/// MCP uses "invalid params" for that.
const MCP_UNKNOWN_TASK: i64 = -32_602;

/// How far a piece of work has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It runs, or its result has not been collected.
    Working,
    /// It needs its caller's input.
    Waiting,
    /// It has failed or was cancelled, and the client may still ask why.
    Ending,
    Done,
}

#[derive(Debug)]
pub(super) struct Entry<C> {
    /// The request whose response first named it.
    pub(super) origin: Request<C>,
    pub(super) stage: Stage,
    /// When it entered its stage.
    since: Duration,
    /// When a caller last asked about it, or was told of it.
    touched: Duration,
    /// The longest time between two polls that was seen or suggested.
    longest_pause: Duration,
    /// The open questions with this handle. A server may give several the same state.
    questions: u32,
    /// Whether the server has agreed to push its updates.
    is_pushed: bool,
}

/// The entries of each caller. Two processes of one command may use the same ID.
#[derive(Debug)]
pub(super) struct Held<C> {
    callers: BTreeMap<C, BTreeMap<Handle, Entry<C>>>,
    count: usize,
}

impl<C> Held<C> {
    pub(super) fn new() -> Self {
        Self { callers: BTreeMap::new(), count: 0 }
    }
}

impl<C: Copy + Ord> Held<C> {
    /// Returns the caller's own entry, or else another's: one agent may pass a task to the next.
    pub(super) fn find(&self, caller: C, handle: &Handle) -> Option<&Entry<C>> {
        let own = self.callers.get(&caller).into_iter();
        own.chain(self.callers.values()).find_map(|entries| entries.get(handle))
    }

    pub(super) fn task(&self, caller: C, task: &str) -> Option<&Entry<C>> {
        self.find(caller, &Handle::Task(task.to_owned()))
    }

    fn task_mut(&mut self, caller: C, task: &str) -> Option<&mut Entry<C>> {
        let handle = Handle::Task(task.to_owned());
        let holder = self.find(caller, &handle)?.origin.channel.caller;
        self.callers.get_mut(&holder)?.get_mut(&handle)
    }

    pub(super) fn has_task(&self, caller: C) -> bool {
        let mut own = self.callers.get(&caller).into_iter().flatten();
        own.any(|(handle, entry)| matches!(handle, Handle::Task(_)) && entry.origin.tool.is_some())
    }

    pub(super) fn answers_question(&self, caller: C, seen: &Seen) -> bool {
        let entry = answered_by(seen).and_then(|handle| self.callers.get(&caller)?.get(&handle));
        entry.is_some_and(|entry| entry.questions > 0 && entry.origin.tool == seen.tool)
    }

    /// Notes a request about a task, or its end.
    pub(super) fn on_interest(&mut self, now: Duration, caller: C, task: &str, is_input: bool) {
        let Some(entry) = self.task_mut(caller, task) else { return };
        let goes_on = is_input && entry.stage == Stage::Waiting;
        entry.advance(now, if goes_on { Stage::Working } else { entry.stage });
    }

    /// Closes the question that a request answers, if there is one.
    pub(super) fn on_answers(&mut self, caller: C, seen: &Seen) {
        let Some(handle) = answered_by(seen) else { return };
        if let Some(entry) = self.callers.get_mut(&caller).and_then(|own| own.get_mut(&handle)) {
            entry.questions = entry.questions.saturating_sub(1);
            if entry.questions == 0 {
                entry.stage = Stage::Done;
            }
        }
    }

    pub(super) fn on_notification(&mut self, now: Duration, caller: C, seen: &Seen) {
        if let Some((task, state)) = seen.task.as_deref().zip(seen.state)
            && let Some(entry) = self.task_mut(caller, task)
            && entry.stage != Stage::Done
        {
            entry.on_state(now, state, seen);
        }
    }

    pub(super) fn on_response(&mut self, now: Duration, request: &Request<C>, seen: &Seen) {
        let caller = request.channel.caller;
        if request.is_a2a()
            && let Some(context) = seen.context.clone()
        {
            self.insert(now, Handle::Context(context), request, Stage::Done);
        }

        if let Some((task, state)) = seen.task.as_ref().zip(seen.state) {
            let is_announced = request.creates && request.task.is_none();
            if is_announced || self.task(caller, task).is_none() {
                self.insert(now, Handle::Task(task.clone()), request, Stage::Working);
            }
            if let Some(entry) = self.task_mut(caller, task) {
                entry.on_state(now, state, seen);
            }
        } else if let Some(task) = &request.task {
            // Another caller is told "not found" of a task that is still running.
            if let Some(entry) = self.task_mut(caller, task)
                && (seen.error_code.is_none() || entry.origin.channel.caller == caller)
            {
                entry.advance(now, stage_after(request, seen).unwrap_or(entry.stage));
            }
        } else if seen.needs_input {
            let handle = question(seen.request_state, request.tool.as_deref());
            let earlier = self.callers.get(&caller).and_then(|own| own.get(&handle));
            let questions = earlier.map_or(0, |entry| entry.questions).saturating_add(1);
            // Without a state, any member can take the answer.
            let stage = if seen.request_state.is_some() { Stage::Waiting } else { Stage::Done };
            self.insert(now, handle, request, stage).questions = questions;
        }

        // An error means that the server has not agreed to push anything.
        if request.asks_for_push
            && seen.error_code.is_none()
            && let Some(task) = request.task.as_ref().or(seen.task.as_ref())
            && let Some(entry) = self.task_mut(caller, task)
        {
            entry.is_pushed = true;
        }
    }

    /// Notes a push notification. The last one is still on its way, so its task is only ending.
    pub(super) fn on_push(&mut self, now: Duration, task: &str, state: TaskState) {
        let handle = Handle::Task(task.to_owned());
        let entries = self.callers.values_mut().filter_map(|own| own.get_mut(&handle));
        for entry in entries.filter(|entry| entry.is_pushed && entry.stage != Stage::Done) {
            let stage = match state {
                TaskState::Working => Stage::Working,
                TaskState::Waiting => Stage::Waiting,
                _ => Stage::Ending,
            };
            entry.advance(now, stage);
        }
    }

    pub(super) fn end_session(&mut self, caller: C, session: u64) {
        let own = self.callers.get_mut(&caller).into_iter().flat_map(BTreeMap::values_mut);
        for entry in own.filter(|entry| entry.origin.channel.session == Some(session)) {
            entry.stage = Stage::Done;
            entry.questions = 0;
        }
    }

    pub(super) fn unfinished(&self, now: Duration) -> impl Iterator<Item = Item<'_, C>> {
        self.callers.values().flatten().filter_map(move |(handle, entry)| {
            let item = entry.origin.item(false, entry.weight(now)?);
            Some(match handle {
                Handle::Task(task) => Item { kind: "task", task: Some(task), ..item },
                _ => Item { kind: "question", ..item },
            })
        })
    }

    fn insert(
        &mut self,
        now: Duration,
        handle: Handle,
        request: &Request<C>,
        stage: Stage,
    ) -> &mut Entry<C> {
        if self.count >= HELD_MAX {
            self.make_room();
        }
        let own = self.callers.entry(request.channel.caller).or_default();
        self.count += usize::from(own.remove(&handle).is_none());
        own.entry(handle).or_insert(Entry {
            origin: request.clone(),
            stage,
            since: now,
            touched: now,
            longest_pause: Duration::ZERO,
            questions: 0,
            is_pushed: false,
        })
    }

    /// Takes a quarter from the caller that has the most, so that nobody can push out another's.
    fn make_room(&mut self) {
        let Some(most) = self.callers.values_mut().max_by_key(|own| own.len()) else { return };
        let mut entries: Vec<_> = std::mem::take(most).into_iter().collect();
        entries.sort_by_key(|(_, entry)| {
            (matches!(entry.stage, Stage::Working | Stage::Waiting), entry.touched)
        });
        let dropped = entries.len().div_ceil(4);
        *most = entries.into_iter().skip(dropped).collect();
        self.count -= dropped;
        self.callers.retain(|_, own| !own.is_empty());
    }
}

impl<C> Entry<C> {
    fn on_state(&mut self, now: Duration, state: TaskState, seen: &Seen) {
        let suggested = Duration::from_millis(seen.poll_interval_ms.unwrap_or(0));
        self.longest_pause = self.longest_pause.max(suggested);
        // A2A's tasks always come with their result. In MCP 2025-11-25, it takes another request.
        let is_collected = self.stage == Stage::Done || self.origin.is_a2a() || seen.has_result;
        let stage = match state {
            TaskState::Working => Stage::Working,
            TaskState::Waiting => Stage::Waiting,
            _ if is_collected => Stage::Done,
            TaskState::Completed => Stage::Working,
            TaskState::Failed | TaskState::Cancelled => Stage::Ending,
        };
        self.advance(now, stage);
    }

    fn advance(&mut self, now: Duration, stage: Stage) {
        if self.stage == Stage::Working {
            self.longest_pause = self.longest_pause.max(now.saturating_sub(self.touched));
        }
        self.touched = now;
        if std::mem::replace(&mut self.stage, stage) != stage {
            self.since = now;
        }
    }

    /// Returns `None` if a stop would cut nothing.
    fn weight(&self, now: Duration) -> Option<Weight> {
        let awaited_until = match self.stage {
            Stage::Working if self.is_pushed => self.touched + UNATTENDED_MAX,
            Stage::Working => {
                self.touched + (2 * self.longest_pause).clamp(POLL_PATIENCE_MIN, POLL_PATIENCE_MAX)
            }
            // Polls do not count, because a client can poll for hours while nobody answers.
            Stage::Waiting => self.since + INPUT_PATIENCE,
            Stage::Ending => return (now < self.since + DELIVERY).then_some(Weight::Awaited),
            Stage::Done => return None,
        };
        if now < awaited_until {
            return Some(Weight::Awaited);
        }
        (now < self.touched + UNATTENDED_MAX).then_some(Weight::Unattended)
    }
}

/// Returns what a response that gives no state says about the task of its request.
fn stage_after<C>(request: &Request<C>, response: &Seen) -> Option<Stage> {
    if request.method.is_some_and(Method::collects) {
        return Some(Stage::Done);
    }
    let is_unknown = match response.error_code {
        None => return request.has_effect(Effect::Ends).then_some(Stage::Ending),
        Some(code) if request.is_a2a() => A2A_UNKNOWN_TASK.contains(&code),
        Some(code) => code == MCP_UNKNOWN_TASK && !request.has_answers,
    };
    is_unknown.then_some(Stage::Done)
}

fn answered_by(request: &Seen) -> Option<Handle> {
    let answers = request.has_answers || request.request_state.is_some();
    answers.then(|| question(request.request_state, request.tool.as_deref()))
}

/// Names a question by its state or, without one, by its tool.
fn question(state: Option<u64>, tool: Option<&str>) -> Handle {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    Handle::Question(state.unwrap_or_else(|| hasher.hash_one(tool)))
}
