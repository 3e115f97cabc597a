//! Decides who is told of a fleet's members.
//!
//! Anyone can follow a fleet at an open relay, and gets its ledger: a new member needs that to be
//! valid, and a removed one to hear of its removal. But only *insiders* learn who is in the fleet:
//! members that are valid or only away, agents that hold one of its signing keys, and seeds, which
//! the fleet lists or the operator has configured.

use homing_types::fleet::{FleetId, KeyProof};
use homing_types::{NodeId, Now};

use super::Fleets;
use super::wire::{Exchange, FleetMessage, Summary};

impl Fleets {
    /// Takes this agent's proof of a signing key, and shows it to the peers that are linked.
    pub fn show_key(&mut self, id: FleetId, proof: Vec<u8>) {
        let key_of = |bytes: &[u8]| KeyProof::verify(bytes, id, self.me).ok().map(|it| it.key);
        if self.key_proofs.get(&id).is_some_and(|shown| key_of(shown) == key_of(&proof)) {
            return;
        }
        self.key_proofs.insert(id, proof);
        if self.fleets.contains_key(&id) {
            self.broadcast_hello();
        }
    }

    /// Notes the signing keys that a peer's hello proves.
    pub(super) fn accept_keys(&mut self, from: NodeId, summaries: &[Summary]) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.keys.retain(|id, _| peer.follows.contains_key(id));
        for Summary { fleet, key_proof, .. } in summaries {
            if let Some(bytes) = key_proof
                && self.fleets.contains_key(fleet)
                && let Ok(proof) = KeyProof::verify(bytes, *fleet, from)
            {
                peer.keys.insert(*fleet, proof.key);
            }
        }
    }

    /// Returns whether a linked peer may learn who is in a fleet.
    pub(crate) fn is_insider(&self, now: Now, id: FleetId, node: NodeId) -> bool {
        let (Some(ledger), Some(peer)) = (self.ledger(id), self.peers.get(&node)) else {
            return false;
        };
        // Without a relay, a member can be a seed, and that must not outlast its membership.
        let is_former_member = ledger.removal(node).is_some()
            || (self.fleets[&id].directory.member(node).is_some() && !peer.info.public);
        self.can_return(now, id, node)
            || peer.keys.get(&id).is_some_and(|key| ledger.accepts_signer(*key))
            || (self.is_seed(id, node) && !is_former_member)
    }

    /// Lists the fleets that a peer follows as an insider.
    pub(crate) fn open_to(&self, now: Now, node: NodeId) -> impl Iterator<Item = FleetId> {
        let followed = self.peers.get(&node).into_iter().flat_map(|peer| peer.follows.keys());
        followed.copied().filter(move |id| self.is_insider(now, *id, node))
    }

    /// Answers an outsider's question as if the fleet were empty, and returns whether it was one's.
    pub(super) fn turn_away(&mut self, now: Now, from: NodeId, id: FleetId, query: u64) -> bool {
        if self.is_insider(now, id, from) {
            return false;
        }
        // The notice that authorises its membership may be on its way, and it then asks again.
        if !self.peers[&from].unverified.iter().any(|it| it.fleet() == id) {
            self.send(from, id, Exchange::Members(query, Vec::new()));
        }
        true
    }

    /// Returns whether a message that nobody has asked for may go to a peer. A peer's watches and
    /// queues can be older than its removal.
    pub(crate) fn may_send(&self, now: Now, to: NodeId, message: &FleetMessage) -> bool {
        let FleetMessage::About(id, exchange) = message else { return true };
        let names_others = match exchange {
            Exchange::Holder(listing) => listing.member != to,
            Exchange::Changed(_)
            | Exchange::Copies(_)
            | Exchange::Fellows(_)
            | Exchange::Gone(..)
            | Exchange::Offer(_)
            | Exchange::Report(..)
            | Exchange::Roster(_)
            | Exchange::StandIns(_)
            | Exchange::Titles(_)
            | Exchange::Unconfirmed(_) => true,
            _ => false,
        };
        !names_others || self.is_insider(now, *id, to)
    }
}
