//! Learns at which addresses strangers can dial this agent.
//!
//! ```text
//! agent ◄── Hello {seen: 203.0.113.7:41641} ── peer
//!       ─── DialBack(203.0.113.7:41641) ────►       tries that address from a new socket
//!       ◄── Reached(203.0.113.7:41641) ─────
//! ```
//! A cloud machine knows only its private address, and a laptop's NAT shows peers an address that
//! admits nobody else. What a peer sees cannot tell the two apart, so an address counts only once
//! a peer has dialled it. See `spec/04-mesh.md`.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use homing_types::NodeId;
use homing_types::ip::{is_public, is_routable};
use homing_types::limits::DIRECT_ADDRESSES_MAX;

use crate::limits::ARRIVALS_MAX;

/// From how far away peers have reached this agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Range {
    Nowhere,
    /// Only at a private address of the host, from a private one.
    OwnNetwork,
    OtherNetworks,
}

/// A peer's word that it has dialled this agent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub peer: NodeId,
    pub from: IpAddr,
    pub at: SocketAddr,
}

/// The addresses of one run, and who has reached them.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    /// The addresses that the transport reports.
    local: Vec<SocketAddr>,
    /// Those of the setting `public_address`.
    pub named: Vec<SocketAddr>,
    /// The others at which peers are believed to have arrived: the newest of each kind.
    mapped: Vec<SocketAddr>,
    /// The latest of each peer, oldest first.
    arrivals: VecDeque<Arrival>,
}

impl Reachability {
    /// Takes the transport's addresses. After a move, what peers have said is outdated.
    pub(crate) fn set_local(&mut self, local: Vec<SocketAddr>) {
        if has_moved(&self.local, &local) {
            self.mapped.clear();
            self.arrivals.clear();
        }
        self.local = local;
    }

    /// Lists the addresses to publish, best first. A DHT contact has only the first, and a name in
    /// the setting may have been pointed at another host, so the proven ones lead.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for address in self.mapped.iter().chain(&self.named).chain(&self.local) {
            if !all.contains(address) && all.len() < DIRECT_ADDRESSES_MAX {
                all.push(*address);
            }
        }
        all
    }

    /// Returns where a peer that sees this agent at `seen` should try it, unless that is settled or
    /// the peer has already done so. A forwarded port need not be the one that packets leave from.
    pub(crate) fn to_try(&self, peer: NodeId, seen: SocketAddr) -> Option<SocketAddr> {
        let named = self.named.iter().find(|named| named.ip() == seen.ip());
        let target = named.copied().unwrap_or(seen);
        let is_settled = |it: &Arrival| it.peer == peer || !self.needs_belief(target);
        let is_known = self.mapped.contains(&target)
            || self.arrivals.iter().any(|it| it.at == target && is_settled(it));
        (!is_known).then_some(target)
    }

    /// Returns the address that a relay should try, unless strangers are known to get through.
    pub(crate) fn to_try_by_relay(&self) -> Option<SocketAddr> {
        if self.range() == Range::OtherNetworks {
            return None;
        }
        self.named.iter().chain(&self.local).copied().find(|it| is_public(it.ip()))
    }

    pub(crate) fn note(&mut self, arrival: Arrival) {
        self.arrivals.retain(|it| it.peer != arrival.peer);
        if self.arrivals.len() == ARRIVALS_MAX {
            self.arrivals.pop_front();
        }
        self.arrivals.push_back(arrival);
    }

    /// Believes the addresses that a trusted peer has reached, or two strangers on different hosts.
    /// One stranger could otherwise send all of this agent's callers to an address of its choice.
    pub(crate) fn review(&mut self, is_trusted: impl Fn(NodeId) -> bool) {
        let is_borne_out = |it: &Arrival| {
            is_trusted(it.peer)
                || self.arrivals.iter().any(|other| other.at == it.at && other.from != it.from)
        };
        let newest = self.arrivals.iter().rev().find(|it| {
            self.needs_belief(it.at) && !self.mapped.contains(&it.at) && is_borne_out(it)
        });
        let Some(&Arrival { at, .. }) = newest else { return };

        // A host has one public address of a family, so the former one now leads to somebody else.
        let kind = |address: SocketAddr| (address.is_ipv4(), is_public(address.ip()));
        for former in self.mapped.extract_if(.., |it| kind(*it) == kind(at)) {
            self.arrivals.retain(|it| it.at != former);
        }

        self.mapped.insert(0, at);
        self.mapped.sort_by_key(|address| !is_public(address.ip()));
    }

    pub(crate) fn range(&self) -> Range {
        let of = |it: &Arrival| {
            if self.needs_belief(it.at) || is_public(it.at.ip()) || is_public(it.from) {
                Range::OtherNetworks
            } else {
                Range::OwnNetwork
            }
        };
        let mapped = self.mapped.first().map(|_| Range::OtherNetworks);
        self.arrivals.iter().map(of).chain(mapped).max().unwrap_or(Range::Nowhere)
    }

    /// Returns whether an address is not the host's own, and means the same to other hosts.
    fn needs_belief(&self, address: SocketAddr) -> bool {
        let is_unique = match address.ip() {
            IpAddr::V4(ip) => is_routable(ip),
            IpAddr::V6(ip) => is_public(ip.into()) || ip.is_unique_local(),
        };
        is_unique && !self.local.contains(&address)
    }
}

