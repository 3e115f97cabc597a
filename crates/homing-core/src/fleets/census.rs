//! Lets a carrier know, and say, whether its list of members is complete.
//!
//! ```text
//! carrier ──Census: 12 members──► member, which stores it           the carrier is lost
//! carrier ──Census: none──► ◄──Recollection: 12 members── member    complete once it has 12 again
//! ```
//! A list is incomplete if the fleet was in use before the carrier's store began. The memberships
//! themselves come back through `copies` and `peering`.

use std::collections::BTreeSet;

use homing_types::fleet::{ADMIN_TAG, Body, FleetId, Invitation, Ledger, Membership};
use homing_types::{Name, NodeId, Now, Wall, cbor};
use minicbor::{Decode, Encode};

use super::directory::{Directory, Member};
use super::limits::{CENSUS_AT_ONCE_MAX, SLEEP_MIN};
use super::rows::Row;
use super::wire::{Census, Edition, Exchange};
use super::{Fleet, Fleets, failure, is_provisional};
use crate::io::{Failure, FleetCause};

/// What a carrier knows about its own list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
enum ListState {
    /// Nothing suggests that the fleet had members before the store began.
    #[n(0)]
    Original,
    #[n(1)]
    Refilling,
    #[n(2)]
    Complete,
}

/// One fleet's census at this node.
#[derive(Default)]
pub(super) struct CensusState {
    /// On a carrier, `None` until it has a ledger.
    list: Option<ListState>,
    /// What a carrier announces, or what a member has last heard.
    pub latest: Option<Census>,
    /// When a member was last awake, if it has been running since it heard that.
    awake_at: Option<Wall>,
    /// Whether a carrier has to count again.
    is_due: bool,
    /// The members that a refilling carrier has seen with a confirmation from before its store.
    earlier: BTreeSet<NodeId>,
}

impl Fleets {
    /// Says when this node's store was created or copied back. Call it before [`Fleets::restore`].
    pub fn set_stored_since(&mut self, since: Wall) {
        self.stored_since = since;
    }

    /// Returns whether this carrier, or each of this member's, says that it may lack members.
    #[must_use]
    pub fn is_incomplete(&self, id: FleetId) -> bool {
        if self.public {
            let has_policy = self.ledger(id).is_some_and(|it| it.policy().is_some());
            return self.is_refilling(id) || (!has_policy && self.stored_since > Wall(0));
        }
        let mut carriers = self.seeds_of(id).filter(|it| self.is_carrying_seed(id, *it)).peekable();
        carriers.peek().is_some() && carriers.all(|it| self.says_incomplete(it, id))
    }

    /// Returns whether this carrier may have lost a confirmation that continues a membership.
    #[must_use]
    pub fn may_have_lost(&self, membership: &Membership) -> bool {
        self.is_incomplete(membership.fleet()) && membership.notice().issued() < self.stored_since
    }

    /// Explains why a member that was not found in one or all of this agent's fleets may exist.
    pub(crate) fn doubt_of_absence(&self, fleet: Option<&Name>) -> Option<Failure> {
        let (_, fleet) = self.named(fleet).find(|(id, _)| self.is_incomplete(*id))?;
        Some(failure(fleet.directory.ledger.name(), FleetCause::Incomplete))
    }

    /// Takes a signer's word that nobody is missing, and returns whether that was in doubt.
    pub fn declare_complete(&mut self, now: Now, id: FleetId) -> bool {
        let was_refilling = self.is_refilling(id);
        if self.public && self.fleets.contains_key(&id) {
            self.set_list(id, ListState::Complete);
            self.take_census(now, id);
        }
        was_refilling
    }

    fn is_refilling(&self, id: FleetId) -> bool {
        self.fleets.get(&id).is_some_and(|it| it.census.list == Some(ListState::Refilling))
    }

