//! Tells each member where a few others are, so that they can link if the relay fails.
//!
//! ```text
//! member ──Addresses──► relay ──Fellows──► the members beside it on the ring of node IDs
//! ```
//! The relay holds a member's addresses for as long as its link, and sends only what has changed.
//! A fleet at rest therefore pays nothing, and a move concerns the same few members at any size.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;

use homing_base::fleet::FleetId;
use homing_base::{Mono, NodeId, Now};

use super::limits::{
    FELLOWS_BATCH, FELLOWS_MIN, FELLOWS_REFRESH, FELLOWS_SETTLED, RING_LINKS, RING_SCAN_MAX,
};
use super::wire::{Addresses, Exchange, Fellow};
use super::{Fleets, FleetsOutput, Interest};

/// What a relay holds for a linked member.
pub(super) struct Deposit {
    direct: Vec<SocketAddr>,
    since: Mono,
    /// The fellows that the member knows from this relay.
    given: BTreeMap<NodeId, Vec<SocketAddr>>,
}

impl Fleets {
    /// Returns whether a linked peer's version shares addresses and passes on searches.
    pub(crate) fn knows_searches(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.revision >= 7)
    }

    /// Lists the linked relays of a fleet.
    pub(crate) fn carriers(&self, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.seeds_of(id).filter(move |node| self.is_carrying_seed(id, *node))
    }

    /// Lists the other members that stay, in ring order. After a weekend, all of them are away.
    pub(crate) fn lasting(&self, now: Now, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.fleets.get(&id).into_iter().flat_map(move |fleet| {
            let directory = &fleet.directory;
            directory
                .around(self.me)
                .filter(move |it| {
                    !it.membership.is_ephemeral() && directory.has_place(now.wall, it)
                })
                .map(|member| member.membership.node_id())
        })
    }

    pub(crate) fn is_valid_member(&self, now: Now, id: FleetId, node: NodeId) -> bool {
        self.fleets.get(&id).is_some_and(|fleet| fleet.directory.valid(now.wall, node).is_some())
    }

    /// Lists up to `count` suitable linked peers on each side of a node.
    pub(crate) fn linked_beside(
        &self,
        node: NodeId,
        count: usize,
        is_suitable: impl Fn(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let greater = self.peers.range((Bound::Excluded(node), Bound::Unbounded));
        let mut ring = greater.chain(self.peers.range(..node)).map(|(peer, _)| *peer);
        let ahead = ring.by_ref().take(RING_SCAN_MAX).filter(|peer| is_suitable(*peer));
        let mut nearest: Vec<NodeId> = ahead.take(count).collect();
        nearest.extend(ring.rev().take(RING_SCAN_MAX).filter(|it| is_suitable(*it)).take(count));
        nearest
    }

    /// Returns whether a relay should be told this member's addresses. One with another ledger may
    /// not know who has been removed.
    pub(crate) fn needs_deposit(
        &self,
        now: Now,
        relay: NodeId,
        id: FleetId,
        direct: &[SocketAddr],
    ) -> bool {
        // The ports that a NAT assigns can change all day, and lead nowhere without a relay.
        let is_current = |hosts: &BTreeSet<IpAddr>| {
            direct.iter().all(|it| hosts.contains(&it.ip()))
                && hosts.iter().all(|host| direct.iter().any(|it| it.ip() == *host))
        };
        self.knows_searches(relay)
            && !self.peers[&relay].deposited.get(&id).is_some_and(is_current)
            && self.is_in_sync(relay, id)
            && self.is_valid_member(now, id, self.me)
    }

    pub(crate) fn deposit(&mut self, relay: NodeId, id: FleetId, direct: Vec<SocketAddr>) {
        if let Some(peer) = self.peers.get_mut(&relay) {
            peer.deposited.insert(id, direct.iter().map(SocketAddr::ip).collect());
            self.send(relay, id, Exchange::Addresses(Addresses { direct }));
        }
    }

    pub(super) fn on_addresses(&mut self, now: Now, from: NodeId, id: FleetId, theirs: Addresses) {
        let Some(peer) = self.peers.get_mut(&from).filter(|_| self.public) else { return };
        let deposit = Deposit { direct: theirs.direct, since: now.mono, given: BTreeMap::new() };
        let is_shown = !deposit.direct.is_empty();
        peer.deposits.insert(id, deposit);
        self.schedule_fellows(now, id, from);
        if is_shown {
            self.refresh_neighbours(now, id, from);
        }
    }

    /// Gives other fellows to the neighbours of a member whose link has closed.
    pub(super) fn on_depositor_gone(
        &mut self,
        now: Now,
        node: NodeId,
        deposits: &BTreeMap<FleetId, Deposit>,
    ) {
        for (id, deposit) in deposits {
            self.fellows_due.set((*id, node), None);
            if !deposit.direct.is_empty() {
                self.refresh_neighbours(now, *id, node);
            }
        }
    }

    fn deposit_of(&self, id: FleetId, node: NodeId) -> Option<&Deposit> {
        self.peers.get(&node)?.deposits.get(&id)
    }

    /// Lists the nearest members that show their addresses.
    fn fellows_of(&self, now: Now, id: FleetId, node: NodeId) -> Vec<NodeId> {
        self.linked_beside(node, RING_LINKS, |other| {
            self.deposit_of(id, other).is_some_and(|deposit| !deposit.direct.is_empty())
                && self.is_valid_member(now, id, other)
        })
    }

    fn refresh_neighbours(&mut self, now: Now, id: FleetId, node: NodeId) {
        let nearest = self.linked_beside(node, RING_LINKS, |it| self.deposit_of(id, it).is_some());
        for neighbour in self.fellows_of(now, id, node).into_iter().chain(nearest) {
            self.schedule_fellows(now, id, neighbour);
        }
    }

    /// A member that has settled is rarely disturbed, because a newcomer knows where to find it.
    fn schedule_fellows(&mut self, now: Now, id: FleetId, node: NodeId) {
        let is_settled = self.deposit_of(id, node).is_some_and(|deposit| {
            now.mono.since(deposit.since) >= FELLOWS_SETTLED && deposit.given.len() >= FELLOWS_MIN
        });
        let at = now.mono.after(if is_settled { FELLOWS_REFRESH } else { FELLOWS_BATCH });
        let earlier = self.fellows_due.get(&(id, node));
        self.fellows_due.set((id, node), Some(earlier.map_or(at, |earlier| earlier.min(at))));
    }

    pub(super) fn send_due_fellows(&mut self, now: Now) {
        for (id, node) in self.fellows_due.take_due(now.mono) {
            if self.is_valid_member(now, id, node) {
                self.send_fellows(now, id, node);
            }
        }
    }

    fn send_fellows(&mut self, now: Now, id: FleetId, to: NodeId) {
        let fellows = self.fellows_of(now, id, to).into_iter();
        let current: BTreeMap<_, _> =
            fellows.filter_map(|it| Some((it, self.deposit_of(id, it)?.direct.clone()))).collect();
        let Some(deposit) = self.peers.get_mut(&to).and_then(|it| it.deposits.get_mut(&id)) else {
            return;
        };
        let given = std::mem::replace(&mut deposit.given, current.clone());
        let directory = &self.fleets[&id].directory;
        let news: Vec<Fellow> = current
            .into_iter()
            .filter(|(member, direct)| given.get(member) != Some(direct))
            .filter_map(|(member, direct)| {
                let membership = directory.member(member)?.membership.bytes().to_vec().into();
                Some(Fellow { member, membership, addresses: Addresses { direct } })
            })
            .collect();
        if !news.is_empty() {
            self.send(to, id, Exchange::Fellows(news));
        }
    }

    pub(super) fn on_fellows(&mut self, now: Now, from: NodeId, id: FleetId, fellows: Vec<Fellow>) {
        // A dial shows this agent's addresses, so only a relay that sees them anyway is believed.
        if !self.peers.get(&from).is_some_and(|peer| peer.deposited.contains_key(&id)) {
            return;
        }
        for Fellow { member, membership, addresses } in fellows {
            if let Ok(membership) = self.parse(member, &membership)
                && (membership.fleet(), membership.node_id()) == (id, member)
                && member != self.me
                && self.learn(now, &membership, Interest::Needed).is_ok()
            {
                self.outputs.push_back(FleetsOutput::Addresses(member, addresses.direct));
            }
        }
    }
}
