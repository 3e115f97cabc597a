//! Keeps copies of each lasting membership away from the relay, which can lose its store.
//!
//! ```text
//! holder ──Offer──► ◄──Want── ──Copies, and the next Offer──►     both ways, once on each link
//! ```
//! A member that is away cannot speak for itself, and one that returns with only its key has no
//! proof. So a carrier gives administrators every confirmed membership, and each member its *share*:
//! those just before it on the ring of node IDs. They offer all that they have to every carrier.

use std::ops::Bound;

use homing_types::fleet::{FleetId, Membership};
use homing_types::{NodeId, Now};

use super::directory::{Directory, Member};
use super::limits::{
    COPY_HOLDERS, OFFER_MEMBERS_MAX, PAGE_MEMBERS_MAX, RING_SCAN_MAX, SHARE_MEMBERS, SYNC_BYTES_MAX,
};
use super::wire::{Edition, Exchange, Listing};
use super::{Fleets, Interest, is_provisional};

impl Fleets {
    pub(super) fn administrators(&self, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.following_hubs(id)
            .filter(move |(_, peer)| peer.administers.contains(&id))
            .map(|(node, _)| node)
    }

    /// Returns whether one side is a carrier and the other its client. Carriers report to each other.
    fn exchanges_copies(&self, id: FleetId, node: NodeId) -> bool {
        self.follows(node, id)
            && if self.public {
                !self.peers[&node].info.public
            } else {
                self.is_carrying_seed(id, node)
            }
    }

    /// Offers a peer the memberships that it should have, from the node ID `after` on.
    pub(super) fn offer_copies(&mut self, now: Now, to: NodeId, id: FleetId, after: NodeId) {
        if !self.exchanges_copies(id, to) {
            return;
        }

        let directory = &self.fleets[&id].directory;
        let editions: Vec<_> = if !self.public || self.peers[&to].administers.contains(&id) {
            let all = directory.after(after).filter(|member| {
                let membership = &member.membership;
                // A member may have met others that are not confirmed, which the carrier needs too.
                let is_worth_it = if self.public {
                    member.stays()
                } else {
                    !member.left && !membership.is_ephemeral() && !is_provisional(membership)
                };
                is_worth_it
                    && membership.node_id() != self.me
                    && !directory.has_ended(now.wall, member)
            });
            let editions = all.flat_map(|member| {
                let earlier = member.earlier.as_ref().filter(|_| !self.public);
                let earlier = earlier.map(|it| Edition { from: it.from, ..member.edition() });
                earlier.into_iter().chain([member.edition()])
            });
            editions.take(OFFER_MEMBERS_MAX).collect()
        } else if self.is_ephemeral(to) {
            Vec::new()
        } else {
            directory.share_of(now, to).take(SHARE_MEMBERS).map(Member::edition).collect()
        };

        if !editions.is_empty() {
            self.send(to, id, Exchange::Offer(editions));
        }
    }

    /// Offers a member that has new terms, or has just gone, to some of those who are linked now.
    pub(super) fn spread_copy(&mut self, id: FleetId, node: NodeId) {
        if !self.public {
            return;
        }

        let directory = &self.fleets[&id].directory;
        let Some(edition) =
            directory.member(node).filter(|member| member.stays()).map(Member::edition)
        else {
            return;
        };

        // The members that follow it on the ring are those in whose share it is.
        let ring = self
            .peers
            .range((Bound::Excluded(node), Bound::Unbounded))
            .chain(self.peers.range(..node));
        let is_ready = |peer: &NodeId| {
            self.exchanges_copies(id, *peer) && self.peers[peer].synced.contains(&id)
        };
        let members = ring.take(RING_SCAN_MAX).map(|(peer, _)| *peer).filter(|peer| {
            is_ready(peer)
                && !self.peers[peer].administers.contains(&id)
                && directory.member(*peer).is_some_and(|it| !it.membership.is_ephemeral())
        });

        // In a small fleet, any one member can then refill a carrier.
        let count = if self.peers.len() <= SHARE_MEMBERS { SHARE_MEMBERS } else { COPY_HOLDERS };
        let holders = members.take(count).chain(self.administrators(id).filter(is_ready));
        for holder in holders.collect::<Vec<_>>() {
            self.send(holder, id, Exchange::Offer(vec![edition]));
        }
    }

