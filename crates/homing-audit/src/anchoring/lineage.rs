//! Anchors all logs of an agent that are in its home: those of earlier hosts, and then its own.
//!
//! The journal of an earlier log was lost with its host, so its first round recovers it from the
//! chain. That yields the evidence for its proofs, and shows what the host left unsent. Each log
//! keeps its own origin and numbers, so the account's nonce also guards against a transaction that
//! the old host still has pending, or sends during a takeover.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_anchor::limits::IDLE_INTERVAL;
use homing_anchor::{AnchorError, DeferralReason, Journal, JournalStats, Round, Update};
use homing_audit_log::{LogKeys, Reader, earlier_logs, pending_updates};
use homing_core::audit::{Checkpoint, SignedNote, UnverifiedEntry, begun, epoch_of};
use homing_home::config::{AnchorConfig, AnchorKind};
use homing_home::home::Home;
use homing_os::{boxed, clock};
use homing_types::{IdentityKey, Wall, with_causes};
use tokio::time::sleep;

use super::log::{
    Anchoring, AnchoringError, POLL, anchors_updates, existing_journal, feed_updates, journal_path,
};

/// The bounds of the pause in [`Lineage::flush`], which grows to save a provider's quota.
const FLUSH_POLL_MIN: Duration = Duration::from_millis(200);
const FLUSH_POLL_MAX: Duration = Duration::from_secs(30);
/// How long a flush waits for a block, because another transaction has to follow.
const BLOCK_WAIT_MAX: Duration = Duration::from_secs(15);
/// How long a version that was lost for good is reported.
const GAP_SHOWN: Duration = Duration::from_secs(7 * 86_400);
/// The updates that are read from a journal at once.
const UPDATES_READ_MAX: usize = 10_000;

/// The logs of one agent and their anchors.
pub struct Lineage {
    home: Home,
    kind: AnchorKind,
    /// Signs the anchored checkpoints again, whose notes were lost with a journal.
    key: Option<IdentityKey>,
    own: AnchoredLog,
    /// The earlier logs that are not final yet, oldest first.
    earlier: Vec<AnchoredLog>,
    /// The counters of the other earlier logs.
    settled: JournalStats,
    /// Whether the earlier logs on disk may have changed.
    is_stale: bool,
    is_held: bool,
    values: Values,
    /// What is missing for good, each with the time at which it was lost.
    gaps: Vec<(Wall, String)>,
}

struct AnchoredLog {
    reader: Reader,
    anchoring: Anchoring,
}

/// The point at which [`Lineage::flush`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Nothing more can be done without waiting.
    Attempted,
    /// A chain node has every update.
    Sent,
    /// Every anchor is final.
    Final,
}

/// The result of [`Lineage::flush`].
#[derive(Debug)]
pub struct Progress {
    /// Whether the goal was reached in time.
    pub is_done: bool,
    /// The reason why something was not sent.
    pub held: Option<DeferralReason>,
}

impl Lineage {
    /// Opens the configured anchor for the logs in `home`.
    ///
    /// # Errors
    /// [`AnchoringError`].
    pub fn open(
        config: &AnchorConfig,
        home: &Home,
        key: Option<IdentityKey>,
    ) -> Result<Self, AnchoringError> {
        let reader = Reader::open(&home.audit())?;
        let anchoring = Anchoring::open(config, home.dir(), &reader.key().name)?;
        Ok(Self {
            home: home.clone(),
            kind: config.kind,
            key,
            own: AnchoredLog { reader, anchoring },
            earlier: Vec::new(),
            settled: JournalStats::default(),
            is_stale: true,
            is_held: false,
            values: Values::default(),
            gaps: Vec::new(),
        })
    }

    pub(super) fn anchors_updates(&self) -> bool {
        self.own.anchoring.updates
    }

