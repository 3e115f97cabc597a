//! Asks the relays that a peer last used for its current record, if this agent does not use them.
//!
//! No neighbour may know that such a peer has restarted. Its relay is not ours, so it must not become
//! a neighbour or a seed: the link is brief, takes no part in the DHT, and ends with the answers.

use std::collections::BTreeMap;

use homing_types::{Mono, NodeId, RelayRef};

use super::Dialer;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::io::{DialId, DialTarget, LinkId};
use crate::limits::{
    DIAL_STALE, INQUIRIES_MAX, INQUIRY_PAUSE_MAX, INQUIRY_PAUSE_URGENT_MAX, INQUIRY_PEERS_MAX,
};
use crate::links::redial::Goal;
use crate::message::{ByeReason, LookupKey, LookupRequest, LookupResponse, Message};

/// The questions to one relay's node.
pub(super) struct Inquiry {
    relay: RelayRef,
    /// The peers without an answer, by the ID of their question.
    open: BTreeMap<u32, NodeId>,
    next_id: u32,
    link: Option<LinkId>,
    /// When the link is closed. Until there is one, the dial's own timeout applies.
    pub(super) deadline: Option<Mono>,
}

impl Inquiry {
    pub(super) fn is_about(&self, peer: NodeId) -> bool {
        self.open.values().any(|open| *open == peer)
    }
}

impl Dialer {
    pub(crate) fn is_for_inquiry(&self, dial: DialId) -> bool {
        self.inquiries.contains_key(&dial)
    }

    fn inquiry_on(&self, link: LinkId) -> Option<DialId> {
        self.inquiries.iter().find(|(_, it)| it.link == Some(link)).map(|(dial, _)| *dial)
    }
}

