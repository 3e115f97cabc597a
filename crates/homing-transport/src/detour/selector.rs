//! Tells iroh which path to use, whenever one has opened or closed.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use homing_congestion::Meter;
use homing_types::ip::is_public;
use iroh::endpoint::transports::{
    FourTuple, PathSelection, PathSelectionContext, PathSelectionData, PathSelector,
};
use parking_lot::Mutex;

/// By how much a path must beat the one in use, so that jitter does not move the traffic.
const CHANGE_COST: Duration = Duration::from_millis(5);
/// By how much IPv4 must beat IPv6, which has no NAT to forget the path.
const IPV4_COST: Duration = Duration::from_millis(3);
/// By how much a public IPv4 address must beat a private one. Clouds bill the traffic that passes it.
const PUBLIC_COST: Duration = Duration::from_millis(20);

/// The kinds of path, best first. Round trips only decide within a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    PreferredDetour,
    /// The direct path that the peer has selected.
    Followed,
    Direct,
    /// It beats a detour that is merely still open, because that has not answered. Leaving would
    /// also end the doubt, so that the traffic would go back and forth.
    Doubted,
    /// The peer has left this address. Its connections still work, because QUIC has followed it.
    Former,
    Detour,
    /// A direct path that has just been left for another.
    Avoided,
    /// It comes last, because iroh does not close a direct path in its favour.
    Relay,
}

#[derive(Debug, Default)]
pub(crate) struct Selector {
    /// The addresses whose rank is not [`Rank::Direct`].
    ranks: Mutex<HashMap<SocketAddr, Rank>>,
    /// The meters of the direct paths in use, one for each connection.
    meters: Mutex<HashMap<SocketAddr, Vec<Meter>>>,
}

impl Selector {
    /// Replaces the ranks of one peer's addresses.
    pub(super) fn replace(&self, old: &[(SocketAddr, Rank)], new: &[(SocketAddr, Rank)]) {
        let mut ranks = self.ranks.lock();
        for (address, _) in old {
            ranks.remove(address);
        }
        ranks.extend(new.iter().copied());
    }

    pub(super) fn knows(&self, address: SocketAddr) -> bool {
        self.ranks.lock().contains_key(&address)
    }

    pub(super) fn set_meters(&self, address: SocketAddr, meters: Vec<Meter>) {
        self.meters.lock().insert(address, meters);
    }

    pub(super) fn forget_meters(&self, address: SocketAddr) {
        self.meters.lock().remove(&address);
    }

    fn cost(
        &self,
        path: &PathSelectionData<'_>,
        used: Option<&FourTuple>,
        has_private_path: bool,
    ) -> Option<(Rank, Duration)> {
        let way = path.network_path();
        let rtt = path.stats()?.rtt;
        let change = CHANGE_COST * u32::from(Some(way) != used);
        let FourTuple::Ip { remote, .. } = way else { return Some((Rank::Relay, rtt + change)) };
        let rank = self.ranks.lock().get(remote).copied().unwrap_or(Rank::Direct);
        // A busy path's round trip includes its own queue, so any idle path would beat it.
        let shortest = self.shortest_round_trip(*remote).filter(|_| Some(way) == used);

        let is_billed = has_private_path && remote.is_ipv4() && is_public(remote.ip());
        let extra = IPV4_COST * u32::from(remote.is_ipv4()) + PUBLIC_COST * u32::from(is_billed);
        Some((rank, shortest.unwrap_or(rtt) + change + extra))
    }

    fn shortest_round_trip(&self, address: SocketAddr) -> Option<Duration> {
        self.meters.lock().get(&address)?.iter().filter_map(Meter::shortest_round_trip).min()
    }
}

/// Returns whether a path stays within a private network. Loopback leads to a detour or a forwarder.
fn is_private(path: &PathSelectionData<'_>) -> bool {
    let FourTuple::Ip { remote, .. } = path.network_path() else { return false };
    !is_public(remote.ip()) && !remote.ip().is_loopback()
}

impl PathSelector for Selector {
    fn select(&self, context: &PathSelectionContext<'_>) -> PathSelection {
        let (used, has_private_path) =
            (context.current(), context.paths().any(|it| is_private(&it)));
        let open =
            context.paths().filter_map(|it| Some((self.cost(&it, used, has_private_path)?, it)));
        let mut selection = PathSelection::none();
        if let Some((_, best)) = open.min_by_key(|(cost, _)| *cost) {
            selection.set(&best);
        }
        selection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_doubted_path_gives_way_to_a_direct_one_but_to_a_detour_only_during_a_stay() {
        let rivals = [Rank::Direct, Rank::PreferredDetour, Rank::Detour, Rank::Relay];
        assert_eq!(rivals.map(|rival| rival < Rank::Doubted), [true, true, false, false]);
    }
}