    /// Makes every process wait until `time` for the logs of earlier hosts, unless this log has
    /// already overtaken them.
    pub(super) fn hold_until(&mut self, time: Wall) -> Result<(), AnchoringError> {
        let journal = &mut self.own.anchoring.journal;
        let has_sent = journal.waiting(false)?.sent > 0;
        Ok(journal.hold_until(if has_sent { 0 } else { time.0 })?)
    }

    /// Has the earlier logs listed and opened again.
    pub(super) fn rescan(&mut self) {
        self.is_stale = true;
    }

    /// Opens the journals again. A connection that was opened on a read-only disk stays read-only.
    pub(super) fn reopen(&mut self) {
        let path = journal_path(self.home.dir(), self.kind);
        if let Ok(journal) = Journal::open(&path, &self.own.reader.key().name) {
            self.own.anchoring.journal = journal;
        }
        self.rescan();
    }

    /// Queues what is new in the logs.
    pub(super) fn feed(&mut self, now: Wall) -> Result<(), AnchoringError> {
        self.own.reader.refresh()?;
        self.own.anchoring.feed(&mut self.own.reader, now.0)?;
        self.is_held = self.own.anchoring.journal.is_held(now.0)?;
        self.is_stale |= self.is_held;
        if self.is_held {
            return Ok(());
        }
        if std::mem::take(&mut self.is_stale) {
            self.open_earlier(now);
        }
        let journal = &self.own.anchoring.journal;
        if let Some(update) = self.values.follow(journal)? {
            let text = "a new version replaces a value that no kept log has: a host ended before \
                        its log keeper had its last update";
            self.gaps.retain(|(_, other)| other != text);
            self.gaps.push((Wall(update.time_ms), text.into()));
        }
        Ok(())
    }

    fn open_earlier(&mut self, now: Wall) {
        (self.earlier, self.settled) = (Vec::new(), JournalStats::default());
        (self.values, self.gaps) = (Values::default(), Vec::new());
        for dir in trusted_earlier_logs(&self.home) {
            // Another process may have been creating the journal.
            match self.open_log(&dir, now).or_else(|_| self.open_log(&dir, now)) {
                Ok(log) => self.earlier.push(log),
                Err(error) => self.gaps.push((now, with_causes(&error))),
            }
        }
        self.values.begin_own(!self.earlier.is_empty());
    }

    fn open_log(&mut self, dir: &Path, now: Wall) -> Result<AnchoredLog, AnchoringError> {
        let mut reader = Reader::open(dir)?;
        let (origin, updates) = (reader.key().name.clone(), self.anchors_updates());
        let journal = Journal::open(&journal_path(&dir.with_file_name(""), self.kind), &origin)?;
        let anchor = self.own.anchoring.anchor.for_log(&origin);
        let mut anchoring = Anchoring { anchor, journal, updates };
        anchoring.feed(&mut reader, now.0)?;
        while updates && anchoring.journal.entries_read()? < reader.size() {
            anchoring.feed(&mut reader, now.0)?;
        }
        self.values.next = 0;
        self.values.follow(&anchoring.journal)?;
        Ok(AnchoredLog { reader, anchoring })
    }

