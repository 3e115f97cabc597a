//! Anchors the log in the background, on its own thread so that a busy journal blocks nothing else.
//!
//! The log is checked every few seconds, which is local and free. The chain or authority is only
//! contacted as the [`Schedule`] allows, because providers meter every call.

use std::sync::Arc;
use std::time::Duration;

use homing_anchor::{AnchorError, Journal, JournalStats, Round};
use homing_audit::Reader;
use homing_base::{Mono, with_causes};
use homing_home::config::{AnchorConfig, Settings};
use homing_home::health::Health;
use homing_home::home::Home;
use homing_streams::dialer::Dialer;
use homing_system::clock::Clock;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::{Anchoring, AnchoringError, POLL, journal_path};
use crate::audit::{AuditLog, witnesses};

/// The longest pause while waiting for finality or for an error to clear.
const BACKOFF_MAX: Duration = Duration::from_secs(120);
/// How long the last updates may delay a stop. `homing down` waits ten seconds in all.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// How often a stopping agent checks whether its previous transaction has been mined.
const FLUSH_POLL: Duration = Duration::from_millis(250);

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
        let _ = tokio::time::timeout(FLUSH_MAX + FLUSH_POLL, closed).await;
    }
}

/// Starts anchoring and the submissions to external witnesses, as far as they are configured.
pub fn spawn(
    config: &Settings,
    home: &Home,
    audit: &AuditLog,
    Dialer { agent, health, .. }: &Dialer,
) -> AnchorWatch {
    witnesses::spawn(audit, &config.audit.external_witnesses);
    let (clock, stopped) = (agent.clock, agent.ended());
    let (stats, receiver) = watch::channel(None);
    let watch = AnchorWatch(receiver);
    let Some(config) = config.anchor.clone().filter(|_| config.audit.enabled) else { return watch };
    let worker = Worker { config, home: home.clone(), clock, health: health.clone(), stats };
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(worker.run(stopped)),
        Err(error) => worker.health.raise("anchor_off", error.to_string()),
    };
    if let Err(error) = std::thread::Builder::new().name("audit-anchor".into()).spawn(run) {
        health.raise("anchor_off", error.to_string());
    }
    watch
}

struct Worker {
    config: AnchorConfig,
    home: Home,
    clock: Clock,
    health: Arc<Health>,
    stats: watch::Sender<Option<JournalStats>>,
}

impl Worker {
    async fn run(self, stopped: impl Future<Output = ()>) {
        tokio::pin!(stopped);
        let (mut reader, mut anchoring) = tokio::select! {
            opened = self.until_open() => opened,
            () = &mut stopped => return,
        };
        tokio::select! {
            () = self.follow(&mut reader, &mut anchoring) => {}
            () = stopped => {}
        }
        // Every run logs entries, so flushing checkpoints would make a restart loop spend gas.
        if !anchoring.updates {
            return;
        }
        let flush = self.flush(&mut reader, &mut anchoring);
        let why = match tokio::time::timeout(FLUSH_MAX, flush).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => with_causes(&error),
            Err(_) => "the chain did not take them in time".to_owned(),
        };
        warn!(%why, "updates may be missing from the chain; run `homing audit anchor now`");
    }

    /// Sends every update that waits, because the journal may be lost with this host.
    async fn flush(
        &self,
        reader: &mut Reader,
        anchoring: &mut Anchoring,
    ) -> Result<(), AnchoringError> {
        reader.refresh()?;
        anchoring.feed(reader, self.clock.now().wall.0)?;
        while anchoring.waiting()?.entries > 0 {
            anchoring.journal.end_interval()?;
            anchoring.round(self.clock.now().wall.0).await?;
            if anchoring.journal.unsent_updates()? == 0 {
                break;
            }
            tokio::time::sleep(FLUSH_POLL).await;
        }
        Ok(())
    }

    async fn until_open(&self) -> (Reader, Anchoring) {
        loop {
            let error = match self.open() {
                Ok(opened) => break opened,
                Err(error) => error,
            };
            self.health.raise("anchor_off", with_causes(&error));
            // Trying a keystore takes a second of CPU time.
            let is_storage = matches!(error, AnchoringError::Log(_) | AnchoringError::Journal(_));
            tokio::time::sleep(if is_storage { POLL } else { BACKOFF_MAX }).await;
        }
    }

    async fn follow(&self, reader: &mut Reader, anchoring: &mut Anchoring) {
        info!(kind = anchoring.anchor.kind(), "anchoring the audit log");
        self.health.clear("anchor_off");
        let mut schedule = Schedule::new(self.clock.mono());
        loop {
            let pause = match self.step(reader, anchoring, &mut schedule).await {
                Ok(()) => {
                    self.health.clear("anchor_off");
                    schedule.due.since(self.clock.mono()).clamp(Duration::from_millis(50), POLL)
                }
                Err(error) => {
                    self.health.raise("anchor_off", with_causes(&error));
                    // A connection that was opened on a read-only disk stays read-only.
                    let path = journal_path(self.home.dir(), self.config.kind);
                    if let Ok(journal) = Journal::open(&path, &reader.key().name) {
                        anchoring.journal = journal;
                    }
                    3 * POLL
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn open(&self) -> Result<(Reader, Anchoring), AnchoringError> {
        let reader = Reader::open(&self.home.audit())?;
        let anchoring = Anchoring::open(&self.config, self.home.dir(), &reader.key().name)?;
        Ok((reader, anchoring))
    }

    /// Feeds the journal and runs a round if one is due. Only storage errors are returned.
    async fn step(
        &self,
        reader: &mut Reader,
        anchoring: &mut Anchoring,
        schedule: &mut Schedule,
    ) -> Result<(), AnchoringError> {
        let now = self.clock.now();
        reader.refresh()?;
        anchoring.feed(reader, now.wall.0)?;
        schedule.on_backlog(now.mono, anchoring.waiting()?.entries, self.config.interval);
        if schedule.due <= now.mono {
            let round = match anchoring.round(now.wall.0).await {
                Err(error @ AnchoringError::Anchor(AnchorError::Journal(_))) => return Err(error),
                round => self.report(round),
            };
            schedule.on_round(self.clock.mono(), &round, anchoring.waiting()?.entries);
        }
        self.stats.send_replace(Some(anchoring.waiting()?));
        Ok(())
    }

    /// Updates health. A failed round counts as making no progress.
    fn report(&self, round: Result<Round, AnchoringError>) -> Round {
        match &round {
            Ok(Round { held: Some(hold), .. }) => {
                self.health.raise("anchor_late", hold.to_string())
            }
            Ok(_) => self.health.clear("anchor_late"),
            Err(error) => {
                debug!(%error, "cannot anchor the audit log");
                self.health.raise("anchor_late", with_causes(error));
            }
        }
        let round = round.unwrap_or(Round { again: POLL, ..Round::default() });
        let Round { sent, confirmed, removed, .. } = round;
        if sent + confirmed + removed > 0 {
            info!(sent, confirmed, removed, "audit anchors changed");
        }
        round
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
