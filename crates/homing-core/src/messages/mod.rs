//! Ordered, deduplicated, at-least-once messages between trusted agents (`spec/12-messages.md`).
//!
//! ```text
//! outbox ── Deliver [batch] ──► inbox ── Persist (message + receipt) ── Receipts ──► outbox
//! ```
//! A message stays in the sender's outbox until the receiver has saved it, and in the inbox until
//! it is read, so a crash loses nothing. The sender keeps a copy until then, in case the receiver
//! loses its disk. For a file, only the offer is sent here. Events are stored like messages for
//! persistent subscribers, and otherwise reach only current listeners.
//!
//! The agent checks trust, and the node transfers file data.

mod copies;
mod inbox;
pub mod limits;
mod outbox;
mod publishing;
mod receiving;
mod reports;
mod topics;
pub mod wire;

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};

use homing_types::fleet::MemberName;
use homing_types::{InstanceId, MessageId, Mono, NodeId, Now, Topic};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::io::{
    Addressee, Draft, Envelope, InboxId, Incoming, MessageEvent, MessageKind, MessageWrite,
    MessagesView, Outgoing, OutgoingState, Placement, StoredMessages, Stranded, Verdict,
};
use copies::Copies;
use inbox::{Inbox, ReceiptCache};
use limits::{BODY_BYTES_MAX, FAILED_MAX, LIFETIME_MAX, SWEEP};
pub use outbox::LimitReached;
pub(crate) use outbox::Withheld;
use outbox::{Outbox, RemovedMessage};
pub use publishing::Standing;
use reports::Reports;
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
            MessageKind::Event | MessageKind::Gap => Ok(()),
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
#[expect(clippy::large_enum_variant, reason = "the queue is emptied after every input")]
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
    /// Asks for a link to a sender for a short while, over which it learns what has been taken.
    Call(NodeId),
}

