//! Bookkeeping for a period in which the store cannot be written.
//!
//! The core keeps running, so its memory is ahead of the disk. Its writes collect here and are
//! retried as one transaction. Outputs that would acknowledge or reveal an unsaved write wait for
//! that commit; all others pass, so links and streams keep working.
//!
//! The agent's own record is the exception: no link can be opened without it, so it is sent unsaved.
//! Its sequence follows the clock, which also protects an agent that has lost its store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_base::{MessageId, Mono, NodeId};
use homing_core::audit::witness::WitnessWrite;
use homing_core::io::{
    FleetCommand, LinkId, MessageCommand, MessageWrite, ReferenceWrite, RequestId, StorageFault,
};
use homing_core::message::Message;
use homing_core::messages::wire::{self as mail, Mail};
use homing_core::references::wire::{self as notes, ReferenceMessage};
use homing_core::{Agent, Answer, Batch, Command, Output, Write};

/// Cache updates are dropped once this many rows are pending. The core bounds all other rows.
pub(super) const WRITES_MAX: usize = 8_192;
/// The limit on held messages and on held audit entries. Beyond it, the oldest message is dropped,
/// as if its link had broken, and entries go straight to the audit log.
const HELD_MAX: usize = 1_024;
/// The interval between retries.
const RETRY: Duration = Duration::from_millis(250);
/// How long commands wait for another program's lock before they fail.
const LOCK_GRACE: Duration = Duration::from_secs(4);

/// Unsaved writes and the outputs that depend on them.
#[derive(Debug)]
pub struct Outage {
    /// The cause of the latest failure.
    pub fault: StorageFault,
    /// When the next write attempt is due.
    pub retry_at: Mono,
    /// Results of commands whose changes are unsaved.
    pub replies: Vec<(RequestId, Answer)>,
    since: Mono,
    /// The latest write to each row, with its position in the original order.
    writes: BTreeMap<String, (u64, Write)>,
    next_position: u64,
    unsaved: UnsavedWrites,
    messages: Vec<(LinkId, Message)>,
    audit_entries: Vec<Output>,
}

/// An index of the unsaved writes that peers must not learn about yet.
#[derive(Debug, Default)]
struct UnsavedWrites {
    messages: BTreeSet<MessageId>,
    statements: BTreeMap<(NodeId, NodeId), Vec<u8>>,
    /// Public keys of this agent's references that have a new value.
    reference_keys: BTreeSet<[u8; 32]>,
    kept_references: BTreeSet<NodeId>,
    witnessed: bool,
}

impl Outage {
    /// Begins an outage at `now` and schedules the first retry.
    pub fn new(fault: StorageFault, now: Mono) -> Self {
        Self {
            fault,
            retry_at: now.after(RETRY),
            replies: Vec::new(),
            since: now,
            writes: BTreeMap::new(),
            next_position: 0,
            unsaved: UnsavedWrites::default(),
            messages: Vec::new(),
            audit_entries: Vec::new(),
        }
    }

    /// Records the latest fault and schedules another retry.
    pub fn on_failed_retry(&mut self, now: Mono, fault: StorageFault) {
        (self.fault, self.retry_at) = (fault, now.after(RETRY));
    }

    /// Returns whether commands should still wait instead of failing.
    pub fn in_grace_period(&self, now: Mono) -> bool {
        self.fault == StorageFault::Busy && now.since(self.since) < LOCK_GRACE
    }

    /// Keeps the latest write to each row for the retry, dropping new cache rows when full.
    pub fn add(&mut self, batch: Batch) {
        for write in batch {
            self.unsaved.add(&write);
            let row = row(&write).unwrap_or_else(|| self.next_position.to_string());
            if self.writes.len() < WRITES_MAX || !is_cache(&write) || self.writes.contains_key(&row)
            {
                self.writes.insert(row, (self.next_position, write));
                self.next_position += 1;
            }
        }
    }

