//! Names the few members that stand in for a relay while it is away, and tells all where they are.
//!
//! ```text
//! member ──Addresses──► relay ──Fellows, StandIns──► member
//! ```
//! The relay sends only what has changed, so a fleet at rest pays nothing. A member that leaves its
//! addresses with a stand-in gets the same answer, and so catches up with a list that it has missed.
//! Not here: what a stand-in holds and answers (`roster`), and when a member turns to one (`agent`).

mod choice;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use homing_types::fleet::{FleetId, NoticeId};
use homing_types::{Mono, NodeId, Now, cbor};

use super::directory::Member;
use super::limits::{
    CROWD_MIN, HANDOVER, RETURN_PER_MEMBER, RETURN_SPREAD_MAX, STAND_INS_BATCH, TOKEN_STAND_INS,
};
use super::rows::Row;
use super::wire::{Addresses, Exchange, Fellow, StandIns};
use super::{Fleets, FleetsOutput, Interest};
use choice::{Candidate, Network};

/// What has been told to a linked member that has left its addresses here.
#[derive(Default)]
pub(super) struct Deposit {
    /// Each stand-in's addresses, and the notice behind its membership.
    fellows: BTreeMap<NodeId, (Vec<SocketAddr>, Option<bool>, NoticeId)>,
    list: Option<StandIns>,
}

/// What this member has left with a holder. The ports that a NAT assigns are not part of it, because
/// they can change all day, and lead nowhere without a relay.
#[derive(PartialEq, Eq)]
pub(super) struct Deposited {
    hosts: BTreeSet<IpAddr>,
    is_open: bool,
}

impl Deposited {
    fn new(direct: &[SocketAddr], is_open: bool) -> Self {
        Self { hosts: direct.iter().map(SocketAddr::ip).collect(), is_open }
    }
}

/// Returns the time over which a crowd spreads its return to a relay.
#[must_use]
pub fn return_spread(crowd: u32) -> Duration {
    (RETURN_PER_MEMBER * crowd).min(RETURN_SPREAD_MAX)
}

/// Chooses the members that a token of a fleet without a relay leads to. Gossip gives every member of
/// such a fleet the roster, so nobody has to be told.
pub(crate) fn choose_for_token(members: impl Iterator<Item = (NodeId, Addresses)>) -> Vec<NodeId> {
    let candidates = members.map(|(node, addresses)| Candidate::new(node, &addresses));
    choice::rank(candidates.collect()).take(TOKEN_STAND_INS).collect()
}

impl Fleets {
    /// Returns whether a member has been named as a stand-in, and may be one.
    pub(crate) fn is_stand_in(&self, now: Now, id: FleetId, node: NodeId) -> bool {
        self.fleets.get(&id).is_some_and(|fleet| {
            fleet.stand_ins.members.contains(&node)
                && fleet.directory.placed(now.wall, node).is_some_and(Member::is_counted)
        })
    }

    /// Lists a fleet's stand-ins, which may include this agent.
    pub(crate) fn stand_ins(&self, now: Now, id: FleetId) -> impl Iterator<Item = NodeId> {
        let named = self.fleets.get(&id).into_iter().flat_map(|it| &it.stand_ins.members);
        named.copied().filter(move |node| self.is_stand_in(now, id, *node))
    }

    /// Lists the other stand-ins in the order in which this member tries them: those on its own
    /// network first, and then the open ones. The rest of the order differs from member to member,
    /// which spreads the load.
    pub(crate) fn stand_ins_to_try(
        &self,
        now: Now,
        id: FleetId,
        own: &[SocketAddr],
    ) -> Vec<NodeId> {
        let mut others: Vec<_> = self.stand_ins(now, id).filter(|it| *it != self.me).collect();
        others.sort_by_cached_key(|node| {
            let theirs = self.addresses_of(id, *node);
            let is_elsewhere = theirs.is_none_or(|it| Network::of(&it.direct) != Network::of(own));
            let is_closed = theirs.is_none_or(|it| it.is_open != Some(true));
            (is_elsewhere, is_closed, NoticeId::of(&[self.me.0, node.0].concat()))
        });
        others
    }

    /// Returns a stand-in that can be asked now.
    pub(super) fn linked_stand_in(&self, now: Now, id: FleetId) -> Option<NodeId> {
        self.stand_ins(now, id).find(|node| self.follows(*node, id))
    }

    /// Returns how many members share a fleet's relay, or zero if they are too few to matter.
    pub(crate) fn crowd(&self, id: FleetId) -> u32 {
        self.fleets.get(&id).map_or(0, |fleet| fleet.stand_ins.crowd)
    }

    /// Returns the time within which all members are back once their relay is.
    pub(crate) fn return_time(&self, id: FleetId) -> Duration {
        HANDOVER + return_spread(self.crowd(id))
    }

