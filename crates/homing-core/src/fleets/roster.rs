//! Gives each stand-in the roster with the members' addresses, and answers for the relay from it.
//!
//! ```text
//! relay ──Roster──► stand-in ◄──Roster──► stand-in     the members that have come to each
//!                      ▲ └──Members, Changed──► member
//!                      └─────Find, Tagged──────┘
//! ```
//! Only valid members are told addresses. They are hints: the link that follows is authenticated.

use homing_types::fleet::FleetId;
use homing_types::{Name, NodeId, Now, cbor};

use super::directory::Member;
use super::limits::{ROSTER_PAGE_MAX, TWINS_LISTED_MAX};
use super::rows::Row;
use super::tag_watchers::Feed;
use super::wire::{Addresses, Exchange, Listing};
use super::{Fleets, FleetsOutput, Interest, Status};
use crate::message::LookupKey;

impl Fleets {
    /// Returns whether this agent has been named as a stand-in.
    pub(crate) fn stands_in(&self, id: FleetId) -> bool {
        self.fleets.get(&id).is_some_and(|fleet| fleet.stand_ins.members.contains(&self.me))
    }

    pub(crate) fn addresses_of(&self, id: FleetId, node: NodeId) -> Option<&Addresses> {
        self.fleets.get(&id)?.directory.member(node)?.addresses.as_ref()
    }

    /// Notes where a member is, and returns whether that is news. A relay does not store it, because
    /// every member tells it again.
    pub(super) fn set_addresses(
        &mut self,
        now: Now,
        id: FleetId,
        node: NodeId,
        addresses: Addresses,
    ) -> bool {
        let Some(member) = self.fleet_mut(id).directory.member_mut(node) else { return false };
        let is_news = member.addresses.replace(addresses.clone()).as_ref() != Some(&addresses);
        if is_news && !self.public {
            self.write(id, Row::Addresses(node), Some(&cbor::encode(&addresses)));
        }
        if is_news {
            self.queue_for_stand_ins(id, node);
            self.announce_if_stand_in(now, id, node);
        }
        self.fill_vacancies(now, id);
        is_news
    }

    /// Returns whether a stand-in's word on a member's addresses is older than what is known.
    ///
    /// Stand-ins that restart tell each other what they have stored, and each passes on what is news
    /// to it. If the last word counted, old addresses could displace the new ones everywhere.
    pub(super) fn is_outdated(
        &self,
        now: Now,
        id: FleetId,
        node: NodeId,
        told: &Addresses,
    ) -> bool {
        // A date from a clock that was ahead must not keep out the addresses that follow it.
        self.addresses_of(id, node)
            .is_some_and(|known| told.since < known.since && known.since <= now.wall)
    }

    /// Returns whether this node passes a member on to the stand-ins. A relay leaves out the jobs
    /// that cannot be called, and a stand-in all but those that have come to it.
    fn passes_on(&self, id: FleetId, member: &Member) -> bool {
        if self.public {
            let is_shown = member.addresses.as_ref().is_some_and(|it| !it.direct.is_empty());
            return is_shown || !member.membership.is_ephemeral();
        }
        let peer = self.peers.get(&member.membership.node_id());
        self.stands_in(id) && peer.is_some_and(|peer| peer.deposits.contains_key(&id))
    }

    /// Queues a member that has changed for the linked stand-ins.
    pub(super) fn queue_for_stand_ins(&mut self, id: FleetId, node: NodeId) {
        let Some(fleet) = self.fleets.get(&id) else { return };
        if !fleet.directory.member(node).is_some_and(|member| self.passes_on(id, member)) {
            return;
        }
        for &stand_in in &fleet.stand_ins.members {
            if stand_in != node && self.is_told_to_stand_in(id, stand_in) {
                self.tag_watchers.queue(stand_in, id, Feed::Roster).insert(node);
            }
        }
    }

    /// Queues all members for a new stand-in.
    pub(super) fn queue_roster(&mut self, now: Now, id: FleetId, to: NodeId) {
        self.send_vacant_titles(now, to, id);
        let passed = self.fleets[&id].directory.iter().filter(|it| self.passes_on(id, it));
        let all: Vec<_> = passed.map(|member| member.membership.node_id()).collect();
        self.tag_watchers.queue(to, id, Feed::Roster).extend(all);
    }