    /// Returns all pending writes in their original order.
    pub fn batch(&self) -> Batch {
        let mut writes: Vec<_> = self.writes.values().collect();
        writes.sort_unstable_by_key(|(position, _)| *position);
        writes.into_iter().map(|(_, write)| write.clone()).collect()
    }

    /// Returns `output` if it may be performed now; otherwise holds it back.
    pub fn filter(&mut self, output: Output) -> Option<Output> {
        match output {
            Output::Audit { .. } if self.audit_entries.len() < HELD_MAX => {
                self.audit_entries.push(output);
            }
            Output::Send { link, message } if self.unsaved.appears_in(&message) => {
                let held = (link, message);
                if !is_retransmitted(&held.1) && !self.messages.contains(&held) {
                    if self.messages.len() == HELD_MAX {
                        self.messages.remove(0);
                    }
                    self.messages.push(held);
                }
            }
            other => return Some(other),
        }
        None
    }

    /// Releases the held outputs once [`Outage::batch`] is committed.
    pub fn finish(self) -> impl Iterator<Item = Output> {
        let sends = self.messages.into_iter().map(|(link, message)| Output::Send { link, message });
        let reply = |(request, answer)| Output::Reply { request, answer: Ok(answer) };
        self.audit_entries.into_iter().chain(sends).chain(self.replies.into_iter().map(reply))
    }

    /// Returns whether an answer may depend on a pending write.
    pub fn affects(&self, answer: &Answer) -> bool {
        match answer {
            Answer::Sent { id, .. } => self.unsaved.messages.contains(id),
            _ => true,
        }
    }
}

impl UnsavedWrites {
    fn add(&mut self, write: &Write) {
        match write {
            Write::Statement(s) => {
                self.statements.insert((s.from.node_id(), s.to), s.bytes().to_vec());
            }
            Write::Message(MessageWrite::Outgoing(message)) => {
                self.messages.insert(message.parcel.id);
            }
            Write::Message(MessageWrite::Seen(seen)) => {
                self.messages.insert(seen.id);
            }
            Write::Reference(ReferenceWrite::Version { version, .. }) => {
                self.reference_keys.insert(version.ipns.key().0);
            }
            Write::Reference(ReferenceWrite::Known(known)) if known.kept.is_some() => {
                self.kept_references.insert(known.slot.key);
            }
            Write::Witness(_) => self.witnessed = true,
            _ => {}
        }
    }

    fn appears_in(&self, message: &Message) -> bool {
        match message {
            Message::Trust(sync) => (sync.mine.iter().chain(&sync.yours))
                .any(|statement| self.statements.values().any(|unsaved| unsaved == statement)),
            Message::Mail(bytes) => match mail::decode(bytes) {
                Ok(Mail::Deliver(list)) => list.iter().any(|p| self.messages.contains(&p.id)),
                Ok(Mail::Receipts(list)) => list.iter().any(|r| self.messages.contains(&r.id)),
                _ => false,
            },
            Message::Reference(bytes) => match notes::decode(bytes) {
                Ok(ReferenceMessage::Receipt(held)) => self.kept_references.contains(&held.key),
                _ => self.has_reference(bytes),
            },
            Message::Dht(bytes) => self.has_reference(bytes),
            Message::Audit(_) => self.witnessed,
            _ => false,
        }
    }

    /// Searches for the public key that every encoded reference contains (`spec/17-references.md`).
    fn has_reference(&self, bytes: &[u8]) -> bool {
        self.reference_keys.iter().any(|key| bytes.windows(key.len()).any(|part| part == key))
    }
}

/// Returns whether the core resends this itself. A held copy could carry a cancelled message.
fn is_retransmitted(message: &Message) -> bool {
    match message {
        Message::Mail(bytes) => matches!(mail::decode(bytes), Ok(Mail::Deliver(_))),
        other => matches!(other, Message::Dht(_)),
    }
}

