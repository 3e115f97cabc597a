//! Accepts memberships into the directories and keeps those bounded.
//!
//! Memberships from hellos, records and answers all pass through [`Fleets::learn`].

use std::collections::BTreeSet;

use homing_types::fleet::{FleetError, FleetId, Membership};
use homing_types::{Name, NodeId, Now, Record};

use super::directory::Member;
use super::limits::{MEMBERS_CACHED_MAX, MEMBERS_MAX, SHARE_KEPT_MAX, TWINS_GONE_MAX};
use super::{Fleets, Status, basis, is_provisional};
use crate::io::FleetChange;

/// Whether a membership is important enough to evict another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// It belongs to a peer or was looked up.
    Needed,
    /// It arrived by gossip or in a list.
    Incidental,
}

/// The peers whose access may have changed, for another reason than the passing of time.
#[derive(Debug, Default)]
pub struct Affected {
    /// Whether the ledger or this agent's own standing has changed.
    pub everyone: bool,
    /// The members of its fleets whose membership or name has changed.
    pub members: BTreeSet<NodeId>,
}

impl Fleets {
    /// Returns whose access may have changed since the last call.
    pub fn take_affected(&mut self) -> Affected {
        std::mem::take(&mut self.affected)
    }

    /// Returns whether [`Fleets::take_affected`] has anything to say.
    pub(crate) fn has_affected(&self) -> bool {
        self.affected.everyone || !self.affected.members.is_empty()
    }

    /// Notes a change to a member, which can also take its name from another.
    pub(super) fn note_affected(&mut self, id: FleetId, node: NodeId) {
        let Some(directory) = self.fleets.get(&id).map(|fleet| &fleet.directory) else { return };
        let name = directory.member(node).and_then(|member| member.membership.name.as_ref());
        let claimants = name.into_iter().flat_map(|name| directory.claimants(name));
        let claimants = claimants.map(|member| member.membership.node_id());
        for node in claimants.chain([node]).collect::<Vec<_>>() {
            if node == self.me {
                self.affected.everyone = true;
                self.touch_replicas();
            }
            self.touch_replica(node);
            if node != self.me && self.fleets[&id].involves(self.me) {
                self.affected.members.insert(node);
            }
        }
    }

    /// Takes the memberships from a verified record.
    pub fn handle_record(&mut self, now: Now, record: &Record, interest: Interest) {
        let node = record.node_id();
        if interest == Interest::Needed && self.peers.contains_key(&node) {
            self.report(node);
        }
        if interest == Interest::Needed {
            for id in self.fleets.keys().copied().collect::<Vec<_>>() {
                self.note_replica(id, node);
            }
        }

        let is_wanted = |(id, fleet): (FleetId, &super::Fleet)| {
            let contested =
                record.name.iter().any(|name| fleet.directory.claimants(name).next().is_some());
            interest == Interest::Needed
                || contested
                || fleet.directory.member(node).is_some()
                || !self.is_full(id)
        };
        if !(self.public || node == self.me || self.involved().any(is_wanted)) {
            return;
        }

        // A record speaks only for its own identity's memberships.
        for bytes in Membership::encoded_in(record) {
            let Some(membership) =
                self.parse(node, &bytes).ok().filter(|membership| membership.node_id() == node)
            else {
                continue;
            };
            self.carry(membership.fleet(), membership.fleet_name());
            if let Err(error) = self.learn(now, &membership, interest) {
                tracing::debug!(peer = %node.fmt_short(), %error, "membership refused");
            }
        }
    }

    /// Notes that a member has restarted or moved.
    pub fn handle_move(&mut self, now: Now, node: NodeId) {
        self.handle_peer_down(now, node);
        for id in self.fleets.keys().copied().collect::<Vec<_>>() {
            if let Some(member) = self.fleet_mut(id).directory.member_mut(node) {
                member.presence.moved = Some(now.wall);
                self.write_member(id, node);
            }
            if !self.public && !self.has_informed_seed(id) {
                // What was known of the previous instance says nothing about this one.
                self.set_reported(now, id, node, None);
            }
        }
    }

