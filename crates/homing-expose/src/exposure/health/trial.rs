//! Tries an MCP server as a client would: it opens a session and lists the tools.
//!
//! That happens when the service starts, when its owner asks, after a crash, and at growing
//! intervals while it is down. A server that works is left alone.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use homing_api::documents::OutputLine;
use homing_api::{ApiError, Code, words};
use homing_control::agent::AgentHandle;
use homing_streams::reports::TriedList;
use homing_types::Service;
use tokio::io::DuplexStream;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

use super::limits::{
    ANSWER_WAIT, LATE_ANSWER_WAIT, PAUSE_MAX, PAUSE_MIN, PAUSE_SHARE, REPORTED_LINES_MAX,
    TRIALS_MAX, TURN_MAX,
};
use super::monitor::{Monitor, Report, State, down_error};
use super::trial_route::TrialRoute;
use crate::exposure::context::{Content, Host};
use crate::exposure::environment::Environment;

/// The outer error is the handshake's, and the inner one the list's.
type Listed = Result<Result<TriedList, ApiError>, ApiError>;

/// The MCP client, which lists a service's tools over the HTTP connections that a function opens.
pub type ToolLister = fn(
    &AgentHandle,
    &Service,
    Arc<dyn Fn() -> DuplexStream + Send + Sync>,
) -> BoxFuture<'static, Listed>;

static TURNS: Semaphore = Semaphore::const_new(TRIALS_MAX);

/// The trials of one service.
pub(super) struct Trials {
    pub(super) host: Arc<Host>,
    pub(super) monitor: Arc<Monitor>,
    pub(super) lister: ToolLister,
    /// Signals that the service may have gone down or come back.
    pub(super) changed: Arc<Notify>,
}

impl Trials {
    /// Runs until the agent stops.
    pub(super) async fn run(self) {
        let signal = async {
            loop {
                self.until(State::is_failing).await;
                self.changed.notify_one();
                self.until(|state| !state.is_failing()).await;
                self.changed.notify_one();
            }
        };
        tokio::select! {
            () = self.repeat() => {}
            () = signal => {}
            () = self.monitor.readmit_after_crashes() => {}
            () = self.host.agent.ended() => {}
        }
    }

    async fn repeat(&self) {
        let clock = self.host.agent.clock;
        let mut down_since = clock.mono();
        loop {
            tokio::select! {
                () = self.until(|state| state.is_wanted) => {}
                () = self.until_due(clock.mono().since(down_since)) => {}
            }
            self.monitor.state.send_modify(|state| {
                if std::mem::take(&mut state.is_wanted) || state.fault.is_none() {
                    down_since = clock.mono();
                }
                state.crash = None;
            });
            let route = TrialRoute::to(&self.host);
            let is_overtaken = tokio::select! {
                () = self.attempt(&route) => false,
                () = self.until(|state| state.is_wanted) => true,
            };
            if is_overtaken {
                route.monitor.stop_processes().await;
            }
        }
    }

    async fn until(&self, holds: fn(&State) -> bool) {
        self.monitor.state.subscribe().wait_for(holds).await.ok();
    }

    async fn until_due(&self, down_for: Duration) {
        sleep(PAUSE_MIN).await;
        let pause = (down_for / PAUSE_SHARE).min(PAUSE_MAX);
        timeout(pause, self.until(|state| state.fault.is_none())).await.ok();
        self.until(|it| it.is_mcp && it.serving == 0 && (it.fault.is_some() || it.crash.is_some()))
            .await;
    }

    async fn attempt(&self, route: &Arc<TrialRoute>) {
        let turn = TURNS.acquire().await;
        let to = route.clone();
        let connect = Arc::new(move || to.clone().connect());
        let mut listing = (self.lister)(&self.host.agent, &self.host.entry.name, connect);
        let mut listed = timeout(TURN_MAX, &mut listing).await;
        drop(turn);
        if listed.is_err() {
            listed = timeout(ANSWER_WAIT - TURN_MAX, &mut listing).await;
        }
        let mut reported = 0;
        if listed.is_err() {
            let output = route.monitor.log.after(0);
            reported = output.last().map_or(0, |line| line.number);
            let how = format!("the server has not answered in {}", words::duration(ANSWER_WAIT));
            let why = "if it is only slow to start, it comes up by itself";
            self.conclude(Err(down_error(&self.host.entry, how).why(why)), output);
            listed = timeout(LATE_ANSWER_WAIT, &mut listing).await;
        }
        // The process may hold a lock or a port that the first caller's will need.
        route.monitor.stop_processes().await;
        if let Ok(listed) = listed {
            self.conclude(self.judge(listed, route), route.monitor.log.after(reported));
        }
    }

