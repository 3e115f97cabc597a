//! The writes that are on their way to the disk, and the outputs that wait for them.
//!
//! ```text
//! writes, audit entries ──► queued ──begin──► one commit runs ──on_saved──► held outputs, in order
//!                             ▲                     │
//!                             └───── on_failed ─────┘   again after 250 ms
//! ```
//! The core never stops for the disk, so its memory is ahead. What it writes while a commit runs is
//! merged into the next one. An *outage* is a time in which commits stall or fail; it only changes
//! which kinds of [`Wait`] still hold. The daemon's driver and the simulator each own one.

mod deferred;
mod dependencies;
mod rows;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_types::{Mono, Wall};

use crate::audit::Fact;
use crate::io::{MessageEvent, RequestId, StorageFault};
use crate::messages::wire::{self as mail, Mail};
use crate::{Answer, Batch, Event, Message, Output, Write};
use deferred::DeferredWrite;
use dependencies::{Need, Unsaved};
use rows::{is_cache, may_linger, row};

pub use dependencies::{Subject, Wait, reply_wait};

/// While writes fail, cache updates are dropped beyond this many rows. The core bounds all others.
const WRITES_MAX: usize = 8_192;
/// The same for a disk that is only slow, and so will take them.
const WRITES_SLOW_MAX: usize = 8 * WRITES_MAX;
/// Beyond this many held outputs, a message is dropped in an outage as if its link had broken, and
/// an event is reported unsaved.
const HELD_MAX: usize = 4_096;
/// Beyond this many audit entries, the oldest goes to the log ahead of its write.
const FACTS_MAX: usize = 1_024;
/// A commit that takes longer has stalled. A working disk needs a few tens of milliseconds.
const STALL: Duration = Duration::from_millis(200);
/// How long a write that nobody needs yet waits for others to share its commit. A busy sender then
/// syncs once for each message, and not again for its receipt.
const LINGER: Duration = Duration::from_millis(20);
/// The interval between retries.
const RETRY: Duration = Duration::from_millis(250);
/// How long commands wait for another program's lock before they fail.
const LOCK_GRACE: Duration = Duration::from_secs(4);

/// One transaction, and the audit entries that follow it.
#[derive(Debug)]
pub struct Commit {
    /// The latest write to each row, in their original order.
    pub batch: Batch,
    /// The entries with their times, oldest first.
    pub facts: Vec<(Wall, Fact)>,
}

/// Something that waits for a commit.
#[derive(Debug)]
pub enum Held {
    /// An output of the core.
    Output(Box<Output>),
    /// A task that has read what is not saved yet.
    Reader(Box<dyn Reader>),
}

/// A task that waits for a commit.
pub trait Reader: std::fmt::Debug + Send + Sync {
    /// Lets it go on.
    fn wake(self: Box<Self>);

    /// Returns whether it has stopped waiting.
    fn has_left(&self) -> bool;
}

#[derive(Clone, Copy, Debug)]
struct Running {
    /// The last position that the commit covers.
    position: u64,
    since: Mono,
    has_stalled: bool,
}

#[derive(Clone, Copy, Debug)]
struct Failing {
    fault: StorageFault,
    since: Mono,
    retry_at: Mono,
}

/// Unsaved writes and what depends on them.
#[derive(Debug, Default)]
pub struct WriteQueue {
    /// The position of the latest write or audit entry.
    latest: u64,
    /// Everything up to this position is on disk.
    saved: u64,
    /// Everything up to this position must be saved without delay.
    urgent: u64,
    /// When the writes after that have to be committed.
    linger_until: Option<Mono>,
    /// The latest write to each row, with its position.
    writes: BTreeMap<String, (u64, Write)>,
    facts: VecDeque<(Wall, Fact)>,
    deferred: DeferredWrite,
    unsaved: Unsaved,
    held: Vec<(Need, Held)>,
    running: Option<Running>,
    failing: Option<Failing>,
}

impl WriteQueue {
    /// Queues a batch, which no commit splits.
    pub fn add(&mut self, now: Mono, batch: Batch) {
        for write in self.deferred.sort(batch, now) {
            self.insert(now, write);
        }
    }