    /// Lists the members whose node IDs begin with `digits`, even if they have been removed.
    pub(crate) fn ids_with_prefix(&self, digits: &Name) -> BTreeSet<NodeId> {
        let mut ids = BTreeSet::new();
        for (_, fleet) in self.involved().filter(|_| crate::ids::is_id_prefix(digits.as_str())) {
            ids.extend(fleet.directory.with_prefix(digits).map(|it| it.membership.node_id()));
            let removed = fleet.directory.ledger.removals().map(|(id, _)| id);
            ids.extend(removed.filter(|id| id.to_string().starts_with(digits.as_str())));
        }
        ids
    }

    /// Exempts a member from eviction, or ends the exemption.
    pub fn set_pinned(&mut self, node: NodeId, pinned: bool) {
        if pinned {
            self.pinned.insert(node);
        } else {
            self.pinned.remove(&node);
        }
    }

    /// Parses a membership, skipping the signatures if it is the one known for `node`.
    pub(super) fn parse(&self, node: NodeId, bytes: &[u8]) -> Result<Membership, FleetError> {
        let mut known = self.fleets.values().filter_map(|fleet| fleet.directory.member(node));
        match known.find(|member| member.membership.bytes() == bytes) {
            Some(member) => Ok(member.membership.clone()),
            None => Membership::parse(bytes),
        }
    }

    /// Checks a membership and keeps it if it is the member's best. One that has ended is also kept
    /// while there is room, so that errors can say why.
    pub(super) fn learn(
        &mut self,
        now: Now,
        membership: &Membership,
        interest: Interest,
    ) -> Result<(), FleetError> {
        let (id, node) = (membership.fleet(), membership.node_id());
        if node == self.me {
            self.recover(now, membership);
            return Ok(());
        }

        let directory = &self.fleets.get(&id).ok_or(FleetError::OtherFleet)?.directory;
        let validity = directory.ledger.check(now.wall, membership);
        if let Err(
            FleetError::Unauthorized { .. }
            | FleetError::Uncounted
            | FleetError::FromTheFuture { .. },
        ) = validity
        {
            return validity;
        }

        let is_better = match directory.member(node).map(|known| &known.membership) {
            Some(known) => {
                let rank = |it: &Membership, is_valid: bool| {
                    let can_return = is_valid || directory.ledger.can_return(now.wall, it);
                    (it.generation(), is_valid, can_return, !is_provisional(it), it.from)
                };
                // A join that is refused must not replace what a readmission gives back.
                let is_refused = basis::is_refused_join(membership, &validity)
                    && membership.generation() == known.generation();
                known != membership
                    && !is_refused
                    && rank(membership, validity.is_ok())
                        > rank(known, directory.ledger.check(now.wall, known).is_ok())
            }
            None => {
                let contested = directory.holder_for(now.wall, membership).is_some();
                let may_be_away =
                    !membership.is_ephemeral() && directory.ledger.can_return(now.wall, membership);
                !self.is_full(id)
                    || ((validity.is_ok() || may_be_away)
                        && (interest == Interest::Needed || contested))
            }
        };

        let has_name = directory.member(node).map(|it| it.membership.name == membership.name);
        if is_better {
            self.keep(now, membership.clone());
        } else if let Some(has_name) = has_name
            && let Some(rank) = self.earlier_rank(membership).filter(|_| has_name)
        {
            // Its host has come first, with nothing but its key and its token.
            self.accept_seniority(now, id, node, rank);
        }
        validity
    }

