//! Admits and disconnects *contacts*, the members that this agent is currently working with.
//!
//! Links between members are opened on demand. A contact outlives its link, because its streams must
//! still be closed when it is removed or the policy changes.

use std::collections::BTreeSet;

use homing_base::{Mono, NodeId, Now, Scope, Service};

use crate::agent::Agent;
use crate::agent::protocols::PeerEvent;
use crate::fleets::limits::{
    CONTACT_IDLE, CONTACT_SERVICES_MAX, CONTACTS_MAX, MAIL_LINKS_MAX, MEMBERS_CACHED_MAX,
    RING_CANDIDATES_MAX, RING_LINKS,
};
use crate::io::Output;
use crate::links::redial::Goal;
use crate::message::ByeReason;

/// A member that is admitted to the main door.
#[derive(Default)]
pub(super) struct Contact {
    used: Mono,
    /// The services that it may have streams to.
    granted: BTreeSet<Service>,
    /// Whether the shell holds a scope for it. That scope must stay in sync with `granted`.
    confined: bool,
    /// Whether it held a name at the last review.
    named: bool,
    /// Whether it has lost that name to another member.
    replaced: bool,
}

impl Agent {
    pub(in crate::agent) fn is_contact(&self, peer: NodeId) -> bool {
        self.fleets.contacts.contains_key(&peer)
    }

    pub(in crate::agent) fn contacts(&self) -> impl Iterator<Item = NodeId> {
        self.fleets.contacts.keys().copied()
    }

    /// Admits the peer if it is a fellow member.
    pub(in crate::agent) fn add_contact(&mut self, now: Now, peer: NodeId) {
        if let Some(contact) = self.fleets.contacts.get_mut(&peer) {
            contact.used = now.mono;
            return;
        }
        if !self.shares_fleet(now, peer) {
            return;
        }
        if self.fleets.contacts.len() >= CONTACTS_MAX {
            let rank = |peer: &NodeId| {
                (self.fleets.in_use.contains(peer), self.fleets.contacts[peer].used)
            };
            let oldest = self.contacts().min_by_key(rank);
            oldest.into_iter().for_each(|oldest| self.drop_contact(now, oldest));
        }
        self.fleets.contacts.insert(peer, Contact { used: now.mono, ..Contact::default() });
        self.fleets.machine.set_pinned(peer, true);
        // This makes the peer repeat any candidates that were ignored until now.
        self.fleets.machine.refresh(peer);
        self.on_peer_event(now, PeerEvent::Changed);
        self.admit_peer(now, peer);
    }

    /// Closes a contact's streams and links, unless it is also trusted pairwise.
    fn drop_contact(&mut self, now: Now, peer: NodeId) {
        self.fleets.contacts.remove(&peer);
        self.fleets.machine.set_pinned(peer, false);
        if self.trust.is_mutual(now, peer) {
            return self.outputs.push_back(Output::Confine { peer, scope: self.allowed(peer) });
        }
        self.on_peer_event(now, PeerEvent::Changed);
        self.links.ids_of(peer).into_iter().for_each(|id| self.close(now, id, ByeReason::Idle));
        self.expel_peer(peer);
        self.admission.forget(peer);
        if !self.is_related(peer) {
            self.last_addresses.remove(&peer);
            self.last_seen.remove(&peer);
        }
    }

    /// Records that a stream was authorised, so that it can be closed when the verdict changes.
    pub(in crate::agent) fn note_stream(&mut self, now: Now, peer: NodeId, service: Service) {
        self.add_contact(now, peer);
        let Some(contact) = self.fleets.contacts.get_mut(&peer) else { return };
        if contact.granted.len() >= CONTACT_SERVICES_MAX && !contact.granted.contains(&service) {
            contact.granted.pop_first();
            contact.confined = true;
        }
        if contact.granted.insert(service) && contact.confined {
            self.confine_contact(now, peer);
        }
    }

    fn confine_contact(&mut self, now: Now, peer: NodeId) {
        let mut granted = self.fleets.contacts[&peer].granted.clone();
        granted.retain(|service| self.allows(peer, service));
        let scope = if self.trust.is_mutual(now, peer) {
            self.allowed(peer)
        } else {
            Scope::Only(granted.clone())
        };
        if let Some(contact) = self.fleets.contacts.get_mut(&peer) {
            (contact.granted, contact.confined) = (granted, true);
        }
        self.outputs.push_back(Output::Confine { peer, scope });
    }