    fn insert(&mut self, now: Mono, write: Write) {
        let position = self.advance();
        if may_linger(&write) {
            self.linger_until.get_or_insert(now.after(LINGER));
        } else {
            self.urgent = position;
        }

        self.unsaved.on_write(&write, position);
        let row = row(&write).unwrap_or_else(|| position.to_string());
        let max = if self.is_failing() { WRITES_MAX } else { WRITES_SLOW_MAX };
        if self.writes.len() < max || !is_cache(&write) || self.writes.contains_key(&row) {
            self.writes.insert(row, (position, write));
        }
    }

    /// Queues an audit entry. Returns the oldest one if that can wait no longer.
    pub fn add_fact(&mut self, time: Wall, fact: Fact) -> Option<(Wall, Fact)> {
        self.urgent = self.advance();
        self.facts.push_back((time, fact));
        if self.facts.len() > FACTS_MAX { self.facts.pop_front() } else { None }
    }

    fn advance(&mut self) -> u64 {
        self.latest += 1;
        self.unsaved.mark(Subject::Everything, self.latest);
        self.latest
    }

    /// Returns `output` if it may be performed now, and otherwise holds it. For a reply, `wait`
    /// comes from [`reply_wait`].
    pub fn filter(&mut self, mut output: Output, wait: Option<Wait>) -> Option<Output> {
        if self.saved == self.latest {
            return Some(output);
        }
        let need = self.unsaved.need_of(&output, wait);
        if need.position(self.least_wait()) <= self.saved {
            self.hide_floor(&mut output);
            return Some(output);
        }
        let is_outage = self.least_wait() != Wait::UntilStall;
        let is_full = is_outage && self.held.len() >= HELD_MAX;
        match &output {
            Output::Notify(_) if is_full => return Some(output),
            Output::Send { .. } if is_full || (is_outage && self.holds(&output)) => return None,
            Output::Send { .. } if self.is_failing() && is_retransmitted(&output) => return None,
            Output::Send { link, message } => self.unsaved.on_held(*link, message, need),
            _ => {}
        }

        // Whoever waits for a delivery asks for the state of the message, which ends the lingering.
        if !matches!(output, Output::Notify(Event::Message(MessageEvent::Delivered { .. }))) {
            self.hurry(need);
        }
        self.held.push((need, Held::Output(Box::new(output))));
        None
    }

    /// Ends the lingering of the writes that something waits for.
    fn hurry(&mut self, need: Need) {
        self.urgent = self.urgent.max(need.position(Wait::UntilStall));
    }

    /// Returns whether the same promise is held for the same link, because the core has repeated it.
    fn holds(&self, send: &Output) -> bool {
        let Output::Send { link, message } = send else { return false };
        self.held.iter().any(|(need, held)| {
            let Held::Output(output) = held else { return false };
            need.position(Wait::UntilSaved) > self.saved
                && matches!(&**output, Output::Send { link: l, message: m } if l == link && m == message)
        })
    }

    /// Tells `reader` when the changes to `subject` so far are saved, or cannot be.
    pub fn notify(&mut self, subject: &Subject, reader: Box<dyn Reader>) {
        let need = self.unsaved.need(subject, Wait::UntilFault);
        if need.position(self.least_wait()) <= self.saved {
            reader.wake();
        } else {
            self.held.retain(|(_, held)| !matches!(held, Held::Reader(it) if it.has_left()));
            self.hurry(need);
            self.held.push((need, Held::Reader(reader)));
        }
    }

    /// Returns the weakest kind of wait that holds at the moment.
    fn least_wait(&self) -> Wait {
        if self.is_failing() {
            Wait::UntilSaved
        } else if self.running.is_some_and(|running| running.has_stalled) {
            Wait::UntilFault
        } else {
            Wait::UntilStall
        }
    }

    /// Returns when to call [`Self::begin`], or [`Self::on_stalled`] if a commit is running.
    pub fn deadline(&self) -> Option<Mono> {
        match (self.running, self.failing) {
            (Some(running), _) => (!running.has_stalled).then(|| running.since.after(STALL)),
            (None, Some(failing)) => Some(failing.retry_at),
            (None, None) if self.saved < self.urgent => Some(Mono::default()),
            (None, None) => self.linger_until.into_iter().chain(self.deferred.due()).min(),
        }
    }

