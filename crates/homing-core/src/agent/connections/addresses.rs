//! Enters what this agent learns about a peer's addresses in the address book, and stores it.

use std::net::SocketAddr;

use homing_types::{InstanceId, NodeId, Record};

use super::Connections;
use super::address_book::AddressBook;
use crate::agent::context::Context;
use crate::agent::locality;
use crate::agent::protocols::fleets;
use crate::io::{DialId, LinkId, Write};

impl Context<'_, Connections> {
    /// Takes the addresses that a peer has sent for its main door.
    pub(super) fn on_addresses_sent(
        &mut self,
        peer: NodeId,
        main: InstanceId,
        direct: &[SocketAddr],
    ) {
        // Of two links, the later one shows where the peer's NAT has it now.
        let links = self.connections.links.of(peer);
        let newest = links.filter(|link| link.remote == main && !link.has_moved).last();
        let observed = newest.and_then(|link| link.dial_back.theirs);
        let observed = observed.filter(|it| !it.ip().is_loopback() && !direct.contains(it));

        let loopback = locality::loopback_for(self, peer, Some(main), direct);
        self.change_addresses(peer, |book| book.announce(peer, direct, observed, loopback));
    }

    /// Takes the addresses in a newer record, and returns whether they were news. The record serves
    /// as a route by itself if the peer is not in the book.
    pub(super) fn on_addresses_published(&mut self, record: &Record) -> bool {
        let (peer, book) = (record.node_id(), &self.connections.addresses);
        if !book.knows(peer) || book.has_announced(peer, &record.direct) {
            return false;
        }

        // If the record only repeats the stored addresses, the peer has not moved. It keeps its
        // loopback route, even if this host's own addresses have changed in the meantime.
        let stored = book.all(peer);
        let mut loopback =
            locality::loopback_for(self, peer, Some(record.instance), &record.direct);
        if record.direct.iter().all(|address| stored.contains(address)) {
            loopback = loopback.or(locality::loopback_of(self, peer));
        }

        self.change_addresses(peer, |book| book.announce(peer, &record.direct, None, loopback));
        true
    }

    /// Takes a member's addresses from a third party, unless it tells them itself.
    pub(super) fn on_addresses_found(&mut self, peer: NodeId, direct: &[SocketAddr]) {
        let is_member = self.access(self.now, peer).on_return().is_member();
        if is_member && !direct.is_empty() && !self.connections.links.carries(peer) {
            let loopback = locality::loopback_for(self, peer, None, direct);
            self.change_addresses(peer, |book| book.report(peer, direct, loopback));
        }
    }

    /// Forgets an address at which another node has answered. A dial of several addresses takes the
    /// first answer, so that node could otherwise hide the peer for good.
    pub(super) fn note_answer(&mut self, link: LinkId, dial: DialId, answered: NodeId) {
        if let Some(meant) = self.dialer.peer_of(dial)
            && meant != answered
            && let Some(address) =
                self.connections.links.link(link).and_then(|it| it.dial_back.theirs)
        {
            self.change_addresses(meant, |book| book.strike_out(meant, address));
        }
    }

    fn change_addresses(&mut self, peer: NodeId, change: impl FnOnce(&mut AddressBook)) {
        let before = self.connections.addresses.lasting(peer);
        change(&mut self.own().addresses);

        let direct = self.connections.addresses.lasting(peer);
        if direct != before && !self.fleets.is_visitor(peer) {
            self.persist(vec![Write::LastAddresses { peer, direct }]);
        }
    }

    /// Forgets the addresses of former fellows, and saves the others' again if they were deleted
    /// with their records.
    pub(super) fn sweep_addresses(&mut self, deleted: &[NodeId]) {
        let mut batch = Vec::new();
        for peer in self.connections.addresses.peers().collect::<Vec<_>>() {
            if fleets::is_fellow(self, peer) {
                if deleted.contains(&peer) {
                    let direct = self.connections.addresses.lasting(peer);
                    batch.push(Write::LastAddresses { peer, direct });
                }
            } else if !self.is_related(peer) && self.directory.known.record(peer).is_none() {
                self.own().addresses.forget(peer);
                batch.push(Write::ForgetRecord(peer));
            }
        }
        self.persist(batch);
    }
}
