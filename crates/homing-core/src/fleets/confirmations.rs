//! Takes unconfirmed members to the signers, and their confirmations back.
//!
//! ```text
//! member ──hello──► carrier ──Unconfirmed──► administrator, whose shell signs
//! member ◄─Confirm── carrier ◄───Confirm──── administrator
//! ```
//! Neither end has to be online with the other: a carrier holds what it cannot deliver, and offers
//! both again with every hello.

use std::collections::BTreeMap;

use homing_types::fleet::{FleetId, Ledger, Membership, Notice};
use homing_types::limits::CLOCK_SKEW_MAX;
use homing_types::{Name, NodeId, Now, PublicKey, Wall};
use minicbor::bytes::ByteVec;

use super::basis::Standing;
use super::directory::{Directory, Member};
use super::limits::{PAGE_MEMBERS_MAX, ROUND, SYNC_BYTES_MAX, UNCONFIRMED_MAX};
use super::rows::Row;
use super::wire::{Exchange, Listing};
use super::{Fleet, Fleets, Interest, basis, is_provisional};
use crate::io::Ending;

impl Fleets {
    /// Returns a fleet's ledger and the members that the holder of `signer` should confirm, if any.
    #[must_use]
    pub fn unconfirmed(
        &self,
        now: Now,
        fleet: &Name,
        signer: &PublicKey,
    ) -> Option<(Ledger, Vec<Membership>)> {
        let (id, Fleet { directory, .. }) = self.named(Some(fleet)).next()?;
        let ledger = &directory.ledger;
        let due =
            directory.unconfirmed(now.wall).filter(|member| ledger.may_confirm(signer, member));
        let due: Vec<_> = due.take(UNCONFIRMED_MAX).cloned().collect();
        // A signer that has been away first learns what has been closed in the meantime.
        let is_current = || {
            let (digest, mut peers) = (ledger.digest(), self.followers(id).peekable());
            peers.peek().is_none() || peers.any(|(_, peer)| peer.follows[&id] == digest)
        };
        (!due.is_empty() && is_current()).then(|| (ledger.clone(), due))
    }

    /// Passes on confirmations that were signed here, and returns whether any was needed.
    pub fn confirm(&mut self, now: Now, notices: Vec<Notice>) -> bool {
        self.accept_confirmations(now, self.me, notices)
    }

    pub(super) fn on_confirmations(&mut self, now: Now, from: NodeId, notices: &[ByteVec]) {
        let parsed = notices.iter().filter_map(|bytes| Notice::parse(bytes).ok());
        self.accept_confirmations(now, from, parsed.collect());
    }

    pub(super) fn accept_confirmations(
        &mut self,
        now: Now,
        from: NodeId,
        notices: Vec<Notice>,
    ) -> bool {
        let (mut outgoing, mut is_needed) = (BTreeMap::<_, Vec<Notice>>::new(), false);
        for notice in notices {
            let id = notice.fleet();
            let directory = self.fleets.get(&id).map(|fleet| &fleet.directory);
            let Some(node) = directory.and_then(|d| d.awaits(now.wall, &notice)) else {
                continue;
            };
            is_needed = true;
            if node == self.me {
                self.set_pending(id, node, Some(notice));
                self.renew(now, id);
                continue;
            }

            // The hubs get it too, because a carrier holds it for a member that is away.
            let hubs = self.following_hubs(id).filter(|(other, peer)| {
                *other != node
                    && (peer.info.seed || peer.info.public)
                    && self.is_insider(now, id, *other)
            });
            let member = self.follows(node, id).then_some(node);
            for other in hubs.map(|(other, _)| other).chain(member).filter(|other| *other != from) {
                outgoing.entry((other, id)).or_default().push(notice.clone());
            }

            self.set_pending(id, node, Some(notice));
            if !self.peers.contains_key(&node) {
                // The confirmation may give an absent member its place, or another name or tags.
                self.note_affected(id, node);
                self.note_replica(id, node);
                self.spread_copy(id, node);
            }
        }

        for ((to, id), notices) in outgoing {
            self.send_confirmations(to, id, &notices);
        }
        is_needed
    }

    fn set_pending(&mut self, id: FleetId, node: NodeId, notice: Option<Notice>) {
        let directory = &mut self.fleet_mut(id).directory;
        if directory.member(node).is_some_and(|member| member.pending != notice) {
            directory.set_pending(node, notice.clone());
            self.write(id, Row::Confirmation(node), notice.as_ref().map(Notice::bytes));
        }
    }

