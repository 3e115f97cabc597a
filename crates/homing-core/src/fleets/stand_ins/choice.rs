//! Chooses the stand-ins among the members that may be one.
//!
//! Each network gets places in proportion to the members that its stand-ins could serve. Those behind
//! one NAT can reach each other, and a member whose port is open can be reached by all. Within a
//! network, those go first that have been at their addresses longest, as they are the likeliest to
//! stay. The choice depends on nothing else, so all the relays of a fleet make the same one.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use homing_types::ip::is_public;
use homing_types::{NodeId, Wall};

use crate::fleets::limits::{MEMBERS_PER_STAND_IN, STAND_INS_MAX, STAND_INS_MIN};
use crate::fleets::wire::Addresses;

/// A group of members that can probably reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Network {
    /// Strangers have got through to them, so all members can.
    Open,
    /// They have only public addresses, behind firewalls or not yet tested.
    Internet,
    /// They share this NAT's address.
    Behind(IpAddr),
    /// They know of no public address.
    Private,
}

impl Network {
    /// Returns the network from which a member is reached.
    pub(super) fn reaching(addresses: &Addresses) -> Self {
        if addresses.is_open == Some(true) { Self::Open } else { Self::of(&addresses.direct) }
    }

    /// Returns the network that a host with these addresses is on.
    pub(super) fn of(direct: &[SocketAddr]) -> Self {
        let hosts = || direct.iter().map(SocketAddr::ip);
        match hosts().filter(|ip| is_public(*ip)).min() {
            None => Self::Private,
            Some(_) if hosts().all(is_public) => Self::Internet,
            Some(nat) => Self::Behind(nat),
        }
    }
}

/// A running member that shows its addresses. The least is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    since: Wall,
    node: NodeId,
    network: Network,
}

impl Candidate {
    pub(super) fn new(node: NodeId, addresses: &Addresses) -> Self {
        Self { since: addresses.since, node, network: Network::reaching(addresses) }
    }
}

/// Returns the number of stand-ins for so many members.
pub(super) fn places(members: usize) -> usize {
    (members / MEMBERS_PER_STAND_IN).clamp(STAND_INS_MIN, STAND_INS_MAX)
}

/// Returns the stand-ins, sorted. The `incumbents` keep the places that no candidate can take, so
/// that a fleet which is switched off host by host does not end with a single one.
pub(super) fn choose(
    candidates: Vec<Candidate>,
    incumbents: impl Iterator<Item = NodeId>,
) -> Vec<NodeId> {
    let places = places(candidates.len());
    let mut chosen: Vec<_> = rank(candidates).take(places).collect();
    for incumbent in incumbents {
        if chosen.len() < places && !chosen.contains(&incumbent) {
            chosen.push(incumbent);
        }
    }
    chosen.sort_unstable();
    chosen
}

/// Orders the candidates, best first.
pub(super) fn rank(mut candidates: Vec<Candidate>) -> impl Iterator<Item = NodeId> {
    let mut sizes = BTreeMap::<Network, usize>::new();
    for candidate in &candidates {
        *sizes.entry(candidate.network).or_default() += 1;
    }

    // Open members serve everyone, so public hosts need no places of their own. Most of those have only
    // not been tested yet. Each would lose its place when it passed the test, and the whole fleet would
    // be told of the next one. Test: `the_tests_of_public_hosts_change_no_stand_in`.
    if sizes.insert(Network::Open, candidates.len()).is_some() {
        sizes.insert(Network::Internet, 0);
    }

    // The n-th of a network would serve an n-th of its members.
    let mut ranks = BTreeMap::<Network, usize>::new();
    candidates.sort_unstable();
    let shares = candidates.into_iter().map(|candidate| {
        let rank = ranks.entry(candidate.network).or_default();
        *rank += 1;
        let is_closed = candidate.network != Network::Open;
        (Reverse(sizes[&candidate.network] / *rank), is_closed, candidate)
    });
    let mut ranked: Vec<_> = shares.collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., it)| it.node)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(n: u8) -> NodeId {
        NodeId([n; 32])
    }

    /// Returns a member behind the NAT of a site, which has been there since `n`.
    fn at(site: u8, n: u8) -> Candidate {
        let direct = vec![([10, 0, 0, n], 1).into(), ([203, 0, 113, site], 1).into()];
        Candidate::new(node(n), &Addresses { direct, since: Wall(n.into()), is_open: None })
    }

    #[test]
    fn members_with_an_open_port_go_before_older_ones_behind_nats() {
        let open = |n| Candidate { network: Network::Open, ..at(n, n) };
        let homes = || (1..6).map(|n| at(n, n));
        let chosen = |all: Vec<Candidate>| choose(all, [].into_iter());
        assert_eq!(chosen(homes().chain((6..12).map(open)).collect()), [6, 7, 8, 9, 10].map(node));
        assert_eq!(chosen(homes().chain([open(6)]).collect()), [1, 2, 3, 4, 6].map(node));

        // A site goes on working when its uplink fails.
        let site = (1..41).map(|n| at(1, n));
        assert_eq!(chosen(site.chain((41..46).map(open)).collect()), [1, 2, 41, 42, 43].map(node));
    }

    #[test]
    fn the_tests_of_public_hosts_change_no_stand_in() {
        for tested in 5..=40 {
            let network = |n| if n < tested { Network::Open } else { Network::Internet };
            let all = (0..40).map(|n| Candidate { network: network(n), ..at(n, n) });
            assert_eq!(choose(all.collect(), [].into_iter()), [0, 1, 2, 3, 4].map(node));
        }
    }

    #[test]
    fn each_network_gets_its_share_and_names_its_oldest_members() {
        let laptops = (1..10).map(|n| at(100 + n, n));
        let (east, west) = ((10..40).map(|n| at(1, n)), (40..60).map(|n| at(2, n)));
        let chosen = choose(laptops.chain(east).chain(west).collect(), [node(1)].into_iter());
        assert_eq!(chosen, [10, 11, 12, 40, 41].map(node));
    }

    #[test]
    fn absent_incumbents_only_fill_empty_places() {
        assert_eq!(choose(vec![at(1, 9)], (1..6).map(node)), [1, 2, 3, 4, 9].map(node));
    }

    proptest! {
        #[test]
        fn the_order_of_arrival_does_not_matter(sites in prop::collection::vec(0..4u8, 0..40)) {
            let all: Vec<_> = sites.iter().zip(0..).map(|(site, n)| at(*site, n)).collect();
            let chosen = choose(all.iter().rev().copied().collect(), [].into_iter());
            prop_assert_eq!(chosen.len(), all.len().min(STAND_INS_MIN));
            prop_assert_eq!(chosen, choose(all, [].into_iter()));
        }
    }
}
