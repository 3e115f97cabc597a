//! Tells senders which messages have been taken, so that they can drop their copies.
//!
//! Nothing is stored for this. A sender asks about its copies on every new link, which makes up for
//! any report that was lost, and shows that it understands reports.

use std::collections::BTreeMap;
use std::mem::take;

use homing_types::{MessageId, Mono, NodeId};
use rand_core::Rng;

use super::limits::{COPIES_PEER_MAX, REPORT_INTERVAL};
use super::wire::Mail;
use super::{Messages, MessagesOutput};
use crate::io::{InboxId, MessageWrite};

/// The connected senders that keep copies, or may begin to.
#[derive(Debug, Default)]
pub(super) struct Reports {
    senders: BTreeMap<NodeId, Report>,
}

/// The next report to one sender.
#[derive(Debug, Default)]
struct Report {
    taken: Vec<MessageId>,
    not_before: Mono,
    has_asked: bool,
}

impl Report {
    fn is_waiting(&self) -> bool {
        self.has_asked && !self.taken.is_empty()
    }
}

impl Reports {
    /// Starts to note what is taken, because a sender's first question can cross a later receipt.
    pub(super) fn on_receipt(&mut self, sender: NodeId) {
        self.senders.entry(sender).or_default();
    }

    pub(super) fn on_down(&mut self, peer: NodeId) {
        self.senders.remove(&peer);
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        let waiting = self.senders.values().filter(|report| report.is_waiting());
        waiting.map(|report| report.not_before).min()
    }
}

impl Messages {
    /// Sends the reports that are waiting, because this agent is about to stop.
    pub fn flush_reports(&mut self, now: Mono) {
        self.send_reports(now.after(REPORT_INTERVAL));
    }

    /// Returns the ID of the inbox, which is chosen and saved when it is first needed.
    pub(super) fn inbox_id(&mut self) -> InboxId {
        if let Some(id) = self.inbox_id {
            return id;
        }
        let id = InboxId(self.rng.next_u64());
        self.inbox_id = Some(id);
        self.persist(MessageWrite::InboxId(id));
        id
    }

    /// Answers a sender. A message that was in this inbox can only have left it by being taken.
    pub(super) fn on_check(&mut self, from: NodeId, inbox: InboxId, mut ids: Vec<MessageId>) {
        self.reports.senders.entry(from).or_default().has_asked = true;
        let own = self.inbox_id();
        ids.retain(|id| inbox == own && self.inbox.find(from, *id).is_none());
        self.transmit(from, Mail::Taken(own, ids));
    }

    pub(super) fn on_taken(&mut self, from: NodeId, id: MessageId) {
        if let Some(report) = self.reports.senders.get_mut(&from)
            && (report.has_asked || report.taken.len() < COPIES_PEER_MAX)
        {
            report.taken.push(id);
        }
        self.outputs.push_back(MessagesOutput::Call(from));
    }

    pub(super) fn send_reports(&mut self, now: Mono) {
        let mut due = Vec::new();
        for (peer, report) in &mut self.reports.senders {
            if report.is_waiting() && report.not_before <= now {
                report.not_before = now.after(REPORT_INTERVAL);
                due.push((*peer, take(&mut report.taken)));
            }
        }
        for (peer, taken) in due {
            let inbox = self.inbox_id();
            for ids in taken.chunks(COPIES_PEER_MAX) {
                self.transmit(peer, Mail::Taken(inbox, ids.to_vec()));
            }
        }
    }
}