    /// Holds the confirmation of a member's previous membership until it has a newer one. So a member
    /// that has lost its store, or has got a newer token, need not wait for a signer.
    pub(super) fn carry_over(&mut self, now: Now, previous: &Member) {
        let (id, node) = (previous.membership.fleet(), previous.membership.node_id());
        if previous.pending.is_some() {
            self.write(id, Row::Confirmation(node), None);
        }

        let directory = &self.fleets[&id].directory;
        let Some(current) = directory.member(node).map(|member| &member.membership) else { return };

        // A removed member may come with a new key. It needs its confirmation after a readmission.
        let is_refused =
            basis::is_refused_join(current, &directory.ledger.check(now.wall, current));
        let is_awaited = |notice: &&Notice| {
            let is_same = notice.invitation().is_some_and(|it| it.key == current.invitation().key);
            let is_earlier = notice.issued() < current.notice().issued();
            let is_lost = !previous.left && self.hears_departure_of(node);
            (is_same
                || is_lost
                || directory.ledger.is_assignment(notice)
                || (is_earlier && !previous.left))
                && (is_refused || directory.awaits(now.wall, notice).is_some())
        };

        let best = previous
            .confirmations()
            .filter(is_awaited)
            .max_by_key(|it| basis::rank(&directory.ledger, it));
        if let Some(notice) = best.cloned() {
            self.set_pending(id, node, Some(notice));
        }
    }

    /// Answers a hello with the peer's confirmation and, if it is a signer, the members that need one.
    /// A signer with a new link also hears of those that have dropped out in its absence.
    pub(super) fn offer_confirmations(&mut self, now: Now, to: NodeId, id: FleetId, is_new: bool) {
        let Some(directory) = self.fleets.get(&id).map(|fleet| &fleet.directory) else { return };
        if self.takes_unconfirmed(to, id) {
            let due = directory.iter().filter(|member| {
                directory.is_due(now.wall, member)
                    || (is_new && directory.has_dropped_out(now.wall, member))
            });
            let due: Vec<_> = due.take(UNCONFIRMED_MAX).map(|it| it.membership.clone()).collect();
            self.send_memberships(to, id, &due);
        }
        self.offer_own_confirmation(now, to, id);
    }

    pub(super) fn offer_own_confirmation(&mut self, now: Now, to: NodeId, id: FleetId) {
        let directory = &self.fleets[&id].directory;
        let pending = directory.member(to).and_then(|it| directory.usable_pending(now.wall, it));
        self.send_confirmations(to, id, pending.cloned().as_slice());
    }

    /// Gives a carrier the confirmations that it lacks for the members that are linked to it.
    pub(super) fn forward_confirmations(&mut self, to: NodeId, id: FleetId, listings: &[Listing]) {
        let directory = &self.fleets[&id].directory;
        let lacking =
            listings.iter().filter(|listing| listing.presence.online).filter_map(|listing| {
                let pending = directory.member(listing.member)?.pending.as_ref()?;
                (listing.pending != Some(pending.id())).then(|| pending.clone())
            });
        let lacking: Vec<_> = lacking.collect();
        self.send_confirmations(to, id, &lacking);
    }

    /// Tells the connected signers of a new membership that needs a confirmation.
    pub(super) fn report_unconfirmed(&mut self, now: Now, membership: &Membership) {
        let (id, node) = (membership.fleet(), membership.node_id());
        let directory = &self.fleets[&id].directory;
        if self.public && directory.member(node).is_some_and(|m| directory.is_due(now.wall, m)) {
            let signers =
                self.following_hubs(id).filter(|(peer, _)| self.takes_unconfirmed(*peer, id));
            for signer in signers.map(|(peer, _)| peer).collect::<Vec<_>>() {
                self.send_memberships(signer, id, std::slice::from_ref(membership));
            }
        }
    }

    /// A signer that is this member's seed hears from the other members itself.
    fn takes_unconfirmed(&self, node: NodeId, id: FleetId) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            peer.administers.contains(&id)
                && (self.public || !peer.info.seed)
                && peer.synced_bytes < SYNC_BYTES_MAX
        })
    }

    pub(super) fn send_memberships(&mut self, to: NodeId, id: FleetId, memberships: &[Membership]) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.synced_bytes += memberships.iter().map(|m| m.bytes().len()).sum::<usize>();
        }
        for page in memberships.chunks(PAGE_MEMBERS_MAX) {
            let page = page.iter().map(|membership| membership.bytes().to_vec().into()).collect();
            self.send(to, id, Exchange::Unconfirmed(page));
        }
    }

    fn send_confirmations(&mut self, to: NodeId, id: FleetId, notices: &[Notice]) {
        if self.has_greeted(to) {
            for page in notices.chunks(PAGE_MEMBERS_MAX) {
                let page = page.iter().map(|notice| notice.bytes().to_vec().into()).collect();
                self.send(to, id, Exchange::Confirm(page));
            }
        }
    }

    pub(super) fn on_unconfirmed(&mut self, now: Now, from: NodeId, id: FleetId, page: &[ByteVec]) {
        if self.public {
            self.take_back(now, from, id, page);
        }
        if !self.fleets[&id].administered {
            return;
        }
        let mut known = Vec::new();
        for membership in page.iter().filter_map(|bytes| Membership::parse(bytes).ok()) {
            if membership.fleet() == id {
                // A member that is away has an expired membership, which is kept all the same.
                let _ = self.learn(now, &membership, Interest::Incidental);
                let member = self.fleets[&id].directory.member(membership.node_id());
                known.extend(member.and_then(Member::confirmation).cloned());
            }
        }
        if self.is_insider(now, id, from) {
            self.send_confirmations(from, id, &known);
        }
    }

    /// Stores the memberships that an administrator has given a relay, and returns each to its
    /// member, which may be waiting for it.
    fn take_back(&mut self, now: Now, from: NodeId, id: FleetId, page: &[ByteVec]) {
        if !self.peers.get(&from).is_some_and(|peer| peer.administers.contains(&id)) {
            return;
        }
        let memberships = page.iter().filter_map(|bytes| Membership::parse(bytes).ok());
        for membership in memberships.filter(|it| it.fleet() == id) {
            let node = membership.node_id();
            let held =
                |fleets: &Self| Some(fleets.fleets[&id].directory.member(node)?.membership.clone());
            let before = held(self);
            let _ = self.learn(now, &membership, Interest::Incidental);
            if held(self) != before {
                self.return_membership(node);
            }
        }
    }
}