    pub(super) fn on_offer(&mut self, from: NodeId, id: FleetId, editions: &[Edition]) {
        if !self.exchanges_copies(id, from) {
            return;
        }
        let directory = &self.fleets[&id].directory;
        let newer = editions.iter().filter(|theirs| {
            match directory.member(theirs.member).map(Member::edition) {
                Some(ours) => {
                    theirs.from > ours.from
                        || theirs.signed > ours.signed
                        || (theirs.left && !ours.left)
                        || self.needs_proof(id, theirs)
                }
                None => !theirs.left,
            }
        });
        let wanted: Vec<_> = newer.map(|it| it.member).filter(|node| *node != self.me).collect();
        let next = editions.get(OFFER_MEMBERS_MAX - 1).map(|last| last.member);
        if !wanted.is_empty() || next.is_some() {
            self.send(from, id, Exchange::Want(wanted, next));
        }
    }

    pub(super) fn on_want(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        wanted: &[NodeId],
        next: Option<NodeId>,
    ) {
        if !self.exchanges_copies(id, from) || self.peers[&from].synced_bytes >= SYNC_BYTES_MAX {
            return;
        }
        let directory = &self.fleets[&id].directory;
        let known = wanted.iter().filter_map(|node| directory.member(*node));
        let mut listings = Vec::new();
        for member in known {
            if let Some(earlier) = member.earlier.as_ref().filter(|_| !self.public) {
                let membership = earlier.bytes().to_vec().into();
                listings.push(Listing { membership, ..self.listing(now, directory, member) });
            }
            let confirmation = member.pending.as_ref().map(|it| it.bytes().to_vec().into());
            listings.push(Listing { confirmation, ..self.listing(now, directory, member) });
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.synced_bytes += listings.iter().map(|it| it.membership.len()).sum::<usize>();
        }
        for page in listings.chunks(PAGE_MEMBERS_MAX) {
            self.send(from, id, Exchange::Copies(page.to_vec()));
        }
        if let Some(after) = next {
            self.offer_copies(now, from, id, after);
        }
    }

    pub(super) fn on_copies(&mut self, now: Now, from: NodeId, id: FleetId, listings: &[Listing]) {
        if !self.exchanges_copies(id, from) {
            return;
        }
        let interest = if self.public { Interest::Incidental } else { Interest::Needed };
        for listing in listings {
            let Some(copy) = self.verify(now, from, id, listing, interest) else { continue };
            let directory = &self.fleets[&id].directory;
            // The member may have come first, with nothing but its token.
            let is_missed = directory.ledger.is_assignment(copy.notice())
                || directory.valid(now.wall, listing.member).is_none();
            if self.public && is_missed {
                self.accept_confirmations(now, from, vec![copy.notice().clone()]);
            }
            if self.public {
                self.return_membership(listing.member);
            }
        }
    }
}

impl Member {
    /// Returns whether it has been confirmed, and is not ephemeral.
    fn stays(&self) -> bool {
        self.confirmation().is_some() && !self.membership.is_ephemeral()
    }

    /// Returns the confirmed membership that dates the claim of `next` back, if there is one.
    pub(super) fn claim_before(&self, next: &Membership) -> Option<Membership> {
        let first = self.earlier.as_ref().unwrap_or(&self.membership);
        let is_same_claim = !self.left && first.name == next.name && first.has_tags(&next.tags);
        (is_same_claim && first.is_confirmed() && first.since < next.since).then(|| first.clone())
    }

    fn edition(&self) -> Edition {
        let own = self.membership.notice().signed();
        Edition {
            member: self.membership.node_id(),
            from: self.membership.from,
            signed: self.pending.as_ref().map_or(own, |pending| own.max(pending.signed())),
            left: self.left,
        }
    }
}

impl Directory {
    /// Lists the members that stay, going backwards on the ring from `holder`.
    pub(super) fn share_of(&self, now: Now, holder: NodeId) -> impl Iterator<Item = &Member> {
        self.before(holder)
            .take(RING_SCAN_MAX)
            .filter(move |it| it.stays() && self.can_return(now.wall, it))
    }
}
