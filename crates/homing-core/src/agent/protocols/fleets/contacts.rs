//! Admits and disconnects *contacts*, the members that this agent is currently working with.
//!
//! Links between members are opened on demand. A contact outlives its link, because its streams must
//! still be closed when it is removed or the policy changes.

use std::collections::BTreeSet;
use std::mem::take;

use homing_base::{Mono, NodeId, Scope, Service, Wall};

use super::FleetState;
use super::lookups::awaits_seed;
use crate::agent::access::built_in;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::fleets::Affected;
use crate::fleets::limits::{
    CONTACT_IDLE, CONTACT_REVIEW, CONTACT_SERVICES_MAX, CONTACTS_MAX, MAIL_LINKS_MAX,
    MEMBERS_CACHED_MAX, RING_CANDIDATES_MAX, RING_LINKS,
};
use crate::io::Output;
use crate::links::redial::Goal;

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

/// Which peers to check at the next tick. Checking all of them at every tick would make the cost of
/// each contact grow with their number.
#[derive(Default)]
pub(super) struct Review {
    peers: BTreeSet<NodeId>,
    /// The time from which a tick checks them all.
    all_at: Mono,
    /// No contact's membership expires before this time.
    expiry: Option<Wall>,
}

impl FleetState {
    pub(crate) fn is_contact(&self, peer: NodeId) -> bool {
        self.contacts.contains_key(&peer)
    }

    pub(crate) fn contacts(&self) -> impl Iterator<Item = NodeId> {
        self.contacts.keys().copied()
    }

    /// Lists the services that contacts may have streams to.
    pub(crate) fn granted(&self) -> impl Iterator<Item = (NodeId, &Service)> {
        self.contacts.iter().flat_map(|(peer, c)| c.granted.iter().map(|service| (*peer, service)))
    }
}

impl Context<'_, FleetState> {
    /// Makes the next tick check a peer that is connected or a contact.
    pub(super) fn review_soon(&mut self, peer: NodeId) {
        if self.fleets.is_contact(peer) || self.fleets.up.contains_key(&peer) {
            self.own().review.peers.insert(peer);
        }
    }

    fn note_expiry(&mut self, peer: NodeId) {
        let until = self.fleets.machine.shared_until(self.now, peer);
        let review = &mut self.own().review;
        review.expiry = review.expiry.into_iter().chain(until).min();
    }

    /// Admits the peer if it is a fellow member.
    pub(super) fn add_contact(&mut self, peer: NodeId) {
        let now = self.now;
        if let Some(contact) = self.own().contacts.get_mut(&peer) {
            contact.used = now.mono;
            return;
        }
        if !self.access(now, peer).is_member() {
            return;
        }
        let FleetState { contacts, in_use, .. } = &self.fleets;
        if contacts.len() >= CONTACTS_MAX
            && let Some(oldest) = self
                .fleets
                .contacts()
                .min_by_key(|peer| (in_use.contains(peer), contacts[peer].used))
        {
            self.drop_contact(oldest);
        }
        let FleetState { contacts, machine, pairwise_streams, .. } = self.own();
        let granted = pairwise_streams.remove(&peer).unwrap_or_default();
        contacts.insert(peer, Contact { used: now.mono, granted, ..Contact::default() });
        machine.set_pinned(peer, true);
        // This makes the peer repeat any candidates that were ignored until now.
        machine.refresh(peer);
        self.review_soon(peer);
        self.note_expiry(peer);
        self.emit(Change::ContactAdded(peer));
    }

    /// Closes a contact's streams and links, unless it also has a full grant.
    fn drop_contact(&mut self, peer: NodeId) {
        self.own().contacts.remove(&peer);
        self.own().machine.set_pinned(peer, false);
        if let Some(scope) = self.access(self.now, peer).full_grant() {
            self.output(Output::Confine { peer, scope });
        } else {
            self.output(Output::Sever { peer });
            self.emit(Change::ContactDropped(peer));
        }
    }

    /// Records that a stream was permitted, so that it can be closed when the verdict changes.
    pub(super) fn note_stream(&mut self, peer: NodeId, service: &Service) {
        self.add_contact(peer);
        let FleetState { contacts, pairwise_streams, .. } = self.own();
        let Some(contact) = contacts.get_mut(&peer) else {
            let services = pairwise_streams.entry(peer).or_default();
            // At a join, the streams to any further services are closed.
            if services.len() < CONTACT_SERVICES_MAX {
                services.insert(service.clone());
            }
            return;
        };
        if contact.granted.len() >= CONTACT_SERVICES_MAX && !contact.granted.contains(service) {
            contact.granted.pop_first();
            contact.confined = true;
        }
        if contact.granted.insert(service.clone()) && contact.confined {
            self.confine_contact(peer);
        }
    }

    /// Closes the streams that a full grant allowed and the policy does not.
    pub(super) fn apply_policy(&mut self, peer: NodeId) {
        self.add_contact(peer);
        if self.fleets.is_contact(peer) {
            self.confine_contact(peer);
        } else {
            self.drop_contact(peer);
        }
    }

    fn confine_contact(&mut self, peer: NodeId) {
        let (access, mut granted) =
            (self.access(self.now, peer), self.fleets.contacts[&peer].granted.clone());
        granted.retain(|service| access.incoming(service).is_permitted());
        let scope = access.full_grant().unwrap_or_else(|| Scope::Only(granted.clone()));
        if let Some(contact) = self.own().contacts.get_mut(&peer) {
            (contact.granted, contact.confined) = (granted, true);
        }
        self.output(Output::Confine { peer, scope });
    }

    /// Admits connected and wanted members, and applies removals, expiry and the policy.
    pub(super) fn review_contacts(&mut self) {
        let mut peers = self.take_due_peers();
        let FleetState { machine, contacts, in_use, .. } = &self.fleets;
        if contacts.is_empty() && !self.fleets.has_joined() {
            return;
        }
        let introduced = peers.iter().filter(|peer| machine.has_hello_from(**peer));
        let goals = self.dialer.goals.keys();
        let dialled =
            goals.filter_map(|goal| if let Goal::Peer(p) = goal { Some(p) } else { None });
        for peer in introduced.chain(dialled).chain(in_use).copied().collect::<Vec<_>>() {
            if self.fleets.is_contact(peer) || self.fleets.contacts.len() < CONTACTS_MAX {
                self.add_contact(peer);
            }
        }
        peers.append(&mut self.own().review.peers);
        peers.retain(|peer| self.fleets.is_contact(*peer));
        for peer in peers {
            let is_lost = self.review_name(peer);
            self.note_expiry(peer);
            let (access, contact) = (self.access(self.now, peer), &self.fleets.contacts[&peer]);
            if is_lost || !access.is_member() || self.now.mono.since(contact.used) >= CONTACT_IDLE {
                self.drop_contact(peer);
            } else if !contact.granted.iter().all(|service| access.incoming(service).is_permitted())
            {
                self.confine_contact(peer);
            }
        }
    }

    /// Returns the peers for which something has changed, or all of them if that is due.
    fn take_due_peers(&mut self) -> BTreeSet<NodeId> {
        let (now, has_joined) = (self.now, self.fleets.has_joined());
        let FleetState { machine, up, contacts, review, .. } = self.own();
        let Affected { everyone, members: mut peers } = machine.take_affected();
        let has_contact = peers.iter().any(|peer| contacts.contains_key(peer));
        peers.extend(take(&mut review.peers));
        let has_expired = review.expiry.is_some_and(|at| at <= now.wall);
        let has_changed = everyone || has_expired || has_contact;
        if everyone || review.all_at <= now.mono || has_expired {
            (review.all_at, review.expiry) = (now.mono.after(CONTACT_REVIEW), None);
            peers.extend(contacts.keys());
            if has_joined {
                peers.extend(up.keys());
            }
        }
        if has_changed {
            self.output(Output::PermitsChanged);
        }
        peers
    }

    /// Probes a contact that has just been replaced, and returns whether it has stopped answering.
    /// If so, dropping it makes the streams that are still opening fail, so that they are retried.
    fn review_name(&mut self, peer: NodeId) -> bool {
        let named = self.fleets.machine.name_of(self.now, peer).is_some();
        let is_draining = self.fleets.machine.is_draining(peer);
        let Some(contact) = self.own().contacts.get_mut(&peer) else { return false };
        if is_draining {
            // It is finishing its streams, and closes its link itself.
            (contact.named, contact.replaced) = (false, false);
            return false;
        }
        let just_replaced = std::mem::replace(&mut contact.named, named) && !named;
        contact.replaced = !named && (contact.replaced || just_replaced);
        let is_replaced = contact.replaced;
        if is_replaced {
            self.review_soon(peer);
        }
        if just_replaced {
            self.emit(Change::ProbePeer(peer));
        }
        is_replaced && !self.connections.links.carries(peer)
    }

    /// Returns when the next contact's membership expires.
    pub(super) fn contacts_deadline(&self) -> Option<Mono> {
        Some(self.now.mono.after(self.fleets.review.expiry?.since(self.now.wall)))
    }
}

