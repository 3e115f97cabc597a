//! The daemon's own audit log in `$HOMING_HOME/audit`.
//!
//! A full, slow or read-only disk does not stop the agent. Facts queue up in memory and
//! `audit_delayed` reports the cause until writes succeed again. Facts that are dropped for good
//! are counted in `audit_failed`. `homing-audit-log` implements the log; `homing-core` decides what is
//! logged.

mod appointees;
pub mod error;
pub mod history;
pub mod marks;
mod member_witnesses;
mod stop;
pub(crate) mod witnesses;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use homing_audit_log::{Cosigned, Log, LogError, Options, ReadError, Reader, set_aside_if_stolen};
use homing_call_log::Commit;
use homing_core::audit::entry::RoleChange;
use homing_core::audit::history::Link;
use homing_core::audit::{Checkpoint, Consistency, Fact, SignedNote};
use homing_core::io::{LogEvent, LogRequest};
use homing_home::config::AuditSettings;
use homing_home::health::Health;
use homing_os::{boxed, task};
use homing_types::derived::Delegation;
use homing_types::{IdentityKey, Wall};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot, watch};
use tracing::{debug, info, warn};

use self::marks::Opening;

/// Facts that may wait for the disk. Smaller than the log's queue, so submitting never blocks.
const BACKLOG_MAX: usize = homing_audit_log::limits::JOBS_MAX - 96;
/// How long the announcement of a change waits for its fact to become durable.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between health updates and between attempts to open the log.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while nothing is written and nothing has failed.
const CHECK_INTERVAL_IDLE: Duration = Duration::from_secs(300);

/// How far the logs of earlier hosts have come back from the log keepers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recall {
    /// The keepers are being asked for the first time.
    Searching,
    /// All that the keepers have is here.
    Complete,
    /// A keeper could not be asked, for this reason. It is tried again.
    Incomplete(String),
}

/// The audit log of one node.
pub struct AuditLog {
    log: OnceLock<Log>,
    reader: Mutex<Option<Reader>>,
    dir: PathBuf,
    identity: IdentityKey,
    started: Wall,
    bytes_max: u64,
    head: watch::Sender<Option<SignedNote>>,
    recall: watch::Sender<Recall>,
    opening: Mutex<Opening>,
    backlog: Arc<Backlog>,
}

/// Unwritten data, shared with the log's writer thread and the maintenance task.
struct Backlog {
    state: Mutex<State>,
    changed: Notify,
    /// Signals a write, after which the log may have an error to report.
    written: Notify,
    health: Arc<Health>,
}

#[derive(Default)]
struct State {
    /// Facts waiting for the log to open; `None` once it is open, or if it never will be.
    before_open: Option<Vec<(Wall, Fact)>>,
    /// Facts that are not durable yet, including `before_open`.
    unwritten: usize,
    /// Whether a write timed out and the backlog has not drained since.
    is_slow: bool,
    /// Whether the core has received [`LogEvent::Opened`].
    is_announced: bool,
    cosigned: Option<Cosigned>,
    dropped: u64,
}

impl Backlog {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Accounts for a fact that was written or, with an `error`, dropped.
    fn complete(&self, error: Option<String>) {
        let mut state = self.state();
        self.written.notify_one();
        state.unwritten -= 1;
        state.is_slow &= state.unwritten > 0;
        if let Some(error) = error {
            state.dropped += 1;
            warn!(error, "an audit entry was dropped");
            self.health.raise("audit_failed", format!("{error}; entries lost: {}", state.dropped));
        }
    }
}

impl AuditLog {
    /// Opens or creates the log, retrying in the background after a temporary error. A new log
    /// keeps its facts pending until [`AuditLog::link`].
    pub fn open(
        dir: PathBuf,
        config: &AuditSettings,
        identity: &IdentityKey,
        now: Wall,
        opening: Opening,
        health: Arc<Health>,
    ) -> Arc<Self> {
        let state = State { before_open: config.enabled.then(Vec::new), ..State::default() };
        let audit = Arc::new(Self {
            log: OnceLock::new(),
            reader: Mutex::new(None),
            dir,
            identity: identity.clone(),
            started: now,
            bytes_max: config.bytes_max,
            head: watch::Sender::new(None),
            recall: watch::Sender::new(Recall::Searching),
            opening: Mutex::new(opening),
            backlog: Arc::new(Backlog {
                state: Mutex::new(state),
                changed: Notify::new(),
                written: Notify::new(),
                health,
            }),
        });
        if config.enabled {
            audit.flush();
            task::spawn(maintain(Arc::downgrade(&audit), audit.backlog.clone()));
        }
        audit
    }

