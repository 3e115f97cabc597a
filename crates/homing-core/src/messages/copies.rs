//! Copies of delivered messages that no program has taken yet.
//!
//! ```text
//! outbox ── receipt that names an inbox ──► copy ── Taken, expiry or a limit ──► dropped
//!    ▲                                       │
//!    └──── the recipient has another inbox ──┘
//! ```
//! The recipient of copies is their *holder*. It is asked about them once on every link. Copies have
//! their own limits, so they take no room from new messages.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{InstanceId, MessageId, Mono, NodeId, Now};

use super::Messages;
use super::limits::{
    CHECK_RETRY, CHECK_WAIT, CHECKS_MAX, COPIES_BYTES_MAX, COPIES_MAX, COPIES_PEER_BYTES_MAX,
    COPIES_PEER_MAX,
};
use super::wire::{Mail, cost};
use crate::io::{InboxId, MessageWrite, Outgoing, Placement};

#[derive(Debug, Default)]
pub(super) struct Copies {
    holders: BTreeMap<NodeId, Holder>,
    /// The peers that have entered or left `holders`.
    pub(super) turnover: BTreeSet<NodeId>,
    links: BTreeMap<NodeId, Link>,
    /// The holder of each copy, oldest first.
    by_number: BTreeMap<u64, NodeId>,
    bytes: usize,
    /// No copy expires before this time.
    expire_at: Option<Mono>,
}

#[derive(Debug, Default)]
struct Holder {
    copies: BTreeMap<u64, Outgoing>,
    bytes: usize,
    /// The inbox to which all copies went, if there is only one.
    sole_inbox: Option<InboxId>,
    /// The instance that is known to have the messages.
    confirmed: Option<InstanceId>,
    /// An instance that has not answered yet, and until when new messages wait for it.
    awaited: Option<(InstanceId, Mono)>,
}

/// A connected peer, and the state of the question to it.
#[derive(Debug)]
struct Link {
    instance: InstanceId,
    /// When to ask; `None` once it has answered or has had its chances.
    ask_at: Option<Mono>,
    attempts: u32,
}

impl Copies {
    pub(super) fn insert(&mut self, now: Now, copy: Outgoing) {
        let (holder, bytes) = (self.holders.entry(copy.to).or_default(), cost(&copy.parcel));
        if holder.copies.is_empty() {
            self.turnover.insert(copy.to);
            holder.sole_inbox = inbox_of(&copy);
        } else if holder.sole_inbox != inbox_of(&copy) {
            holder.sole_inbox = None;
        }
        holder.bytes += bytes;
        self.bytes += bytes;
        let expiry = now.mono.after(copy.expires.since(now.wall));
        self.expire_at = Some(self.expire_at.map_or(expiry, |at| at.min(expiry)));
        self.by_number.insert(copy.number, copy.to);
        holder.copies.insert(copy.number, copy);
    }

    fn remove(&mut self, number: u64) -> Option<Outgoing> {
        let peer = self.by_number.remove(&number)?;
        let holder = self.holders.get_mut(&peer)?;
        let copy = holder.copies.remove(&number)?;
        holder.bytes -= cost(&copy.parcel);
        self.bytes -= cost(&copy.parcel);
        if holder.copies.is_empty() {
            self.holders.remove(&peer);
            self.turnover.insert(peer);
        }
        Some(copy)
    }

    /// Returns the number of the copy to drop, if one of the limits is exceeded.
    fn excess(&self, peer: NodeId) -> Option<u64> {
        if let Some(holder) = self.holders.get(&peer)
            && (holder.copies.len() > COPIES_PEER_MAX || holder.bytes > COPIES_PEER_BYTES_MAX)
        {
            return holder.copies.keys().next().copied();
        }
        let is_over = self.by_number.len() > COPIES_MAX || self.bytes > COPIES_BYTES_MAX;
        self.by_number.keys().next().copied().filter(|_| is_over)
    }

