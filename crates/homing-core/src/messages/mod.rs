//! Ordered, deduplicated, at-least-once messages between trusted agents (`spec/12-messages.md`).
//!
//! ```text
//! outbox ── Deliver [batch] ──► inbox ── Persist (message + receipt) ── Receipts ──► outbox
//! ```
//! A message stays in the sender's outbox until the receiver has saved it, and in the inbox until
//! it is read, so a crash loses nothing. For a file, only the offer is sent here. Events are stored
//! like messages for persistent subscribers, and otherwise reach only current listeners.
//!
//! The agent checks trust, and the node transfers file data.

mod inbox;
pub mod limits;
mod outbox;
mod topics;
pub mod wire;

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use homing_base::{InstanceId, MessageId, Mono, NodeId, Now, Topic};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::io::{
    Draft, Envelope, Incoming, MessageEvent, MessageKind, MessageWrite, MessagesView, Outgoing,
    OutgoingState, StoredMessages, Verdict,
};
use inbox::{Inbox, ReceiptCache};
use limits::{BODY_BYTES_MAX, LIFETIME_MAX, LIVE_EVENT_LIFETIME, SWEEP};
pub use outbox::LimitReached;
use outbox::{Outbox, RemovedMessage};
use topics::Topics;
use wire::{Mail, Receipt};

/// A peer's messaging permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rights {
    /// Trust is mutual.
    pub trusted: bool,
    /// Whether the peer may send messages.
    pub message: bool,
    /// Whether the peer may subscribe to topics.
    pub topic: bool,
}

impl Rights {
    fn of(self, kind: MessageKind) -> Result<(), Verdict> {
        match kind {
            _ if !self.trusted => Err(Verdict::NotTrusted),
            // Subscribing implies consent.
            MessageKind::Event => Ok(()),
            _ if !self.message => Err(Verdict::ScopeDenied),
            _ => Ok(()),
        }
    }
}

/// An input to the message state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum MessagesInput {
    /// A trusted peer connected or switched links.
    PeerUp {
        /// The connected peer.
        peer: NodeId,
        /// The peer's current instance.
        instance: InstanceId,
    },
    /// A peer disconnected or is no longer trusted.
    PeerDown {
        /// The affected peer.
        peer: NodeId,
    },
    /// A protocol message arrived.
    Mail {
        /// The sender, authenticated by the link.
        from: NodeId,
        /// The decoded message.
        mail: Mail,
        /// The sender's permissions.
        rights: Rights,
    },
    /// Time has passed.
    Wakeup,
}

/// An action for the caller to perform, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum MessagesOutput {
    /// Saves a change before any later output is performed.
    Persist(MessageWrite),
    /// Sends a protocol message if the peer is connected.
    Send {
        /// The receiving peer.
        to: NodeId,
        /// The message to send.
        mail: Mail,
    },
    /// Reports an event to local subscribers.
    Notify(MessageEvent),
}

/// The state machine for one agent's messages.
#[derive(Debug)]
pub struct Messages {
    rng: ChaCha8Rng,
    outbox: Outbox,
    inbox: Inbox,
    receipts: ReceiptCache,
    topics: Topics,
    /// Senders refused since the store became unwritable; `None` while it is writable.
    paused: Option<BTreeSet<NodeId>>,
    sweep_at: Mono,
    outputs: VecDeque<MessagesOutput>,
    stats: MessagesView,
}

impl Messages {
    /// Restores the saved state. `seed` is used to generate message IDs.
    #[must_use]
    pub fn new(me: NodeId, seed: [u8; 32], stored: StoredMessages, now: Now) -> Self {
        let mut messages = Self {
            rng: ChaCha8Rng::from_seed(seed),
            outbox: Outbox::default(),
            inbox: Inbox::default(),
            receipts: ReceiptCache::default(),
            topics: Topics::new(me, stored.subscribers),
            paused: None,
            sweep_at: now.mono,
            outputs: VecDeque::new(),
            stats: MessagesView::default(),
        };
        messages.outbox.restore(stored.outgoing);
        messages.inbox.restore(stored.incoming);
        messages.receipts.restore(stored.seen);
        messages
    }

