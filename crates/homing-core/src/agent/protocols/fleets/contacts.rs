//! Admits and disconnects *contacts*, the members that this agent is currently working with.
//!
//! Links between members are opened on demand. A contact outlives its link, because its streams must
//! still be closed when it is removed or the policy changes.

use std::collections::BTreeSet;
use std::mem::replace;
use std::time::Duration;

use homing_types::{Mono, NodeId, Scope, Service, Wall};

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::deadlines::Deadlines;
use crate::fleets::Affected;
use crate::fleets::limits::{CONTACT_IDLE, CONTACT_SERVICES_MAX, CONTACTS_MAX, VISITOR_IDLE};
use crate::io::Output;
use crate::links::redial::Goal;

/// The idle time of a contact that has streams or is being dialled. It only orders such contacts,
/// behind the idle ones.
const NEVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A member that is admitted to the main door.
#[derive(Default)]
pub(super) struct Contact {
    used: Mono,
    /// Since when it has had no link, and no command has waited for it.
    unlinked_since: Option<Mono>,
    /// When the membership that it shares with this agent ends.
    expires: Option<Wall>,
    /// Whether this agent has had a command or a message for it.
    is_called: bool,
    /// The services that it may have streams to.
    granted: BTreeSet<Service>,
    /// Whether the shell holds a scope for it. That scope must stay in sync with `granted`.
    confined: bool,
    /// Whether it held a name at the last review.
    named: bool,
    /// Whether it has lost that name to another member.
    replaced: bool,
}

/// Which peers to check, and when.
#[derive(Default)]
pub(super) struct Review {
    peers: BTreeSet<NodeId>,
    /// The time of the last review.
    pub at: Wall,
    expiries: BTreeSet<(Wall, NodeId)>,
    /// When to drop each contact without a link. That needs no wakeup, because the parts tick in
    /// every round of the protocol.
    idle: Deadlines<NodeId>,
    /// The linked members for which there is no room yet.
    waiting: BTreeSet<NodeId>,
}

impl FleetState {
    pub(crate) fn is_contact(&self, peer: NodeId) -> bool {
        self.contacts.contains_key(&peer)
    }

    pub(crate) fn contacts(&self) -> impl Iterator<Item = NodeId> {
        self.contacts.keys().copied().inspect(|_| crate::work::count())
    }

    /// Lists the services that a contact may have streams to.
    pub(crate) fn granted(&self, peer: NodeId) -> impl Iterator<Item = &Service> {
        self.contacts.get(&peer).into_iter().flat_map(|contact| &contact.granted)
    }

    pub(super) fn is_called(&self, peer: NodeId) -> bool {
        self.contacts.get(&peer).is_some_and(|contact| contact.is_called)
    }

    /// Returns whether a peer is a contact that this agent has never called.
    pub(crate) fn is_mere_caller(&self, peer: NodeId) -> bool {
        self.is_contact(peer) && !self.is_called(peer)
    }

    /// Returns whether a peer is an ephemeral member that this agent has never called.
    pub(crate) fn is_visitor(&self, peer: NodeId) -> bool {
        !self.is_called(peer) && self.machine.is_ephemeral(peer)
    }

    /// Returns whether a new contact would cost no other its link.
    fn has_room(&self) -> bool {
        self.contacts.len() < CONTACTS_MAX || self.review.idle.next().is_some()
    }
}

