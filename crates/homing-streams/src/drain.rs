//! Drains the agent: by hand, before a stop, and while a newer instance has taken over.
//!
//! ```text
//! refuse new work    → tell the peers → wait for unfinished work  → work before a stop → stop
//!                                       at most the grace period    └── only when stopping ──┘
//! ```
//! A stop also uses its grace period to deliver the outbox.
//! Not here: what counts as work (`crate::streams`).

mod outbox;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::drain::Work;
use homing_control::agent::AgentHandle;
use homing_control::events::Events;
use homing_core::Command;
use homing_core::io::Event;
use homing_core::limits::DRAIN;
use homing_home::health::Health;
use homing_os::boxed;
use homing_transport::Transport;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::dialer::Dialer;
use crate::streams::Streams;
use crate::streams::survey::Survey;
pub use outbox::Undelivered;

/// How often a drain checks whether the running requests have ended.
const CHECK_PERIOD: Duration = Duration::from_millis(20);
/// The pieces of work that are named in a report.
const NAMES_MAX: usize = 100;
/// How long before its streams end a superseded instance looks at what is left.
const LAST_LOOK_AHEAD: Duration = Duration::from_secs(1);

/// Why the agent drains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Causes {
    by_hand: bool,
    superseded: bool,
    /// Once the agent is stopping, the ID of the first stream that was opened afterwards.
    stopping: Option<u64>,
}

impl Causes {
    /// Returns the cause that ends last.
    fn main(self) -> Option<&'static str> {
        let all = [
            (self.stopping.is_some(), "stopping"),
            (self.superseded, "superseded"),
            (self.by_hand, "requested"),
        ];
        all.into_iter().find_map(|(holds, name)| holds.then_some(name))
    }
}

/// Owns the decision whether this agent drains.
pub struct Drain {
    /// The configured grace period.
    pub grace: Duration,
    agent: AgentHandle,
    streams: Arc<Streams>,
    transport: Transport,
    health: Arc<Health>,
    events: Arc<Events>,
    causes: Mutex<Causes>,
    /// Keeps the commands to the core in order.
    announcing: tokio::sync::Mutex<()>,
    /// The work that the stop has cut.
    cut: OnceLock<Survey>,
    undelivered: OnceLock<Undelivered>,
}

impl Drain {
    /// Creates the drain state of a node that is not draining yet.
    pub fn new(grace: Duration, dialer: &Dialer, events: Arc<Events>) -> Arc<Self> {
        Arc::new(Self {
            grace,
            agent: dialer.agent.clone(),
            streams: dialer.streams.clone(),
            transport: dialer.transport.clone(),
            health: dialer.health.clone(),
            events,
            causes: Mutex::default(),
            announcing: tokio::sync::Mutex::default(),
            cut: OnceLock::new(),
            undelivered: OnceLock::new(),
        })
    }

    /// Returns the work that a stop would cut now.
    pub fn unfinished(&self) -> Survey {
        self.streams.survey(self.outgoing_end(), NAMES_MAX)
    }

    /// Returns the work that was cut, once the agent has stopped.
    pub fn cut(&self) -> Option<&Survey> {
        self.cut.get()
    }

    /// Returns what was left in the outbox, once the agent has stopped.
    pub fn undelivered(&self) -> Option<&Undelivered> {
        self.undelivered.get()
    }

    /// Returns whether the agent drains because it is about to stop.
    pub fn is_stopping(&self) -> bool {
        self.causes.lock().stopping.is_some()
    }

    /// Begins or ends a drain by hand, and returns whether that is a change.
    pub async fn set_by_hand(self: &Arc<Self>, by_hand: bool) -> bool {
        let changed = self.update(|causes| causes.by_hand = by_hand);
        self.announce().await;
        changed
    }

    /// Drains while a newer instance runs. A superseded instance publishes only once it resumes.
    pub fn on_notice(self: &Arc<Self>, event: &Event) {
        let superseded = match event {
            Event::Superseded { .. } => true,
            Event::Published { .. } => false,
            _ => return,
        };
        if self.update(|causes| causes.superseded = superseded) && superseded {
            let drain = self.clone();
            self.agent.spawn(async move { drain.report_takeover().await });
        }
    }

    /// Logs the work that is cut when the core ends a superseded instance's streams.
    async fn report_takeover(&self) {
        let is_superseded = || self.causes.lock().superseded;
        let resumed = async {
            while is_superseded() {
                sleep(LAST_LOOK_AHEAD).await;
            }
        };
        if timeout(DRAIN.saturating_sub(LAST_LOOK_AHEAD), resumed).await.is_err() {
            log_cut(&self.unfinished(), "superseded");
        }
    }