/// Lists the members to stay connected to.
pub(crate) fn wanted_members(state: &State) -> Vec<NodeId> {
    let (now, FleetState { machine, in_use, .. }) = (state.now, &state.fleets);
    if !state.fleets.has_joined() {
        return Vec::new();
    }
    let mut wanted: Vec<NodeId> = machine.counters().collect();
    wanted.extend(in_use.iter().filter(|peer| state.fleets.is_contact(**peer)));
    let recipients = state.mail.wanted_links();
    let recipients = recipients.into_iter().filter(|peer| state.access(now, *peer).is_member());
    wanted.extend(recipients.take(MAIL_LINKS_MAX));
    let subscribes = !state.mail.machine.subscriptions().is_empty();
    for id in machine.ids(None) {
        if subscribes {
            let topic = built_in(Service::TOPIC);
            let may_subscribe =
                |peer: &NodeId| state.access(now, *peer).outgoing(&topic).is_permitted();
            let known = machine.successors(now, id).take(MEMBERS_CACHED_MAX);
            wanted.extend(known.filter(may_subscribe).take(MAIL_LINKS_MAX));
        }
        if !machine.expects_seed(now, id) && !awaits_seed(state) {
            wanted.extend(ring(state, machine.successors(now, id)));
        }
    }
    wanted
}

/// Takes successors until enough of them are reachable, so that notices spread without a relay.
fn ring(state: &State, successors: impl Iterator<Item = NodeId>) -> impl Iterator<Item = NodeId> {
    successors.take(RING_CANDIDATES_MAX).scan(0, |reachable, peer| {
        let is_needed = *reachable < RING_LINKS;
        let has_failed =
            state.dialer.goals.get(&Goal::Peer(peer)).is_some_and(|goal| goal.failures() > 0);
        *reachable += usize::from(state.connections.links.is_connected(peer) || !has_failed);
        is_needed.then_some(peer)
    })
}
