//! Anchors the logs on a thread of its own, so that a busy journal blocks nothing else.
//!
//! The log is checked every few seconds, which is local and free. The chain or authority is only
//! contacted as the [`Schedule`] allows, because providers meter every call.

use std::sync::Arc;
use std::time::Duration;

use homing_anchor::{AnchorError, JournalStats, Round};
use homing_api::words;
use homing_home::config::{AnchorConfig, Settings};
use homing_home::health::Health;
use homing_home::home::Home;
use homing_os::clock::Clock;
use homing_streams::dialer::Dialer;
use homing_types::{IdentityKey, Mono, Now, Wall, with_causes};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::lineage::{Goal, Lineage};
use super::log::{AnchoringError, POLL, anchors_updates};
use crate::audit::{AuditLog, Recall, witnesses};

/// The longest pause while waiting for finality or for an error to clear.
const BACKOFF_MAX: Duration = Duration::from_secs(120);
/// How long the last updates may delay a stop. `homing down` waits ten seconds in all.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// The time for the thread to end after that.
const FLUSH_MARGIN: Duration = Duration::from_millis(250);
/// How long a new host's updates wait for the earlier logs. Later they go first, because a log
/// keeper that is away does not protect them either.
const HOLD_MAX: Duration = Duration::from_secs(300);
/// How long after its interval an update may be on its way into a block.
const INCLUSION_MAX: Duration = Duration::from_secs(60);

/// The node's view of the anchoring thread.
#[derive(Clone, Debug)]
pub struct AnchorWatch(watch::Receiver<Option<JournalStats>>);

impl AnchorWatch {
    /// Returns the latest journal counters, or `None` if anchoring is off.
    pub fn waiting(&self) -> Option<JournalStats> {
        *self.0.borrow()
    }

    /// Waits briefly until the thread has sent the last updates. The agent must have ended.
    pub async fn finish(mut self) {
        let closed = async { while self.0.changed().await.is_ok() {} };
        let _ = timeout(FLUSH_MAX + FLUSH_MARGIN, closed).await;
    }
}

/// Starts anchoring and the submissions to external witnesses, as far as they are configured.
pub fn spawn(
    config: &Settings,
    home: &Home,
    audit: &Arc<AuditLog>,
    Dialer { agent, health, .. }: &Dialer,
) -> AnchorWatch {
    witnesses::spawn(audit, &config.audit.external_witnesses);

    let (clock, stopped) = (agent.clock, agent.ended());
    let (stats, receiver) = watch::channel(None);
    let watch = AnchorWatch(receiver);
    if !config.audit.enabled {
        return watch;
    }
    let Some(config) = config.anchor.clone() else { return watch };

    if anchors_updates(&config) {
        let audit = Arc::downgrade(audit);
        agent.before_stop(async move {
            if let Some(audit) = audit.upgrade() {
                audit.release_updates().await;
            }
        });
    }

    let worker = Worker {
        config,
        home: home.clone(),
        key: audit.identity().clone(),
        clock,
        health: health.clone(),
        stats,
        recall: audit.recall(),
        hold_until: clock.now().wall.after(HOLD_MAX),
        schedule: Schedule::new(clock.mono()),
        obstacle: None,
        unrecorded: (0, clock.mono()),
    };

    let thread_health = health.clone();
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(worker.run(stopped)),
        Err(error) => thread_health.raise("anchor_off", error.to_string()),
    };
    if let Err(error) = std::thread::Builder::new().name("audit-anchor".into()).spawn(run) {
        health.raise("anchor_off", error.to_string());
    }

    watch
}

struct Worker {
    config: AnchorConfig,
    home: Home,
    key: IdentityKey,
    clock: Clock,
    health: Arc<Health>,
    stats: watch::Sender<Option<JournalStats>>,
    recall: watch::Receiver<Recall>,
    hold_until: Wall,
    schedule: Schedule,
    /// Why the latest round failed or sent nothing.
    obstacle: Option<String>,
    /// How much is not in a block, and since when nothing has entered one.
    unrecorded: (u64, Mono),
}

impl Worker {
    async fn run(mut self, stopped: impl Future<Output = ()>) {
        tokio::pin!(stopped);
        let mut lineage = tokio::select! {
            biased;
            opened = self.until_open() => opened,
            () = &mut stopped => return,
        };

        tokio::select! {
            () = self.follow(&mut lineage) => {}
            () = stopped => {}
        }

        // Every run logs entries, so flushing checkpoints would make a restart loop spend gas.
        let last_updates = async {
            // The journal may be lost with this host, so these wait for no other log.
            lineage.hold_until(Wall(0))?;
            lineage.rescan();
            match lineage.anchors_updates() {
                true => lineage.flush(Goal::Sent, FLUSH_MAX).await.map(|progress| progress.is_done),
                false => Ok(true),
            }
        };

        let why = match timeout(FLUSH_MAX, last_updates).await {
            Ok(Ok(true)) => return,
            Ok(Err(error)) => with_causes(&error),
            _ => "the chain did not take them in time".to_owned(),
        };
        warn!(%why, "updates may be missing from the chain; run `homing audit anchor now`");
    }

    async fn until_open(&self) -> Lineage {
        loop {
            let error = match Lineage::open(&self.config, &self.home, Some(self.key.clone())) {
                Ok(opened) => break opened,
                Err(error) => error,
            };
            self.health.raise("anchor_off", with_causes(&error));
            // Trying a keystore takes a second of CPU time.
            let is_storage = matches!(error, AnchoringError::Log(_) | AnchoringError::Journal(_));
            sleep(if is_storage { POLL } else { BACKOFF_MAX }).await;
        }
    }