/// Returns whether a successful answer to `command` promises that a change is on disk.
pub fn needs_store(command: &Command, agent: &Agent) -> bool {
    match command {
        Command::Handshake { .. }
        | Command::Approve { .. }
        | Command::ApproveIf { .. }
        | Command::Reject { .. }
        | Command::Revoke { .. }
        | Command::ResetTrust { .. }
        | Command::ConfirmStatements(_)
        | Command::BeyondPolicy(_)
        | Command::Limited(..)
        | Command::Answering(..)
        | Command::Alias { .. }
        | Command::Send { .. }
        | Command::Reference(_)
        | Command::Cosign(_)
        | Command::Fleet(
            FleetCommand::Join { .. }
            | FleetCommand::Leave(_)
            | FleetCommand::Reclaim(_)
            | FleetCommand::Publish(_),
        )
        | Command::Messages(MessageCommand::Cancel(_) | MessageCommand::Keep(..)) => true,
        Command::Messages(MessageCommand::Publish { topic, .. }) => {
            agent.subscribers().iter().any(|(_, wanted)| wanted.keep && wanted.topic == *topic)
        }
        _ => false,
    }
}

/// Names the row that a write replaces or deletes; `None` if it appends a row.
fn row(write: &Write) -> Option<String> {
    use {MessageWrite as M, ReferenceWrite as R};
    Some(match write {
        Write::OwnRecord(record) | Write::Record(record) => format!("record {}", record.node_id()),
        Write::ForgetRecord(peer) => format!("peer {peer}"),
        Write::Statement(s) => format!("statement {} {}", s.from.node_id(), s.to),
        Write::Alias { name, .. } => format!("alias {name}"),
        Write::Pin { name, .. } => format!("pin {name}"),
        Write::LastAddresses { peer, .. } => format!("addresses {peer}"),
        Write::LastSeen { peer, .. } => format!("last seen {peer}"),
        Write::DhtContacts(_) => "contacts".to_owned(),
        Write::GossipEntry { record, .. } => format!("gossip {}", record.node_id()),
        Write::ForgetGossip(peer) => format!("gossip {peer}"),
        Write::Message(M::Outgoing(message)) => format!("outbox {}", message.number),
        Write::Message(M::ForgetOutgoing(number)) => format!("outbox {number}"),
        Write::Message(M::InboxId(_)) => "inbox id".to_owned(),
        Write::Message(M::Incoming(message)) => format!("inbox {}", message.number),
        Write::Message(M::ForgetIncoming(number)) => format!("inbox {number}"),
        Write::Message(M::Seen(seen)) => format!("seen {} {}", seen.from, seen.id),
        Write::Message(M::ForgetSeen(from, id)) => format!("seen {from} {id}"),
        Write::Message(M::Subscriber(peer, topic) | M::ForgetSubscriber(peer, topic)) => {
            format!("subscriber {peer} {topic}")
        }
        Write::Reference(R::Own(own)) => format!("own reference {}", own.reference.point()),
        Write::Reference(R::Known(known)) => format!("reference {}", known.slot.key),
        Write::Reference(R::Forget(slot)) => format!("reference {}", slot.key),
        Write::Fleet(write) => format!("fleet {:?}", write.key),
        Write::Witness(WitnessWrite::Head { origin, .. }) => format!("head {origin}"),
        Write::Evidence { .. } | Write::Reference(R::Version { .. }) | Write::Witness(_) => {
            return None;
        }
    })
}

/// Returns whether losing the write breaks no promise to a user or peer.
fn is_cache(write: &Write) -> bool {
    match write {
        Write::Reference(ReferenceWrite::Known(known)) => known.kept.is_none(),
        Write::Record(_)
        | Write::ForgetRecord(_)
        | Write::Evidence { .. }
        | Write::LastSeen { .. }
        | Write::GossipEntry { .. }
        | Write::ForgetGossip(_)
        | Write::Message(MessageWrite::ForgetSeen(..) | MessageWrite::ForgetSubscriber(..))
        | Write::Reference(ReferenceWrite::Forget(_) | ReferenceWrite::Version { .. }) => true,
        _ => false,
    }
}
