//! Tells iroh which path to use, whenever one has opened or closed.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use iroh::endpoint::transports::{
    FourTuple, PathSelection, PathSelectionContext, PathSelectionData, PathSelector,
};
use parking_lot::Mutex;

/// By how much a path must beat the one in use, so that jitter does not move the traffic.
const CHANGE_COST: Duration = Duration::from_millis(5);
/// By how much IPv4 must beat IPv6, which has no NAT to forget the path.
const IPV4_COST: Duration = Duration::from_millis(3);

/// The kinds of path, best first. Round trips only decide within a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    PreferredDetour,
    Direct,
    Detour,
    Doubted,
    /// It comes last, because iroh does not close a direct path in its favour.
    Relay,
}

/// The addresses whose rank is not [`Rank::Direct`].
#[derive(Debug, Default)]
pub(crate) struct Selector(Mutex<HashMap<SocketAddr, Rank>>);

impl Selector {
    /// Replaces the ranks of one peer's addresses.
    pub(super) fn replace(&self, old: &[(SocketAddr, Rank)], new: &[(SocketAddr, Rank)]) {
        let mut ranks = self.0.lock();
        for (address, _) in old {
            ranks.remove(address);
        }
        ranks.extend(new.iter().copied());
    }

    pub(super) fn knows(&self, address: SocketAddr) -> bool {
        self.0.lock().contains_key(&address)
    }

    fn cost(
        &self,
        path: &PathSelectionData<'_>,
        used: Option<&FourTuple>,
    ) -> Option<(Rank, Duration)> {
        let way = path.network_path();
        let time = path.stats()?.rtt + CHANGE_COST * u32::from(Some(way) != used);
        let FourTuple::Ip { remote, .. } = way else { return Some((Rank::Relay, time)) };
        let rank = self.0.lock().get(remote).copied().unwrap_or(Rank::Direct);
        Some((rank, time + IPV4_COST * u32::from(remote.is_ipv4())))
    }
}

impl PathSelector for Selector {
    fn select(&self, context: &PathSelectionContext<'_>) -> PathSelection {
        let open = context.paths().filter_map(|it| Some((self.cost(&it, context.current())?, it)));
        let mut selection = PathSelection::none();
        if let Some((_, best)) = open.min_by_key(|(cost, _)| *cost) {
            selection.set(&best);
        }
        selection
    }
}