    /// Waits until nothing is running or on its way, the drain is cancelled or `grace` has passed.
    #[boxed]
    pub async fn wait(&self, grace: Duration) {
        let finished = async {
            while self.streams.is_draining() && !self.is_finished() {
                sleep(CHECK_PERIOD).await;
            }
            if self.streams.is_draining() {
                self.transport.keep_promises().await;
            }
        };
        let _ = timeout(grace, finished).await;
    }

    /// Checks on the work. Callers could open harmless streams for ever, so a stop refuses those
    /// once nothing else is left, and waits only for the ones that it has accepted.
    fn is_finished(&self) -> bool {
        let survey = self.streams.survey(self.outgoing_end(), 0);
        if !self.is_stopping() {
            return survey.is_drained();
        }
        let was_closed = self.streams.set_closed(survey.is_drained());
        was_closed && survey.is_drained() && survey.optional == 0
    }

    /// Drains and stops the agent. The stop goes on if this call is cancelled.
    /// Of several stops, the one whose grace period ends first applies.
    pub async fn stop(self: &Arc<Self>, grace: Duration) {
        let (drain, next_id) = (self.clone(), self.streams.next_id());
        self.update(|causes| causes.stopping = causes.stopping.or(Some(next_id)));
        self.agent.spawn(async move { drain.finish(grace).await });
        self.agent.ended().await;
    }

    async fn finish(&self, grace: Duration) {
        self.announce().await;
        if !grace.is_zero() {
            // Recipients fetch files over new streams, which the end of the wait refuses.
            let began = self.agent.clock.mono();
            let is_working = || self.streams.survey(self.outgoing_end(), 0).running > 0;
            let _ = timeout(grace, outbox::deliver(&self.agent, is_working)).await;
            self.wait(grace.saturating_sub(self.agent.clock.mono().since(began))).await;
            self.agent.run_stop_work().await;
        }
        let undelivered = outbox::undelivered(&self.agent).await;
        let messages = undelivered.messages;
        if self.undelivered.set(undelivered).is_ok() && messages > 0 {
            warn!(messages, "stopping with undelivered messages in the outbox");
        }
        let mut cut = self.unfinished();
        cut.add_calls(self.streams.calls_from(self.outgoing_end()));
        if self.cut.set(cut.clone()).is_ok() {
            log_cut(&cut, "stopping");
        }
        self.streams.unfinished.end_all();
        self.agent.request_stop().await;
    }

    /// Outgoing calls matter only to a stop. Those that begin later could prolong it for ever.
    fn outgoing_end(&self) -> u64 {
        self.causes.lock().stopping.unwrap_or_default()
    }

    /// Changes the causes, applies the result, and returns whether they changed.
    fn update(self: &Arc<Self>, change: impl FnOnce(&mut Causes)) -> bool {
        let mut causes = self.causes.lock();
        let before = *causes;
        change(&mut causes);
        let cause = causes.main();
        self.health.set("draining", causes.by_hand, String::new);
        self.health.set("stopping", causes.stopping.is_some(), String::new);
        if cause != before.main() {
            self.streams.set_draining(cause.is_some());
            self.events.draining(cause);
            info!(cause, "{}", if cause.is_some() { "draining" } else { "no longer draining" });
            let drain = self.clone();
            self.agent.spawn(async move { drain.announce().await });
        }
        *causes != before
    }

    /// Gives the current state to the core, which tells the peers.
    async fn announce(&self) {
        let _in_order = self.announcing.lock().await;
        let _ = self.agent.raw_command(Command::SetDraining(self.streams.is_draining())).await;
    }
}

fn log_cut(cut: &Survey, reason: &str) {
    if cut.total() > 0 {
        warn!(requests = cut.total(), "{reason} with requests that are still running");
    }
    for Work { peer_name, service, .. } in &cut.named_idle {
        info!(peer = peer_name, service, "closing an idle connection");
    }
    for work in &cut.named {
        let peer = work.peer_name.clone().or_else(|| work.peer.map(|peer| peer.fmt_short()));
        warn!(
            kind = work.kind,
            peer,
            service = work.service,
            method = work.method,
            tool = work.tool,
            task = work.task,
            outgoing = work.outgoing.then_some(true),
            unattended = work.unattended.then_some(true),
            "cutting unfinished work"
        );
    }
}