    pub(super) fn says_incomplete(&self, node: NodeId, id: FleetId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.incomplete.contains(&id))
    }

    /// Returns whether an offered copy may show that a member is older than this carrier thinks.
    pub(super) fn needs_proof(&self, id: FleetId, offered: &Edition) -> bool {
        self.is_refilling(id)
            && offered.from < self.stored_since
            && !self.fleets[&id].census.earlier.contains(&offered.member)
    }

    fn set_list(&mut self, id: FleetId, list: ListState) {
        if self.fleet_mut(id).census.list.replace(list) != Some(list) {
            self.write(id, Row::List, Some(&cbor::encode(&(self.stored_since, list))));
        }
    }

    /// Takes up a carrier's stored state, which does not hold for a copy of the store.
    pub(super) fn restore_list(&mut self, now: Now, id: FleetId, row: Option<&[u8]>) {
        match row.and_then(|row| minicbor::decode::<(Wall, ListState)>(row).ok()) {
            Some((since, list)) if since == self.stored_since => {
                self.fleet_mut(id).census.list = Some(list);
            }
            Some(_) => self.set_list(id, ListState::Refilling),
            // Version 0.3 wrote no row, and gave its members no census that could end a doubt.
            None if !self.is_incomplete(id) => self.set_list(id, ListState::Complete),
            None => {}
        }
        self.take_census(now, id);
    }

    /// Looks in a ledger that has changed for signs that the fleet is older than this carrier.
    pub(super) fn review_list(&mut self, now: Now, id: FleetId) {
        if !self.public {
            return;
        }
        let fleet = &self.fleets[&id];
        if matches!(fleet.census.list, None | Some(ListState::Original)) {
            let is_older = was_in_use(&fleet.directory.ledger, self.stored_since);
            self.set_list(id, if is_older { ListState::Refilling } else { ListState::Original });
        }
        self.take_census(now, id);
    }

    /// Counts a small fleet as soon as it has changed. A large one waits for the next round.
    pub(super) fn take_due_censuses(&mut self, now: Now, is_round: bool) {
        let due = self.fleets.iter().filter(|(_, it)| {
            is_round || (it.census.is_due && it.directory.len() <= CENSUS_AT_ONCE_MAX)
        });
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            if self.public {
                self.take_census(now, id);
                continue;
            }
            self.fleet_mut(id).note_awake(now.wall);
            // The message that ended the doubt may have been lost.
            let doubting = self.seeds_of(id).filter(|seed| self.says_incomplete(*seed, id));
            for seed in doubting.collect::<Vec<_>>() {
                self.send_recollection(now, seed, id);
            }
        }
    }

    pub(super) fn schedule_census(&mut self, id: FleetId) {
        if let Some(fleet) = self.fleets.get_mut(&id) {
            fleet.census.is_due = self.public;
        }
    }

    fn take_census(&mut self, now: Now, id: FleetId) {
        if self.is_refilling(id) && (self.matches_carrier(now, id) || self.matches_members(now, id))
        {
            self.set_list(id, ListState::Complete);
        }
        let members = (!self.is_incomplete(id)).then(|| self.fleets[&id].directory.count(now.wall));
        let state = &mut self.fleet_mut(id).census;
        state.is_due = false;
        if state.latest.map(|it| it.members) != members {
            state.latest = members.map(|members| Census { at: now.wall, members });
            state.earlier.clear();
            for node in self.followers(id).map(|(node, _)| node).collect::<Vec<_>>() {
                self.send_census(node, id);
            }
        }
    }

    /// Returns whether this carrier has as many members as a linked one whose list is complete.
    fn matches_carrier(&self, now: Now, id: FleetId) -> bool {
        let directory = &self.fleets[&id].directory;
        self.seeds_of(id).filter(|seed| self.is_carrying_seed(id, *seed)).any(|seed| {
            let theirs = self.peers[&seed].censuses.get(&id);
            theirs.is_some_and(|(census, _)| directory.count(now.wall) >= census.members)
        })
    }

    /// Returns whether the latest census that linked members recall is met, and can be relied on.
    fn matches_members(&self, now: Now, id: FleetId) -> bool {
        let (fleet, since) = (&self.fleets[&id], self.stored_since);
        let directory = &fleet.directory;
        let is_earlier = |it: &&Member| {
            it.is_counted()
                && (it.membership.since < since
                    || fleet.census.earlier.contains(&it.membership.node_id()))
        };
        let witnesses = self.followers(id).filter_map(|(node, peer)| {
            directory.placed(now.wall, node).filter(is_earlier)?;
            peer.censuses.get(&id).filter(|_| peer.synced.contains(&id)).copied()
        });
        let witnesses: Vec<_> = witnesses.collect();
        let Some(census) = witnesses.iter().map(|it| it.0).max() else { return false };
        let was_counted = |it: &&Member| {
            directory.has_place(now.wall, it)
                || directory.ledger.removal(it.membership.node_id()) > Some(census.at)
        };
        let is_covered =
            |it: &&Member| is_earlier(it) || (it.is_counted() && it.membership.since <= census.at);
        // Others may have joined while a witness was off, so one must have run throughout.
        witnesses.iter().any(|(_, is_live)| *is_live)
            && directory.iter().filter(is_covered).filter(was_counted).count()
                >= census.members as usize
    }

    /// Tells a peer how this carrier's list stands. A count waits until their ledgers agree, because
    /// the peer's may show that the list is incomplete.
    pub(super) fn send_census(&mut self, to: NodeId, id: FleetId) {
        let fleet = self.fleets.get(&id).filter(|_| self.public && self.has_greeted(to));
        let Some(latest) = fleet.map(|it| it.census.latest) else { return };
        if self.is_incomplete(id) || (latest.is_some() && self.peers[&to].synced.contains(&id)) {
            self.send(to, id, Exchange::Census(latest));
        }
    }

    fn send_recollection(&mut self, now: Now, to: NodeId, id: FleetId) {
        self.fleet_mut(id).note_awake(now.wall);
        let fleet = &self.fleets[&id];
        let recollection = match fleet.census_as_hub(now.wall, self.stored_since) {
            Some(own) => Exchange::Recollection(true, Some(own)),
            None => Exchange::Recollection(fleet.census.awake_at.is_some(), fleet.census.latest),
        };
        self.send(to, id, recollection);
    }

    pub(super) fn on_census(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        census: Option<Census>,
    ) {
        let is_believed = !self.public && self.is_carrying_seed(id, from);
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.info.public) else { return };
        let Some(census) = census else {
            peer.censuses.remove(&id);
            peer.incomplete.insert(id);
            if is_believed {
                self.send_recollection(now, from, id);
            }
            return;
        };
        peer.incomplete.remove(&id);
        peer.censuses.insert(id, (census, true));
        self.schedule_census(id);
        if is_believed && !self.is_ephemeral(self.me) {
            let state = &mut self.fleet_mut(id).census;
            state.awake_at = Some(now.wall);
            if state.latest.replace(census) != Some(census) {
                self.write(id, Row::Census, Some(&cbor::encode(&census)));
            }
        }
    }

    pub(super) fn on_recollection(
        &mut self,
        from: NodeId,
        id: FleetId,
        is_live: bool,
        census: Option<Census>,
    ) {
        if !self.is_incomplete(id) {
            self.send_census(from, id);
        } else if let Some((peer, census)) = self.peers.get_mut(&from).zip(census) {
            peer.censuses.insert(id, (census, is_live));
            self.schedule_census(id);
        }
    }

    /// Returns the rank of a claim that was confirmed before this carrier's store began. It goes
    /// before all that were made since, whichever of them has arrived first.
    pub(super) fn earlier_rank(&mut self, claim: &Membership) -> Option<i64> {
        let (id, node) = (claim.fleet(), claim.node_id());
        if !self.public || !claim.is_confirmed() || claim.notice().signed() >= self.stored_since {
            return None;
        }
        let is_refilled = self.is_refilling(id) && self.fleet_mut(id).census.earlier.insert(node);
        if is_refilled {
            self.schedule_census(id);
        }
        let began = i64::try_from(self.stored_since.0).ok()?;
        let directory = &self.fleets[&id].directory;
        // A member signs its own name and date, so one that has a rank must not choose another.
        let is_unranked = directory.member(node).is_none_or(|known| {
            known.has_only_asked() || (is_refilled && known.seniority >= began)
        });
        directory.rank_before(began, claim).filter(|_| is_unranked)
    }
}

