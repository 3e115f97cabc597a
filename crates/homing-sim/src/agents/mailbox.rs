//! Simulated storage for messages between agents.

use std::collections::BTreeMap;

use homing_core::io::{InboxId, Incoming, MessageWrite, Outgoing, StoredMessages, StoredReceipt};
use homing_types::{MessageId, NodeId, Topic};

/// The outbox, inbox, replies and subscriptions, with a history of arrivals.
#[derive(Clone, Debug, Default)]
pub struct Mailbox {
    outgoing: BTreeMap<u64, Outgoing>,
    incoming: BTreeMap<u64, Incoming>,
    inbox_id: Option<InboxId>,
    seen: BTreeMap<(NodeId, MessageId), StoredReceipt>,
    subscribers: BTreeMap<(NodeId, Topic), Option<InboxId>>,
    /// Received messages in the order they were stored, including duplicates.
    pub arrived: Vec<(NodeId, MessageId)>,
}

impl Mailbox {
    /// Performs one change.
    pub fn write(&mut self, write: MessageWrite) {
        match write {
            MessageWrite::Outgoing(message) => _ = self.outgoing.insert(message.number, message),
            MessageWrite::ForgetOutgoing(number) => _ = self.outgoing.remove(&number),
            MessageWrite::InboxId(id) => self.inbox_id = Some(id),
            MessageWrite::Incoming(message) => {
                let arrival = (message.from, message.parcel.id);
                if self.incoming.insert(message.number, message).is_none() {
                    self.arrived.push(arrival);
                }
            }
            MessageWrite::ForgetIncoming(number) => _ = self.incoming.remove(&number),
            MessageWrite::Seen(seen) => _ = self.seen.insert((seen.from, seen.id), seen),
            MessageWrite::ForgetSeen(from, id) => _ = self.seen.remove(&(from, id)),
            MessageWrite::Subscriber(peer, topic, inbox) => {
                _ = self.subscribers.insert((peer, topic), inbox)
            }
            MessageWrite::ForgetSubscriber(peer, topic) => {
                _ = self.subscribers.remove(&(peer, topic))
            }
        }
    }

    /// Returns the state that a new run loads at startup.
    pub(crate) fn stored(&self) -> StoredMessages {
        StoredMessages {
            outgoing: self.outgoing.values().cloned().collect(),
            inbox_id: self.inbox_id,
            incoming: self.incoming.values().cloned().collect(),
            seen: self.seen.values().copied().collect(),
            subscribers: self
                .subscribers
                .iter()
                .map(|((peer, topic), inbox)| (*peer, topic.clone(), *inbox))
                .collect(),
        }
    }
}