/// The state machine for one agent's messages.
#[derive(Debug)]
pub struct Messages {
    rng: ChaCha8Rng,
    outbox: Outbox,
    copies: Copies,
    /// The messages that were given up, oldest first.
    failed: VecDeque<Outgoing>,
    inbox: Inbox,
    inbox_id: Option<InboxId>,
    reports: Reports,
    receipts: ReceiptCache,
    topics: Topics,
    unwritable: bool,
    draining: bool,
    /// The senders that were refused for one of those two reasons, or for a full inbox.
    refused: BTreeSet<NodeId>,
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
            copies: Copies::default(),
            failed: VecDeque::new(),
            inbox: Inbox::default(),
            inbox_id: stored.inbox_id,
            reports: Reports::default(),
            receipts: ReceiptCache::default(),
            topics: Topics::new(me, stored.subscribers),
            unwritable: false,
            draining: false,
            refused: BTreeSet::new(),
            sweep_at: now.mono,
            outputs: VecDeque::new(),
            stats: MessagesView::default(),
        };

        for message in stored.outgoing {
            messages.outbox.reserve(message.number);
            match message.placement {
                Placement::Delivered(_) => messages.copies.insert(now, message),
                Placement::Failed { .. } => messages.failed.push_back(message),
                Placement::Fixed | Placement::Movable(_) => {
                    messages.outbox.restore(now.mono, message)
                }
            }
        }

        messages.inbox.restore(stored.incoming);
        messages.receipts.restore(stored.seen);
        messages
    }

    /// Processes an input and queues the resulting outputs.
    pub fn handle(&mut self, now: Now, input: MessagesInput) {
        match input {
            MessagesInput::PeerUp { peer, instance } => {
                let not_before = self.copies.on_up(now.mono, peer, instance);
                self.outbox.on_up(peer, not_before);
                self.topics.on_up(peer, instance);
                self.send_topics_if_any(peer);
                self.remind(peer, None);
            }
            MessagesInput::PeerDown { peer } => {
                self.outbox.on_down(peer);
                self.copies.on_down(peer);
                self.reports.on_down(peer);
                self.topics.on_down(peer);
            }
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
        let all = [sweep, self.outbox.deadline(), self.copies.deadline(), self.reports.deadline()];
        all.into_iter().flatten().min()
    }

    // ---- commands

    /// Queues and persists a message for a trusted peer.
    ///
    /// # Errors
    /// If the outbox is full, or the body is too long or malformed.
    pub fn send(&mut self, now: Now, to: NodeId, draft: Draft) -> Result<MessageId, SendError> {
        self.send_to(now, to, draft.tag.clone().map(|tag| Addressee::Tag(tag, None)), draft)
    }

    /// Works like [`Messages::send`]. The message follows `addressee`, which is `to` now.
    pub(crate) fn send_to(
        &mut self,
        now: Now,
        to: NodeId,
        addressee: Option<Addressee>,
        draft: Draft,
    ) -> Result<MessageId, SendError> {
        let Draft { kind, body, source, lifetime, .. } = draft;
        let parcel = Envelope { id: self.random_id(), created: now.wall, kind, topic: None, body };
        check(&parcel)?;
        let id = parcel.id;
        let expires = now.wall.after(lifetime.min(LIFETIME_MAX));
        let placement = addressee.map_or(Placement::Fixed, Placement::Movable);
        let make = |number| Outgoing { number, to, parcel, expires, source, placement };
        let message = self.outbox.put(now.mono, to, true, make)?;
        self.schedule_expiry(now, &message);
        self.persist(MessageWrite::Outgoing(message));
        self.pump(now);
        Ok(id)
    }

    /// Cancels an undelivered message, or forgets a failed one. Returns whether it existed.
    pub fn cancel(&mut self, id: MessageId) -> bool {
        if let Some(position) = self.failed.iter().position(|message| message.parcel.id == id) {
            self.forget_failed(position);
            return true;
        }
        let Some(left) = self.outbox.cancel(id) else { return false };
        self.on_removed(&left);
        self.fail(&left, "cancelled");
        true
    }

    /// Gives a message for a tag to another member, unless it may have arrived. Returns whether it
    /// moved.
    pub fn redirect(&mut self, now: Now, id: MessageId, to: NodeId) -> bool {
        let moved = self.outbox.redirect(now.mono, id, to);
        self.persist_placements();
        self.pump(now);
        moved
    }

    /// Gives each of these messages to a name's new holder, unless it may have arrived. Nothing is
    /// sent until all have moved, so that they keep their order.
    pub(crate) fn redirect_all(&mut self, now: Now, moves: Vec<(MessageId, NodeId)>) {
        for (id, to) in moves {
            self.outbox.redirect(now.mono, id, to);
        }
        self.persist_placements();
        self.pump(now);
    }

    /// Sets what stays in a peer's queue unsent. What this releases goes at the next wakeup.
    pub(crate) fn withhold(&mut self, peer: NodeId, withheld: Withheld) {
        self.outbox.withhold(peer, withheld);
    }

    /// Returns the peers that have begun or ceased to be recipients or holders since the last call.
    pub(crate) fn take_turnover(&mut self) -> BTreeSet<NodeId> {
        let mut peers = std::mem::take(&mut self.outbox.turnover);
        peers.append(&mut self.copies.turnover);
        peers
    }

    // ---- queries

    /// Returns the peers for which something is queued.
    pub(crate) fn recipients(&self) -> &BTreeSet<NodeId> {
        &self.outbox.recipients
    }

    /// Lists the messages that should go to another member, or returns `None` if the outbox has no
    /// message for a tag.
    #[must_use]
    pub fn stranded(&self, now: Now) -> Option<Vec<Stranded>> {
        self.outbox.has_tagged().then(|| self.outbox.stranded(now.mono))
    }

    /// Iterates over the messages whose delivery was given up, which have [`Placement::Failed`].
    pub fn failed(&self) -> impl Iterator<Item = &Outgoing> {
        self.failed.iter()
    }

    /// Iterates over the messages that would follow a member's name to its next holder.
    pub(crate) fn named(&self) -> impl Iterator<Item = (&MemberName, &Outgoing)> {
        self.outbox.named()
    }

    /// Iterates over the undelivered messages that the next run will send.
    pub fn saved_outbox(&self) -> impl Iterator<Item = &Outgoing> {
        self.outbox.durable()
    }

    /// Iterates over the inbox, oldest first, including pending downloads.
    pub fn inbox(&self) -> impl Iterator<Item = &Incoming> {
        self.inbox.iter()
    }

    /// Iterates over the outbox with each message's delivery state.
    pub fn outbox(&self) -> impl Iterator<Item = (&Outgoing, OutgoingState)> {
        self.outbox.iter().map(|message| (message, self.outbox.state(message)))
    }

    /// Iterates over the outbox, and over the delivered messages that may have to be sent again.
    pub fn sendable(&self) -> impl Iterator<Item = &Outgoing> {
        self.outbox.iter().chain(self.copies.iter())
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
            Mail::Receipts(receipts) => self.on_receipts(now, from, &receipts),
            Mail::Check(inbox, ids) if rights.trusted => self.on_check(from, inbox, ids),
            Mail::Taken(inbox, ids) if rights.trusted => self.on_report(now, from, inbox, &ids),
            Mail::Kept(inbox, topic) if rights.trusted => self.on_reminder(inbox, topic),
            Mail::Check(..) | Mail::Taken(..) | Mail::Kept(..) => {}
            Mail::Topics(list, inbox) => self.on_topics(from, &list, inbox, rights),
        }
    }

    fn on_receipts(&mut self, now: Now, from: NodeId, receipts: &[Receipt]) {
        let is_kept = |topic: &Topic| self.topics.is_kept_by(from, topic);
        let settled = self.outbox.on_receipts(now, from, receipts, is_kept);
        self.persist_placements();
        if let Some(inbox) = receipts.iter().find_map(|receipt| receipt.inbox) {
            self.on_inbox(now, from, inbox);
        }
        for (left, receipt) in &settled {
            match receipt.inbox.filter(|_| left.durable && receipt.verdict.is_success()) {
                Some(inbox) => self.keep_copy(now, left.message.clone(), inbox),
                None if receipt.verdict.is_success() => self.on_removed(left),
                None => self.keep_failed(left, receipt.verdict.label()),
            }
        }
        for (left, Receipt { verdict, .. }) in &settled {
            if verdict.is_success() {
                self.succeed(left);
            } else {
                self.fail(left, verdict.label());
            }
        }
    }

    // ---- timers and outputs

    fn pump(&mut self, now: Now) {
        if self.sweep_at <= now.mono {
            self.sweep_at = now.mono.after(SWEEP);
            for left in self.outbox.expire(now.wall) {
                self.keep_failed(&left, "expired");
                self.on_event_expired(now, &left);
                self.fail(&left, "expired");
            }
            let next = self.outbox.iter().map(|m| m.expires).min();
            if let Some(next) = next {
                self.sweep_at = self.sweep_at.min(now.mono.after(next.since(now.wall)));
            }
        }
        self.check_copies(now);
        self.send_reports(now.mono);
        for peer in self.outbox.due(now.mono) {
            let batch = self.outbox.batch(now, peer);
            self.persist_placements();
            if !batch.is_empty() {
                self.transmit(peer, Mail::Deliver(batch));
            }
        }
    }

    fn persist_placements(&mut self) {
        for message in self.outbox.take_changed() {
            self.persist(MessageWrite::Outgoing(message));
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

    /// Saves that a message was given up. The loss of an event is told to its subscriber instead.
    fn keep_failed(&mut self, left: &RemovedMessage, why: &str) {
        let mut message = left.message.clone();
        if message.parcel.topic.is_some() {
            return self.on_removed(left);
        }

        let bytes = message.parcel.summary().bytes;
        message.placement = Placement::Failed { why: why.to_owned(), bytes };
        if message.parcel.kind != MessageKind::File {
            message.parcel.body = Vec::new();
        }
        self.persist(MessageWrite::Outgoing(message.clone()));
        self.failed.push_back(message);
        if self.failed.len() > FAILED_MAX {
            self.forget_failed(0);
        }
    }

    fn forget_failed(&mut self, position: usize) {
        if let Some(message) = self.failed.remove(position) {
            self.persist(MessageWrite::ForgetOutgoing(message.number));
        }
    }

    fn succeed(&mut self, left: &RemovedMessage) {
        self.stats.delivered += 1;
        let (to, id) = (left.message.to, left.message.parcel.id);
        self.notify(MessageEvent::Delivered { to, id, summary: left.message.parcel.summary() });
    }

    fn fail(&mut self, left: &RemovedMessage, why: &'static str) {
        if left.durable && left.message.parcel.kind != MessageKind::Gap {
            let (to, id) = (left.message.to, left.message.parcel.id);
            self.notify(MessageEvent::Failed {
                to,
                id,
                why,
                summary: left.message.parcel.summary(),
            });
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