    /// Runs a round for each log, up to the first that has something to send.
    pub(super) async fn round(&mut self, now: Wall) -> Result<Round, AnchoringError> {
        let mut total = Round { again: IDLE_INTERVAL, ..Round::default() };
        if self.is_held {
            (total.held, total.again) = (Some(DeferralReason::EarlierLogs), POLL);
            // Checkpoints of different logs have no order.
            if self.anchors_updates() {
                return Ok(total);
            }
        }

        // A log has its turn only when the one before it is recorded or given up, so that the
        // chain has the versions in order.
        let (mut at, mut failure) = (0, None);
        while let Some(log) = self.earlier.get_mut(at) {
            // An earlier log has ended, so there is nothing to collect during an interval.
            log.anchoring.end_intervals()?;
            let round = match log.anchoring.unconfirmed()? {
                0 => Ok(Round { again: IDLE_INTERVAL, ..Round::default() }),
                _ => log.round(self.key.as_ref(), now).await,
            };

            let is_recorded = log.unrecorded(true)? + log.unrecorded(false)? == 0;
            let (is_final, stats) = (log.anchoring.unconfirmed()? == 0, log.anchoring.waiting()?);
            let mut loss = None;
            match round {
                Ok(round) => add_round(&mut total, round),
                Err(AnchoringError::Anchor(
                    error @ (AnchorError::Behind { .. } | AnchorError::Fork { .. }),
                )) => loss = Some(error.to_string()),
                // Missing evidence is reported, but does not hold up later logs.
                Err(error) if is_recorded => failure = Some(error),
                Err(error) => return Err(error),
            }

            // Settling a log takes it off the list, so `at` then points to the next one.
            if is_final || loss.is_some() {
                self.settle(at, loss, stats);
            } else if is_recorded {
                at += 1;
            } else {
                return Ok(total);
            }
        }

        add_round(&mut total, self.own.round(self.key.as_ref(), now).await?);
        failure.map_or(Ok(total), Err)
    }

    /// Closes the earlier log `at`, for which nothing more can be done.
    fn settle(&mut self, at: usize, loss: Option<String>, stats: JournalStats) {
        let mut log = self.earlier.remove(at);
        add_stats(&mut self.settled, JournalStats { entries: 0, since_ms: None, ..stats });
        if let Some(loss) = loss {
            let last = log.reader.entry(log.reader.size().saturating_sub(1)).unwrap_or_default();
            let last = UnverifiedEntry::parse(&last);
            let ended = last.map_or(Wall(0), |entry| entry.claimed().time);
            self.gaps.push((ended, format!("log {}: {loss}", log.reader.key().name)));
        }
    }

    /// Sends what waits, ignoring the interval, until `goal` is reached or `limit` has passed.
    ///
    /// # Errors
    /// [`AnchoringError`].
    #[boxed]
    pub async fn flush(&mut self, goal: Goal, limit: Duration) -> Result<Progress, AnchoringError> {
        let began = clock::instant();
        let mut last_sent = began;
        loop {
            let now = clock::wall();
            self.feed(now)?;
            let (unsent, unrecorded) =
                (self.unsent()?, self.unrecorded(true)? + self.unrecorded(false)?);
            if goal == Goal::Sent && unsent == 0 {
                return Ok(Progress { is_done: true, held: None });
            }

            match goal {
                Goal::Sent => self.own.anchoring.journal.end_interval(false)?,
                _ => self.own.anchoring.end_intervals()?,
            }
            let round = match self.round(now).await {
                Err(AnchoringError::Anchor(AnchorError::Away { .. }))
                    if goal == Goal::Final && began.elapsed() < limit =>
                {
                    sleep(POLL.min(limit.saturating_sub(began.elapsed()))).await;
                    continue;
                }
                round => round?,
            };

            let is_final = self.queued()? + self.waiting()?.entries == 0 && !self.is_held;
            let has_advanced = round.confirmed > 0
                || self.unrecorded(true)? + self.unrecorded(false)? < unrecorded;
            let continues = round.again.is_zero()
                || (round.sent == 0 && has_advanced)
                || (round.has_more && last_sent.elapsed() < BLOCK_WAIT_MAX)
                || (1..unsent).contains(&self.unsent()?);
            let is_done = is_final || (goal == Goal::Attempted && !continues);
            let left = limit.saturating_sub(began.elapsed());
            if is_done || left.is_zero() {
                return Ok(Progress { is_done, held: round.held.filter(|_| !is_final) });
            }

            // Finality can take many minutes, so that wait polls less and less often.
            if round.sent > 0 || (continues && !round.has_more) {
                last_sent = clock::instant();
            }
            let pause = match goal {
                Goal::Final => (last_sent.elapsed() / 2).clamp(FLUSH_POLL_MIN, FLUSH_POLL_MAX),
                _ => FLUSH_POLL_MIN,
            };
            sleep(pause.min(left)).await;
        }
    }

