//! Read-only queries of the agent's messages and subscriptions.

use homing_base::{MessageId, NodeId, Now};

use super::Agent;
use super::protocols::mail;
use crate::io::{Incoming, Obstacle, Outgoing, OutgoingState, Stranded, Subscription};

impl Agent {
    /// Returns unread messages, oldest first, including files not yet fetched.
    pub fn inbox(&self) -> impl Iterator<Item = &Incoming> {
        self.state.mail.machine.inbox()
    }

    /// Returns undelivered messages, ordered by peer and age.
    pub fn outbox(&self) -> impl Iterator<Item = (&Outgoing, OutgoingState)> {
        self.state.mail.machine.outbox()
    }

    /// Lists the outbox, and the delivered messages that may have to be sent again.
    pub fn sendable(&self) -> impl Iterator<Item = &Outgoing> {
        self.state.mail.machine.sendable()
    }

    /// Looks up an undelivered message.
    #[must_use]
    pub fn outgoing(&self, id: MessageId) -> Option<(&Outgoing, OutgoingState)> {
        self.state.mail.machine.outgoing(id)
    }

    /// Iterates over the undelivered messages that the next run will send.
    pub fn saved_outbox(&self) -> impl Iterator<Item = &Outgoing> {
        self.state.mail.machine.saved_outbox()
    }

    /// Returns what this agent knows to be in the way of an undelivered message.
    #[must_use]
    pub fn obstacle(&self, now: Now, message: &Outgoing) -> Option<Obstacle> {
        mail::obstacle(&self.state, now, message)
    }

    /// Lists the messages that should go to another member, or returns `None` if the outbox has no
    /// message for a tag.
    #[must_use]
    pub fn stranded_messages(&self, now: Now) -> Option<Vec<Stranded>> {
        let all = self.state.mail.machine.stranded(now)?.into_iter();
        Some(all.filter_map(|it| super::meanings::within_fleet(&self.state, it)).collect())
    }

    /// Returns this agent's subscriptions.
    #[must_use]
    pub fn subscriptions(&self) -> Vec<Subscription> {
        self.state.mail.machine.subscriptions()
    }

    /// Returns the peers' subscriptions to this agent's topics.
    #[must_use]
    pub fn subscribers(&self) -> Vec<(NodeId, Subscription)> {
        self.state.mail.machine.subscribers()
    }
}