    /// Opens the log and saves cosignatures if either is outstanding, then updates health. Blocks.
    fn flush(&self) {
        let error = self.open_log().and_then(|()| self.save_cosigned()).err();
        let error = error.or_else(|| self.log.get()?.write_error());
        let state = self.backlog.state();
        self.backlog.health.set("audit_delayed", error.is_some() || state.is_slow, || {
            let cause = error.as_deref().unwrap_or("the disk is slow");
            format!("{cause}; entries waiting in memory: {}", state.unwritten)
        });
    }

    /// Opens the log if facts are waiting for it. Returns only retryable errors.
    fn open_log(&self) -> Result<(), String> {
        if self.backlog.state().before_open.is_none() {
            return Ok(());
        }

        let head = self.head.clone();
        let on_commit =
            Box::new(move |note: &SignedNote| drop(head.send_replace(Some(note.clone()))));
        let options =
            Options { held: true, awaits_first: true, bytes_max: self.bytes_max, on_commit };
        let opened = set_aside_if_stolen(&self.dir, &self.identity)
            .and_then(|()| Log::open(&self.dir, &self.identity, self.started, options));
        let log = match opened {
            Ok(log) => self.log.get_or_init(|| log),
            Err(error) if is_temporary(&error) => return Err(error.to_string()),
            Err(error) => {
                warn!(%error, "cannot open the audit log");
                self.backlog.health.raise("audit_failed", error.to_string());
                *self.backlog.state() = State::default();
                return Ok(());
            }
        };
        info!(origin = log.keys().key().name, "audit log opened");

        // A commit may already have published a newer head, which must stay.
        self.head.send_modify(|head| {
            head.get_or_insert_with(|| log.opened_at().clone());
        });

        // Holding the lock keeps newer facts from overtaking these.
        let mut state = self.backlog.state();
        for (time, fact) in state.before_open.take().unwrap_or_default() {
            drop(self.submit(log, time, fact));
        }
        drop(state);

        self.link_to_earlier_log();
        self.write_link();
        Ok(())
    }

    fn save_cosigned(&self) -> Result<(), String> {
        let Some(cosigned) = self.backlog.state().cosigned.take() else { return Ok(()) };
        cosigned.save(&self.dir).map_err(|error| {
            self.backlog.state().cosigned.get_or_insert(cosigned);
            error.to_string()
        })
    }

    /// Logs facts and waits until they are durable, unless the disk is failing or slow.
    #[boxed]
    pub async fn record(&self, facts: Vec<(Wall, Fact)>) {
        let mut written = None;
        for (time, fact) in facts {
            written = self.enqueue(time, fact);
        }
        let Some(written) = written else { return };
        if tokio::time::timeout(WRITE_TIMEOUT, written).await.is_err() {
            let mut state = self.backlog.state();
            state.is_slow = state.unwritten > 0;
            self.backlog.changed.notify_one();
        }
    }

    /// Returns the function with which the call log commits its batches. It keeps this log open.
    pub fn committer(self: &Arc<Self>) -> Commit {
        let audit = self.clone();
        Box::new(move |time, fact| drop(audit.enqueue(time, fact)))
    }

    /// Queues a fact. Returns its completion signal unless the disk is failing or slow.
    pub fn enqueue(&self, time: Wall, fact: Fact) -> Option<oneshot::Receiver<()>> {
        let mut state = self.backlog.state();
        if state.before_open.is_none() && self.log.get().is_none() {
            return None;
        }
        state.unwritten += 1;
        let unwritten = state.unwritten;
        let is_slow = state.is_slow;
        if let Some(queue) = state.before_open.as_mut().filter(|_| unwritten <= BACKLOG_MAX) {
            queue.push((time, fact));
            return None;
        }
        drop(state);
        if unwritten > BACKLOG_MAX {
            self.backlog.complete(Some("the disk was unwritable for too long".into()));
            return None;
        }
        let written = self.submit(self.log.get()?, time, fact);
        (!is_slow).then_some(written)
    }

    fn submit(&self, log: &Log, time: Wall, fact: Fact) -> oneshot::Receiver<()> {
        let (sender, written) = oneshot::channel();
        let backlog = self.backlog.clone();
        log.record(time, fact, move |ack| {
            backlog.complete(ack.err().map(|error| error.to_string()));
            let _ = sender.send(());
        });
        written
    }