    /// Starts a commit of everything that is queued. Only one may run at a time.
    pub fn begin(&mut self, now: Mono) -> Commit {
        for write in self.deferred.take_due(now) {
            self.insert(now, write);
        }
        self.linger_until = None;
        self.running = Some(Running { position: self.latest, since: now, has_stalled: false });
        let mut writes: Vec<_> = self.writes.values().collect();
        writes.sort_unstable_by_key(|(position, _)| *position);
        let batch = writes.into_iter().map(|(_, write)| write.clone()).collect();
        Commit { batch, facts: std::mem::take(&mut self.facts).into() }
    }

    /// Makes the next commit include the write that could have waited.
    pub fn flush_deferred(&mut self, now: Mono) {
        if let Some(write) = self.deferred.take(now) {
            self.insert(now, write);
        }
    }

    /// Notes that the commit is overdue, and returns what waits no longer.
    pub fn on_stalled(&mut self) -> Vec<Held> {
        if let Some(running) = &mut self.running {
            running.has_stalled = true;
        }
        self.release()
    }

    /// Notes that the commit is on disk, and returns what has waited for it.
    pub fn on_saved(&mut self) -> Vec<Held> {
        self.saved = self.running.take().expect("a commit was running").position;
        self.writes.retain(|_, (position, _)| *position > self.saved);
        self.unsaved.on_saved(self.saved);
        self.failing = None;
        self.release()
    }

    /// Takes back the `facts` of a commit that has failed, and returns what waits no longer.
    pub fn on_failed(
        &mut self,
        now: Mono,
        fault: StorageFault,
        facts: Vec<(Wall, Fact)>,
    ) -> Vec<Held> {
        self.running = None;
        self.facts = facts.into_iter().chain(self.facts.drain(..)).collect();
        let since = self.failing.map_or(now, |failing| failing.since);
        self.failing = Some(Failing { fault, since, retry_at: now.after(RETRY) });
        let released = self.release();
        self.held.retain(|(_, held)| !matches!(held, Held::Output(it) if is_retransmitted(it)));
        released
    }

    fn release(&mut self) -> Vec<Held> {
        let wait = self.least_wait();
        let ready = self.held.extract_if(.., |(need, _)| need.position(wait) <= self.saved);
        let mut ready: Vec<Held> = ready.map(|(_, held)| held).collect();
        for held in &mut ready {
            if let Held::Output(output) = held {
                self.hide_floor(output);
            }
        }
        ready
    }

    /// Lets a link open without an unsaved trust floor, which follows once it is saved.
    fn hide_floor(&mut self, output: &mut Output) {
        if let Output::Send { link, message: Message::Hello(hello) } = output
            && let Some((need, message)) = self.unsaved.hide_floor(hello)
            && self.held.len() < HELD_MAX
        {
            self.held.push((need, Held::Output(Box::new(Output::Send { link: *link, message }))));
        }
    }

    /// Returns whether the latest commit has failed.
    pub fn is_failing(&self) -> bool {
        self.failing.is_some()
    }

    /// Returns why commits fail, once commands should no longer wait for that to end.
    pub fn lasting_fault(&self, now: Mono) -> Option<StorageFault> {
        let Failing { fault, since, .. } = self.failing?;
        (fault != StorageFault::Busy || now.since(since) >= LOCK_GRACE).then_some(fault)
    }

    /// Takes the answers of the commands whose changes are unsaved.
    pub fn take_replies(&mut self) -> Vec<(RequestId, Answer)> {
        let mut replies = Vec::new();
        self.held.retain(|(_, held)| {
            let Held::Output(output) = held else { return true };
            let Output::Reply { request, answer: Ok(answer) } = &**output else { return true };
            replies.push((*request, answer.clone()));
            false
        });
        replies
    }
}

/// Returns whether the core resends this itself. A held copy could carry a cancelled message.
fn is_retransmitted(output: &Output) -> bool {
    match output {
        Output::Send { message: Message::Mail(bytes), .. } => {
            matches!(mail::decode(bytes), Ok(Mail::Deliver(_)))
        }
        other => matches!(other, Output::Send { message: Message::Dht(_), .. }),
    }
}