    /// Returns whether a node should be told this member's addresses. One with another ledger may
    /// not know who has been removed.
    pub(crate) fn needs_deposit(
        &self,
        now: Now,
        holder: NodeId,
        id: FleetId,
        direct: &[SocketAddr],
        is_open: bool,
    ) -> bool {
        let is_current = |left: &Deposited| *left == Deposited::new(direct, is_open);
        self.has_greeted(holder)
            && !self.peers[&holder].deposited.get(&id).is_some_and(is_current)
            && self.is_in_sync(holder, id)
            && self.is_valid_member(now, id, self.me)
    }

    pub(crate) fn deposit(&mut self, holder: NodeId, id: FleetId, own: Addresses) {
        if let Some(peer) = self.peers.get_mut(&holder) {
            peer.deposited.insert(id, Deposited::new(&own.direct, own.is_open == Some(true)));
            self.send(holder, id, Exchange::Addresses(own));
        }
    }

    pub(super) fn on_addresses(&mut self, now: Now, from: NodeId, id: FleetId, theirs: Addresses) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.deposits.insert(id, Deposit::default());

        // It may be a better stand-in than one that has a place.
        if theirs.is_open == Some(true) && self.stand_ins(now, id).any(|it| !self.is_open(id, it)) {
            self.choose_soon(now, id);
        }