impl Context<'_, FleetState> {
    /// Makes the next tick check whether a peer is a contact, and what it may use.
    pub(super) fn review_soon(&mut self, peer: NodeId) {
        if self.fleets.has_joined() {
            self.own().review.peers.insert(peer);
        }
    }

    /// Does so for a contact that is dropped as soon as its links fail.
    pub(super) fn review_if_replaced(&mut self, peer: NodeId) {
        if self.fleets.contacts.get(&peer).is_some_and(|contact| contact.replaced) {
            self.review_soon(peer);
        }
    }

    fn note_expiry(&mut self, peer: NodeId) {
        let until = self.fleets.machine.shared_until(self.now, peer);
        let FleetState { contacts, review, .. } = self.own();
        let Some(contact) = contacts.get_mut(&peer) else { return };
        if let Some(old) = replace(&mut contact.expires, until) {
            review.expiries.remove(&(old, peer));
        }
        review.expiries.extend(until.map(|at| (at, peer)));
    }

    /// Returns whether a peer has streams or is being dialled.
    fn is_needed(&self, peer: NodeId) -> bool {
        self.fleets.has_streams(peer) || self.dialer.goals.contains_key(&Goal::Peer(peer))
    }

    /// Returns whether a linked peer speaks this protocol, has offered its own main door, or already
    /// knows our hidden one.
    fn is_introduced(&self, peer: NodeId) -> bool {
        let mut links = self.connections.links.of(peer).filter(|link| !link.brief);
        let has_hello = self.fleets.machine.has_hello_from(peer);
        links.any(|link| {
            has_hello || link.offered.is_some() || (link.local_main && self.has_two_doors())
        })
    }

    /// Admits a member that is linked or needed, and notes when a contact is no longer either.
    pub(super) fn follow_need(&mut self, peer: NodeId) {
        self.own().review.waiting.remove(&peer);
        if !self.fleets.is_contact(peer) {
            let is_introduced = self.is_introduced(peer) || self.introductions.has_turn(peer);
            if is_introduced && !self.fleets.has_room() {
                self.own().review.waiting.insert(peer);
            } else if (is_introduced && self.check_claims(peer))
                || (self.is_needed(peer) && self.fleets.contacts.len() < CONTACTS_MAX)
            {
                self.add_contact(peer);
            }
        }
        self.note_idleness(peer);
    }

    fn note_idleness(&mut self, peer: NodeId) {
        let now = self.now.mono;
        let is_awaited = self.requests.needs_link(peer);
        let is_busy = is_awaited || self.connections.links.has_persistent(peer);
        let is_called = is_awaited || self.mail.wants_link(peer);
        let Some(contact) = self.own().contacts.get_mut(&peer) else { return };
        let is_first_call = is_called && !replace(&mut contact.is_called, true);
        contact.unlinked_since = (!is_busy).then_some(contact.unlinked_since.unwrap_or(now));
        let since = contact.unlinked_since.map(|since| since.max(contact.used));
        let until = since.map(|since| since.after(self.idle_max(peer)));
        self.own().review.idle.set(peer, until);
        if is_first_call {
            self.emit(Change::NeedChanged(peer));
        }
    }

    fn idle_max(&self, peer: NodeId) -> Duration {
        if self.is_needed(peer) {
            NEVER
        } else if self.fleets.is_visitor(peer) {
            VISITOR_IDLE
        } else {
            CONTACT_IDLE
        }
    }

    /// Drops the contact that is missed least. Only if all are linked does that take a scan.
    fn evict_contact(&mut self) {
        let unlinked = self.own().review.idle.pop_due(Mono::MAX);
        let rank =
            |peer: &NodeId| (self.fleets.has_streams(*peer), self.fleets.contacts[peer].used);
        if let Some(peer) = unlinked.or_else(|| self.fleets.contacts().min_by_key(rank)) {
            self.drop_contact(peer);
        }
    }

    /// Admits the peer if it is a fellow member.
    pub(super) fn add_contact(&mut self, peer: NodeId) {
        let now = self.now;
        if let Some(contact) = self.own().contacts.get_mut(&peer) {
            contact.used = now.mono;
            return self.note_idleness(peer);
        }
        if !self.access(now, peer).is_member() {
            return;
        }
        if self.fleets.contacts.len() >= CONTACTS_MAX {
            self.evict_contact();
        }
        let FleetState { contacts, machine, pairwise_streams, .. } = self.own();
        let granted = pairwise_streams.remove(&peer).unwrap_or_default();
        contacts.insert(peer, Contact { used: now.mono, granted, ..Contact::default() });
        machine.set_pinned(peer, true);
        // This makes the peer repeat any candidates that were ignored until now.
        machine.refresh(peer);
        self.review_soon(peer);
        self.note_expiry(peer);
        self.note_idleness(peer);
        self.emit(Change::ContactAdded(peer));
    }

    /// Closes a contact's streams and links, unless it also has a full grant.
    fn drop_contact(&mut self, peer: NodeId) {
        let FleetState { contacts, machine, review, .. } = self.own();
        if let Some(at) = contacts.remove(&peer).and_then(|contact| contact.expires) {
            review.expiries.remove(&(at, peer));
        }
        review.idle.set(peer, None);
        machine.set_pinned(peer, false);
        if let Some(scope) = self.access(self.now, peer).full_grant() {
            self.output(Output::Confine { peer, scope });
            self.emit(Change::PeerChanged(peer));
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
    pub(super) fn review_contacts(&mut self, concerns_everyone: bool) {
        let now = self.now.mono;
        let mut peers = self.apply_access_changes(concerns_everyone);
        peers.append(&mut self.own().review.peers);
        for peer in peers {
            self.follow_need(peer);
            self.own().review.peers.remove(&peer);
            if self.fleets.is_contact(peer) {
                self.review_contact(peer);
            }
        }

        // Idle contacts go first, because that makes room for the members that wait.
        for peer in self.own().review.idle.take_due(now) {
            self.drop_contact(peer);
        }
        while self.fleets.has_room()
            && let Some(peer) = self.own().review.waiting.pop_first()
        {
            self.follow_need(peer);
        }

        if crate::work::may_scan(self.fleets.contacts.len()) {
            for peer in self.fleets.contacts() {
                assert!(
                    self.fleets.machine.shared_until(self.now, peer).is_some(),
                    "an end was missed"
                );
            }
        }
    }

    fn review_contact(&mut self, peer: NodeId) {
        let is_lost = self.review_name(peer);
        self.note_expiry(peer);
        let access = self.access(self.now, peer);
        if is_lost || !access.is_member() {
            self.drop_contact(peer);
        } else if !self.fleets.granted(peer).all(|service| access.incoming(service).is_permitted())
        {
            self.confine_contact(peer);
        }
    }

    /// Announces whose access may have changed, and returns those peers.
    fn apply_access_changes(&mut self, concerns_everyone: bool) -> BTreeSet<NodeId> {
        let now = self.now.wall;
        let FleetState { machine, review, .. } = self.own();
        let Affected { mut everyone, members: mut peers } = machine.take_affected();
        everyone |= concerns_everyone;
        // A clock that was set back can put any membership into the future.
        everyone |= now < replace(&mut review.at, now);
        let expired = review.expiries.iter().take_while(|(at, _)| *at <= now);
        peers.extend(expired.map(|(_, peer)| *peer));

        if everyone || !peers.is_empty() {
            self.own().publishers.is_current = false;
        }
        for peer in peers.iter().copied() {
            if self.fleets.is_contact(peer) || self.statements.trust.pair(peer).is_some() {
                self.output(Output::PermitsChanged { peer: Some(peer) });
            }
            self.emit(Change::AccessChanged(Some(peer)));
        }

        if everyone {
            self.output(Output::PermitsChanged { peer: None });
            self.emit(Change::AccessChanged(None));
            peers.extend(self.fleets.contacts());
            if self.fleets.has_joined() {
                let goals = self.dialer.goals.keys();
                peers.extend(
                    goals.filter_map(|goal| if let Goal::Peer(p) = goal { Some(p) } else { None }),
                );
                peers.extend(self.fleets.up.keys().chain(&self.fleets.in_use));
            }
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
        let just_replaced = replace(&mut contact.named, named) && !named;
        contact.replaced = !named && (contact.replaced || just_replaced);
        let is_replaced = contact.replaced;
        if just_replaced {
            self.emit(Change::ProbePeer(peer));
        }
        is_replaced && !self.connections.links.carries(peer)
    }

    /// Returns when someone's access next has to be looked at.
    pub(super) fn contacts_deadline(&self) -> Option<Mono> {
        if self.fleets.machine.has_affected() {
            return Some(self.now.mono);
        }
        let (expiry, _) = self.fleets.review.expiries.first()?;
        Some(self.now.mono.after(expiry.since(self.now.wall)))
    }
}