    /// Stores a membership and reports an admission or a change of its name's holder.
    pub(super) fn keep(&mut self, now: Now, membership: Membership) {
        let (id, node) = (membership.fleet(), membership.node_id());
        if self.fleets[&id].directory.member(node).is_none() && self.is_full(id) {
            self.evict(now, id);
        }
        self.discard_gone_twins(now, &membership);

        // The member may have got its name by a failover, and be about to change its role.
        if let Some(old) = self.fleets[&id].directory.member(node).map(|it| it.membership.clone()) {
            self.update_title(now, &old);
        }

        // The watchers of tags that the member gives up must hear of it too.
        self.queue_change(id, node);
        let reported = self.first_report(&membership);
        let status = self.current_status(id, node, reported.as_ref());
        let rank = self.earlier_rank(&membership).unwrap_or(i64::MAX);
        let would_hear_departure = node != self.me && self.hears_departure_of(node);
        let directory = &mut self.fleet_mut(id).directory;
        let old = directory.member(node);
        let displaced = old.filter(|old| would_hear_departure && !old.left).and_then(|old| {
            (old.membership.since != membership.since).then(|| old.membership.clone())
        });
        let earlier = old.and_then(|old| old.claim_before(&membership));
        let is_renewal = old.is_some_and(|old| {
            old.membership.invitation().key == membership.invitation().key
                && old.membership.since == membership.since
        });
        let is_newly_confirmed =
            membership.is_confirmed() && old.is_some_and(|old| !old.membership.is_confirmed());
        let presence = old.map_or_default(|old| old.presence.clone());
        let addresses = old.and_then(|old| old.addresses.clone());
        let was_invalid = old.is_some_and(|old| directory.check(now.wall, old).is_err());
        let has_new_terms = old.is_none_or(|old| {
            old.membership.notice() != membership.notice() || old.membership.name != membership.name
        });
        let former_name = old
            .and_then(|old| old.membership.name.clone())
            .filter(|name| membership.name.as_ref() != Some(name));
        let seniority = directory.seniority(now.wall, &membership).min(rank);
        let previous_holder = directory.holder_for(now.wall, &membership);
        let previous = directory.insert(Member {
            membership: membership.clone(),
            seniority,
            left: false,
            departure: None,
            presence,
            status,
            reported,
            pending: None,
            pending_name: None,
            displaced,
            earlier,
            addresses,
            used: now.mono,
        });
        let is_valid = directory.valid(now.wall, node).is_some();
        let is_contested = previous_holder.is_some_and(|holder| holder != node);
        let has_new_holder = directory.holder_for(now.wall, &membership) != previous_holder;
        let is_refused_name = !directory.is_entitled_to_claim(node);
        self.write_member(id, node);
        self.update_title(now, &membership);
        self.note_replica(id, node);
        if self.peers.contains_key(&node) {
            self.report(node);
        }
        let is_reassigned = previous
            .as_ref()
            .map(|it| &it.membership)
            .is_some_and(|it| it.name != membership.name || !it.has_tags(&membership.tags));
        if let Some(previous) = previous {
            self.carry_over(now, &previous);
        }
        if has_new_terms {
            self.spread_copy(id, node);
            self.announce_if_stand_in(now, id, node);
        }
        self.confirm_arrival(now, id, node);
        self.report_unconfirmed(now, &membership);
        if is_valid && !is_renewal {
            // A counter that has lost its store rebuilds its count from the memberships it signed.
            self.count_use(&membership);
            let (name, invitation) = (membership.name.clone(), membership.invitation().key);
            self.notify(id, FleetChange::Admitted { member: node, name, invitation });
        }
        // Every member would otherwise log every other member's confirmation.
        let is_logged = is_valid && (node == self.me || self.fleets[&id].administered);
        if is_logged && is_newly_confirmed {
            self.notify(id, FleetChange::Confirmed { member: node });
        }
        if is_logged && is_renewal && is_reassigned {
            let (name, tags) = (membership.name.clone(), membership.tags.clone());
            self.notify(id, FleetChange::Reassigned { member: node, name, tags });
        }
        if let Some(name) = &former_name {
            self.announce_release(now, id, node, name);
        }
        let is_new_claim = !is_renewal || former_name.is_some();
        // Messages and calls may be waiting for a holder that was away.
        let is_news = has_new_holder
            || ((is_contested || is_refused_name) && is_new_claim)
            || (was_invalid && is_valid);
        if let Some(name) = membership.name.as_ref().filter(|_| is_news) {
            self.announce_holder(now, id, name);
        }
        if is_valid && is_new_claim {
            self.confirm_claim(now, &membership);
        }
    }

    /// Returns what to believe of a member whose membership has just arrived. A new claimant may have
    /// stopped long ago, so it does not take a name before the relay says that it runs.
    fn first_report(&self, claim: &Membership) -> Option<Status> {
        let (id, directory) = (claim.fleet(), &self.fleets[&claim.fleet()].directory);
        if let Some(known) = directory.member(claim.node_id()) {
            return known.reported.clone();
        }
        let awaits_word = !self.public && directory.is_shared(claim) && self.has_informed_seed(id);
        awaits_word.then(Status::default)
    }