impl Member {
    /// Returns its latest confirmation, which it may not have received yet.
    pub(super) fn confirmation(&self) -> Option<&Notice> {
        self.confirmations().next()
    }

    fn confirmations(&self) -> impl Iterator<Item = &Notice> {
        let adopted = self.membership.is_confirmed().then(|| self.membership.notice());
        self.pending.iter().chain(adopted)
    }

    /// Returns whether a confirmation is of an invitation before the one that the member uses.
    fn has_moved_on_from(&self, notice: &Notice) -> bool {
        notice.issued() < self.membership.notice().issued()
    }

    /// Returns whether it has renewed since a notice was signed without using it.
    fn ignores(&self, notice: &Notice) -> bool {
        self.membership.from > notice.signed().after(ROUND) && !self.has_moved_on_from(notice)
    }
}

impl Directory {
    pub(super) fn unconfirmed(&self, now: Wall) -> impl Iterator<Item = &Membership> {
        self.iter().filter(move |member| self.is_due(now, member)).map(|member| &member.membership)
    }

    pub(super) fn is_due(&self, now: Wall, member: &Member) -> bool {
        !member.left
            && self.ledger.needs_confirmation(now, &member.membership)
            && self.usable_pending(now, member).is_none_or(|it| {
                member.has_moved_on_from(it)
                    && Standing::of(&self.ledger, it) == Standing::AnyHolder
            })
    }

    /// Returns the known member for which this is a valid confirmation, and the best so far.
    fn awaits(&self, now: Wall, notice: &Notice) -> Option<NodeId> {
        let node = notice.invitation()?.confirmed()?.node_id();
        let member = self.member(node)?;
        let mut held = member.confirmations().filter(|held| self.is_usable(now, node, held));
        let is_better =
            held.all(|held| basis::rank(&self.ledger, held) < basis::rank(&self.ledger, notice));
        (is_better && self.is_usable(now, node, notice)).then_some(node)
    }

    pub(super) fn is_usable(&self, now: Wall, node: NodeId, confirmation: &Notice) -> bool {
        confirmation.invitation().is_some_and(|invitation| invitation.expires > now)
            && confirmation.signed() <= now.after(CLOCK_SKEW_MAX)
            && self.ledger.check_basis(node, confirmation).is_ok()
    }

    pub(super) fn usable_pending<'a>(&self, now: Wall, member: &'a Member) -> Option<&'a Notice> {
        member.pending.as_ref().filter(|n| self.is_usable(now, member.membership.node_id(), n))
    }

    /// Groups the members that will not stay by the invitation that they end with.
    pub(super) fn endings(&self, now: Wall) -> Vec<Ending> {
        let mut endings = BTreeMap::new();
        for member in self.iter().filter(|member| member.membership.invitation().ends().is_some()) {
            let (membership, used) = (&member.membership, member.membership.invitation());
            let is_gone = member.left
                || is_provisional(membership)
                || (membership.is_ephemeral() && membership.until <= now)
                || self.ledger.check_standing(membership.node_id(), membership.notice()).is_err();
            if is_gone || self.usable_pending(now, member).is_some_and(|n| !member.ignores(n)) {
                continue;
            }

            // The members of an invite-only key are meant to end.
            if self.ledger.invite_limits(&membership.notice().signer()).is_some() {
                continue;
            }

            let latest = self.ledger.latest_invitation(membership);
            let lasting = latest.and_then(Notice::invitation).unwrap_or(used).is_lasting();
            // Most ephemeral members stop before their confirmation is due.
            if lasting
                && membership.is_ephemeral()
                && !self.ledger.needs_confirmation(now, membership)
            {
                continue;
            }

            let at = match latest {
                Some(notice) if !member.ignores(notice) => self.ledger.expiry(membership),
                _ => used.expires,
            };
            let (invitation, issued) = (used.key, membership.notice().issued());
            let ending = endings.entry(invitation).or_insert(Ending {
                invitation,
                issued,
                at,
                members: 0,
                lasting,
            });
            (ending.at, ending.members) = (ending.at.min(at), ending.members + 1);
        }
        endings.into_values().collect()
    }
}