impl Context<'_, Dialer> {
    /// Asks an unreached peer's relays, the more rarely the longer it has been away.
    pub(super) fn inquire(&mut self, peer: NodeId, is_urgent: bool) {
        let now = self.now.mono;
        let Some(redial) = self.dialer.goals.get(&Goal::Peer(peer)) else { return };
        let (first, last) = redial.inquired.unwrap_or((now, now));
        let pause_max = if is_urgent { INQUIRY_PAUSE_URGENT_MAX } else { INQUIRY_PAUSE_MAX };
        if now.since(last) < (now.since(first) / 4).min(pause_max) {
            return;
        }
        for relay in self.foreign_relays(peer) {
            if self.add_question(relay, peer) {
                self.with_goal(Goal::Peer(peer), |redial| {
                    redial.inquired = Some((first, now));
                    redial.tried.insert("a record lookup at its relay".to_owned());
                });
            }
        }
    }

    /// Asks now and once more, because a call can end before the next attempt, and a peer that has
    /// just started may not have reached its relay.
    pub(super) fn inquire_for_call(&mut self, peer: NodeId) {
        self.inquire(peer, true);
        if self.dialer.second_inquiries.get(&peer).is_none()
            && !self.foreign_relays(peer).is_empty()
        {
            let at = self.now.mono.after(INQUIRY_PAUSE_URGENT_MAX);
            self.own().second_inquiries.set(peer, Some(at));
        }
    }

    /// Lists an unreached peer's last relays, except ours and the public ones, which have no node.
    fn foreign_relays(&self, peer: NodeId) -> Vec<RelayRef> {
        // A fleet's relays tell each other where its members are.
        if self.connections.links.carries(peer) || self.fleets.is_contact(peer) {
            return Vec::new();
        }
        let known = &self.directory.known;
        let current = known.valid(self.now, peer).map(|record| &record.relays);
        let in_ticket = self.dialer.leads.get(&peer).and_then(|lead| lead.relays.as_ref());
        let expired = known.record(peer).map(|record| &record.relays);
        let is_foreign = |relay: &&RelayRef| {
            let mut ours =
                self.dialer.fleet_relays.iter().flatten().chain(&self.settings.own_relay);
            self.dialer.seed_at(relay).is_none()
                && !ours.any(|own| own.is_same_relay(relay))
                && !relay.is_among(&self.settings.public_relays)
        };
        current
            .or(in_ticket)
            .or(expired)
            .into_iter()
            .flatten()
            .filter(is_foreign)
            .cloned()
            .collect()
    }

    /// Asks a relay about a peer, unless that is under way or over a limit. Returns whether it asks.
    fn add_question(&mut self, relay: RelayRef, peer: NodeId) -> bool {
        let dial = match self.dialer.inquiries.iter().find(|(_, it)| it.relay == relay) {
            Some((_, it)) if it.is_about(peer) || it.next_id >= INQUIRY_PEERS_MAX => return false,
            Some((dial, _)) => *dial,
            None if self.dialer.inquiries.len() >= INQUIRIES_MAX => return false,
            None => self.dial(Goal::Inquiry, DialTarget::Relay(relay.clone())),
        };
        let new = Inquiry { relay, open: BTreeMap::new(), next_id: 0, link: None, deadline: None };
        let inquiry = self.own().inquiries.entry(dial).or_insert(new);
        let id = inquiry.next_id;
        inquiry.next_id += 1;
        inquiry.open.insert(id, peer);
        if let Some(link) = inquiry.link {
            self.send(link, question(id, peer));
        }
        true
    }

    /// Sends the questions, if a new link was dialled for them.
    pub(super) fn send_questions(&mut self, dial: DialId, node: NodeId) {
        let deadline = self.now.mono.after(DIAL_STALE);
        let link = self.connections.links.of(node).find(|it| it.dial == Some(dial)).map(|it| it.id);
        let Some(link) = link else { return self.end_inquiry(dial) };
        let Some(inquiry) = self.own().inquiries.get_mut(&dial) else { return };
        inquiry.link = Some(link);
        inquiry.deadline = Some(deadline);
        for (id, peer) in inquiry.open.clone() {
            self.send(link, question(id, peer));
        }
    }

    /// Takes the record that was asked for, and no other.
    pub(crate) fn on_answer(&mut self, link: LinkId, answer: &LookupResponse) {
        let Some(dial) = self.dialer.inquiry_on(link) else { return };
        let Some(inquiry) = self.own().inquiries.get_mut(&dial) else { return };
        let Some(peer) = inquiry.open.remove(&answer.id) else { return };
        let is_done = inquiry.open.is_empty();
        if let Some(bytes) = answer.records.first()
            && let Ok(Some(record)) = self.read_record(link, bytes)
            && record.node_id() == peer
        {
            self.emit(Change::RecordFound { record: Box::new(record), from: Some(link) });
        }
        self.emit(Change::GoalChanged(peer));
        if is_done {
            self.end_inquiry(dial);
        }
    }

    pub(super) fn review_inquiries(&mut self) {
        let now = self.now.mono;
        for peer in self.own().second_inquiries.take_due(now) {
            self.inquire(peer, true);
        }
        let inquiries = self.dialer.inquiries.iter();
        let late = inquiries.filter(|(_, it)| it.deadline.is_some_and(|at| at <= now));
        for dial in late.map(|(dial, _)| *dial).collect::<Vec<_>>() {
            self.end_inquiry(dial);
        }
    }

    pub(super) fn end_inquiry(&mut self, dial: DialId) {
        let Some(inquiry) = self.own().inquiries.remove(&dial) else { return };
        if let Some(link) = inquiry.link.filter(|id| self.connections.links.link(*id).is_some()) {
            self.emit(Change::CloseLink(link, ByeReason::Idle));
        }
        for peer in inquiry.open.into_values() {
            self.emit(Change::GoalChanged(peer));
        }
    }
}

fn question(id: u32, peer: NodeId) -> Message {
    Message::Ask(LookupRequest { id, key: LookupKey::NodeId(peer), delegated: None })
}