    /// Admits connected and wanted members, and applies removals, expiry and the policy.
    pub(super) fn review_contacts(&mut self, now: Now) {
        if self.fleets.contacts.is_empty() && self.fleets.machine.ids(None).next().is_none() {
            return;
        }
        let introduced =
            self.fleets.up.keys().filter(|peer| self.fleets.machine.has_hello_from(**peer));
        let dialled = self
            .goals
            .keys()
            .filter_map(|goal| if let Goal::Peer(peer) = goal { Some(peer) } else { None });
        for peer in
            introduced.chain(dialled).chain(&self.fleets.in_use).copied().collect::<Vec<_>>()
        {
            if self.is_contact(peer) || self.fleets.contacts.len() < CONTACTS_MAX {
                self.add_contact(now, peer);
            }
        }
        for peer in self.contacts().collect::<Vec<_>>() {
            for service in self.fleets.contacts[&peer].granted.clone() {
                self.track_service(now, peer, &service);
            }
            let is_lost = self.review_name(now, peer);
            let contact = &self.fleets.contacts[&peer];
            if is_lost
                || !self.shares_fleet(now, peer)
                || now.mono.since(contact.used) >= CONTACT_IDLE
            {
                self.drop_contact(now, peer);
            } else if contact.granted.iter().any(|service| !self.allows(peer, service)) {
                self.confine_contact(now, peer);
            }
        }
    }

    /// Probes a contact that has just been replaced, and returns whether it has stopped answering.
    /// If so, dropping it makes the streams that are still opening fail, so that they are retried.
    fn review_name(&mut self, now: Now, peer: NodeId) -> bool {
        let named = self.fleets.machine.name_of(now, peer).is_some();
        let Some(contact) = self.fleets.contacts.get_mut(&peer) else { return false };
        let just_replaced = std::mem::replace(&mut contact.named, named) && !named;
        contact.replaced = !named && (contact.replaced || just_replaced);
        let is_lost = contact.replaced && !self.links.carries(peer);
        if just_replaced {
            self.try_peer(now, peer);
        }
        is_lost
    }

    /// Returns when the next contact's membership expires.
    pub(super) fn contacts_deadline(&self, now: Now) -> Option<Mono> {
        let end =
            self.contacts().filter_map(|peer| self.fleets.machine.shared_until(now, peer)).min()?;
        Some(now.mono.after(end.since(now.wall)))
    }

    /// Lists the members to stay connected to.
    pub(in crate::agent) fn wanted_members(&self, now: Now) -> Vec<NodeId> {
        let machine = &self.fleets.machine;
        if machine.ids(None).next().is_none() {
            return Vec::new();
        }
        let mut wanted: Vec<NodeId> = machine.counters().collect();
        wanted.extend(self.fleets.in_use.iter().filter(|peer| self.is_contact(**peer)));
        let recipients: BTreeSet<NodeId> = self.outbox().map(|(message, _)| message.to).collect();
        wanted.extend(
            recipients
                .into_iter()
                .filter(|peer| self.shares_fleet(now, *peer))
                .take(MAIL_LINKS_MAX),
        );
        let subscribes = !self.subscriptions().is_empty();
        for id in machine.ids(None) {
            if subscribes {
                let topic = Service::TOPIC.parse().expect("a service name");
                let known = machine.successors(now, id).take(MEMBERS_CACHED_MAX);
                wanted.extend(
                    known
                        .filter(|peer| self.check_scope(now, *peer, &topic).is_ok())
                        .take(MAIL_LINKS_MAX),
                );
            }
            if !machine.has_seed(id) && !self.awaits_seed(now) {
                wanted.extend(self.ring(machine.successors(now, id)));
            }
        }
        wanted
    }

    /// Takes successors until enough of them are reachable, so that notices spread without a relay.
    fn ring(&self, successors: impl Iterator<Item = NodeId>) -> impl Iterator<Item = NodeId> {
        successors.take(RING_CANDIDATES_MAX).scan(0, |reachable, peer| {
            let is_needed = *reachable < RING_LINKS;
            let has_failed =
                self.goals.get(&Goal::Peer(peer)).is_some_and(|goal| goal.failures() > 0);
            *reachable += usize::from(self.links.is_connected(peer) || !has_failed);
            is_needed.then_some(peer)
        })
    }
}
