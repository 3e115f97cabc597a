//! Tells the peers that have looked up a name when its holder changes, and asks to be told.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use homing_types::fleet::{FleetId, Membership};
use homing_types::{Name, NodeId, Now};

use super::limits::{REPEATS_MAX, WATCHES_MAX};
use super::wire::{Exchange, Listing};
use super::{Fleet, Fleets};
use crate::message::LookupKey;

/// The peers that follow each name or tag.
#[derive(Default)]
pub(super) struct Watchers {
    /// Newest first.
    by_peer: BTreeMap<NodeId, VecDeque<(FleetId, Name)>>,
    by_subject: BTreeSet<(FleetId, Name, NodeId)>,
}

impl Watchers {
    /// Adds or renews a watch. At the limit, the peer's oldest is dropped.
    pub(super) fn add(&mut self, node: NodeId, id: FleetId, subject: Name) {
        self.remove(node, id, &subject);
        let watches = self.by_peer.entry(node).or_default();
        watches.push_front((id, subject.clone()));
        self.by_subject.insert((id, subject, node));
        if watches.len() > WATCHES_MAX
            && let Some((id, subject)) = watches.pop_back()
        {
            self.by_subject.remove(&(id, subject, node));
        }
    }

    /// Adds a watch that the peer does not count, and that therefore never displaces another.
    pub(super) fn add_spare(&mut self, node: NodeId, id: FleetId, subject: Name) {
        let watches = self.by_peer.entry(node).or_default();
        if watches.len() < WATCHES_MAX && self.by_subject.insert((id, subject.clone(), node)) {
            watches.push_back((id, subject));
        }
    }

    pub(super) fn remove(&mut self, node: NodeId, id: FleetId, subject: &Name) {
        if self.by_subject.remove(&(id, subject.clone(), node))
            && let Some(watches) = self.by_peer.get_mut(&node)
        {
            watches.retain(|(fleet, other)| *fleet != id || other != subject);
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        for (id, subject) in self.by_peer.remove(&node).unwrap_or_default() {
            self.by_subject.remove(&(id, subject, node));
        }
    }

    pub(super) fn of(&self, id: FleetId, subject: &Name) -> impl Iterator<Item = NodeId> {
        let at = |byte| (id, subject.clone(), NodeId([byte; 32]));
        self.by_subject.range(at(0)..=at(0xff)).map(|(.., node)| *node)
    }
}

impl Fleets {
    /// Announces a name's holder to its watchers and claimants.
    pub(super) fn announce_holder(&mut self, now: Now, id: FleetId, name: &Name) {
        let directory = &self.fleets[&id].directory;
        let Some(holder) = directory.holder(now.wall, name) else {
            let concerned = Vec::from_iter(self.concerned_with(id, name));
            return self.send_title_if_vacant(now, &concerned, id, name);
        };
        let listing = self.current_listing(now, directory, holder);
        self.announce(id, &listing);
    }

    /// Tells those who follow a name that a member has given it up, and who has it now.
    pub(super) fn announce_release(&mut self, now: Now, id: FleetId, node: NodeId, name: &Name) {
        let directory = &self.fleets[&id].directory;
        let Some(member) = directory.member(node) else { return };
        let listing = self.current_listing(now, directory, member);
        self.announce_under(id, name, &listing);
        self.announce_holder(now, id, name);
    }

    /// Announces that a member has started, drains, has stopped or has left, and who holds its name.
    pub(super) fn announce_status(&mut self, now: Now, id: FleetId, node: NodeId) {
        for listing in self.status_and_holder(now, id, node) {
            self.announce(id, &listing);
        }
    }

    /// Lists the holder of a member's name, and then the member if that is another.
    pub(super) fn status_and_holder(&self, now: Now, id: FleetId, node: NodeId) -> Vec<Listing> {
        let directory = &self.fleets[&id].directory;
        let Some(member) = directory.member(node) else { return Vec::new() };
        let holder = directory.holder_for(now.wall, &member.membership).filter(|it| *it != node);
        let listed = holder.and_then(|holder| directory.member(holder)).into_iter().chain([member]);
        listed.map(|member| self.current_listing(now, directory, member)).collect()
    }

    fn announce(&mut self, id: FleetId, listing: &Listing) {
        let directory = &self.fleets[&id].directory;
        let member = directory.member(listing.member);
        if let Some(name) = member.and_then(|member| directory.claim_of(member).name).cloned() {
            self.announce_under(id, &name, listing);
        }
    }

    fn announce_under(&mut self, id: FleetId, name: &Name, listing: &Listing) {
        let mut concerned = self.concerned_with(id, name);
        concerned.retain(|node| self.is_news_to(*node, id, listing));
        for node in concerned {
            self.send(node, id, Exchange::Holder(Box::new(listing.clone())));
        }
    }

    /// Lists the linked peers that watch a name or claim it.
    fn concerned_with(&self, id: FleetId, name: &Name) -> BTreeSet<NodeId> {
        let claimants = self.fleets[&id].directory.claimants(name);
        let all = self.watchers.of(id, name).chain(claimants.map(|it| it.membership.node_id()));
        all.filter(|node| self.follows(*node, id)).collect()
    }

    /// Returns whether a peer needs a listing. It needs its own only to learn that it holds a name
    /// which it would leave to another.
    pub(super) fn is_news_to(&self, node: NodeId, id: FleetId, listing: &Listing) -> bool {
        let directory = &self.fleets[&id].directory;
        node != listing.member
            || (self.public
                && listing.holds_name
                && (directory.is_second_choice(node) || directory.has_rival(node)))
    }

    /// Returns whether it matters here which of several claimants holds a name.
    pub(super) fn follows_name(&self, fleet: &Fleet, name: &Name) -> bool {
        let Fleet { directory, watched, .. } = fleet;
        let mut claimants = directory.claimants(name).map(|member| member.membership.node_id());
        claimants.clone().nth(1).is_some()
            && (watched.contains_key(name)
                || directory.is_named_as_caller(name)
                || claimants.any(|node| !self.is_unrelated(node)))
    }

    /// Notes that the source of an answer will announce the next holder of the name.
    pub(super) fn note_watch(
        &mut self,
        from: NodeId,
        id: FleetId,
        found: &Membership,
        listing: &Listing,
    ) {
        let watched = &mut self.fleet_mut(id).watched;
        if watched.len() >= WATCHES_MAX {
            // The source has dropped its oldest watch, whichever that was.
            watched.clear();
        }
        let name = found.name.clone().filter(|_| listing.holds_name);
        watched.extend(name.map(|name| (name, from)));
    }

    /// Asks seeds who holds a name, which also makes them announce its changes.
    pub(super) fn ask_about_name(&mut self, id: FleetId, name: &Name, seeds: &[NodeId]) {
        for seed in seeds {
            self.send(*seed, id, Exchange::Find(u64::MAX, LookupKey::Name(name.clone())));
        }
    }

    /// Asks about the names that are followed, because a new seed does not know of that.
    pub(super) fn ask_about_names(&mut self, id: FleetId, seeds: &[NodeId]) {
        if self.public {
            return;
        }
        let fleet = &self.fleets[&id];
        let names = fleet.directory.shared_names().filter(|name| self.follows_name(fleet, name));
        for name in names.take(REPEATS_MAX).cloned().collect::<Vec<_>>() {
            self.ask_about_name(id, &name, seeds);
        }
    }
}