    /// Returns whether this node would know if the member had left. Only then can it tell a member
    /// that has lost its store from one that has chosen an older token.
    pub(super) fn hears_departure_of(&self, node: NodeId) -> bool {
        self.public || self.peers.contains_key(&node)
    }

    pub(super) fn is_full(&self, id: FleetId) -> bool {
        let fleet = &self.fleets[&id];
        let is_asked = self.public || fleet.administered || self.stands_in(id) || !self.has_carrier;
        let keeps_all = is_asked && self.membership_count() < MEMBERS_MAX;
        let exempt = self.pinned.len() + fleet.replica_count();
        !keeps_all && fleet.directory.len() >= MEMBERS_CACHED_MAX + exempt
    }

    /// Returns whether a member is neither this agent, nor pinned, nor connected.
    pub(super) fn is_unrelated(&self, node: NodeId) -> bool {
        node != self.me && !self.pinned.contains(&node) && !self.peers.contains_key(&node)
    }

    fn is_evictable(&self, member: &Member) -> bool {
        let (id, node) = (member.membership.fleet(), member.membership.node_id());
        let fleet = &self.fleets[&id];
        self.is_unrelated(node)
            && !fleet.is_replica(node)
            && !fleet.stand_ins.members.contains(&node)
    }

    /// Evicts a sixteenth of a directory: ended memberships, absent members, then the least recently used.
    fn evict(&mut self, now: Now, id: FleetId) {
        let directory = &self.fleets[&id].directory;
        let share = directory.share_of(now, self.me).take(SHARE_KEPT_MAX);
        let share: BTreeSet<_> = share.map(Member::join_order).collect();
        let candidates = directory
            .iter()
            .filter(|member| self.is_evictable(member) && !share.contains(&member.join_order()));
        let mut ranked: Vec<_> = candidates
            .map(|member| {
                (
                    !member.left && directory.can_return(now.wall, member),
                    directory.check(now.wall, member).is_ok(),
                    member.used,
                    member.membership.node_id(),
                )
            })
            .collect();
        ranked.sort_unstable();
        ranked.truncate(directory.len() / 16);
        ranked.into_iter().for_each(|(.., node)| self.discard(id, node));
    }

    /// Forgets the oldest ephemeral members that have had a name. Jobs often start from one image
    /// under one name, and finding its holder takes a pass over all who claim it.
    fn discard_gone_twins(&mut self, now: Now, claim: &Membership) {
        let id = claim.fleet();
        let directory = &self.fleets[&id].directory;
        let gone = directory.twins(claim).filter(|twin| {
            // Only a carrier knows who runs. A member asks it again.
            twin.membership.is_ephemeral()
                && self.is_evictable(twin)
                && !(self.public && twin.status.running)
        });
        let mut gone: Vec<_> = gone.map(Member::join_order).collect();
        if gone.len() <= TWINS_GONE_MAX {
            return;
        }
        let holder = directory.holder_for(now.wall, claim);
        gone.retain(|(_, node)| Some(*node) != holder);
        gone.sort_unstable();
        for (_, node) in gone.into_iter().rev().skip(TWINS_GONE_MAX) {
            self.discard(id, node);
        }
    }

    /// Drops memberships that have ended. A member that can return stays, however long it is away.
    pub(super) fn sweep(&mut self, now: Now) {
        self.fleets.values_mut().for_each(|fleet| fleet.sweep_tags(now));
        let mut ended = Vec::new();
        for (id, fleet) in &self.fleets {
            let members = fleet.directory.iter();
            let gone =
                members.filter(|m| fleet.directory.has_ended(now.wall, m) && self.is_evictable(m));
            ended.extend(gone.map(|member| (*id, member.membership.node_id())));
        }
        ended.into_iter().for_each(|(id, node)| self.discard(id, node));

        for id in self.fleets.keys().copied().collect::<Vec<_>>() {
            self.sweep_titles(id);
        }
    }

    fn discard(&mut self, id: FleetId, node: NodeId) {
        let fleet = self.fleet_mut(id);
        if let Some(name) =
            fleet.directory.member(node).and_then(|member| member.membership.name.as_ref())
        {
            fleet.watched.remove(name);
        }
        if let Some(member) = fleet.directory.remove(node) {
            self.delete_rows(&member);
        }
    }
}