    /// Returns the backlog and counters of all logs.
    pub(super) fn waiting(&self) -> Result<JournalStats, AnchoringError> {
        let mut total = self.settled;
        // The log holds these back after a start, so no journal has them yet.
        total.entries += pending_updates(&self.home.audit());
        for log in self.logs() {
            add_stats(&mut total, log.anchoring.waiting()?);
        }
        Ok(total)
    }

    /// Counts what waits in the journals. A round can do nothing for an update that the log still
    /// holds back, so one must follow when that arrives.
    pub(super) fn queued(&self) -> Result<u64, AnchoringError> {
        self.logs().map(|log| log.anchoring.unconfirmed()).sum()
    }

    /// Counts the entries if `points` is set, and otherwise the updates, that are not in a block.
    pub(super) fn unrecorded(&self, points: bool) -> Result<u64, AnchoringError> {
        self.logs().map(|log| log.unrecorded(points)).sum()
    }

    fn unsent(&self) -> Result<u64, AnchoringError> {
        let logs = self.logs().filter(|log| log.anchoring.updates);
        logs.map(|log| Ok(log.anchoring.journal.unsent_updates()?)).sum()
    }

    fn logs(&self) -> impl Iterator<Item = &AnchoredLog> {
        self.earlier.iter().chain([&self.own])
    }

    /// Describes what was recently lost for good.
    pub(super) fn gaps(&self, now: Wall) -> impl Iterator<Item = String> {
        let recent = self.gaps.iter().filter(move |(time, _)| now.since(*time) < GAP_SHOWN);
        recent.map(|(_, text)| text.clone())
    }
}

impl AnchoredLog {
    async fn round(
        &mut self,
        key: Option<&IdentityKey>,
        now: Wall,
    ) -> Result<Round, AnchoringError> {
        let round = self.anchoring.round(now.0).await;
        if let (Some(key), Some(begun)) = (key, begun(&self.reader.key().name)) {
            self.sign_recovered(&LogKeys::new(key, begun), now)?;
        }
        round
    }

    /// Signs the checkpoints that were found on the chain, since a proof needs their notes.
    fn sign_recovered(&mut self, keys: &LogKeys, now: Wall) -> Result<(), AnchoringError> {
        for point in self.anchoring.journal.points_without_note()? {
            if point.size > self.reader.size() || keys.key() != self.reader.key() {
                continue;
            }
            let note = self.reader.upload(keys, point.size, point.size)?.checkpoint;
            let head =
                SignedNote::parse(&note).ok().and_then(|it| Checkpoint::parse(&it.text).ok());
            if head.is_some_and(|head| head.root.0 == point.root) {
                self.anchoring.journal.save_note(point, &note, now.0)?;
            }
        }
        Ok(())
    }

    fn unrecorded(&self, points: bool) -> Result<u64, AnchoringError> {
        let Anchoring { journal, updates, .. } = &self.anchoring;
        let wanted = match (points, updates) {
            (true, _) => journal.newest_point()?.map_or(0, |(point, _)| point.size),
            (false, true) => journal.updates_wanted()?,
            (false, false) => 0,
        };
        Ok(wanted.saturating_sub(journal.recorded(points)?))
    }
}

/// The digests of the current values, each with the number of references that have it.
#[derive(Default)]
struct Values {
    current: BTreeMap<[u8; 32], u64>,
    /// The number of the next update in the journal that is being followed.
    next: u64,
    /// Whether earlier logs are here, without which an unknown value shows nothing.
    is_complete: bool,
}

impl Values {
    fn begin_own(&mut self, has_earlier: bool) {
        (self.next, self.is_complete) = (0, has_earlier);
    }