    /// Logs how the roles in `on` differ from the last run's. Those roles are cached in a file to
    /// avoid scanning the log.
    #[boxed]
    pub async fn record_roles(&self, time: Wall, on: &BTreeSet<&str>) {
        if self.backlog.state().before_open.is_none() && self.log.get().is_none() {
            return;
        }
        let path = self.dir.join("roles");
        let known = std::fs::read_to_string(&path).unwrap_or_default();
        let known: BTreeSet<&str> = known.lines().collect();
        for role in known.symmetric_difference(on) {
            let change = RoleChange { role: (*role).into(), on: on.contains(role) };
            self.record(vec![(time, Fact::Role(change))]).await;
        }
        let text: String = on.iter().map(|role| format!("{role}\n")).collect();
        if *on != known
            && self.backlog.state().unwritten == 0
            && let Err(error) = std::fs::write(&path, text)
        {
            warn!(%error, "cannot save the list of roles; the next start will log them again");
        }
    }

    /// Returns [`LogEvent::Opened`] on the first call after the log has opened.
    pub fn opened(&self) -> Option<LogEvent> {
        let log = self.log.get()?;
        if std::mem::replace(&mut self.backlog.state().is_announced, true) {
            return None;
        }
        let (delegation, head) = (log.keys().delegation().clone(), log.opened_at().clone());
        Some(LogEvent::Opened { delegation, head })
    }

    /// Returns the key of the log's owner.
    #[must_use]
    pub fn identity(&self) -> &IdentityKey {
        &self.identity
    }

    /// Subscribes to the latest checkpoint.
    pub fn head(&self) -> watch::Receiver<Option<SignedNote>> {
        let mut head = self.head.subscribe();
        // The log may have opened since the caller checked `opened`.
        head.mark_changed();
        head
    }

    /// Subscribes to the search for earlier logs. After any change, there may be more of them.
    pub fn recall(&self) -> watch::Receiver<Recall> {
        self.recall.subscribe()
    }

    /// Executes a request from the core and returns the reply, if any. A proof reads the disk.
    pub fn perform(&self, order: LogRequest) -> Option<LogEvent> {
        let log = self.log.get()?;
        match order {
            // A new log has no witnesses to wait for, but its first entry.
            LogRequest::Release if self.is_new() => {}
            LogRequest::Release => log.release(),
            LogRequest::Refuse(why) => {
                warn!(%why, "the audit log has stopped signing");
                self.backlog.health.raise("audit_rolled_back", why.clone());
                log.refuse(why);
            }
            LogRequest::Prove { witness, old } => match self.prove(old) {
                Ok((head, proof)) => return Some(LogEvent::Proof { witness, head, proof }),
                Err(error) => warn!(%error, "cannot build a consistency proof for a witness"),
            },
            LogRequest::Cosigned(note, delegations) => self.keep_cosigned(&note, &delegations),
        }
        None
    }

    fn prove(&self, old: u64) -> Result<(SignedNote, Consistency), ReadError> {
        let mut guard = self.reader.lock();
        let mut reader = match guard.take() {
            Some(reader) => reader,
            None => Reader::open(&self.dir)?,
        };
        reader.refresh()?;
        let no_entry = ReadError::NoEntry { index: old, size: reader.size() };
        let head = reader.head().cloned().ok_or(no_entry)?;
        let size = Checkpoint::parse(&head.text).map_or(0, |head| head.size);
        let proof = reader.consistency(old, size)?;
        *guard = Some(reader);
        Ok((head, proof))
    }

    fn keep_cosigned(&self, note: &SignedNote, delegations: &[Delegation]) {
        debug!(witnesses = delegations.len(), "the audit log was cosigned");
        self.backlog.state().cosigned = Some(Cosigned::new(note, delegations));
        self.backlog.changed.notify_one();
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.link(self.started, Link::Unanswered);
        self.flush();
    }
}

fn is_temporary(error: &LogError) -> bool {
    match error {
        LogError::Io { source, .. } => source.raw_os_error().is_some(),
        other => matches!(other, LogError::Locked { .. }),
    }
}

/// Does the log's blocking work off the driver, until the log is dropped.
async fn maintain(audit: Weak<AuditLog>, backlog: Arc<Backlog>) {
    loop {
        let next_check = async {
            if !backlog.health.holds("audit_delayed") {
                let _ = tokio::time::timeout(CHECK_INTERVAL_IDLE, backlog.written.notified()).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        };
        tokio::select! { () = next_check => {}, () = backlog.changed.notified() => {} }
        let Some(audit) = audit.upgrade() else { return };
        let _ = tokio::task::spawn_blocking(move || audit.flush()).await;
    }
}
