//! What is known of one service's server, as its processes and its trials report it.

use std::sync::Arc;

use homing_api::documents::OutputLine;
use homing_api::exposures::Target;
use homing_api::{ApiError, Code, HOMING};
use homing_streams::reports::TriedList;
use homing_types::Service;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use super::limits::{CRASH_PAUSE, FATAL_CALLS_MAX, STOP_MAX};
use super::output_log::OutputLog;
use crate::exposure::environment::Environment;
use crate::exposure::file::Entry;

/// The state and the output of a server.
#[derive(Debug)]
pub(crate) struct Monitor {
    pub(super) state: watch::Sender<State>,
    pub(super) log: Arc<OutputLog>,
    /// Each process that has started since the last restart holds a receiver until it has exited.
    pub(super) processes: Mutex<watch::Sender<()>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// Whether the server may be tried. Any other command could do harm by being run.
    pub(super) is_mcp: bool,
    /// Whether a trial must begin now.
    pub(super) is_wanted: bool,
    /// How a process has failed since the latest trial began.
    pub(super) crash: Option<String>,
    /// The calls in which a process has crashed, since one was last answered.
    pub(super) fatal_calls: usize,
    /// The running processes that have answered.
    pub(super) serving: usize,
    /// Why the latest trial has found the server down.
    pub(super) fault: Option<String>,
    /// What is wrong with its program, directory or other files.
    pub(super) file_fault: Option<String>,
    /// What its health path says.
    verdict: Verdict,
    /// `None` while a wanted trial has no result.
    pub(super) report: Option<Report>,
}

/// The result of asking a health path.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It has answered well, or there is none.
    #[default]
    Well,
    Awaited,
    Unwell(String),
}

impl State {
    fn keeps_crashing(&self) -> bool {
        self.fatal_calls >= FATAL_CALLS_MAX
    }

    /// Returns whether the server fails, as opposed to its files.
    pub(super) fn is_failing(&self) -> bool {
        self.fault.is_some() || self.keeps_crashing()
    }
}

/// The result of a trial.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) tools: Result<Arc<TriedList>, ApiError>,
    pub(super) output: Vec<OutputLine>,
}

impl Monitor {
    pub(crate) fn of(entry: &Entry) -> Arc<Self> {
        let is_mcp = entry.target.is_tried(&entry.name, entry.options.mode, entry.speaks);
        let verdict = entry.options.health_path.as_ref().map_or_default(|_| Verdict::Awaited);
        let state = State { is_mcp, is_wanted: is_mcp, verdict, ..State::default() };
        Self::new(Some(entry.name.clone()), state)
    }

    /// Creates one whose output stays out of the daemon's log unless it has a `service`.
    pub(super) fn new(service: Option<Service>, state: State) -> Arc<Self> {
        Arc::new(Self {
            state: watch::Sender::new(state),
            log: Arc::new(OutputLog::new(service)),
            processes: Mutex::new(watch::Sender::new(())),
        })
    }

    pub(super) fn fault(&self) -> Option<String> {
        let state = self.state.borrow();
        let crashes = state.keeps_crashing().then_some("the server keeps crashing in calls");
        let unwell = match &state.verdict {
            Verdict::Well => None,
            Verdict::Awaited => Some("its health path has not answered yet"),
            Verdict::Unwell(fault) => Some(fault.as_str()),
        };
        let faults = [state.file_fault.as_deref(), unwell, state.fault.as_deref(), crashes];
        faults.into_iter().flatten().next().map(str::to_owned)
    }

    /// Returns whether that is news.
    pub(super) fn set_verdict(&self, verdict: Verdict) -> bool {
        self.state.send_if_modified(|state| {
            let is_news = state.verdict != verdict;
            state.verdict = verdict;
            is_news
        })
    }

    /// Waits until the health path, if there is one, has been asked.
    pub(crate) async fn first_check(&self) {
        drop(self.state.subscribe().wait_for(|state| state.verdict != Verdict::Awaited).await);
    }

    /// Returns whether the server has listed its tools in the latest trial.
    pub(crate) fn has_passed(&self) -> bool {
        self.state.borrow().report.as_ref().is_some_and(|report| report.tools.is_ok())
    }

    /// Returns whether a trial has found it down.
    pub(crate) fn has_failed(&self) -> bool {
        self.state.borrow().fault.is_some()
    }

    /// Notes a failed process. A trial judges the server, since a caller's input may be the cause.
    pub(crate) fn on_crash(&self, how: String) {
        self.log.note(&how);
        if let Some(service) = self.log.service.as_ref().filter(|_| self.has_passed()) {
            warn!(%service, error = how.as_str(), "a process of an MCP server has failed");
        }
        self.state.send_modify(|state| state.crash = Some(how));
    }

    pub(super) fn forget_fatal_calls(&self) {
        self.state.send_modify(|state| state.fatal_calls = 0);
    }

    /// Gives a server that keeps crashing one more call after each pause.
    pub(super) async fn readmit_after_crashes(&self) {
        let mut state = self.state.subscribe();
        while state.wait_for(State::keeps_crashing).await.is_ok() {
            let count = state.borrow().fatal_calls;
            let is_over =
                timeout(CRASH_PAUSE, state.wait_for(|it| it.fatal_calls != count)).await.is_err();
            if is_over {
                self.state.send_modify(|state| state.fatal_calls = FATAL_CALLS_MAX - 1);
            }
        }
    }

    /// Returns whether that is news. A server whose files are back is tried at once.
    pub(super) fn set_file_fault(&self, fault: Option<String>) -> bool {
        self.state.send_if_modified(|state| {
            let is_news = state.file_fault != fault;
            state.is_wanted |= is_news && fault.is_none() && state.fault.is_some();
            state.file_fault = fault;
            is_news
        })
    }

    /// Leaves the server alone until its owner asks for a trial.
    pub(crate) fn skip_trials(&self) {
        self.state.send_modify(|state| (state.is_mcp, state.is_wanted) = (false, false));
    }

    pub(super) fn want_trial(&self) {
        self.state.send_modify(|state| {
            state.is_mcp = true;
            state.is_wanted = true;
            state.report = None;
        });
    }

    /// Ends the running processes and waits for them. Those that start meanwhile stay.
    pub(crate) async fn stop_processes(&self) {
        let running = std::mem::replace(&mut *self.processes.lock(), watch::Sender::new(()));
        running.send_replace(());
        timeout(STOP_MAX, running.closed()).await.ok();
    }
}

fn hint_for_command(entry: &Entry) -> String {
    /// The withheld variables that a hint names.
    const NAMED_MAX: usize = 8;

    let logs = format!("{HOMING} logs --service {}", entry.name);
    let withheld = Environment::new(&entry.target, &entry.options).withheld();
    if withheld.is_empty() {
        return logs;
    }
    let names = homing_api::words::abridged(withheld.into_iter(), NAMED_MAX).join(", ");
    format!(
        "{logs}; it does not get the variables {names}, so pass any that it needs with --env NAME"
    )
}

pub(super) fn down_error(entry: &Entry, fault: String) -> ApiError {
    ApiError::new(Code::TargetDown, fault).hint(match entry.target {
        Target::Command { .. } => hint_for_command(entry),
        _ => format!("{HOMING} expose list"),
    })
}