    /// Words a failure, with the code `target_down` if callers would meet it too. Peers may see
    /// its message, so the server's own words go into `why`.
    fn judge(&self, listed: Listed, route: &TrialRoute) -> Result<TriedList, ApiError> {
        let (error, is_down) = match listed {
            Ok(Ok(tools)) => return Ok(tools),
            Ok(Err(error)) => {
                let is_cut = matches!(error.code, Code::StreamBroken | Code::TargetDown);
                (error, is_cut)
            }
            Err(error) => (error, !route.is_excused()),
        };

        // A crash, or a server that does not listen, explains more than the client's error.
        let entry = &self.host.entry;
        let crash = route.monitor.state.borrow().crash.clone();
        if let Some(fault) = crash.or_else(|| self.fault_of_upstream()) {
            return Err(down_error(entry, fault));
        }

        let unlisted = ApiError::new(Code::AgentFailed, "the server did not list its tools");
        let failure = match (is_down, route.wants_key()) {
            (true, true) if entry.options.header_file.is_none() => {
                down_error(entry, "the server needs a login, which only its assistant has".into())
                    .hint("if it takes a key, add that to the entry's headers and import again")
            }
            (true, true) => down_error(entry, "the server refuses its key".to_owned())
                .hint("correct the key in the service's --header-file"),
            (true, false) => {
                down_error(entry, "the server does not accept an MCP client".to_owned())
            }
            (false, true) => unlisted
                .hint("unless callers bring their own key, add --header-file FILE --replace"),
            (false, false) => unlisted,
        };

        // The server's words may repeat a secret, so they are left out if the secrets cannot be
        // read.
        let environment = Environment::new(&entry.target, &entry.options);
        let secrets = environment.secrets().map_err(|_| failure.clone())?;
        Err(failure.why(secrets.blank(&error.why.unwrap_or(error.message))))
    }

    fn fault_of_upstream(&self) -> Option<String> {
        let Content::Proxy(proxy) = &self.host.content else { return None };
        proxy.upstream.fault()
    }

    fn conclude(&self, tools: Result<TriedList, ApiError>, mut output: Vec<OutputLine>) {
        // The probe sees sooner than a trial that a server listens again.
        let is_ours =
            |it: &&ApiError| it.code == Code::TargetDown && self.fault_of_upstream().is_none();
        let fault = tools.as_ref().err().filter(is_ours).map(|error| error.message.clone());
        if fault.is_none() || !self.is_repetition(fault.as_deref(), &output) {
            self.write_down(tools.as_ref().err(), &output);
        }
        output.drain(..output.len().saturating_sub(REPORTED_LINES_MAX));
        self.monitor.state.send_modify(|state| {
            if state.serving == 0 {
                state.fault = fault;
            } else {
                // A server that locks a file fails only because it is in use. It is tried afterwards.
                state.crash = fault;
            }
            state.report =
                (!state.is_wanted).then(|| Report { tools: tools.map(Arc::new), output });
        });
    }

    /// Returns whether the trial before this one failed alike, so that the log needs no copy.
    fn is_repetition(&self, fault: Option<&str>, output: &[OutputLine]) -> bool {
        // Digits are left out, because times and process IDs always differ.
        let gist = |lines: &[OutputLine]| -> Vec<String> {
            let last = lines.iter().rev().take(REPORTED_LINES_MAX);
            last.map(|line| line.text.replace(char::is_numeric, "")).collect()
        };
        let state = self.monitor.state.borrow();
        state.fault.as_deref() == fault
            && state.report.as_ref().is_some_and(|it| gist(&it.output) == gist(output))
    }

    fn write_down(&self, error: Option<&ApiError>, output: &[OutputLine]) {
        let log = &self.monitor.log;
        for line in output {
            log.add(line.source, &line.text);
        }
        match error {
            Some(error) if output.last().is_some_and(|line| line.text == error.message) => {}
            Some(error) => log.note(&error.message_with_cause()),
            None => log.note("the server has listed its tools"),
        }
    }
}