        self.set_addresses(now, id, from, theirs);
        self.report(from);
        self.queue_for_stand_ins(id, from);
        self.schedule_list(now.mono, id, from);
    }

    /// Has a relay choose again soon if a place is empty, or the crowd has changed.
    pub(super) fn fill_vacancies(&mut self, now: Now, id: FleetId) {
        let fleet = &self.fleets[&id];
        let is_running = |node: &&NodeId| {
            fleet.directory.member(**node).is_some_and(|member| member.status.running)
        };
        let running = fleet.stand_ins.members.iter().filter(is_running).count();
        if running < choice::places(0) || self.current_crowd(id) > self.crowd(id) {
            self.choose_soon(now, id);
        }
    }

    /// Returns whether strangers are known to get through to a member.
    pub(crate) fn is_open(&self, id: FleetId, node: NodeId) -> bool {
        self.addresses_of(id, node).is_some_and(|it| it.is_open == Some(true))
    }

    fn choose_soon(&mut self, now: Now, id: FleetId) {
        if self.public && self.choices_due.get(&id).is_none() {
            self.choices_due.set(id, Some(now.mono.after(STAND_INS_BATCH)));
        }
    }

    /// Returns the crowd to announce. Every change is a message to each member, so small ones wait.
    fn current_crowd(&self, id: FleetId) -> u32 {
        let announced = self.crowd(id);
        let linked = u32::try_from(self.peers.len()).unwrap_or(u32::MAX);
        if (announced * 2 / 3..=announced * 3 / 2).contains(&linked) {
            announced
        } else if linked < CROWD_MIN {
            0
        } else {
            linked
        }
    }

    /// Chooses a fleet's stand-ins on a relay.
    pub(super) fn choose_stand_ins(&mut self, now: Now, id: FleetId) {
        let Some(fleet) = self.fleets.get(&id).filter(|_| self.public) else { return };
        // After a restart, the first members to return would otherwise replace the stand-ins, and
        // be replaced in turn. Each change costs every member a message, and a new stand-in the roster.
        let all_back = self.started.after(self.return_time(id));
        if now.mono < all_back && fleet.has_stored_stand_ins {
            return self.choices_due.set(id, Some(all_back));
        }
        let candidates = fleet.directory.iter().filter_map(|member| {
            let addresses = member.addresses.as_ref().filter(|it| !it.direct.is_empty())?;
            let is_fit = member.status.running
                && member.is_counted()
                && fleet.directory.check(now.wall, member).is_ok();
            is_fit.then(|| Candidate::new(member.membership.node_id(), addresses))
        });
        let members = choice::choose(candidates.collect(), self.stand_ins(now, id));
        let at = if members == fleet.stand_ins.members { fleet.stand_ins.at } else { now.wall };
        self.set_stand_ins(now, id, StandIns { at, members, crowd: self.current_crowd(id) });
    }

    fn set_stand_ins(&mut self, now: Now, id: FleetId, list: StandIns) {
        if self.fleets[&id].stand_ins != list {
            self.write(id, Row::StandIns, Some(&cbor::encode(&list)));
            self.fleet_mut(id).stand_ins = list;
            self.schedule_lists(now, id);
        }
    }

    /// Has the members told if this one is a stand-in, because it has moved or has new terms.
    pub(super) fn announce_if_stand_in(&mut self, now: Now, id: FleetId, node: NodeId) {
        if self.fleets[&id].stand_ins.members.contains(&node) {
            self.schedule_lists(now, id);
        }
    }

    /// Has the members told one after another. Links without a direct path share iroh's queue of 64
    /// packets, so a list to hundreds at once would mostly be dropped (`bench fleet crowd`).
    fn schedule_lists(&mut self, now: Now, id: FleetId) {
        let depositors = self.peers.iter().filter(|(_, peer)| peer.deposits.contains_key(&id));
        for (turn, node) in (0..).zip(depositors.map(|(node, _)| *node).collect::<Vec<_>>()) {
            self.schedule_list(now.mono.after(RETURN_PER_MEMBER * turn), id, node);
        }
    }

    fn schedule_list(&mut self, from: Mono, id: FleetId, node: NodeId) {
        if self.lists_due.get(&(id, node)).is_none() {
            self.lists_due.set((id, node), Some(from.after(STAND_INS_BATCH)));
        }
    }

    pub(super) fn review_stand_ins(&mut self, now: Now) {
        for id in self.choices_due.take_due(now.mono) {
            self.choose_stand_ins(now, id);
        }
        for (id, node) in self.lists_due.take_due(now.mono) {
            if self.is_valid_member(now, id, node) {
                self.send_fellows(now, id, node);
                self.send_list(now, id, node);
            }
        }
    }

    fn deposit_mut(&mut self, id: FleetId, node: NodeId) -> Option<&mut Deposit> {
        self.peers.get_mut(&node)?.deposits.get_mut(&id)
    }

    fn send_fellows(&mut self, now: Now, id: FleetId, to: NodeId) {
        let Some(deposit) = self.deposit_mut(id, to) else { return };
        let mut told = std::mem::take(&mut deposit.fellows);
        let mut current = BTreeMap::new();
        let mut news = Vec::new();
        for node in self.stand_ins(now, id).filter(|node| *node != to) {
            let Some(member) = self.fleets[&id].directory.member(node) else { continue };
            let Some(addresses) = member.addresses.clone() else { continue };
            let edition =
                (addresses.direct.clone(), addresses.is_open, member.membership.notice().id());
            if told.remove(&node).as_ref() != Some(&edition) {
                let membership = member.membership.bytes().to_vec().into();
                news.push(Fellow { member: node, membership, addresses });
            }
            current.insert(node, edition);
        }
        if let Some(deposit) = self.deposit_mut(id, to) {
            deposit.fellows = current;
        }
        if !news.is_empty() {
            self.send(to, id, Exchange::Fellows(news));
        }
    }

    fn send_list(&mut self, now: Now, id: FleetId, to: NodeId) {
        let list = self.fleets[&id].stand_ins.clone();
        let Some(deposit) = self.deposit_mut(id, to) else { return };
        let told = deposit.list.replace(list.clone());
        if told.as_ref() == Some(&list) {
            return;
        }
        let is_new_stand_in =
            list.members.contains(&to) && told.is_none_or(|told| !told.members.contains(&to));
        self.send(to, id, Exchange::StandIns(list));
        if is_new_stand_in {
            self.queue_roster(now, id, to);
        }
    }

    /// Returns whether a linked member has been told here that it is a stand-in.
    pub(super) fn is_told_to_stand_in(&self, id: FleetId, node: NodeId) -> bool {
        let deposit = self.peers.get(&node).and_then(|peer| peer.deposits.get(&id));
        deposit.and_then(|it| it.list.as_ref()).is_some_and(|list| list.members.contains(&node))
    }

    /// A dial shows this agent's addresses, so only a node that has them anyway is believed.
    fn has_deposited_with(&self, id: FleetId, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.deposited.contains_key(&id))
    }

    pub(super) fn on_fellows(&mut self, now: Now, from: NodeId, id: FleetId, fellows: Vec<Fellow>) {
        if !self.has_deposited_with(id, from) {
            return;
        }
        for Fellow { member, membership, addresses } in fellows {
            let Ok(membership) = self.parse(member, &membership) else { continue };
            if (membership.fleet(), membership.node_id()) != (id, member) || member == self.me {
                continue;
            }

            // One that is only away is kept too, although that is reported as an error.
            let _ = self.learn(now, &membership, Interest::Needed);

            // A relay has the addresses from the member itself.
            if self.is_carrying_seed(id, from) || !self.is_outdated(now, id, member, &addresses) {
                self.outputs.push_back(FleetsOutput::Addresses(member, addresses.direct.clone()));
                self.set_addresses(now, id, member, addresses);
            }
        }
    }

    /// Takes a relay's list, or a later one that a stand-in passes on.
    pub(super) fn on_stand_ins(&mut self, now: Now, from: NodeId, id: FleetId, list: StandIns) {
        if !self.has_deposited_with(id, from) {
            return;
        }
        let known = &self.fleets[&id].stand_ins;
        if self.is_carrying_seed(id, from) {
            self.set_stand_ins(now, id, list);
        } else if list.at > known.at {
            self.set_stand_ins(now, id, StandIns { crowd: known.crowd, ..list });
        }
    }
}
