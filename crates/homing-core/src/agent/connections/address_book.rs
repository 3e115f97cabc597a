//! Knows the UDP addresses of each peer. Every dial and every stream reads them here.
//!
//! The peer's own word replaces all that was known before. It arrives as candidates on a link, or in
//! a newer record. A third party's word is only added, because it may be the older of the two.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use homing_types::NodeId;
use homing_types::limits::DIRECT_ADDRESSES_MAX;

/// The addresses of the peers and fellow members that this agent has met or heard of.
#[derive(Default)]
pub(crate) struct AddressBook {
    entries: BTreeMap<NodeId, Entry>,
}

#[derive(Default)]
struct Entry {
    /// What the peer itself has said last.
    announced: Vec<SocketAddr>,
    /// Where the link came from on which it said so. A peer behind a NAT may not know that address.
    observed: Option<SocketAddr>,
    /// What a relay or a stand-in has said since, or what an earlier run has stored.
    reported: Vec<SocketAddr>,
    /// Where the peer is if it runs on this host, even after the host's addresses have changed.
    loopback: Option<SocketAddr>,
}

impl AddressBook {
    pub(super) fn restore(stored: impl Iterator<Item = (NodeId, Vec<SocketAddr>)>) -> Self {
        let entry = |(peer, reported)| (peer, Entry { reported, ..Entry::default() });
        Self { entries: stored.map(entry).collect() }
    }

    pub(crate) fn knows(&self, peer: NodeId) -> bool {
        self.entries.contains_key(&peer)
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.entries.keys().copied()
    }

    /// Lists the addresses of the peer's run that has last spoken for itself.
    pub(crate) fn of_run(&self, peer: NodeId) -> Vec<SocketAddr> {
        self.list(peer, |it| distinct(it.observed.iter().chain(&it.announced), None))
    }

    /// Lists every address at which any run of the peer may be, newest first.
    pub(crate) fn all(&self, peer: NodeId) -> Vec<SocketAddr> {
        self.list(peer, |it| {
            distinct(it.reported.iter().chain(&it.observed).chain(&it.announced), it.loopback)
        })
    }

    /// Lists those that are worth storing. A NAT's port would be gone by the next run.
    pub(super) fn lasting(&self, peer: NodeId) -> Vec<SocketAddr> {
        self.list(peer, |it| distinct(it.reported.iter().chain(&it.announced), it.loopback))
    }

    /// Returns whether a third party has placed the peer elsewhere than its own last word did.
    pub(crate) fn has_report(&self, peer: NodeId) -> bool {
        self.entries.get(&peer).is_some_and(|entry| !entry.reported.is_empty())
    }

    /// Returns whether the peer itself has named all of these addresses.
    pub(super) fn has_announced(&self, peer: NodeId, direct: &[SocketAddr]) -> bool {
        let entry = self.entries.get(&peer);
        entry.is_some_and(|entry| direct.iter().all(|it| entry.announced.contains(it)))
    }

    /// Returns whether a third party's word would add anything.
    pub(crate) fn is_news(&self, peer: NodeId, direct: &[SocketAddr]) -> bool {
        let entry = self.entries.get(&peer);
        !self.has_announced(peer, direct) && entry.is_none_or(|it| !it.reported.starts_with(direct))
    }

    /// Takes the peer's own word.
    pub(super) fn announce(
        &mut self,
        peer: NodeId,
        direct: &[SocketAddr],
        observed: Option<SocketAddr>,
        loopback: Option<SocketAddr>,
    ) {
        if !direct.is_empty() {
            let entry =
                Entry { announced: direct.to_vec(), observed, reported: Vec::new(), loopback };
            self.entries.insert(peer, entry);
            return;
        }

        // A host that is without a network for a moment will probably return to where it was.
        if let Some(entry) = self.entries.get_mut(&peer).filter(|it| !it.announced.is_empty()) {
            entry.reported = std::mem::take(&mut entry.announced);
            entry.observed = None;
        }
    }

    /// Takes a third party's word.
    pub(super) fn report(
        &mut self,
        peer: NodeId,
        direct: &[SocketAddr],
        loopback: Option<SocketAddr>,
    ) {
        let entry = self.entries.entry(peer).or_default();
        entry.reported = direct.to_vec();
        entry.loopback = loopback;
    }

    /// Forgets an address that another node has now. The only one stays, as the peer may get it back.
    pub(super) fn strike_out(&mut self, peer: NodeId, address: SocketAddr) {
        let has_others = self.all(peer).iter().any(|other| *other != address);
        if has_others && let Some(entry) = self.entries.get_mut(&peer) {
            entry.announced.retain(|other| *other != address);
            entry.reported.retain(|other| *other != address);
            entry.observed.take_if(|other| *other == address);
        }
    }

    /// Forgets a peer, and returns whether it was known.
    pub(crate) fn forget(&mut self, peer: NodeId) -> bool {
        self.entries.remove(&peer).is_some()
    }

    fn list(&self, peer: NodeId, of: fn(&Entry) -> Vec<SocketAddr>) -> Vec<SocketAddr> {
        self.entries.get(&peer).map_or_default(of)
    }
}

/// Lists the first addresses without repeats, and keeps a place for `last`.
fn distinct<'a>(
    addresses: impl Iterator<Item = &'a SocketAddr>,
    last: Option<SocketAddr>,
) -> Vec<SocketAddr> {
    let mut list = Vec::new();
    for &address in addresses {
        if !list.contains(&address) && Some(address) != last {
            list.push(address);
        }
    }
    list.truncate(DIRECT_ADDRESSES_MAX - usize::from(last.is_some()));
    list.extend(last);
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId([1; 32]);

    fn at(host: u8) -> SocketAddr {
        ([203, 0, 113, host], 7).into()
    }

    #[test]
    fn the_peers_own_word_replaces_every_former_address() {
        let mut book = AddressBook::restore([(PEER, vec![at(1)])].into_iter());
        book.announce(PEER, &[at(2)], Some(at(3)), None);
        book.report(PEER, &[at(4)], None);
        book.announce(PEER, &[at(5)], None, None);
        assert_eq!((book.all(PEER), book.of_run(PEER)), (vec![at(5)], vec![at(5)]));
    }

    #[test]
    fn a_third_partys_word_is_tried_first_but_hides_nothing() {
        let mut book = AddressBook::default();
        book.announce(PEER, &[at(1)], None, None);
        assert!(!book.is_news(PEER, &[at(1)]) && book.is_news(PEER, &[at(2)]));
        book.report(PEER, &[at(2)], None);
        assert_eq!((book.all(PEER), book.of_run(PEER)), (vec![at(2), at(1)], vec![at(1)]));
    }

    #[test]
    fn an_address_that_another_node_has_is_forgotten_unless_it_is_the_only_one() {
        let mut book = AddressBook::default();
        book.announce(PEER, &[at(1)], None, None);
        book.strike_out(PEER, at(1));
        assert_eq!(book.all(PEER), [at(1)]);

        book.report(PEER, &[at(2)], None);
        book.strike_out(PEER, at(1));
        assert_eq!(book.all(PEER), [at(2)]);
    }

    #[test]
    fn the_address_of_a_nat_is_dialled_but_not_stored() {
        let mut book = AddressBook::default();
        book.announce(PEER, &[at(1)], Some(at(2)), None);
        assert_eq!((book.of_run(PEER), book.lasting(PEER)), (vec![at(2), at(1)], vec![at(1)]));
    }
}
