//! Undelivered messages, with one queue and at most one batch in flight per peer.
//!
//! Each batch starts with the oldest message and the receiver stops at its first refusal, which
//! preserves order without sequence numbers. Accepted file offers do not block the queue. Retries
//! back off from 2 s to 60 s and restart on a new link.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_base::{MessageId, Mono, NodeId, Now, Wall};

use super::limits::{
    BATCH_BYTES_MAX, BATCH_MAX, LIVE_EVENTS_PEER_MAX, OUTBOX_BYTES_MAX, OUTBOX_MAX,
    OUTBOX_PEER_BYTES_MAX, OUTBOX_PEER_MAX, REOFFER_INTERVAL, RETRY_FIRST, RETRY_MAX,
};
use super::wire::Receipt;
use super::wire::cost;
use crate::io::{Envelope, MessageKind, Outgoing, OutgoingState, Verdict};

/// A limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitReached {
    /// The name of the limited resource.
    pub what: &'static str,
    /// The value of the limit.
    pub max: usize,
}

/// A queued message and whether it is persisted.
#[derive(Clone, Debug)]
struct Entry {
    message: Outgoing,
    durable: bool,
}

#[derive(Clone, Debug, Default)]
struct PeerQueue {
    up: bool,
    queue: BTreeMap<u64, Entry>,
    bytes: usize,
    live: usize,
    /// Accepted file offers, with the time to offer each one again.
    offered: BTreeMap<u64, Mono>,
    /// Offered files for which the peer has no disk space.
    no_space: BTreeSet<u64>,
    in_flight: BTreeSet<u64>,
    /// Nothing is sent before this.
    retry_at: Option<Mono>,
    attempts: u32,
    refused: Option<Verdict>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    peers: BTreeMap<NodeId, PeerQueue>,
    count: usize,
    bytes: usize,
    next_number: u64,
}

/// A message that left the outbox.
#[derive(Clone, Debug)]
pub(super) struct RemovedMessage {
    pub(super) message: Outgoing,
    pub(super) durable: bool,
}

impl Outbox {
    pub(super) fn restore(&mut self, stored: Vec<Outgoing>) {
        for message in stored {
            self.next_number = self.next_number.max(message.number + 1);
            self.hold(Entry { message, durable: true });
        }
    }

    /// Queues a message. `durable` is false for non-persistent events.
    pub(super) fn put(
        &mut self,
        to: NodeId,
        durable: bool,
        make: impl FnOnce(u64) -> Outgoing,
    ) -> Result<Outgoing, LimitReached> {
        let message = make(self.next_number);
        self.check(to, durable, cost(&message.parcel))?;
        self.next_number += 1;
        self.hold(Entry { message: message.clone(), durable });
        Ok(message)
    }

    fn check(&self, to: NodeId, durable: bool, bytes: usize) -> Result<(), LimitReached> {
        let full = |what, max| Err(LimitReached { what, max });
        let (count, used, live) =
            self.peers.get(&to).map_or((0, 0, 0), |l| (l.queue.len(), l.bytes, l.live));
        match () {
            () if !durable && live >= LIVE_EVENTS_PEER_MAX => {
                full("events for this peer", LIVE_EVENTS_PEER_MAX)
            }
            () if count >= OUTBOX_PEER_MAX => full("messages for this peer", OUTBOX_PEER_MAX),
            () if used + bytes > OUTBOX_PEER_BYTES_MAX => {
                full("bytes of messages for this peer", OUTBOX_PEER_BYTES_MAX)
            }
            () if self.count >= OUTBOX_MAX => full("messages in the outbox", OUTBOX_MAX),
            () if self.bytes + bytes > OUTBOX_BYTES_MAX => {
                full("bytes in the outbox", OUTBOX_BYTES_MAX)
            }
            () => Ok(()),
        }
    }

    fn hold(&mut self, held: Entry) {
        let bytes = cost(&held.message.parcel);
        let pending = self.peers.entry(held.message.to).or_default();
        pending.bytes += bytes;
        pending.live += usize::from(!held.durable);
        self.bytes += bytes;
        self.count += 1;
        pending.queue.insert(held.message.number, held);
    }

    fn remove(&mut self, peer: NodeId, number: u64) -> Option<RemovedMessage> {
        let pending = self.peers.get_mut(&peer)?;
        let Entry { message, durable } = pending.queue.remove(&number)?;
        let bytes = cost(&message.parcel);
        pending.bytes -= bytes;
        pending.live -= usize::from(!durable);
        pending.offered.remove(&number);
        pending.no_space.remove(&number);
        pending.in_flight.remove(&number);
        self.bytes -= bytes;
        self.count -= 1;
        if pending.queue.is_empty() && !pending.up {
            self.peers.remove(&peer);
        }
        Some(RemovedMessage { message, durable })
    }

    /// Schedules all unacknowledged messages for retransmission on a new link.
    pub(super) fn on_up(&mut self, peer: NodeId) {
        let pending = self.peers.entry(peer).or_default();
        pending.up = true;
        pending.retry_at = None;
        pending.attempts = 0;
        pending.refused = None;
        pending.offered.clear();
        pending.in_flight.clear();
    }

    pub(super) fn on_down(&mut self, peer: NodeId) {
        if let Some(pending) = self.peers.get_mut(&peer) {
            pending.up = false;
            pending.in_flight.clear();
            if pending.queue.is_empty() {
                self.peers.remove(&peer);
            }
        }
    }

