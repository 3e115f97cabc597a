//! Undelivered messages, with one queue and at most one batch in flight per peer.
//!
//! Each batch starts with the oldest message and the receiver stops at its first refusal, which
//! preserves order without sequence numbers. Accepted file offers do not block the queue. Retries
//! back off from 2 s to 60 s and restart on a new link. What is [`Withheld`] keeps its place, and
//! batches pass over it. So do the events of a kept topic that its subscriber has forgotten.
//!
//! A message for a tag or a member's name can move to another member while each of its transmissions,
//! if any, has been refused for draining. It is saved as fixed before every transmission, so it never
//! reaches two.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::fleet::MemberName;
use homing_types::{MessageId, Mono, NodeId, Now, Topic, Wall};

use super::limits::{
    BATCH_BYTES_MAX, BATCH_MAX, MEMBER_WAIT, OUTBOX_BYTES_MAX, OUTBOX_MAX, OUTBOX_PEER_BYTES_MAX,
    OUTBOX_PEER_MAX, REOFFER_INTERVAL, RETRY,
};
use super::wire::Receipt;
use super::wire::cost;
use crate::io::{
    Addressee, Envelope, MessageKind, Outgoing, OutgoingState, Placement, Stranded, Verdict,
};

/// A limit that was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitReached {
    /// The name of the limited resource.
    pub what: &'static str,
    /// The value of the limit.
    pub max: usize,
}

/// What a peer must not be sent for now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Withheld {
    /// Messages and file offers.
    pub(crate) messages: bool,
    pub(crate) events: bool,
}

impl Withheld {
    pub(crate) fn covers(self, parcel: &Envelope) -> bool {
        if parcel.topic.is_some() { self.events } else { self.messages }
    }
}

/// A queued message and whether it is persisted.
#[derive(Clone, Debug)]
struct Entry {
    message: Outgoing,
    durable: bool,
    /// When it was queued for this peer.
    since: Mono,
    addressee: Option<Addressee>,
    /// The transmissions that may have arrived.
    transmissions: u32,
}

impl Entry {
    fn new(now: Mono, message: Outgoing, durable: bool) -> Self {
        let addressee = match &message.placement {
            Placement::Movable(addressee) => Some(addressee.clone()),
            Placement::Fixed | Placement::Delivered(_) | Placement::Failed { .. } => None,
        };
        Self { message, durable, since: now, addressee, transmissions: 0 }
    }

    /// Sets the number of transmissions, and returns the message if it has to be saved again.
    fn set_transmissions(&mut self, transmissions: u32) -> Option<Outgoing> {
        self.transmissions = transmissions;
        let addressee = self.addressee.clone().filter(|_| transmissions == 0);
        let placement = addressee.map_or(Placement::Fixed, Placement::Movable);
        if placement == self.message.placement {
            return None;
        }
        self.message.placement = placement;
        Some(self.message.clone())
    }
}

#[derive(Clone, Debug, Default)]
struct PeerQueue {
    up: bool,
    queue: BTreeMap<u64, Entry>,
    bytes: usize,
    /// Accepted file offers, with the time to offer each one again.
    offered: BTreeMap<u64, Mono>,
    /// Offered files for which the peer has no disk space.
    no_space: BTreeSet<u64>,
    in_flight: BTreeSet<u64>,
    /// Nothing is sent before this.
    retry_at: Option<Mono>,
    attempts: u32,
    refused: Option<Verdict>,
    /// Whether the last refusal was for draining.
    draining: bool,
    withheld: Withheld,
    /// The kept topics of which the peer has discarded an event on this link.
    paused: BTreeSet<Topic>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Outbox {
    peers: BTreeMap<NodeId, PeerQueue>,
    /// The peers whose queue is not empty.
    pub(super) recipients: BTreeSet<NodeId>,
    /// The peers that have entered or left `recipients`.
    pub(super) turnover: BTreeSet<NodeId>,
    count: usize,
    bytes: usize,
    next_number: u64,
    /// The messages whose placement has changed and is not saved yet.
    changed: Vec<Outgoing>,
}

/// A message that left the outbox.
#[derive(Clone, Debug)]
pub(super) struct RemovedMessage {
    pub(super) message: Outgoing,
    pub(super) durable: bool,
}

impl Outbox {
    /// Keeps new messages from getting this number or a lower one.
    pub(super) fn reserve(&mut self, number: u64) {
        self.next_number = self.next_number.max(number + 1);
    }