    async fn follow(&mut self, lineage: &mut Lineage) {
        info!(kind = ?self.config.kind, "anchoring the audit log");
        self.health.clear("anchor_off");
        loop {
            let pause = match self.step(lineage).await {
                Ok(()) => {
                    self.health.clear("anchor_off");
                    let due = self.schedule.due.since(self.clock.mono());
                    due.clamp(Duration::from_millis(50), POLL)
                }
                Err(error) => {
                    self.health.raise("anchor_off", with_causes(&error));
                    lineage.reopen();
                    3 * POLL
                }
            };
            tokio::select! {
                Ok(()) = self.recall.changed() => {
                    lineage.rescan();
                    self.schedule = Schedule::new(self.clock.mono());
                }
                () = sleep(pause) => {}
            }
        }
    }

    /// Feeds the journals and runs a round if one is due. Only storage errors are returned.
    async fn step(&mut self, lineage: &mut Lineage) -> Result<(), AnchoringError> {
        let (now, recall) = (self.clock.now(), self.recall.borrow().clone());
        lineage.hold_until(if recall == Recall::Complete { Wall(0) } else { self.hold_until })?;
        lineage.feed(now.wall)?;

        // A first update must not wait for the interval of a checkpoint that is queued before it.
        if self.unrecorded.0 == 0 && lineage.unrecorded(false)? > 0 {
            self.schedule = Schedule::new(now.mono);
        }
        self.schedule.on_backlog(now.mono, lineage.queued()?, self.config.interval);
        if self.schedule.due <= now.mono {
            let round = match lineage.round(now.wall).await {
                Err(error @ AnchoringError::Anchor(AnchorError::Journal(_))) => return Err(error),
                round => self.report(round),
            };
            self.schedule.on_round(self.clock.mono(), &round, lineage.queued()?);
        }

        self.stats.send_replace(Some(lineage.waiting()?));
        if lineage.anchors_updates() {
            self.report_backlog(now, lineage.unrecorded(false)?);
        }
        let unread = match recall {
            Recall::Incomplete(why) if now.wall >= self.hold_until => {
                Some(format!("earlier logs cannot be fetched: {why}"))
            }
            _ => None,
        };
        self.health.set_all("anchor_gap", lineage.gaps(now.wall).chain(unread));
        Ok(())
    }

    /// Updates health. A failed round counts as making no progress.
    fn report(&mut self, round: Result<Round, AnchoringError>) -> Round {
        self.obstacle = match &round {
            Ok(round) => round.held.as_ref().map(ToString::to_string),
            Err(error) => {
                debug!(%error, "cannot anchor the audit log");
                Some(with_causes(error))
            }
        };
        self.health.set_all("anchor_late", self.obstacle.clone().into_iter());
        let round = round.unwrap_or(Round { again: POLL, ..Round::default() });
        let Round { sent, confirmed, removed, .. } = round;
        if sent + confirmed + removed > 0 {
            info!(sent, confirmed, removed, "audit anchors changed");
        }
        round
    }

    /// Reports updates that wait for more than the end of the interval.
    fn report_backlog(&mut self, now: Now, count: u64) {
        let (before, since) = self.unrecorded;
        let since = if before == 0 || count < before { now.mono } else { since };
        self.unrecorded = (count, since);
        let is_stuck = now.mono.since(since) > self.config.interval + INCLUSION_MAX;
        let stuck = is_stuck.then_some("their transaction has not entered a block");
        let why = self.obstacle.as_deref().or(stuck).filter(|_| count > 0);
        let text = why.map(|why| format!("{} waiting: {why}", words::count(count, "update")));
        self.health.set_all("anchor_backlog", text.into_iter());
    }
}

/// Decides when the next round is due: soon after a send, then less and less often.
struct Schedule {
    due: Mono,
    last_activity: Mono,
    backlog: u64,
}

impl Schedule {
    fn new(now: Mono) -> Self {
        Self { due: now, last_activity: now, backlog: 0 }
    }

    fn on_backlog(&mut self, now: Mono, backlog: u64, interval: Duration) {
        if self.backlog == 0 && backlog > 0 {
            *self = Self::new(now);
        } else if backlog > self.backlog {
            self.due = self.due.min(now.after(interval));
        }
        self.backlog = backlog;
    }

    fn on_round(&mut self, now: Mono, round: &Round, backlog: u64) {
        if round.sent > 0 {
            self.last_activity = now;
        }
        let backoff = (now.since(self.last_activity) / 2).min(BACKOFF_MAX);
        self.due = if round.again.is_zero() { now } else { now.after(round.again.max(backoff)) };
        self.backlog = backlog;
    }
}

#[cfg(test)]
mod tests {
    use homing_anchor::limits::IDLE_INTERVAL;

    use super::*;

    #[test]
    fn a_day_of_waiting_takes_few_rounds_and_new_entries_are_noticed() {
        for (backlog, again, rounds_max) in [(0, IDLE_INTERVAL, 24), (1, POLL, 730)] {
            let (mut schedule, mut rounds, mut now) = (Schedule::new(Mono(0)), 0, Mono(0));
            while schedule.due < Mono(0).after(Duration::from_secs(86_400)) {
                (now, rounds) = (schedule.due, rounds + 1);
                schedule.on_round(now, &Round { again, ..Round::default() }, backlog);
            }
            assert!(rounds <= rounds_max, "{rounds}");
            schedule.on_backlog(now, backlog + 1, POLL);
            assert!(schedule.due <= now.after(POLL));
        }
    }
}
