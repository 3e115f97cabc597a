//! Writes the entries that begin a log, link it to the previous one and end it.

use std::time::Duration;

use homing_audit_log::{Reader, earlier_logs};
use homing_core::audit::history::{Link, LogEvidence, Mark, Previous};
use homing_core::audit::limits::LINK_ENTRIES_MAX;
use homing_core::audit::{Checkpoint, Hash, SignedNote, begun};
use homing_types::{InstanceId, Wall};

use super::AuditLog;

/// How often a stop checks whether its entry is durable.
const SETTLE_POLL: Duration = Duration::from_millis(5);

/// What the first entry says, and what is known about the previous log.
pub struct Opening {
    instance: String,
    place: Option<String>,
    /// The best link so far, and when it was learnt.
    best: Option<(Link, Wall)>,
    /// The best link that the log has.
    logged: Option<Link>,
    /// Whether the home has the log that it wrote before a theft.
    has_earlier_log: bool,
}

impl Opening {
    /// Prepares the first entry of a log for this instance, with no link to an earlier log yet.
    pub fn new(instance: InstanceId, place: Option<String>) -> Self {
        let instance = instance.0[..5].iter().map(|byte| format!("{byte:02x}")).collect();
        Self { instance, place, best: None, logged: None, has_earlier_log: false }
    }
}

impl AuditLog {
    /// Begins an empty log with this link. A log that has begun gains an entry if the link says
    /// more than its earlier ones.
    pub fn link(&self, now: Wall, link: Link) {
        let mut opening = self.opening.lock();
        opening.best = opening.best.max(Some((link, now)));
        drop(opening);
        self.write_link();
    }

    /// Links a new log to the one that this home wrote before a theft. Blocks.
    pub(super) fn link_to_earlier_log(&self) {
        let own = self.log.get().and_then(|log| begun(&log.keys().key().name));
        let earlier = earlier_logs(&self.dir).into_iter().find_map(|dir| {
            let evidence = Reader::open(&dir).ok()?.evidence(&[]).ok()??;
            evidence.latest(self.identity.node_id()).filter(|log| Some(log.begun) < own)
        });
        self.opening.lock().has_earlier_log = earlier.is_some();
        if let Some(previous) = earlier.filter(|_| self.is_new()) {
            self.link(self.started, Link::Continues(previous));
        }
    }

    /// Returns the checkpoint of another node's evidence, if this log may continue it. A log with a
    /// stolen key counts only if it predates the new epoch and the home has none of its own.
    pub(super) fn continuable(&self, log: &LogEvidence) -> Option<Previous> {
        let epoch = self.identity.epoch();
        log.latest(self.identity.node_id()).filter(|previous| {
            log.epoch() >= epoch
                || (previous.begun < Wall(epoch.0) && !self.opening.lock().has_earlier_log)
        })
    }

    /// Takes note of the best link that earlier runs have logged.
    pub(super) fn restore_link(&self, link: Option<Link>) {
        let mut opening = self.opening.lock();
        opening.logged = opening.logged.max(link);
    }

    /// Logs the best link, once the log is open.
    pub(super) fn write_link(&self) {
        let mut opening = self.opening.lock();
        let (Some(log), Some((link, time))) = (self.log.get(), opening.best) else { return };
        if Some(link) <= opening.logged {
            return;
        }
        let size = self.head.borrow().as_ref().map_or(0, size_of_log);
        if opening.logged.replace(link).is_none() && self.is_new() {
            let (instance, place) = (opening.instance.clone(), opening.place.clone());
            log.begin(self.started, Mark::Began { instance, link, place }.to_fact());
        } else if link != Link::Unanswered && size < LINK_ENTRIES_MAX {
            drop(self.enqueue(time, Mark::Linked(link).to_fact()));
        }
    }

    /// Logs that the previous log's instance outlived the takeover. Returns `false` while that log
    /// is unknown.
    pub(super) fn record_takeover(&self, now: Wall, instance: InstanceId) -> bool {
        let previous = self.opening.lock().logged.and_then(Link::previous);
        let mark = previous.map(|previous| Mark::TookOver(previous, Hash::digest(&instance.0)));
        mark.map(|mark| drop(self.enqueue(now, mark.to_fact()))).is_some()
    }

    /// Returns whether the log was empty when this run opened it.
    pub(super) fn is_new(&self) -> bool {
        self.log.get().is_none_or(|log| size_of_log(log.opened_at()) == 0)
    }

    /// Logs a planned stop, and waits until every fact is durable.
    pub(super) async fn record_stop(&self, now: Wall) {
        self.release_updates().await;
        self.link(now, Link::Unanswered);
        drop(self.enqueue(now, Mark::Stopped.to_fact()));
        while self.backlog.state().unwritten > 0 {
            tokio::time::sleep(SETTLE_POLL).await;
        }
    }
}

fn size_of_log(head: &SignedNote) -> u64 {
    Checkpoint::parse(&head.text).map_or(0, |head| head.size)
}
