//! Announces and records that a member has left.
//!
//! The member signs its departure, so that carriers need not trust the one that passes it on.

use homing_types::fleet::{FleetId, Membership};
use homing_types::{NodeId, Now, sign1};
use minicbor::bytes::ByteVec;

use super::Fleets;
use super::limits::DEPARTURE_BYTES_MAX;
use super::wire::Exchange;
use crate::io::FleetChange;

const DOMAIN: &[u8] = b"homing fleet departure v1";

impl Fleets {
    /// Signs the end of this agent's membership, if it has one.
    pub(super) fn sign_departure(&self, id: FleetId) -> Option<ByteVec> {
        let own = self.fleets.get(&id)?.directory.member(self.me)?;
        Some(sign1::sign_with_aad(&self.key, DOMAIN, &payload(&own.membership)).into())
    }

    pub(super) fn send_departure(&mut self, id: FleetId, proof: Option<&ByteVec>) {
        for node in self.followers(id).map(|(node, _)| node).collect::<Vec<_>>() {
            self.send(node, id, proof.cloned().map_or(Exchange::Leave, Exchange::Departure));
        }
    }

    pub(super) fn on_leave(&mut self, now: Now, from: NodeId, id: FleetId, proof: Option<ByteVec>) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.follows.remove(&id);
            peer.synced.remove(&id);
        }
        let Some(member) = self.fleets[&id].directory.member(from) else { return };
        // An agent that undoes a refused join does not give up the membership that it had before.
        if proof.as_ref().is_some_and(|proof| !proves(&member.membership, proof)) {
            return;
        }
        self.mark_left(now, id, from, proof);
        self.report(from);
    }

    /// Ends a known membership, and tells those who have looked up its name.
    pub(super) fn mark_left(
        &mut self,
        now: Now,
        id: FleetId,
        node: NodeId,
        proof: Option<ByteVec>,
    ) {
        let Some(member) = self.fleet_mut(id).directory.member_mut(node) else { return };
        member.departure = member.departure.take().or(proof);
        if !std::mem::replace(&mut member.left, true) {
            self.write_member(id, node);
            self.notify(id, FleetChange::Left { member: node });
            self.announce_status(now, id, node);
            self.note_replica(id, node);
            self.spread_copy(id, node);
        }
    }
}

/// Returns whether the member has signed the end of exactly this membership.
pub(super) fn proves(membership: &Membership, proof: &[u8]) -> bool {
    sign1::Envelope::open(proof, DEPARTURE_BYTES_MAX).is_ok_and(|envelope| {
        envelope.payload == payload(membership)
            && envelope.claimed_generation() >= membership.generation()
            && envelope.verify_with_aad(&membership.member, DOMAIN).is_ok()
    })
}

fn payload(membership: &Membership) -> Vec<u8> {
    [&membership.fleet().0.0[..], &membership.from.0.to_be_bytes()].concat()
}
