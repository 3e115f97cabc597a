//! Tracks what a process is doing between requests: its unfinished tasks and open questions.

use std::collections::VecDeque;

use homing_mcp::observe::{Handle, Seen, TaskState};

use super::limits::WORK_MAX;

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct Work(VecDeque<Handle>);

impl Work {
    /// Notes a client's request, which may answer a question.
    pub(super) fn on_request(&mut self, seen: &Seen) {
        if let Some(state) = seen.request_state {
            self.remove(&Handle::Question(state));
        }
    }

    /// Notes a server's response. A task is finished only once its client has been told in one.
    pub(super) fn on_response(&mut self, seen: &Seen) {
        let Some(handle) = seen.handles().next() else { return };
        // Several questions can have the same state.
        if !matches!(handle, Handle::Question(_)) {
            self.remove(&handle);
        }
        if !seen.state.is_some_and(TaskState::is_final) {
            self.0.push_back(handle);
            self.0.drain(..self.0.len().saturating_sub(WORK_MAX));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn remove(&mut self, handle: &Handle) {
        if let Some(at) = self.0.iter().position(|known| known == handle) {
            self.0.remove(at);
        }
    }
}