    /// Queues a message that was accepted earlier, in its old position and regardless of limits.
    pub(super) fn restore(&mut self, now: Mono, message: Outgoing) {
        self.hold(Entry::new(now, message, true));
    }

    /// Queues a message. `durable` is false for non-persistent events.
    pub(super) fn put(
        &mut self,
        now: Mono,
        to: NodeId,
        durable: bool,
        make: impl FnOnce(u64) -> Outgoing,
    ) -> Result<Outgoing, LimitReached> {
        let message = make(self.next_number);
        self.check(to, cost(&message.parcel))?;
        self.next_number += 1;
        self.hold(Entry::new(now, message.clone(), durable));
        Ok(message)
    }

    /// Takes out a peer's last entry for a topic, if that is a gap which cannot have arrived. Returns
    /// its number and the events that it stands for.
    pub(super) fn take_gap(&mut self, to: NodeId, topic: &Topic) -> Option<(u64, u64)> {
        let mut queue = self.peers.get(&to)?.queue.values();
        let last = queue.rfind(|held| held.message.parcel.topic.as_ref() == Some(topic))?;
        let missed = last.message.parcel.missed().filter(|_| last.transmissions == 0)?;
        let number = last.message.number;
        self.remove(to, number);
        Some((number, missed))
    }

    /// Queues a gap, for which there is room even in a full queue. It takes the place `number`, or else
    /// the last.
    pub(super) fn put_gap(
        &mut self,
        now: Mono,
        durable: bool,
        number: Option<u64>,
        make: impl FnOnce(u64) -> Outgoing,
    ) -> Outgoing {
        let message = make(number.unwrap_or(self.next_number));
        self.reserve(message.number);
        self.hold(Entry::new(now, message.clone(), durable));
        message
    }

    fn check(&self, to: NodeId, bytes: usize) -> Result<(), LimitReached> {
        let full = |what, max| Err(LimitReached { what, max });
        let (count, used) = self.peers.get(&to).map_or((0, 0), |it| (it.queue.len(), it.bytes));
        match () {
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
        self.bytes += bytes;
        self.count += 1;
        if self.recipients.insert(held.message.to) {
            self.turnover.insert(held.message.to);
        }
        pending.queue.insert(held.message.number, held);
    }

    fn remove(&mut self, peer: NodeId, number: u64) -> Option<RemovedMessage> {
        let pending = self.peers.get_mut(&peer)?;
        let Entry { message, durable, .. } = pending.queue.remove(&number)?;
        let bytes = cost(&message.parcel);
        pending.bytes -= bytes;
        pending.offered.remove(&number);
        pending.no_space.remove(&number);
        pending.in_flight.remove(&number);
        self.bytes -= bytes;
        self.count -= 1;
        if pending.queue.is_empty() {
            self.recipients.remove(&peer);
            self.turnover.insert(peer);
        }
        if pending.queue.is_empty() && !pending.up {
            self.peers.remove(&peer);
        }
        Some(RemovedMessage { message, durable })
    }

    /// Schedules all unacknowledged messages for retransmission on a new link, at once or at
    /// `not_before`.
    pub(super) fn on_up(&mut self, peer: NodeId, not_before: Option<Mono>) {
        let pending = self.peers.entry(peer).or_default();
        pending.up = true;
        pending.retry_at = not_before;
        pending.attempts = 0;
        pending.refused = None;
        pending.draining = false;
        pending.offered.clear();
        pending.paused.clear();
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

    /// Ends the wait that [`Outbox::on_up`] was given.
    pub(super) fn start(&mut self, peer: NodeId) {
        if let Some(pending) = self.peers.get_mut(&peer)
            && pending.attempts == 0
        {
            pending.retry_at = None;
        }
    }

    /// Ends the backoff for a peer that last reported a full inbox, or that it was draining.
    pub(super) fn retry_now(&mut self, peer: NodeId) {
        if let Some(pending) = self.peers.get_mut(&peer)
            && pending.refused == Some(Verdict::Full)
            && pending.in_flight.is_empty()
        {
            (pending.retry_at, pending.attempts, pending.draining) = (None, 0, false);
        }
    }

    pub(super) fn withhold(&mut self, peer: NodeId, withheld: Withheld) {
        let Some(pending) = self.peers.get_mut(&peer) else { return };
        // The rest of the queue need not sit out the backoff of a message that is now passed over.
        if pending.withheld != withheld && pending.refused == Some(Verdict::ScopeDenied) {
            pending.refused = None;
            pending.retry_at = None;
            pending.attempts = 0;
        }
        pending.withheld = withheld;
    }

    /// Sends the events of these paused topics again.
    pub(super) fn resume_topics(&mut self, peer: NodeId, resumes: impl Fn(&Topic) -> bool) {
        if let Some(pending) = self.peers.get_mut(&peer) {
            pending.paused.retain(|topic| !resumes(topic));
        }
    }

    /// Iterates over the queues that hold something.
    fn queues(&self) -> impl Iterator<Item = (&NodeId, &PeerQueue)> {
        self.recipients.iter().filter_map(|peer| self.peers.get_key_value(peer))
    }

    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|pending| pending.up)
    }