    /// Applies the journal's new updates, and returns the last that replaces an unknown value.
    fn follow(&mut self, journal: &Journal) -> Result<Option<Update>, AnchoringError> {
        let (wanted, mut unknown) = (journal.updates_wanted()?, None);
        while self.next < wanted {
            let updates = journal.updates(self.next, UPDATES_READ_MAX)?;
            self.next += updates.len().max(1) as u64;
            for update in updates {
                match self.current.remove(&update.previous) {
                    Some(count @ 2..) => drop(self.current.insert(update.previous, count - 1)),
                    // A successor logs a version again if it cannot tell that it was kept.
                    None if self.current.contains_key(&update.current) => continue,
                    None if update.previous != [0; 32] => unknown = Some(update),
                    _ => {}
                }
                *self.current.entry(update.current).or_default() += 1;
            }
        }
        Ok(unknown.filter(|_| self.is_complete))
    }
}

/// Lists the earlier logs, oldest first, without those that a thief could have written to.
fn trusted_earlier_logs(home: &Home) -> Vec<PathBuf> {
    let epoch = |dir: &Path| epoch_of(&std::fs::read(dir.join("delegation")).unwrap_or_default());
    let own = epoch(&home.audit());
    earlier_logs(&home.audit()).into_iter().rev().filter(|dir| epoch(dir) == own).collect()
}

/// Passes each log in `home` that has a journal to `visit`.
fn each_journal(
    home: &Home,
    kind: AnchorKind,
    mut visit: impl FnMut(&mut Reader, &mut Journal) -> Result<(), AnchoringError>,
) -> Result<(), AnchoringError> {
    // The daemon reports an earlier log that it cannot read.
    let earlier = trusted_earlier_logs(home).into_iter().filter_map(|dir| Reader::open(&dir).ok());
    for mut reader in earlier.chain([Reader::open(&home.audit())?]) {
        if let Some(mut journal) =
            existing_journal(&reader.dir().with_file_name(""), kind, &reader)?
        {
            visit(&mut reader, &mut journal)?;
        }
    }
    Ok(())
}

/// Returns the backlog and counters of all logs in `home`, without contacting anyone.
///
/// # Errors
/// [`AnchoringError`].
pub fn backlog(config: &AnchorConfig, home: &Home) -> Result<JournalStats, AnchoringError> {
    let entries = pending_updates(&home.audit());
    let mut total = JournalStats { entries, ..JournalStats::default() };
    each_journal(home, config.kind, |_, journal| {
        add_stats(&mut total, journal.waiting(!anchors_updates(config))?);
        Ok(())
    })?;
    Ok(total)
}

/// Counts the updates that a stopped daemon has not given to the chain.
///
/// # Errors
/// [`AnchoringError`].
pub fn unsent_updates(home: &Home) -> Result<u64, AnchoringError> {
    // A daemon that could not open its anchor has left no journal.
    let origin = Reader::open(&home.audit())?.key().name.clone();
    Journal::open(&journal_path(home.dir(), AnchorKind::Evm), &origin)?;
    let mut unsent = pending_updates(&home.audit());
    each_journal(home, AnchorKind::Evm, |reader, journal| {
        feed_updates(journal, reader, clock::wall().0)?;
        unsent += journal.unsent_updates()?;
        Ok(())
    })?;
    Ok(unsent)
}

fn add_round(total: &mut Round, round: Round) {
    total.confirmed += round.confirmed;
    total.removed += round.removed;
    total.sent += round.sent;
    total.has_more |= round.has_more;
    total.held = round.held.or(total.held.take());
    total.again = total.again.min(round.again);
}

fn add_stats(total: &mut JournalStats, stats: JournalStats) {
    total.entries += stats.entries;
    total.since_ms = total.since_ms.into_iter().chain(stats.since_ms).min();
    total.anchored += stats.anchored;
    total.marks += stats.marks;
    total.removed += stats.removed;
    total.sent += stats.sent;
    total.reverted += stats.reverted;
    total.duplicates += stats.duplicates;
}