impl Fleet {
    /// An administrator is usually a laptop, which misses as much asleep as switched off.
    fn note_awake(&mut self, now: Wall) {
        let is_unbroken = |at: &Wall| !self.administered || now.since(*at) < SLEEP_MIN;
        self.census.awake_at = self.census.awake_at.filter(is_unbroken).map(|_| now);
    }

    /// Counts the members for a fleet's first relay. So far, all have joined through this node.
    fn census_as_hub(&self, now: Wall, stored_since: Wall) -> Option<Census> {
        let ledger = &self.directory.ledger;
        // An earlier relay may have left no census in the store. The new one may just have been trusted.
        let had_relay = ledger.authority().any(|it| {
            matches!(it.body(), Body::Confirmer { .. }) && now.since(it.issued()) >= SLEEP_MIN
        });
        let is_hub = self.administered
            && self.census.latest.is_none()
            && !had_relay
            && !was_in_use(ledger, stored_since);
        is_hub.then(|| Census { at: now, members: self.directory.count(now) })
    }
}

impl Member {
    /// Returns whether it is meant to stay until it is removed.
    pub(super) fn is_counted(&self) -> bool {
        let membership = &self.membership;
        is_open_ended(membership.invitation())
            && (self.pending.is_some() || !is_provisional(membership))
            && !membership.is_ephemeral()
    }
}

impl Directory {
    fn count(&self, now: Wall) -> u32 {
        let counted = self.iter().filter(|it| it.is_counted() && self.has_place(now, it));
        counted.count().try_into().unwrap_or(u32::MAX)
    }
}

fn is_open_ended(invitation: &Invitation) -> bool {
    invitation.ephemeral != Some(true) && (invitation.is_lasting() || invitation.ends().is_none())
}

fn is_for_creator(invitation: &Invitation) -> bool {
    matches!(&invitation.tags[..], [tag] if tag.as_str() == ADMIN_TAG)
}

/// Returns whether more was signed before a time than a fleet gets when it is created, which may be
/// before its relay first starts.
fn was_in_use(ledger: &Ledger, before: Wall) -> bool {
    let listings = ledger.notices().filter(|it| matches!(it.body(), Body::Relays { .. })).count();
    ledger.notices().filter(|it| it.issued() < before).any(|notice| match notice.body() {
        Body::Invitation(invitation) => !is_for_creator(invitation),
        Body::Relays { .. } => listings > 1,
        _ => notice.policy().is_none(),
    })
}