    /// Returns the peers that have a batch due.
    pub(super) fn due(&self, now: Mono) -> Vec<NodeId> {
        let due = |pending: &PeerQueue| pending.deadline().is_some_and(|at| at <= now);
        self.queues().filter(|(_, pending)| due(pending)).map(|(peer, _)| *peer).collect()
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.queues().filter_map(|(_, pending)| pending.deadline()).min()
    }

    /// Returns the next batch for a peer, which is empty if nothing is due.
    pub(super) fn batch(&mut self, now: Now, peer: NodeId) -> Vec<Envelope> {
        let Some(pending) = self.peers.get_mut(&peer) else { return Vec::new() };
        if pending.deadline().is_none_or(|at| at > now.mono) {
            return Vec::new();
        }
        pending.offered.retain(|_, retry_at| *retry_at > now.mono);
        let mut bytes = 0;
        let batch: Vec<(u64, Envelope)> = pending
            .sendable()
            .map(|(number, held)| (*number, held.message.parcel.clone()))
            .take(BATCH_MAX)
            .take_while(|(_, parcel)| {
                bytes += cost(parcel);
                bytes <= BATCH_BYTES_MAX
            })
            .collect();
        pending.in_flight = batch.iter().map(|(number, _)| *number).collect();
        for (number, _) in &batch {
            if let Some(held) = pending.queue.get_mut(number) {
                self.changed.extend(held.set_transmissions(held.transmissions.saturating_add(1)));
            }
        }
        pending.retry_at = Some(now.mono.after(RETRY.nth(pending.attempts)));
        pending.attempts += 1;
        batch.into_iter().map(|(_, parcel)| parcel).collect()
    }

    /// Applies receipts and removes the messages that have a final verdict. A discarded event stays
    /// if the peer's subscription to its topic `is_kept`.
    pub(super) fn on_receipts(
        &mut self,
        now: Now,
        peer: NodeId,
        receipts: &[Receipt],
        is_kept: impl Fn(&Topic) -> bool,
    ) -> Vec<(RemovedMessage, Receipt)> {
        let Some(pending) = self.peers.get_mut(&peer) else { return Vec::new() };

        let mut settled = Vec::new();
        let mut answers = false;
        let mut refused = None;
        let mut draining = false;
        for receipt in receipts {
            // A batch starts with the oldest messages, so the search ends early.
            let mut messages = pending.queue.values().map(|held| &held.message);
            let Some(message) = messages.find(|it| it.parcel.id == receipt.id) else { continue };
            let number = message.number;
            let is_file = message.parcel.kind == MessageKind::File;
            answers |= pending.in_flight.contains(&number);

            if receipt.discarded == Some(true)
                && let Some(topic) = &message.parcel.topic
                && is_kept(topic)
            {
                pending.paused.insert(topic.clone());
                continue;
            }

            match receipt.verdict {
                Verdict::Full if receipt.draining == Some(true) => {
                    // This transmission is known not to have been kept, so it does not tie the
                    // message to this member.
                    (refused, draining) = (Some(Verdict::Full), true);
                    if let Some(held) = pending.queue.get_mut(&number) {
                        let open = held.transmissions.saturating_sub(1);
                        self.changed.extend(held.set_transmissions(open));
                    }
                }
                Verdict::Full if pending.offered.contains_key(&number) => {
                    pending.no_space.insert(number);
                }
                verdict if verdict.is_temporary() => refused = Some(verdict),
                Verdict::Accepted if is_file => {
                    pending.no_space.remove(&number);
                    pending.offered.insert(number, now.mono.after(REOFFER_INTERVAL));
                }
                _ => settled.push((number, *receipt)),
            }
        }

        // A receipt for something that is not in flight says nothing about the current batch.
        if answers {
            pending.on_answer(now, refused);
            pending.draining = draining;
        }

        let left = settled.into_iter();
        left.filter_map(|(number, receipt)| Some((self.remove(peer, number)?, receipt))).collect()
    }

