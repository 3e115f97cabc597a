//! A relay that looks after a fleet, and an administrator that gives a relay its members back.

use homing_types::fleet::{FleetId, Ledger};
use homing_types::{IdentityKey, NodeId, Now, PublicKey};

use super::Fleets;
use super::limits::{HANDOVER, UNCONFIRMED_MAX};

/// Finds the one of a relay's keys that a fleet trusts.
pub(super) fn trusted_key<'k>(keys: &'k [IdentityKey], ledger: &Ledger) -> Option<&'k IdentityKey> {
    keys.iter().find(|key| ledger.is_trusted_relay(&key.public()))
}

impl Fleets {
    /// Lists the keys of which a fleet has to trust one, so that this node confirms its members.
    pub fn confirmers(&self) -> impl Iterator<Item = PublicKey> {
        self.confirmers.iter().map(IdentityKey::public)
    }

    /// Returns the key with which this node looks after a fleet, if the fleet has trusted it to.
    #[must_use]
    pub fn confirmer(&self, id: FleetId) -> Option<&IdentityKey> {
        trusted_key(&self.confirmers, self.ledger(id)?)
    }

    fn looks_after(&self, id: FleetId) -> bool {
        self.confirmer(id).is_some()
    }

    /// Lists the fleets that this node looks after.
    pub fn wards(&self) -> impl Iterator<Item = FleetId> {
        self.fleets.keys().copied().filter(|id| self.looks_after(*id))
    }

    /// Lists this agent's fleets that a relay looks after.
    pub fn in_custody(&self) -> impl Iterator<Item = FleetId> {
        let joined = self.involved().filter(|(_, it)| it.directory.member(self.me).is_some());
        joined.filter(|(_, it)| it.directory.ledger.trusted_relays().count() > 0).map(|(id, _)| id)
    }

    /// Finds a linked relay that looks after one of this agent's fleets, and so keeps its log.
    #[must_use]
    pub fn log_keeper(&self) -> Option<NodeId> {
        self.in_custody().find_map(|id| self.log_keepers(id).next())
    }

    /// Lists the linked relays that look after a fleet.
    pub fn log_keepers(&self, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.seeds_of(id).filter(move |seed| self.peers[seed].looks_after.contains(&id))
    }

    /// Lists the fleets in which an agent is known to have signed a membership, valid or not.
    pub fn joined_by(&self, node: NodeId) -> impl Iterator<Item = FleetId> {
        let joined = self.fleets.iter().filter(move |(_, it)| it.directory.member(node).is_some());
        joined.map(|(id, _)| *id)
    }

    /// Confirms a linked member that is due, unless another relay may know of a closure that this one
    /// has missed. [`Fleets::confirm_all`] catches up in that case.
    pub(super) fn confirm_arrival(&mut self, now: Now, id: FleetId, node: NodeId) {
        if self.looks_after(id) && self.peers.contains_key(&node) {
            let is_only_relay = self.fleets[&id].directory.ledger.relays().len() <= 1;
            // A relay that has not linked by now is down, and members must not wait for it.
            let linked_by = self.started.after(HANDOVER);
            let is_alone = !self.has_seed(id) && now.mono >= linked_by;
            if is_only_relay || is_alone || self.seeds_of(id).any(|it| self.is_in_sync(it, id)) {
                self.sign_confirmations(now, id, Some(node));
            } else if now.mono < linked_by {
                self.next_round = self.next_round.min(linked_by);
            }
        }
    }

    /// Confirms the members that are due, in every fleet that this node looks after.
    pub(super) fn confirm_all(&mut self, now: Now) {
        for id in self.wards().collect::<Vec<_>>() {
            self.sign_confirmations(now, id, None);
        }
    }

    pub(super) fn sign_confirmations(&mut self, now: Now, id: FleetId, only: Option<NodeId>) {
        let Some(key) = self.confirmer(id) else { return };
        let directory = &self.fleets[&id].directory;
        let sign = |membership| directory.ledger.confirm(now.wall, key, membership).ok();
        let notices: Vec<_> = match only {
            Some(node) => {
                let due = directory.member(node).filter(|it| directory.is_due(now.wall, it));
                due.and_then(|member| sign(&member.membership)).into_iter().collect()
            }
            None => {
                directory.unconfirmed(now.wall).take(UNCONFIRMED_MAX).filter_map(sign).collect()
            }
        };
        self.confirm(now, notices);
    }
}