    fn of(&self, peer: NodeId) -> impl Iterator<Item = &Outgoing> {
        self.holders.get(&peer).into_iter().flat_map(|holder| holder.copies.values())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Outgoing> {
        self.holders.values().flat_map(|holder| holder.copies.values())
    }

    /// Notes a new link, and returns until when new messages should wait for the peer's answer.
    pub(super) fn on_up(&mut self, now: Mono, peer: NodeId, instance: InstanceId) -> Option<Mono> {
        self.links.insert(peer, Link { instance, ask_at: Some(now), attempts: 0 });
        let holder = self.holders.get_mut(&peer).filter(|h| h.confirmed != Some(instance))?;
        holder.awaited.take_if(|(awaited, _)| *awaited != instance);
        Some(holder.awaited.get_or_insert((instance, now.after(CHECK_WAIT))).1)
    }

    pub(super) fn on_down(&mut self, peer: NodeId) {
        self.links.remove(&peer);
    }

    /// Notes that the connected instance of a holder has the messages.
    fn confirm(&mut self, peer: NodeId) {
        if let Some(holder) = self.holders.get_mut(&peer) {
            holder.confirmed = self.links.get(&peer).map(|link| link.instance);
        }
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        let questions = self.holders.keys().filter_map(|peer| self.links.get(peer)?.ask_at);
        questions.chain(self.expire_at.filter(|_| !self.holders.is_empty())).min()
    }

    /// Returns the questions that are due.
    fn questions(&mut self, now: Mono) -> Vec<(NodeId, Mail)> {
        let mut questions = Vec::new();
        for (peer, Holder { copies, .. }) in &self.holders {
            if let Some(link) = self.links.get_mut(peer)
                && link.ask_at.take_if(|at| *at <= now).is_some()
                && let Some(inbox) = copies.values().find_map(inbox_of)
            {
                let wait = CHECK_RETRY.nth(link.attempts);
                link.attempts += 1;
                link.ask_at = (link.attempts < CHECKS_MAX).then(|| now.after(wait));
                let held = copies.values().filter(|copy| inbox_of(copy) == Some(inbox));
                let ids = held.take(COPIES_PEER_MAX).map(|copy| copy.parcel.id).collect();
                questions.push((*peer, Mail::Check(inbox, ids)));
            }
        }
        questions
    }

    /// Returns the numbers of the copies that have expired.
    fn expired(&mut self, now: Now) -> Vec<u64> {
        if self.expire_at.is_none_or(|at| at > now.mono) {
            return Vec::new();
        }
        let next = self.iter().map(|copy| copy.expires).filter(|at| *at > now.wall).min();
        self.expire_at = next.map(|at| now.mono.after(at.since(now.wall)));
        self.iter().filter(|copy| copy.expires <= now.wall).map(|copy| copy.number).collect()
    }
}

impl Messages {
    /// Lists the peers that have messages of which this agent keeps copies, by node ID.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.copies.holders.keys().copied()
    }

    /// Returns whether this agent keeps copies of messages to the peer.
    #[must_use]
    pub fn is_holder(&self, peer: NodeId) -> bool {
        self.copies.holders.contains_key(&peer)
    }

    /// Returns whether this instance of a peer may lack messages of which this agent keeps copies.
    #[must_use]
    pub fn may_lack_messages(&self, peer: NodeId, instance: InstanceId) -> bool {
        self.copies.holders.get(&peer).is_some_and(|holder| holder.confirmed != Some(instance))
    }

    pub(super) fn keep_copy(&mut self, now: Now, mut message: Outgoing, inbox: InboxId) {
        let peer = message.to;
        message.placement = Placement::Delivered(inbox);
        self.persist(MessageWrite::Outgoing(message.clone()));
        self.copies.insert(now, message);
        self.copies.confirm(peer);
        while let Some(number) = self.copies.excess(peer) {
            self.drop_copy(number);
        }
    }

    /// Puts the messages that went to any other inbox of the peer back into the outbox.
    pub(super) fn on_inbox(&mut self, now: Now, peer: NodeId, inbox: InboxId) {
        // Every batch of receipts comes here, and must not cost a pass over the copies.
        let Some(holder) = self.copies.holders.get_mut(&peer) else { return };
        if holder.sole_inbox.replace(inbox) == Some(inbox) {
            return;
        }

        let lost = self.copies.of(peer).filter(|copy| inbox_of(copy) != Some(inbox));
        for number in lost.map(|copy| copy.number).collect::<Vec<_>>() {
            let Some(mut message) = self.copies.remove(number) else { continue };
            message.placement = Placement::Fixed;
            self.schedule_expiry(now, &message);
            self.persist(MessageWrite::Outgoing(message.clone()));
            self.outbox.restore(now.mono, message);
        }
    }

    pub(super) fn on_report(&mut self, now: Now, peer: NodeId, inbox: InboxId, ids: &[MessageId]) {
        let ids: BTreeSet<MessageId> = ids.iter().copied().collect();
        let taken = self.copies.of(peer).filter(|copy| ids.contains(&copy.parcel.id));
        for number in taken.map(|copy| copy.number).collect::<Vec<_>>() {
            self.drop_copy(number);
        }
        self.on_inbox(now, peer, inbox);
        self.copies.confirm(peer);
        if let Some(link) = self.copies.links.get_mut(&peer).filter(|link| link.attempts > 0) {
            link.ask_at = None;
        }
        self.outbox.start(peer);
    }

    /// Drops the copies that have expired, and asks connected holders about the rest.
    pub(super) fn check_copies(&mut self, now: Now) {
        for number in self.copies.expired(now) {
            self.drop_copy(number);
        }
        for (peer, question) in self.copies.questions(now.mono) {
            self.transmit(peer, question);
        }
    }

    fn drop_copy(&mut self, number: u64) {
        self.copies.remove(number);
        self.persist(MessageWrite::ForgetOutgoing(number));
    }
}

fn inbox_of(copy: &Outgoing) -> Option<InboxId> {
    match copy.placement {
        Placement::Delivered(inbox) => Some(inbox),
        Placement::Fixed | Placement::Movable(_) | Placement::Failed { .. } => None,
    }
}