    /// Returns the messages that have to be saved again.
    pub(super) fn take_changed(&mut self) -> Vec<Outgoing> {
        std::mem::take(&mut self.changed)
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.queues().flat_map(|(_, pending)| pending.queue.values())
    }

    /// Returns whether any message may still go to another member with its tag.
    pub(super) fn has_tagged(&self) -> bool {
        self.entries().any(|entry| matches!(entry.addressee, Some(Addressee::Tag(..))))
    }

    /// Iterates over the movable messages that were sent to a member's name.
    pub(super) fn named(&self) -> impl Iterator<Item = (&MemberName, &Outgoing)> {
        self.iter().filter_map(|message| match &message.placement {
            Placement::Movable(Addressee::Name(name, _)) => Some((name, message)),
            _ => None,
        })
    }

    /// Iterates over the messages that outlast a restart.
    pub(super) fn durable(&self) -> impl Iterator<Item = &Outgoing> {
        self.entries().filter(|entry| entry.durable).map(|entry| &entry.message)
    }

    /// Lists the movable messages for a tag whose member is away or draining.
    pub(super) fn stranded(&self, now: Mono) -> Vec<Stranded> {
        let mut stranded = Vec::new();
        for (to, pending) in self.queues() {
            for Entry { message, since, .. } in pending.queue.values() {
                if let Placement::Movable(Addressee::Tag(tag, fleet)) = &message.placement
                    && (pending.draining || (!pending.up && now.since(*since) >= MEMBER_WAIT))
                {
                    let id = message.parcel.id;
                    stranded.push(Stranded { id, to: *to, tag: tag.clone(), fleet: *fleet });
                }
            }
        }
        stranded
    }

    /// Moves a movable message to another peer that has room for it, and returns whether it did.
    pub(super) fn redirect(&mut self, now: Mono, id: MessageId, to: NodeId) -> bool {
        let movable = self.find(id).filter(|m| matches!(m.placement, Placement::Movable(_)));
        let Some((from, number)) = movable.map(|m| (m.to, m.number)) else { return false };
        let Some(RemovedMessage { mut message, .. }) = self.remove(from, number) else {
            return false;
        };
        let moves = to != from && self.check(to, cost(&message.parcel)).is_ok();
        if moves {
            message.to = to;
            self.changed.push(message.clone());
        }
        self.restore(now, message);
        moves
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
        self.entries().map(|held| &held.message)
    }

    pub(super) fn state(&self, message: &Outgoing) -> OutgoingState {
        let pending = self.peers.get(&message.to).filter(|pending| pending.up);
        match pending {
            None => OutgoingState::Waiting,
            Some(pending) if pending.no_space.contains(&message.number) => OutgoingState::NoSpace,
            Some(pending) if pending.offered.contains_key(&message.number) => {
                OutgoingState::Fetching
            }
            Some(pending) if pending.is_paused(&message.parcel) => OutgoingState::NotSubscribed,
            Some(pending) if pending.draining => OutgoingState::Draining,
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
    /// Iterates over the messages that a batch may hold, oldest first.
    fn sendable(&self) -> impl Iterator<Item = (&u64, &Entry)> {
        self.queue.iter().filter(move |(number, held)| {
            let parcel = &held.message.parcel;
            !self.offered.contains_key(number)
                && !self.withheld.covers(parcel)
                && !self.is_paused(parcel)
        })
    }

    fn is_paused(&self, parcel: &Envelope) -> bool {
        parcel.topic.as_ref().is_some_and(|topic| self.paused.contains(topic))
    }

    /// Returns when the next batch is due, if the peer is connected.
    fn deadline(&self) -> Option<Mono> {
        if !self.up {
            return None;
        }
        let has_unsent = self.sendable().next().is_some();
        let asks = self.offered.values().min().copied().filter(|_| !self.withheld.messages);
        let next = if has_unsent { Some(Mono::default()) } else { asks };
        next.map(|at| at.max(self.retry_at.unwrap_or_default()))
    }

    fn on_answer(&mut self, now: Now, refused: Option<Verdict>) {
        self.in_flight.clear();
        self.refused = refused;
        self.retry_at = refused.map(|_| now.mono.after(RETRY.nth(self.attempts)));
        if refused.is_none() {
            self.attempts = 0;
        }
    }
}
