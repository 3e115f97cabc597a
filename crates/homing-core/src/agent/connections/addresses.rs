//! Remembers where peers and fellow members were last, for the time without a relay.

use std::net::SocketAddr;

use homing_types::{InstanceId, NodeId};

use super::Connections;
use crate::agent::context::Context;
use crate::agent::locality;
use crate::agent::protocols::fleets;
use crate::io::Write;

impl Context<'_, Connections> {
    pub(super) fn remember_addresses(
        &mut self,
        peer: NodeId,
        endpoint: Option<InstanceId>,
        direct: &[SocketAddr],
    ) {
        let direct = locality::to_remember(self, peer, endpoint, direct);
        if direct.is_empty() || self.connections.last_addresses.get(&peer) == Some(&direct) {
            return;
        }
        if !self.fleets.is_visitor(peer) {
            self.persist(vec![Write::LastAddresses { peer, direct: direct.clone() }]);
        }
        self.own().last_addresses.insert(peer, direct);
    }

    /// Takes a member's addresses from a third party, unless it tells them itself.
    pub(super) fn on_addresses_found(&mut self, peer: NodeId, direct: &[SocketAddr]) {
        let is_member = self.access(self.now, peer).on_return().is_member();
        if is_member && !self.connections.links.carries(peer) {
            self.remember_addresses(peer, None, direct);
        }
    }

    /// Forgets the addresses of former fellows, and saves the others' again if they were deleted
    /// with their records.
    pub(super) fn sweep_addresses(&mut self, deleted: &[NodeId]) {
        let mut batch = Vec::new();
        for (peer, direct) in self.connections.last_addresses.clone() {
            if fleets::is_fellow(self, peer) {
                batch.extend(
                    deleted.contains(&peer).then_some(Write::LastAddresses { peer, direct }),
                );
            } else if !self.is_related(peer) && self.directory.known.record(peer).is_none() {
                self.own().last_addresses.remove(&peer);
                batch.push(Write::ForgetRecord(peer));
            }
        }
        self.persist(batch);
    }
}
