//! Moves a rename or retag to the invitation of a later token.
//!
//! ```text
//! member ──Transfer──► carrier ──Transfer──► administrator      the answer is a Confirm
//! ```
//! The member does not use the token, whose tags it must not get. It only signs a membership with
//! it, as *proof* that it has the token, so that the earlier invitation can be revoked. If the
//! token has a use limit, its counter signs the proof first, as it would an application.

use homing_types::fleet::{FleetId, Ledger, Membership, Notice, Terms, Token};
use homing_types::{Name, NodeId, Now};

use super::counters::counter_of;
use super::limits::UNCONFIRMED_MAX;
use super::rows::Row;
use super::wire::Exchange;
use super::{Fleet, Fleets, basis};

impl Fleets {
    /// Takes only the relays and the invitation from a token, and returns whether it was new.
    pub(super) fn keep_assignment(&mut self, now: Now, token: &Token) -> bool {
        let id = token.ledger().id();
        self.merge(now, id, token.ledger().notices().cloned().collect(), None);
        self.adopt_relays(token, false);
        let directory = &self.fleets[&id].directory;
        let mut terms = Terms::new(now.wall, self.key.public(), token.invitation());
        terms.ephemeral =
            terms.ephemeral.max(directory.member(self.me).and_then(|own| own.membership.ephemeral));
        let offered = basis::offer(&directory.ledger, token);
        Membership::issue(now.wall, &self.key, offered, token.secret(), terms)
            .is_ok_and(|proof| self.request_transfer(now, proof))
    }

    /// Stores and sends this agent's proof, and returns whether that was needed.
    pub(super) fn request_transfer(&mut self, now: Now, proof: Membership) -> bool {
        let (id, me) = (proof.fleet(), self.me);
        let fleet = &self.fleets[&id];
        let is_latest = fleet
            .transfers
            .get(&me)
            .is_none_or(|held| held.notice().issued() < proof.notice().issued());
        // The ledger may not have the reassignment yet, so the other conditions are checked later.
        let is_assigned =
            fleet.directory.member(me).and_then(|own| own.confirmation()).is_some_and(|it| {
                fleet.directory.ledger.is_assignment(it) && it.issued() < proof.notice().issued()
            });
        if is_latest && is_assigned {
            self.store_proof(proof);
            self.send_transfer(now, id);
        }
        is_latest && is_assigned
    }

    fn store_proof(&mut self, proof: Membership) {
        let id = proof.fleet();
        self.write(id, Row::Transfer, Some(proof.bytes()));
        self.fleet_mut(id).transfers.insert(proof.node_id(), proof);
    }

    /// Returns this agent's proof if it lacks only its counter's signature. No other may spend a use.
    pub(super) fn uncounted_proof<'a>(&self, now: Now, fleet: &'a Fleet) -> Option<&'a Membership> {
        let proof = fleet.transfers.get(&self.me).filter(|it| it.awaits_counter())?;
        let held = fleet.directory.member(self.me)?.confirmation()?;
        fleet.directory.ledger.can_transfer_once_counted(now.wall, held, proof).then_some(proof)
    }

    /// Asks the counter to sign this agent's proof, if that is needed.
    pub(super) fn count_proof(&mut self, now: Now, id: FleetId) {
        let Some(mut proof) = self.uncounted_proof(now, &self.fleets[&id]).cloned() else { return };
        // The counter may have been away for longer than a membership lasts.
        if proof.until <= now.wall
            && let Ok(renewed) = proof.renew(now.wall, &self.key)
        {
            self.store_proof(renewed.clone());
            proof = renewed;
        }
        self.ask_counter(now, &proof);
    }

    /// Takes the counter's signature for this agent's proof, or drops a proof that it has refused.
    pub(super) fn on_proof_counted(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        certificate: Option<Vec<u8>>,
    ) {
        let proof = self.fleets.get(&id).and_then(|fleet| fleet.transfers.get(&self.me));
        let Some(proof) = proof.filter(|it| it.awaits_counter() && counter_of(it) == Some(from))
        else {
            return;
        };
        match certificate.map(|certificate| proof.accept(&self.key, certificate)) {
            Some(Ok(counted)) => {
                self.store_proof(counted);
                self.send_transfer(now, id);
            }
            Some(Err(error)) => tracing::debug!(%error, "certificate refused"),
            None => {
                tracing::warn!("the newer token has no uses left, so the earlier invitation stays");
                let me = self.me;
                self.fleet_mut(id).transfers.remove(&me);
                self.write(id, Row::Transfer, None);
            }
        }
    }

    /// Sends this agent's proof to its counter or its seeds, unless the transfer has been made.
    pub(super) fn send_transfer(&mut self, now: Now, id: FleetId) {
        self.count_proof(now, id);
        let fleet = &self.fleets[&id];
        if let Some(proof) =
            fleet.transfers.get(&self.me).filter(|it| fleet.transferable(now, it).is_some())
        {
            let (proof, seeds) = (proof.clone(), self.seeds_of(id).collect());
            self.pass_on_proof(&proof, seeds);
        }
    }

    /// Forgets the proofs of others, which repeat them in every round like this agent.
    pub(super) fn repeat_transfers(&mut self, now: Now) {
        let me = self.me;
        for id in self.ids(None).collect::<Vec<_>>() {
            self.fleet_mut(id).transfers.retain(|node, _| *node == me);
            self.send_transfer(now, id);
        }
    }

    pub(super) fn on_transfer(&mut self, now: Now, from: NodeId, id: FleetId, bytes: &[u8]) {
        let fleet = &self.fleets[&id];
        let Some(proof) = Membership::parse(bytes).ok().filter(|it| it.node_id() != self.me) else {
            return;
        };
        let Some(assignment) = fleet.transferable(now, &proof) else { return };
        if let Some(key) = self.confirmer(id) {
            let signed = fleet.directory.ledger.transfer(now.wall, key, assignment, &proof);
            self.confirm(now, signed.into_iter().collect());
        } else if fleet.administered && fleet.transfers.len() < UNCONFIRMED_MAX {
            self.fleet_mut(id).transfers.insert(proof.node_id(), proof);
        } else if from == proof.node_id() {
            let signers = self.administrators(id).collect();
            self.pass_on_proof(&proof, signers);
        }
    }

    fn pass_on_proof(&mut self, proof: &Membership, recipients: Vec<NodeId>) {
        for node in recipients {
            if self.has_greeted(node) {
                self.send(node, proof.fleet(), Exchange::Transfer(proof.bytes().to_vec().into()));
            }
        }
    }

    /// Returns a fleet's ledger and the assignments that a signer should move, each with its proof.
    #[must_use]
    pub fn due_transfers(
        &self,
        now: Now,
        fleet: &Name,
    ) -> Option<(Ledger, Vec<(Notice, Membership)>)> {
        let (_, fleet) = self.named(Some(fleet)).next()?;
        let due = fleet
            .transfers
            .values()
            .filter_map(|proof| Some((fleet.transferable(now, proof)?.clone(), proof.clone())));
        let due: Vec<_> = due.collect();
        (!due.is_empty()).then(|| (fleet.directory.ledger.clone(), due))
    }
}

impl Fleet {
    /// Returns the assignment that should move to the invitation of `proof`, if any.
    fn transferable(&self, now: Now, proof: &Membership) -> Option<&Notice> {
        let held = self.directory.member(proof.node_id())?.confirmation();
        held.filter(|held| self.directory.ledger.can_transfer(now.wall, held, proof))
    }
}
