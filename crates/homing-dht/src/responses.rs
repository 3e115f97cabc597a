//! Handles responses and request timeouts.

use std::time::Duration;

use homing_types::{NodeId, Now};

use super::contact::{Contact, Locator, id_prefix};
use super::limits::CONTACTS_PER_ANSWER_MAX;
use super::lookup::State;
use super::message::{Body, Message};
use super::request::{Purpose, Request};
use super::table::Admission;
use super::value::Value;
use super::{Dht, Recovery};

/// The number of dead siblings reported to peers.
const SUSPECTED_MAX: usize = 16;
/// How long a dead sibling is reported, unless two exchanges take longer.
const SUSPECT_TIME: Duration = Duration::from_secs(120);

impl<P: Locator, V: Value> Dht<P, V> {
    pub(super) fn on_answer(&mut self, from: Contact<P>, message: Message<P, V::Wire>, now: Now) {
        let Some(request) = self.requests.complete(message.id, &from.id) else {
            self.stats.unsolicited += 1;
            // A busy host sees late responses, which still prove that the sender is alive.
            if message.server
                && let Some(entry) = self.table.entry_mut(&from.id)
            {
                entry.failures = 0;
            }
            return;
        };

        let rtt = now.mono.since(request.sent);
        if message.server {
            self.admit_responder(&from, &request, rtt, now);
        } else {
            // A server that has become a client answers pings, so it would never count as dead.
            self.table.evict(&from.id);
        }

        match (message.body, request.purpose) {
            (Body::Busy, Purpose::Step { lookup, .. }) => {
                self.on_step_failed(lookup, &from.id, State::Failed, now);
            }
            (Body::Nodes { contacts }, Purpose::Step { lookup, .. }) => {
                self.on_step(lookup, &from, Vec::new(), capped(contacts), now);
            }
            (Body::Values { values, contacts }, Purpose::Step { lookup, .. }) => {
                self.on_step(lookup, &from, values, capped(contacts), now);
            }
            (Body::Nodes { contacts }, Purpose::Refresh) => {
                for contact in capped(contacts) {
                    self.on_referral(&contact);
                }
            }
            (Body::Nodes { contacts }, Purpose::Heal) => {
                self.on_found_again(&from, capped(contacts), now);
            }
            (Body::Stored { verdict }, Purpose::Copy { lookup, .. }) => {
                self.on_copied(lookup, Some(verdict), now);
            }
            (_, Purpose::Copy { lookup, .. }) => self.on_copied(lookup, None, now),
            (Body::Siblings { contacts, suspected, session_s, leaf }, Purpose::Exchange) => {
                self.on_leaf(&from, leaf, now);
                self.estimates.on_report(from.id, session_s);
                self.on_siblings(capped(contacts), &suspected);
            }
            (Body::Wanted { digests }, Purpose::Offer) => self.on_wanted(&from, &digests, now),
            (_, Purpose::Step { lookup, .. }) => {
                self.on_step_failed(lookup, &from.id, State::Failed, now);
            }
            _ => {}
        }
    }

    /// Admits a node that answered directly. This is the only way into the table.
    fn admit_responder(
        &mut self,
        from: &Contact<P>,
        request: &Request<P>,
        rtt: Duration,
        now: Now,
    ) {
        self.rtt.sample(rtt);
        self.suspected.retain(|(p, _)| *p != id_prefix(&from.id));
        let admission = self.table.admit(from, now.mono);
        if admission == Admission::Spare && request.purpose == Purpose::Sample {
            self.consider_faster(from, rtt, now);
        }
        if let Some(entry) = self.table.entry_mut(&from.id) {
            entry.rtt.sample(rtt);
        }
        if admission == Admission::Entered {
            self.persist_growth();
            if self.table.is_sibling(&from.id) {
                self.on_new_sibling(from, now);
            }
        }
    }

    fn on_siblings(&mut self, contacts: Vec<Contact<P>>, suspected: &[u64]) {
        for contact in contacts {
            self.on_referral(&contact);
        }
        self.probe_suspected(suspected);
    }

    fn on_wanted(&mut self, from: &Contact<P>, digests: &[u64], now: Now) {
        for digest in digests.iter().take(super::limits::OFFER_MAX) {
            let Some((slot, value)) = self.values.by_digest(*digest) else { continue };
            let value = value.wire();
            self.ask(from.clone(), Body::Store { slot, value }, Purpose::Push, now);
        }
    }

    pub(super) fn expire_requests(&mut self, now: Now) {
        while let Some(request) = self.requests.overdue(now.mono) {
            let peer = request.to.id;
            if request.late {
                match request.purpose {
                    Purpose::Step { lookup, .. } => {
                        self.on_step_failed(lookup, &peer, State::Failed, now);
                    }
                    Purpose::Copy { lookup, .. } => self.on_copied(lookup, None, now),
                    _ => {}
                }
                continue;
            }
            self.stats.timeouts += 1;
            self.on_silence(&peer, now);
            if let Purpose::Step { lookup, .. } = request.purpose {
                self.on_step_failed(lookup, &peer, State::Slow, now);
            }
        }
    }

    /// Records a timeout. This causes no traffic (invariant 2) except in reactive mode.
    fn on_silence(&mut self, peer: &NodeId, now: Now) {
        self.table.drop_spare(peer);
        let Some(entry) = self.table.entry_mut(peer) else { return };
        entry.failures = entry.failures.saturating_add(1);
        if self.config.recovery == Recovery::Reactive {
            self.react(peer, now);
        }
    }

    /// Fails all pending requests to a peer and counts a single failure.
    pub(super) fn on_peer_gone(&mut self, peer: &NodeId, now: Now) {
        self.table.drop_spare(peer);
        if let Some(entry) = self.table.entry_mut(peer) {
            entry.failures = entry.failures.saturating_add(1);
        }
        for request in self.requests.abandon(peer) {
            match request.purpose {
                Purpose::Step { lookup, .. } => {
                    self.on_step_failed(lookup, peer, State::Failed, now);
                }
                Purpose::Copy { lookup, .. } => self.on_copied(lookup, None, now),
                _ => {}
            }
        }
    }

    pub(super) fn suspect(&mut self, peer: &NodeId, now: Now) {
        if self.suspected.len() == SUSPECTED_MAX {
            self.suspected.pop_front();
        }
        self.suspected.push_back((id_prefix(peer), now.mono));
    }

    /// Expires suspicions, so that a node that returns can be admitted again.
    pub(super) fn expire_suspicions(&mut self, now: Now) {
        let kept = SUSPECT_TIME.max(2 * self.intervals().exchange);
        self.suspected.retain(|(_, at)| now.mono.since(*at) < kept);
    }

    pub(super) fn is_suspected(&self, prefix: u64) -> bool {
        self.suspected.iter().any(|(p, _)| *p == prefix)
    }
}

fn capped<P>(mut contacts: Vec<Contact<P>>) -> Vec<Contact<P>> {
    contacts.truncate(CONTACTS_PER_ANSWER_MAX);
    contacts
}