/// Returns whether one address replaced another, which may have broken existing links.
pub(crate) fn has_moved(old: &[SocketAddr], new: &[SocketAddr]) -> bool {
    let lacks = |list: &[SocketAddr], other: &[SocketAddr]| other.iter().any(|a| !list.contains(a));
    lacks(new, old) && lacks(old, new)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PRIVATE: &str = "10.0.0.5:7";
    const PUBLIC: &str = "203.0.113.7:7";
    const MEMBER: u8 = 1;

    fn socket(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    /// Returns a cloud machine that each `(peer, its host, address)` has reached.
    fn after(arrivals: &[(u8, u8, &str)]) -> Reachability {
        let mut own = Reachability::default();
        own.set_local(vec![socket(PRIVATE)]);
        for &(peer, host, at) in arrivals {
            let from = [10, 0, 0, host].into();
            own.note(Arrival { peer: NodeId([peer; 32]), from, at: socket(at) });
            own.review(|peer| peer == NodeId([MEMBER; 32]));
        }
        own
    }

    #[test]
    fn an_address_is_believed_of_a_member_or_of_two_strangers() {
        for (arrivals, first) in [
            (&[(MEMBER, 1, PUBLIC)][..], PUBLIC),
            (&[(2, 2, PUBLIC), (3, 3, PUBLIC)], PUBLIC),
            (&[(2, 2, PUBLIC)], PRIVATE),
            (&[(2, 2, PUBLIC), (2, 3, PUBLIC)], PRIVATE),
            (&[(2, 2, PUBLIC), (3, 2, PUBLIC)], PRIVATE),
            (&[(2, 2, PUBLIC), (3, 3, "203.0.113.8:7")], PRIVATE),
            (&[(MEMBER, 1, "127.0.0.1:7")], PRIVATE),
            (&[(MEMBER, 1, "[fe80::1]:7")], PRIVATE),
        ] {
            assert_eq!(after(arrivals).addresses()[0], socket(first), "{arrivals:?}");
        }
    }

    #[test]
    fn the_range_is_that_of_the_farthest_arrival() {
        assert_eq!(after(&[]).range(), Range::Nowhere);
        assert_eq!(after(&[(2, 2, PRIVATE)]).range(), Range::OwnNetwork);
        assert_eq!(after(&[(2, 2, PUBLIC), (3, 3, PRIVATE)]).range(), Range::OtherNetworks);
    }

    #[test]
    fn a_new_public_address_replaces_the_former() {
        const NEW: &str = "203.0.113.8:7";
        let own = after(&[(2, 2, PUBLIC), (3, 3, PUBLIC), (MEMBER, 1, NEW), (4, 4, PRIVATE)]);
        assert_eq!(own.addresses(), [socket(NEW), socket(PRIVATE)]);
    }

    #[test]
    fn a_move_forgets_the_mapped_address() {
        let mut own = after(&[(MEMBER, 1, PUBLIC)]);
        own.set_local(vec![socket("10.1.0.5:7")]);
        assert_eq!((own.addresses(), own.range()), (vec![socket("10.1.0.5:7")], Range::Nowhere));
    }

    #[test]
    fn a_peer_is_asked_only_while_its_word_would_add_something() {
        let asks = |own: &Reachability, peer, seen| own.to_try(NodeId([peer; 32]), socket(seen));
        let mut own = after(&[(2, 2, PUBLIC), (4, 4, PRIVATE)]);
        assert_eq!([asks(&own, 2, PUBLIC), asks(&own, 3, PRIVATE)], [None, None]);
        assert_eq!(asks(&own, 3, PUBLIC), Some(socket(PUBLIC)));
        own.named = vec![socket("203.0.113.7:443")];
        assert_eq!(asks(&own, 3, PUBLIC), Some(socket("203.0.113.7:443")));
    }

    proptest! {
        #[test]
        fn one_host_never_adds_an_address(claims in prop::collection::vec((2..9_u8, 1..4_u8), 0..40)) {
            let texts: Vec<_> = claims.iter().map(|(_, n)| format!("203.0.113.{n}:7")).collect();
            let arrivals: Vec<_> =
                claims.iter().zip(&texts).map(|((peer, _), at)| (*peer, 2, at.as_str())).collect();
            prop_assert_eq!(after(&arrivals).addresses(), [socket(PRIVATE)]);
        }
    }
}
