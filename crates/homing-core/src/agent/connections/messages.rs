//! Limits the rate of incoming messages, and handles those that concern the link itself.

use std::collections::BTreeSet;

use homing_types::limits::RECORDS_PER_MESSAGE_MAX;
use homing_types::{NodeId, Record, RecordError, UnverifiedRecord};
use minicbor::bytes::ByteVec;
use tracing::debug;

use super::Connections;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::protocols::{self, fleets};
use crate::io::{LinkId, Output};
use crate::limits::{GARBAGE_MAX, WATCHES_MAX};
use crate::message::{ByeReason, Message};

impl Context<'_, Connections> {
    /// Charges a message to its budget and notes that the link is alive. Returns whether to handle it.
    pub(crate) fn admit_message(&mut self, id: LinkId, message: &Message) -> bool {
        let (now, kind, budget) = (self.now, message.kind(), protocols::budget(message));

        // A trusted peer's mail paces itself, since each batch waits for its receipts, and a full inbox
        // refuses it. A budget would drop what the peer cannot know to be too much.
        let is_paced = matches!(message, Message::Mail(_))
            && self.connections.caller_on(id).is_some_and(|(peer, _)| self.is_admitted(peer));
        let Some(link) = self.link_mut(id) else { return false };
        let bucket = match &budget {
            Some(budget) => link.budgets.entry(kind).or_insert_with(|| budget.bucket(now.mono)),
            None => &mut link.messages,
        };
        let (is_within, peer) = (is_paced || bucket.take(now.mono), link.peer());

        // A message beyond the budget does not count as a sign of life.
        if is_within {
            link.liveness.on_heard(now.mono);
        }
        if is_within
            && let Some(peer) = peer
            && fleets::is_in_doubt(self, peer)
        {
            self.emit(Change::LivenessChanged(peer));
        }

        // A protocol with a budget of its own only loses the message. Any other excess costs the
        // link.
        *self.counters().messages_in.entry(kind).or_default() += 1;
        match (budget, peer) {
            (Some(budget), _) if !is_within => (budget.shed)(self.counters()),
            (None, _) if !is_within => {
                self.counters().messages_shed += 1;
                self.close(id, ByeReason::Overload);
            }
            (_, Some(peer)) => {
                self.own().last_seen.insert(peer, now.wall);
                self.confirm(id, message);
            }
            (_, None) => {}
        }
        is_within
    }

    /// Marks a link as confirmed by a message that the peer sends only once it has authenticated us.
    pub(crate) fn confirm(&mut self, id: LinkId, message: &Message) {
        use Message::{Bye, Hello, Ping, Records};
        if let Some(proven) = self.link_mut(id).and_then(|link| link.proven.as_mut())
            && !proven.confirmed
            && !matches!(message, Hello(_) | Records(_) | Bye(_) | Ping(_))
        {
            proven.confirmed = true;
            let peer = proven.peer;
            self.own().clock_skews.on_agreement(peer);
            self.emit(Change::PeerChanged(peer));
        }
    }

    /// Returns whether to read a peer's statements. Those of an untrusted peer have their own budget.
    pub(crate) fn admit_statements(&mut self, id: LinkId, peer: NodeId) -> bool {
        let now = self.now;
        let is_within = self.statements.trust.is_mutual(now, peer)
            || self.link_mut(id).is_some_and(|link| link.statements.take(now.mono));
        self.counters().messages_shed += u64::from(!is_within);
        is_within
    }

    pub(crate) fn on_garbage(&mut self, id: LinkId) {
        let Some(link) = self.link_mut(id) else { return };
        link.garbage += 1;
        // Messages from a newer version may not decode, so authenticated links tolerate a few.
        if link.proven.is_none() || link.garbage > GARBAGE_MAX {
            self.close_for_violation(id, "unreadable messages");
        }
    }

    pub(crate) fn on_bye(&mut self, id: LinkId, reason: ByeReason) {
        debug!(link = id.0, reason = reason.label(), "peer closed the link");
        if reason == ByeReason::ClockSkew {
            self.report_clock_skew(self.connections.caller_on(id).map(|(peer, _)| peer), None);
        }
        self.output(Output::Close { link: id, reason });
        self.remove(id, reason.label().to_owned(), Some(reason));
    }

    /// Keeps the sender's own record, which it would not send again if this node's clock is the one
    /// that is wrong. The record also has its renewed memberships.
    fn hold_early_record(&mut self, id: LinkId, sender: Option<NodeId>, bytes: &[u8]) {
        let owner = UnverifiedRecord::parse(bytes).ok().map(|record| record.claimed_node_id());
        if let Some(link) = self.link_mut(id).filter(|_| owner == sender) {
            link.early_record = Some(bytes.into());
        }
    }

    /// Reads the records that were too early again, after the clock has jumped.
    pub(crate) fn retry_early_records(&mut self) {
        for id in self.connections.links.select(|link| link.early_record.is_some()) {
            if let Some(bytes) = self.link_mut(id).and_then(|link| link.early_record.take()) {
                self.on_records(id, &[bytes.into_vec().into()]);
            }
        }
    }

    /// Takes the records that concern this agent. A public node takes all.
    pub(crate) fn on_records(&mut self, id: LinkId, list: &[ByteVec]) {
        if list.len() > RECORDS_PER_MESSAGE_MAX {
            return self.close_for_violation(id, "too many records in one message");
        }

        let sender = self.connections.caller_on(id).map(|(peer, _)| peer);
        for bytes in list {
            let record = match self.read_record(id, bytes) {
                Ok(Some(record)) => record,
                Err(RecordError::FromTheFuture { .. }) => {
                    self.hold_early_record(id, sender, bytes);
                    continue;
                }
                _ => continue,
            };

            let peer = record.node_id();
            // A home whose first run reached nobody outranks the record that it still needs. Any
            // other peer could replay an old one, to close what the owner has opened since.
            if peer == self.me
                && record.issued < self.settings.references.stored_since
                && sender.is_some_and(|sender| self.dialer.is_seed(sender))
            {
                self.emit(Change::OtherHomeFound(Box::new(record.clone())));
            }

            let outranks =
                |own: &Record| own.rank() > record.rank() && own.trust_floor >= record.trust_floor;
            if peer == self.me && self.instance.own.record().is_some_and(outranks) {
                self.emit(Change::EarlierRecordFound(Box::new(record)));
            } else if [sender, Some(self.me)].contains(&Some(peer))
                || self.settings.public
                || self.is_related(peer)
                || self.directory.known.is_replaced_by(&record)
            {
                self.emit(Change::RecordFound { record: Box::new(record), from: Some(id) });
            }
        }
    }

    /// Replaces a link's watches, and sends the retirements among the new ones. A watcher that was
    /// away asks only about working keys, and would go on trusting the thief of a root.
    pub(crate) fn on_watch(&mut self, id: LinkId, peer: NodeId, keys: Vec<NodeId>) {
        if !self.settings.public && !self.is_admitted(peer) {
            return;
        }
        let watches: BTreeSet<NodeId> = keys.into_iter().take(WATCHES_MAX).collect();
        let added = self.own().links.set_watches(id, watches);
        let retirements: Vec<ByteVec> = added
            .into_iter()
            .filter_map(|watched| self.directory.known.record(watched))
            .filter(|record| record.is_retirement())
            .map(|record| record.bytes().to_vec().into())
            .collect();
        for page in retirements.chunks(RECORDS_PER_MESSAGE_MAX) {
            self.send(id, Message::Records(page.to_vec()));
        }
    }
}
