//! Unread messages, and the receipt cache that detects duplicates.
//!
//! A full inbox refuses messages, so they stay with the sender. The cache is bounded per sender and
//! evicts its oldest entries first.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{MessageId, NodeId, Now};

use super::limits::{
    FILES_PEER_MAX, INBOX_BYTES_MAX, INBOX_MAX, INBOX_PEER_BYTES_MAX, INBOX_PEER_MAX,
    SEEN_EVICTED_AT_ONCE, SEEN_MAX, SEEN_PEER_MAX,
};
use super::wire::cost;
use crate::io::{Envelope, Incoming, MessageKind, MessageWrite, StoredReceipt, Verdict};

/// One sender's share of the inbox.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    count: usize,
    bytes: usize,
    files: usize,
}

/// Unread messages.
#[derive(Clone, Debug, Default)]
pub(super) struct Inbox {
    entries: BTreeMap<u64, Incoming>,
    by_id: BTreeMap<(NodeId, MessageId), u64>,
    shares: BTreeMap<NodeId, Usage>,
    bytes: usize,
    next_number: u64,
}

impl Inbox {
    pub(super) fn restore(&mut self, stored: Vec<Incoming>) {
        for message in stored {
            self.next_number = self.next_number.max(message.number + 1);
            self.insert(message);
        }
    }

    pub(super) fn has_room(&self, from: NodeId, parcel: &Envelope) -> bool {
        let share = self.shares.get(&from).copied().unwrap_or_default();
        let bytes = cost(parcel);
        self.entries.len() < INBOX_MAX
            && self.bytes + bytes <= INBOX_BYTES_MAX
            && share.count < INBOX_PEER_MAX
            && share.bytes + bytes <= INBOX_PEER_BYTES_MAX
            && (parcel.kind != MessageKind::File || share.files < FILES_PEER_MAX)
    }

    /// Returns whether a sender that was refused would now find room for more than a few messages.
    pub(super) fn is_roomy(&self, from: NodeId) -> bool {
        let share = self.shares.get(&from).copied().unwrap_or_default();
        let uses = [
            (self.entries.len(), INBOX_MAX),
            (self.bytes, INBOX_BYTES_MAX),
            (share.count, INBOX_PEER_MAX),
            (share.bytes, INBOX_PEER_BYTES_MAX),
            (share.files, FILES_PEER_MAX),
        ];
        uses.into_iter().all(|(used, max)| used <= max - max / 16)
    }

    /// Assigns a number and arrival time without inserting the message.
    pub(super) fn stamp(&mut self, now: Now, from: NodeId, parcel: Envelope) -> Incoming {
        let number = self.next_number;
        self.next_number += 1;
        Incoming { number, from, parcel, received: now.wall, file: None }
    }

    pub(super) fn insert(&mut self, message: Incoming) {
        let share = self.shares.entry(message.from).or_default();
        let bytes = cost(&message.parcel);
        share.count += 1;
        share.bytes += bytes;
        share.files += usize::from(message.parcel.kind == MessageKind::File);
        self.bytes += bytes;
        self.by_id.insert((message.from, message.parcel.id), message.number);
        self.entries.insert(message.number, message);
    }

    pub(super) fn find(&self, from: NodeId, id: MessageId) -> Option<&Incoming> {
        self.entries.get(self.by_id.get(&(from, id))?)
    }

    pub(super) fn find_mut(&mut self, from: NodeId, id: MessageId) -> Option<&mut Incoming> {
        self.entries.get_mut(self.by_id.get(&(from, id))?)
    }

    pub(super) fn remove(&mut self, from: NodeId, id: MessageId) -> Option<Incoming> {
        let number = self.by_id.remove(&(from, id))?;
        let message = self.entries.remove(&number)?;
        let bytes = cost(&message.parcel);
        self.bytes -= bytes;
        if let Some(share) = self.shares.get_mut(&from) {
            share.count -= 1;
            share.bytes -= bytes;
            share.files -= usize::from(message.parcel.kind == MessageKind::File);
            if share.count == 0 {
                self.shares.remove(&from);
            }
        }
        Some(message)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Incoming> {
        self.entries.values()
    }

    pub(super) fn len(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct ReceiptCache {
    by_id: BTreeMap<(NodeId, MessageId), StoredReceipt>,
    by_number: BTreeMap<u64, (NodeId, MessageId)>,
    by_sender: BTreeMap<NodeId, BTreeMap<u64, MessageId>>,
    /// The numbers of the entries that are not in the store.
    unsaved: BTreeSet<u64>,
    next_number: u64,
}

impl ReceiptCache {
    pub(super) fn restore(&mut self, stored: Vec<StoredReceipt>) {
        for seen in stored {
            self.next_number = self.next_number.max(seen.number + 1);
            self.insert(seen);
        }
    }

    pub(super) fn verdict(&self, from: NodeId, id: MessageId) -> Option<Verdict> {
        self.by_id.get(&(from, id)).map(|seen| seen.verdict)
    }

    /// Records a verdict, and returns the changes to persist. Only a `durable` one is stored.
    pub(super) fn put(
        &mut self,
        from: NodeId,
        id: MessageId,
        verdict: Verdict,
        durable: bool,
    ) -> Vec<MessageWrite> {
        let number = self.by_id.get(&(from, id)).map_or(self.next_number, |seen| seen.number);
        self.next_number = self.next_number.max(number + 1);
        let seen = StoredReceipt { number, from, id, verdict };
        self.insert(seen);

        let mut writes = Vec::new();
        if durable {
            self.unsaved.remove(&number);
            writes.push(MessageWrite::Seen(seen));
        } else {
            self.unsaved.insert(number);
        }

        for (number, from, id) in self.excess(from) {
            self.remove(number, from, id);
            if !self.unsaved.remove(&number) {
                writes.push(MessageWrite::ForgetSeen(from, id));
            }
        }
        writes
    }

    /// Lists the entries to evict after one was added for this sender.
    fn excess(&self, from: NodeId) -> Vec<(u64, NodeId, MessageId)> {
        let own = &self.by_sender[&from];
        if own.len() >= SEEN_PEER_MAX + SEEN_EVICTED_AT_ONCE {
            let oldest = own.iter().take(own.len() - SEEN_PEER_MAX);
            return oldest.map(|(number, id)| (*number, from, *id)).collect();
        }
        let oldest = self.by_number.iter().take(self.by_id.len().saturating_sub(SEEN_MAX));
        oldest.map(|(number, (from, id))| (*number, *from, *id)).collect()
    }

    fn insert(&mut self, seen: StoredReceipt) {
        self.by_id.insert((seen.from, seen.id), seen);
        self.by_number.insert(seen.number, (seen.from, seen.id));
        self.by_sender.entry(seen.from).or_default().insert(seen.number, seen.id);
    }

    fn remove(&mut self, number: u64, from: NodeId, id: MessageId) {
        self.by_id.remove(&(from, id));
        self.by_number.remove(&number);
        if let Some(own) = self.by_sender.get_mut(&from) {
            own.remove(&number);
            if own.is_empty() {
                self.by_sender.remove(&from);
            }
        }
    }
}
