//! Describes one member to a peer, and learns from a peer's description.

use homing_types::fleet::{FleetId, Membership, Notice};
use homing_types::{NodeId, Now, Record, UnverifiedRecord};

use super::directory::{Directory, Member};
use super::wire::Listing;
use super::{Fleets, FleetsOutput, Interest, assigned_name};
use crate::io::RosterEntry;

impl Fleets {
    pub(super) fn listing(&self, now: Now, directory: &Directory, member: &Member) -> Listing {
        let RosterEntry { membership, holds_name, presence, pending, .. } =
            self.entry(now, directory, member);
        let (node, membership) = (membership.node_id(), membership.bytes().to_vec().into());
        let needed = pending.as_ref().filter(|_| directory.check(now.wall, member).is_err());
        Listing {
            member: node,
            membership,
            record: None,
            holds_name,
            left: member.left,
            presence,
            pending: pending.as_ref().map(Notice::id),
            confirmation: needed.map(|notice| notice.bytes().to_vec().into()),
            seniority: None,
            departure: None,
            addresses: None,
        }
    }

    /// Describes a member for those who call it. Unlike in the roster, it is online for as long as it
    /// counts as running.
    pub(super) fn current_listing(
        &self,
        now: Now,
        directory: &Directory,
        member: &Member,
    ) -> Listing {
        let mut listing = self.listing(now, directory, member);
        member.status.write_to(&mut listing.presence);
        listing
    }

    /// Learns from a listing, and returns its membership, which is signed but may not be valid.
    pub(super) fn verify(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        listing: &Listing,
        interest: Interest,
    ) -> Option<Membership> {
        let membership = self.parse(listing.member, &listing.membership).ok()?;
        if membership.fleet() != id || membership.node_id() != listing.member {
            return None;
        }
        let _ = self.learn(now, &membership, interest);
        if from == self.me || listing.member == self.me {
            return Some(membership);
        }
        if let Some(notice) = listing.confirmation.as_ref().and_then(|it| Notice::parse(it).ok()) {
            self.learn_confirmation(now, from, &membership, notice, interest);
        }
        let known = self.fleets[&id].directory.member(listing.member);
        if listing.left
            && self.is_seed(id, from)
            && known.is_some_and(|it| it.membership == membership)
        {
            self.mark_left(now, id, listing.member, None);
        }
        Some(membership)
    }

    /// Takes the confirmation of a member that is away, which may be all that keeps its place.
    fn learn_confirmation(
        &mut self,
        now: Now,
        from: NodeId,
        membership: &Membership,
        notice: Notice,
        interest: Interest,
    ) {
        let (id, node) = (membership.fleet(), membership.node_id());
        let directory = &self.fleets[&id].directory;
        // The membership's own signer may have lost its authority, so the confirmation has to bear it out.
        let is_borne_out = notice.invitation().is_some_and(|it| {
            it.confirmed() == Some(membership.member)
                && (assigned_name(it).is_some() || it.names == membership.invitation().names)
        });
        if directory.member(node).is_none()
            && is_borne_out
            && directory.is_usable(now.wall, node, &notice)
            && (interest == Interest::Needed || !self.is_full(id))
        {
            self.keep(now, membership.clone());
        }
        self.accept_confirmations(now, from, vec![notice]);
    }

    pub(super) fn accept_found(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        listing: &Listing,
    ) -> Option<Membership> {
        let membership = self.verify(now, from, id, listing, Interest::Needed)?;
        let directory = &self.fleets[&id].directory;
        if directory.ledger.check(now.wall, &membership).is_err() {
            directory.placed(now.wall, listing.member).filter(|it| it.membership == membership)?;
        }
        self.outputs.extend(record_in(now, listing).map(Box::new).map(FleetsOutput::Record));
        let is_from_stand_in = self.is_stand_in(now, id, from);
        if is_from_stand_in && listing.member != self.me {
            self.accept_addresses(now, id, listing);
            self.deliver_addresses(id, listing.member);
        }
        let is_from_seed = self.is_seed(id, from);
        let is_holder = listing.holds_name && (is_from_seed || is_from_stand_in);
        // This agent may have signed its membership again since the seed saw it.
        let is_own = listing.member == self.me;
        let directory = &mut self.fleet_mut(id).directory;
        let member = directory.member_mut(listing.member)?;
        member.used = now.mono;
        let is_current = member.membership == membership
            || (is_own && member.membership.name == membership.name);
        if is_holder && is_current {
            self.accept_holder(now, &membership, is_from_seed);
        }

        self.accept_status(now, from, id, listing);
        let holder = self.fleets[&id]
            .directory
            .member(self.me)
            .and_then(|own| self.fleets[&id].directory.holder_for(now.wall, &own.membership));
        if is_holder && is_from_seed && holder == Some(listing.member) {
            self.give_way(now, id);
        }
        Some(membership)
    }

    /// Ranks a member before all other roles that claim its name, on a seed's or a stand-in's word.
    fn accept_holder(&mut self, now: Now, claim: &Membership, is_from_seed: bool) {
        let (id, node) = (claim.fleet(), claim.node_id());
        let directory = &mut self.fleet_mut(id).directory;
        let Some(name) = &claim.name else { return };

        let mut rank = directory.rivals(claim).map(|rival| rival.seniority).min();
        if !directory.is_entitled_to_claim(node) {
            // A stand-in may never have seen the member that has left the name vacant.
            if !is_from_seed && directory.vacant_title(now.wall, name).is_some() {
                return;
            }
            rank = rank.into_iter().chain(directory.titles.get(name).map(|it| it.seniority)).min();
        }

        if let Some(member) = directory.member_mut(node)
            && let Some(rank) = rank.filter(|rank| *rank <= member.seniority)
        {
            member.seniority = rank - 1;
            self.write_member(id, node);
            self.update_title(now, claim);
        }
    }
}

pub(super) fn record_in(now: Now, listing: &Listing) -> Option<Record> {
    let record = UnverifiedRecord::parse(listing.record.as_ref()?).ok()?.verify(now).ok()?;
    (record.node_id() == listing.member).then_some(record)
}