    /// Processes an input and queues the resulting outputs.
    pub fn handle(&mut self, now: Now, input: MessagesInput) {
        match input {
            MessagesInput::PeerUp { peer, instance } => {
                self.outbox.on_up(peer);
                self.topics.on_up(peer, instance);
                self.send_topics_if_any(peer);
            }
            MessagesInput::PeerDown { peer } => self.outbox.on_down(peer),
            MessagesInput::Mail { from, mail, rights } => self.on_mail(now, from, mail, rights),
            MessagesInput::Wakeup => {}
        }
        self.pump(now);
    }

    /// Returns the next queued output.
    pub fn poll_output(&mut self) -> Option<MessagesOutput> {
        self.outputs.pop_front()
    }

    /// Returns when [`MessagesInput::Wakeup`] is next due.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        let sweep = (self.outbox.len().0 > 0).then_some(self.sweep_at);
        [sweep, self.outbox.deadline()].into_iter().flatten().min()
    }

    /// Refuses new messages while the store is unwritable, and prompts their senders afterwards.
    pub fn set_writable(&mut self, writable: bool) {
        if !writable {
            self.paused.get_or_insert_default();
        } else if let Some(refused) = self.paused.take() {
            refused.into_iter().for_each(|peer| self.send_topics(peer));
        }
    }

    // ---- commands

    /// Queues and persists a message for a trusted peer.
    ///
    /// # Errors
    /// If the outbox is full, or the body is too long or malformed.
    pub fn send(&mut self, now: Now, to: NodeId, draft: Draft) -> Result<MessageId, SendError> {
        let Draft { kind, body, source, lifetime } = draft;
        let parcel = Envelope { id: self.random_id(), created: now.wall, kind, topic: None, body };
        check(&parcel)?;
        let id = parcel.id;
        let expires = now.wall.after(lifetime.min(LIFETIME_MAX));
        let make = |number| Outgoing { number, to, parcel, expires, source };
        let message = self.outbox.put(to, true, make)?;
        self.schedule_expiry(now, &message);
        self.persist(MessageWrite::Outgoing(message));
        self.pump(now);
        Ok(id)
    }

    /// Queues an event for each subscriber that `may` allows and returns their number. Subscribers
    /// with a full queue are skipped.
    ///
    /// # Errors
    /// If the body is too long or malformed.
    pub fn publish(
        &mut self,
        now: Now,
        topic: &Topic,
        body: &[u8],
        may: impl Fn(NodeId) -> bool,
    ) -> Result<usize, SendError> {
        let subscribers = self.topics.subscribers(topic);
        let id = self.random_id();
        let (kind, created) = (MessageKind::Event, now.wall);
        let parcel =
            Envelope { id, created, kind, topic: Some(topic.clone()), body: body.to_vec() };
        check(&parcel)?;
        let mut recipients = 0;
        for (to, keep) in subscribers {
            if !may(to) || !(keep || self.outbox.is_up(to)) {
                continue;
            }
            let lifetime = if keep { limits::LIFETIME } else { LIVE_EVENT_LIFETIME };
            let (parcel, expires) = (parcel.clone(), now.wall.after(lifetime));
            let make = |number| Outgoing { number, to, parcel, expires, source: None };
            let Ok(message) = self.outbox.put(to, keep, make) else {
                self.stats.refused += 1;
                continue;
            };
            self.schedule_expiry(now, &message);
            if keep {
                self.persist(MessageWrite::Outgoing(message));
            }
            recipients += 1;
        }
        self.pump(now);
        Ok(recipients)
    }

    /// Cancels an undelivered message and returns whether it existed.
    pub fn cancel(&mut self, id: MessageId) -> bool {
        let Some(left) = self.outbox.cancel(id) else { return false };
        self.on_removed(&left);
        self.fail(&left, "cancelled");
        true
    }

    /// Removes read messages from the inbox and returns how many were found.
    pub fn consume(&mut self, list: &[(NodeId, MessageId)]) -> usize {
        let mut consumed = 0;
        for (from, id) in list {
            if self.inbox.find(*from, *id).is_some_and(Incoming::is_complete)
                && let Some(message) = self.inbox.remove(*from, *id)
            {
                self.persist(MessageWrite::ForgetIncoming(message.number));
                consumed += 1;
            }
        }
        consumed
    }

    /// Reports the state of a download to its sender. Returns `false` for an unknown offer.
    pub fn fetched(
        &mut self,
        from: NodeId,
        id: MessageId,
        outcome: Result<String, Verdict>,
    ) -> bool {
        let Some(message) = self.inbox.find_mut(from, id).filter(|m| !m.is_complete()) else {
            return false;
        };
        let verdict = match outcome {
            Ok(path) => {
                message.file = Some(path);
                let message = message.clone();
                self.persist(MessageWrite::Incoming(message.clone()));
                self.remember(from, id, Verdict::Fetched, true);
                self.stats.received += 1;
                self.notify(MessageEvent::Arrived(Box::new(message)));
                Verdict::Fetched
            }
            Err(interim @ (Verdict::Full | Verdict::Accepted)) => interim,
            Err(verdict) => {
                let number = message.number;
                self.inbox.remove(from, id);
                self.persist(MessageWrite::ForgetIncoming(number));
                self.remember(from, id, verdict, true);
                verdict
            }
        };
        self.transmit(from, Mail::Receipts(vec![Receipt { id, verdict }]));
        true
    }

    // ---- queries

    /// Iterates over the inbox, oldest first, including pending downloads.
    pub fn inbox(&self) -> impl Iterator<Item = &Incoming> {
        self.inbox.iter()
    }

    /// Iterates over the outbox with each message's delivery state.
    pub fn outbox(&self) -> impl Iterator<Item = (&Outgoing, OutgoingState)> {
        self.outbox.iter().map(|message| (message, self.outbox.state(message)))
    }

    /// Looks up a message in the outbox.
    #[must_use]
    pub fn outgoing(&self, id: MessageId) -> Option<(&Outgoing, OutgoingState)> {
        self.outbox.find(id).map(|message| (message, self.outbox.state(message)))
    }

    /// Returns queue sizes and counters.
    #[must_use]
    pub fn view(&self) -> MessagesView {
        let (outbox, outbox_bytes) = self.outbox.len();
        let (inbox, inbox_bytes) = self.inbox.len();
        MessagesView { outbox, outbox_bytes, inbox, inbox_bytes, ..self.stats }
    }

    // ---- peer messages

    fn on_mail(&mut self, now: Now, from: NodeId, mail: Mail, rights: Rights) {
        match mail {
            Mail::Deliver(parcels) => self.on_deliver(now, from, parcels, rights),
            Mail::Receipts(receipts) => {
                for (left, verdict) in self.outbox.on_receipts(now, from, &receipts) {
                    self.on_removed(&left);
                    match verdict.is_success() {
                        true => self.succeed(&left),
                        false => self.fail(&left, verdict.label()),
                    }
                }
            }
            Mail::Topics(list) => {
                self.outbox.retry_now(from);
                let list = if rights.trusted && rights.topic { list } else { Vec::new() };
                for write in self.topics.on_list(from, list) {
                    self.persist(write);
                }
            }
        }
    }

    /// Accepts messages in order, stopping at the first refusal.
    fn on_deliver(&mut self, now: Now, from: NodeId, parcels: Vec<Envelope>, rights: Rights) {
        let mut receipts = Vec::new();
        let mut events = Vec::new();
        for parcel in parcels {
            let id = parcel.id;
            let verdict = self.receive(now, from, parcel, rights, &mut events);
            receipts.push(Receipt { id, verdict });
            if verdict.is_temporary() {
                self.stats.refused += 1;
                break;
            }
        }
        self.transmit(from, Mail::Receipts(receipts));
        events.into_iter().for_each(|event| self.notify(event));
    }

    fn receive(
        &mut self,
        now: Now,
        from: NodeId,
        parcel: Envelope,
        rights: Rights,
        events: &mut Vec<MessageEvent>,
    ) -> Verdict {
        let id = parcel.id;
        if let Err(refused) = rights.of(parcel.kind) {
            return refused;
        }
        let pending = self.inbox.find(from, id).map(|_| Verdict::Accepted);
        if let Some(verdict) = self.receipts.verdict(from, id).or(pending) {
            self.stats.duplicates += 1;
            return verdict;
        }
        if let Some(topic) = parcel.topic.as_ref().filter(|topic| !self.topics.keeps(topic)) {
            let heard = self.topics.listens(topic);
            self.remember(from, id, Verdict::Accepted, false);
            if heard {
                self.stats.received += 1;
                let message = self.inbox.stamp(now, from, parcel);
                events.push(MessageEvent::Arrived(Box::new(message)));
            } else {
                // The publisher has an outdated subscription list.
                self.send_topics(from);
            }
            return Verdict::Accepted;
        }
        if let Some(refused) = &mut self.paused {
            refused.insert(from);
            return Verdict::Full;
        }
        if !self.inbox.has_room(from, &parcel) {
            return Verdict::Full;
        }
        let message = self.inbox.stamp(now, from, parcel);
        self.persist(MessageWrite::Incoming(message.clone()));
        self.remember(from, id, Verdict::Accepted, true);
        self.inbox.insert(message.clone());
        events.push(match message.is_complete() {
            true => {
                self.stats.received += 1;
                MessageEvent::Arrived(Box::new(message))
            }
            false => MessageEvent::Offered { from, id },
        });
        Verdict::Accepted
    }

    // ---- timers and outputs

    fn pump(&mut self, now: Now) {
        if self.sweep_at <= now.mono {
            self.sweep_at = now.mono.after(SWEEP);
            for left in self.outbox.expire(now.wall) {
                self.on_removed(&left);
                self.fail(&left, "expired");
            }
            let next = self.outbox.iter().map(|m| m.expires).min();
            if let Some(next) = next {
                self.sweep_at = self.sweep_at.min(now.mono.after(next.since(now.wall)));
            }
        }
        for peer in self.outbox.due(now.mono) {
            let batch = self.outbox.batch(now, peer);
            if !batch.is_empty() {
                self.transmit(peer, Mail::Deliver(batch));
            }
        }
    }

    fn schedule_expiry(&mut self, now: Now, message: &Outgoing) {
        let left = message.expires.since(now.wall).min(SWEEP);
        self.sweep_at = self.sweep_at.min(now.mono.after(left));
    }

    fn on_removed(&mut self, left: &RemovedMessage) {
        if left.durable {
            self.persist(MessageWrite::ForgetOutgoing(left.message.number));
        }
    }

    fn succeed(&mut self, left: &RemovedMessage) {
        self.stats.delivered += 1;
        let (to, id) = (left.message.to, left.message.parcel.id);
        self.notify(MessageEvent::Delivered { to, id });
    }

    fn fail(&mut self, left: &RemovedMessage, why: &'static str) {
        if left.durable {
            let (to, id) = (left.message.to, left.message.parcel.id);
            self.notify(MessageEvent::Failed { to, id, why });
        }
    }

    fn remember(&mut self, from: NodeId, id: MessageId, verdict: Verdict, durable: bool) {
        let (seen, forgotten) = self.receipts.put(from, id, verdict);
        if durable {
            self.persist(MessageWrite::Seen(seen));
        }
        if let Some((from, id)) = forgotten {
            self.persist(MessageWrite::ForgetSeen(from, id));
        }
    }

    fn random_id(&mut self) -> MessageId {
        let mut bytes = [0; 16];
        self.rng.fill_bytes(&mut bytes);
        MessageId(bytes)
    }

    fn persist(&mut self, write: MessageWrite) {
        self.outputs.push_back(MessagesOutput::Persist(write));
    }

    fn transmit(&mut self, to: NodeId, mail: Mail) {
        self.outputs.push_back(MessagesOutput::Send { to, mail });
    }

    fn notify(&mut self, event: MessageEvent) {
        self.outputs.push_back(MessagesOutput::Notify(event));
    }
}

/// The reason a message could not be queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The outbox is full.
    Full(LimitReached),
    /// The body has this length, which exceeds the limit.
    Long(usize),
    /// The body does not match its kind.
    Malformed,
}

impl From<LimitReached> for SendError {
    fn from(full: LimitReached) -> Self {
        Self::Full(full)
    }
}

fn check(parcel: &Envelope) -> Result<(), SendError> {
    match parcel.body.len() {
        long if long > BODY_BYTES_MAX => Err(SendError::Long(long)),
        _ if !wire::is_well_formed(parcel) => Err(SendError::Malformed),
        _ => Ok(()),
    }
}