    /// Describes a member together with its addresses.
    pub(super) fn addressed_listing(&self, now: Now, id: FleetId, member: &Member) -> Listing {
        let listing = self.current_listing(now, &self.fleets[&id].directory, member);
        Listing { addresses: member.addresses.clone(), ..listing }
    }

    pub(super) fn on_roster(&mut self, now: Now, from: NodeId, id: FleetId, listings: &[Listing]) {
        let is_from_relay = self.is_carrying_seed(id, from);
        if !self.stands_in(id) || !(is_from_relay || self.is_stand_in(now, id, from)) {
            return;
        }

        let me = self.me;
        for listing in listings.iter().filter(|listing| listing.member != me) {
            let node = listing.member;
            let Some(membership) = self.verify(now, from, id, listing, Interest::Needed) else {
                continue;
            };

            // Another stand-in is believed only about addresses.
            if !is_from_relay {
                self.accept_addresses(now, id, listing);
                continue;
            }

            let known = self.fleets[&id].directory.member(node);
            // The roster has no rank for this agent itself, so a rival's could not be compared with it.
            let own = self.fleets[&id].directory.member(me).map(|it| &it.membership.name);
            if let Some(seniority) = listing.seniority
                && own != Some(&membership.name)
                && known.is_some_and(|known| known.membership == membership)
            {
                self.accept_seniority(now, id, node, seniority);
            }

            self.accept_status(now, from, id, listing);
            if let Some(addresses) = listing.addresses.clone() {
                self.set_addresses(now, id, node, addresses);
            }
        }
    }

    /// Takes a stand-in's word on where a member is and whether it runs.
    pub(super) fn accept_addresses(&mut self, now: Now, id: FleetId, listing: &Listing) {
        let node = listing.member;
        let addresses = listing.addresses.clone().filter(|it| !self.is_outdated(now, id, node, it));
        let is_news = addresses.is_some_and(|it| self.set_addresses(now, id, node, it));
        // A stand-in does not learn that a member has died, and goes on listing it as running. That
        // must not undo what this agent has found out by dialling, or the name would never pass to
        // a standby. A member that starts again has new addresses, if only by their date.
        let member = self.fleets[&id].directory.member(node);
        if (is_news || member.is_some_and(|it| it.reported.is_none()))
            && !self.has_informed_seed(id)
        {
            self.set_reported(now, id, node, Some(Status::of(&listing.presence)));
        }
    }

    /// Hands the agent the addresses of a member that it wants to dial.
    pub(super) fn deliver_addresses(&mut self, id: FleetId, node: NodeId) {
        if let Some(known) = self.addresses_of(id, node).filter(|it| !it.direct.is_empty()) {
            self.outputs.push_back(FleetsOutput::Addresses(node, known.direct.clone()));
        }
    }

    /// Returns whether a peer's questions are answered from the roster, with addresses.
    pub(super) fn stands_in_for(&self, now: Now, id: FleetId, asker: NodeId) -> bool {
        self.stands_in(id) && self.is_valid_member(now, id, asker)
    }

    /// Answers a lookup. The standbys of a name follow its holder, in case that has died.
    pub(super) fn find_in_roster(&self, now: Now, id: FleetId, key: &LookupKey) -> Vec<Listing> {
        let directory = &self.fleets[&id].directory;
        let Some(found) = directory.find_for_peer(now.wall, key) else { return Vec::new() };
        let standbys = directory.twins(&found.membership).filter(|twin| twin.status.running);
        let listed = [found].into_iter().chain(standbys.take(TWINS_LISTED_MAX));
        listed.map(|member| self.addressed_listing(now, id, member)).collect()
    }

    /// Answers for a tag with one page, so that the cost of a call does not grow with the tag. The
    /// page begins after the asker, which spreads the callers over the members.
    pub(super) fn send_sample(&mut self, now: Now, to: NodeId, id: FleetId, tag: &Name) {
        let directory = &self.fleets[&id].directory;
        let before = directory.tagged(tag, NodeId([0; 32]));
        let before = before.take_while(|member| member.membership.node_id() < to);
        let running = directory
            .tagged(tag, to)
            .chain(before)
            .filter(|member| member.status.running && directory.has_place(now.wall, member));
        let page = running.take(ROSTER_PAGE_MAX).map(|it| self.addressed_listing(now, id, it));
        self.send(to, id, Exchange::Changed(page.collect()));
    }
}
