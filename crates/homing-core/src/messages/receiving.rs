//! The receiving side: accepts or refuses messages, and hands them to programs.

use homing_types::{MessageId, NodeId, Now};

use super::wire::{Mail, Receipt};
use super::{Messages, Rights};
use crate::io::{Envelope, Incoming, MessageEvent, MessageKind, MessageWrite, Verdict};

impl Messages {
    /// Refuses new messages while the store is unwritable, and prompts their senders afterwards.
    pub fn set_writable(&mut self, writable: bool) {
        self.unwritable = !writable;
        self.prompt_refused();
    }

    /// Leaves new messages with their senders while this agent drains, and prompts them afterwards.
    pub fn set_draining(&mut self, draining: bool) {
        self.draining = draining;
        self.prompt_refused();
    }

    fn is_paused(&self) -> bool {
        self.unwritable || self.draining
    }

    /// Tells the senders that were refused to go on, which spares them the rest of their backoff.
    fn prompt_refused(&mut self) {
        if self.is_paused() {
            return;
        }
        let ready: Vec<_> =
            self.refused.extract_if(.., |peer| self.inbox.is_roomy(*peer)).collect();
        for peer in ready {
            self.send_topics(peer);
        }
    }

    /// Removes read messages from the inbox and returns how many were found.
    pub fn consume(&mut self, now: Now, list: &[(NodeId, MessageId)]) -> usize {
        let mut consumed = 0;
        for (from, id) in list {
            if self.inbox.find(*from, *id).is_some_and(Incoming::is_complete)
                && let Some(message) = self.inbox.remove(*from, *id)
            {
                self.persist(MessageWrite::ForgetIncoming(message.number));
                if message.parcel.topic.is_none() {
                    self.on_taken(*from, *id);
                }
                consumed += 1;
            }
        }
        self.prompt_refused();
        self.pump(now);
        consumed
    }

    /// Reports the state of a download to its sender. Returns `false` for an unknown offer.
    pub fn fetched(
        &mut self,
        from: NodeId,
        id: MessageId,
        outcome: Result<String, Verdict>,
    ) -> bool {
        let Some(message) = self.inbox.find_mut(from, id).filter(|message| !message.is_complete())
        else {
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

        let receipt = self.receipt(from, id, verdict);
        self.transmit(from, Mail::Receipts(vec![receipt]));
        true
    }

    /// Accepts messages in order, stopping at the first refusal. A draining agent answers for each
    /// one, so that the sender knows which of them have not arrived.
    pub(super) fn on_deliver(
        &mut self,
        now: Now,
        from: NodeId,
        parcels: Vec<Envelope>,
        rights: Rights,
    ) {
        let mut receipts = Vec::new();
        let mut events = Vec::new();
        for parcel in parcels {
            let id = parcel.id;
            if rights.trusted && self.is_unwanted(from, &parcel) {
                receipts
                    .push(Receipt { discarded: Some(true), ..Receipt::new(id, Verdict::Accepted) });
                continue;
            }

            let verdict = self.receive(now, from, parcel, rights, &mut events);
            if self.draining && verdict == Verdict::Full {
                receipts.push(Receipt { draining: Some(true), ..Receipt::new(id, verdict) });
                continue;
            }
            receipts.push(self.receipt(from, id, verdict));
            if verdict.is_temporary() {
                self.stats.refused += 1;
                break;
            }
        }

        // The publisher has an outdated subscription list.
        if receipts.iter().any(|receipt| receipt.discarded.is_some()) {
            self.send_topics(from);
        }
        self.transmit(from, Mail::Receipts(receipts));
        for event in events {
            self.notify(event);
        }
    }

    /// Returns whether this is a new event of a topic without a subscription. Its ID is not
    /// remembered, because the publisher may repeat it once there is one.
    fn is_unwanted(&self, from: NodeId, parcel: &Envelope) -> bool {
        let Some(topic) = &parcel.topic else { return false };
        !self.topics.keeps(topic)
            && !self.topics.listens(topic)
            && self.receipts.verdict(from, parcel.id).is_none()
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

        // A sender repeats a message until it has a receipt, so a duplicate gets the same verdict
        // again, even if the inbox is full.
        let pending = self.inbox.find(from, id).map(|message| {
            let is_fetched = message.parcel.kind == MessageKind::File && message.is_complete();
            if is_fetched { Verdict::Fetched } else { Verdict::Accepted }
        });
        if let Some(verdict) = self.receipts.verdict(from, id).or(pending) {
            self.stats.duplicates += 1;
            return verdict;
        }

        // An event of a topic that is not kept is not stored, and so needs no room in the inbox.
        if parcel.topic.as_ref().is_some_and(|topic| !self.topics.keeps(topic)) {
            self.remember(from, id, Verdict::Accepted, false);
            self.stats.received += 1;
            let message = self.inbox.stamp(now, from, parcel);
            events.push(MessageEvent::Arrived(Box::new(message)));
            return Verdict::Accepted;
        }

        if self.is_paused() || !self.inbox.has_room(from, &parcel) {
            self.refused.insert(from);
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

    /// Makes a receipt, which names the inbox while the message waits there. Events are left out,
    /// because a new inbox has no subscription for them.
    fn receipt(&mut self, from: NodeId, id: MessageId, verdict: Verdict) -> Receipt {
        let unread = self.inbox.find(from, id).filter(|_| verdict.is_success());
        let is_kept = unread.is_some_and(|m| m.is_complete() && m.parcel.topic.is_none());
        if is_kept {
            self.reports.on_receipt(from);
        }
        Receipt { inbox: is_kept.then(|| self.inbox_id()), ..Receipt::new(id, verdict) }
    }

    fn remember(&mut self, from: NodeId, id: MessageId, verdict: Verdict, durable: bool) {
        for write in self.receipts.put(from, id, verdict, durable) {
            self.persist(write);
        }
    }
}