    /// Ends the backoff for a peer that last reported a full inbox.
    pub(super) fn retry_now(&mut self, peer: NodeId) {
        if let Some(pending) = self.peers.get_mut(&peer)
            && pending.refused == Some(Verdict::Full)
            && pending.in_flight.is_empty()
        {
            (pending.retry_at, pending.attempts) = (None, 0);
        }
    }

    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|pending| pending.up)
    }

    /// Returns the peers that have a batch due.
    pub(super) fn due(&self, now: Mono) -> Vec<NodeId> {
        let due = |pending: &PeerQueue| pending.deadline().is_some_and(|at| at <= now);
        self.peers.iter().filter(|(_, pending)| due(pending)).map(|(peer, _)| *peer).collect()
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.peers.values().filter_map(PeerQueue::deadline).min()
    }

    /// Returns the next batch for a peer, which is empty if nothing is due.
    pub(super) fn batch(&mut self, now: Now, peer: NodeId) -> Vec<Envelope> {
        let Some(pending) = self.peers.get_mut(&peer) else { return Vec::new() };
        if pending.deadline().is_none_or(|at| at > now.mono) {
            return Vec::new();
        }
        pending.offered.retain(|_, retry_at| *retry_at > now.mono);
        let mut bytes = 0;
        let waiting =
            pending.queue.iter().filter(|(number, _)| !pending.offered.contains_key(number));
        let batch: Vec<(u64, Envelope)> = waiting
            .map(|(number, held)| (*number, held.message.parcel.clone()))
            .take(BATCH_MAX)
            .take_while(|(_, parcel)| {
                bytes += cost(parcel);
                bytes <= BATCH_BYTES_MAX
            })
            .collect();
        pending.in_flight = batch.iter().map(|(number, _)| *number).collect();
        pending.retry_at = Some(now.mono.after(backoff(pending.attempts)));
        pending.attempts += 1;
        batch.into_iter().map(|(_, parcel)| parcel).collect()
    }

    /// Applies receipts and removes the messages that have a final verdict.
    pub(super) fn on_receipts(
        &mut self,
        now: Now,
        peer: NodeId,
        receipts: &[Receipt],
    ) -> Vec<(RemovedMessage, Verdict)> {
        let Some(pending) = self.peers.get_mut(&peer) else { return Vec::new() };
        let by_id: BTreeMap<MessageId, (u64, bool)> = pending
            .queue
            .values()
            .map(|held| &held.message)
            .map(|m| (m.parcel.id, (m.number, m.parcel.kind == MessageKind::File)))
            .collect();
        let mut settled = Vec::new();
        let mut answers = false;
        let mut refused = None;
        for receipt in receipts {
            let Some((number, is_file)) = by_id.get(&receipt.id).copied() else { continue };
            answers |= pending.in_flight.contains(&number);
            match receipt.verdict {
                Verdict::Full if pending.offered.contains_key(&number) => {
                    pending.no_space.insert(number);
                }
                verdict if verdict.is_temporary() => refused = Some(verdict),
                Verdict::Accepted if is_file => {
                    pending.no_space.remove(&number);
                    pending.offered.insert(number, now.mono.after(REOFFER_INTERVAL));
                }
                verdict => settled.push((number, verdict)),
            }
        }
        if answers {
            pending.on_answer(now, refused);
        }
        let left = settled.into_iter();
        left.filter_map(|(number, verdict)| Some((self.remove(peer, number)?, verdict))).collect()
    }

    pub(super) fn cancel(&mut self, id: MessageId) -> Option<RemovedMessage> {
        let (peer, number) = self.iter().find(|m| m.parcel.id == id).map(|m| (m.to, m.number))?;
        self.remove(peer, number)
    }

    /// Removes and returns the expired messages.
    pub(super) fn expire(&mut self, now: Wall) -> Vec<RemovedMessage> {
        let old: Vec<_> =
            self.iter().filter(|m| m.expires <= now).map(|m| (m.to, m.number)).collect();
        old.into_iter().filter_map(|(peer, number)| self.remove(peer, number)).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Outgoing> {
        self.peers.values().flat_map(|pending| pending.queue.values()).map(|held| &held.message)
    }

    pub(super) fn state(&self, message: &Outgoing) -> OutgoingState {
        let pending = self.peers.get(&message.to).filter(|pending| pending.up);
        match pending {
            None => OutgoingState::Waiting,
            Some(pending) if pending.no_space.contains(&message.number) => OutgoingState::NoSpace,
            Some(pending) if pending.offered.contains_key(&message.number) => {
                OutgoingState::Fetching
            }
            Some(pending) => pending.refused.map_or(OutgoingState::Sending, OutgoingState::Refused),
        }
    }

    pub(super) fn find(&self, id: MessageId) -> Option<&Outgoing> {
        self.iter().find(|message| message.parcel.id == id)
    }

    pub(super) fn len(&self) -> (usize, usize) {
        (self.count, self.bytes)
    }
}

impl PeerQueue {
    /// Returns when the next batch is due, if the peer is connected.
    fn deadline(&self) -> Option<Mono> {
        if !self.up {
            return None;
        }
        let has_unsent = self.queue.len() > self.offered.len();
        let asks = self.offered.values().min().copied();
        let next = if has_unsent { Some(Mono::default()) } else { asks };
        next.map(|at| at.max(self.retry_at.unwrap_or_default()))
    }

    fn on_answer(&mut self, now: Now, refused: Option<Verdict>) {
        self.in_flight.clear();
        self.refused = refused;
        self.retry_at = refused.map(|_| now.mono.after(backoff(self.attempts)));
        if refused.is_none() {
            self.attempts = 0;
        }
    }
}

fn backoff(attempts: u32) -> Duration {
    RETRY_FIRST.saturating_mul(1 << attempts.min(8)).min(RETRY_MAX)
}
