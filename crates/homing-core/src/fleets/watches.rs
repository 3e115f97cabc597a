//! Tells the peers that have looked up a name when its holder changes.

use std::collections::BTreeSet;

use homing_base::fleet::FleetId;
use homing_base::{Name, NodeId, Now};

use super::Fleets;
use super::limits::WATCHES_MAX;
use super::wire::{Exchange, Listing};

impl Fleets {
    pub(super) fn watch(&mut self, node: NodeId, id: FleetId, name: Name) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let watch = (id, name.clone());
        peer.watches.retain(|other| *other != watch);
        peer.watches.push_front(watch);
        self.watchers.insert((id, name, node));
        if peer.watches.len() > WATCHES_MAX
            && let Some((id, name)) = peer.watches.pop_back()
        {
            self.watchers.remove(&(id, name, node));
        }
    }

    /// Announces a name's holder to its watchers and other claimants.
    pub(super) fn announce_holder(&mut self, now: Now, id: FleetId, name: &Name) {
        let directory = &self.fleets[&id].directory;
        let Some(holder) = directory.holder(now.wall, name) else { return };
        let listing = self.listing(now, directory, holder);
        self.announce(id, name, &listing);
    }

    /// Announces that a member has left, and who holds its name instead.
    pub(super) fn announce_departure(&mut self, now: Now, id: FleetId, node: NodeId) {
        let directory = &self.fleets[&id].directory;
        let Some(member) = directory.member(node) else { return };
        let Some(name) = member.membership.name.clone() else { return };
        let listing = self.listing(now, directory, member);
        self.announce(id, &name, &listing);
        self.announce_holder(now, id, &name);
    }

    fn announce(&mut self, id: FleetId, name: &Name, listing: &Listing) {
        let range = (id, name.clone(), NodeId([0; 32]))..=(id, name.clone(), NodeId([0xff; 32]));
        let watchers = self.watchers.range(range).map(|(.., node)| *node);
        let claimants = self.fleets[&id].directory.claimants(name);
        let concerned: BTreeSet<NodeId> = watchers
            .chain(claimants.map(|member| member.membership.node_id()))
            .filter(|node| *node != listing.member && self.follows(*node, id))
            .collect();
        for node in concerned {
            self.send(node, id, Exchange::Holder(Box::new(listing.clone())));
        }
    }
}
