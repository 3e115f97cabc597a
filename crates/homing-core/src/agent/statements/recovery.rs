//! Recovers trust from peers when a run starts with its key but no store, or with an old one.
//!
//! The agent first asks its neighbours for its own latest record, whose trust floor shows which
//! grants were revoked. Until it arrives or `RECOVERY_LOOKUP_TIMEOUT` passes, peers' copies of this
//! agent's statements are held back. Until `RECOVERY_TIMEOUT` passes, pings, streams and messages
//! wait for the peer's statements; trusted peers reconnect without being dialled. One that has long
//! tried in vain does so only after `REDIAL.max`, so an agent that has moved dials those it calls.

use std::collections::BTreeMap;

use homing_types::statement::SignedStatement;
use homing_types::{Mono, NodeId, Now, Statement, StatementKind};

use super::Statements;
use crate::agent::context::Context;
use crate::io::floors::Floors;
use crate::limits::{LINKS_MAX, RECOVERY_TIMEOUT, REDIAL};
use crate::message::TrustSync;
use crate::trust::loans::offers_nothing;
use crate::trust::state::{is_consent, is_reset};
use crate::trust::{SyncOutcome, Terms};

/// The state of a recovery in progress.
#[derive(Debug)]
pub(super) struct Recovery {
    /// Peers' copies of our statements, held until the trust floor is known; `None` afterwards.
    held_back: Option<BTreeMap<NodeId, TrustSync>>,
    /// The time by which trusted peers are expected to have reconnected.
    until: Mono,
    /// Whether a record shows that the key has run with another store.
    pub(super) has_moved: bool,
}

impl Recovery {
    pub(super) fn new(now: Now) -> Self {
        Self {
            held_back: Some(BTreeMap::new()),
            until: now.mono.after(RECOVERY_TIMEOUT),
            has_moved: false,
        }
    }

    /// Removes our own statement from `synced` and holds it until the trust floor is known.
    pub(super) fn hold_back(&mut self, peer: NodeId, sync: &TrustSync, synced: &mut SyncOutcome) {
        let Some(held) = &mut self.held_back else { return };
        let (restored, void) = (synced.restored.take(), synced.void.take());
        if (restored.is_some() || void.is_some()) && held.len() < LINKS_MAX {
            held.insert(peer, sync.clone());
        }
    }
}

impl Statements {
    /// Returns whether the statements that peers return still wait for the trust floor.
    pub(crate) fn is_holding_back(&self) -> bool {
        self.recovery.as_ref().is_some_and(|recovery| recovery.held_back.is_some())
    }

    /// Returns until when lost statements are expected back; `None` if this run lost none.
    pub(crate) fn recovering_until(&self) -> Option<Mono> {
        self.recovery.as_ref().map(|recovery| recovery.until)
    }

    /// Returns by when every running peer will have redialled, if this run follows a move.
    pub(crate) fn redialled_by(&self) -> Option<Mono> {
        self.recovery.as_ref().filter(|it| it.has_moved).map(|it| it.until.after(REDIAL.max))
    }
}

impl Context<'_, Statements> {
    /// Ends what another run has ended among the stored consents. A revocation keeps the sequence, so
    /// a peer whose grant was renewed then can return that.
    pub(super) fn void_stored(&mut self, floors: &Floors) {
        let ours = self.statements.trust.iter().filter_map(|(_, pair)| pair.ours.as_ref());
        let consents = ours.filter(|it| it.consents(self.now) && !is_reset(it));
        let revoked = consents.filter_map(|old| {
            let Some(floor) = floors.above(old) else {
                return self.without_ended(old, None, floors);
            };
            let (kind, content) = (StatementKind::Revoke, Statement::clone(old));
            Statement { kind, issued: floor, expires: None, reason: None, name: None, ..content }
                .sign_limiting(
                    &self.key,
                    None,
                    old.requirement().ok().flatten(),
                    None,
                    old.limits().clone(),
                )
                .and_then(|it| it.continuing(old, &self.key).with_ends(&self.key, old.ends()))
                .ok()
        });
        self.keep(revoked.collect(), None);
    }

    /// Signs an earlier consent again without the services that have been ended since, if any have.
    /// `theirs` is a statement of the peer that is about to be kept.
    pub(super) fn without_ended(
        &self,
        old: &SignedStatement,
        theirs: Option<&SignedStatement>,
        floors: &Floors,
    ) -> Option<SignedStatement> {
        let listed =
            old.services.as_ref().filter(|_| is_consent(old) && !old.is_within_policy())?;
        let rest: Vec<_> = listed.iter().filter(|it| !floors.has_ended(old, it)).cloned().collect();
        if rest.len() == listed.len() {
            return None;
        }
        let theirs = theirs.or_else(|| self.statements.trust.pair(old.to)?.theirs.as_ref());
        let is_needed = !rest.is_empty() || theirs.is_some_and(|it| !offers_nothing(it));
        let revocation = Terms { above: old.sequence, ..Terms::no(StatementKind::Revoke) };
        let reduced = old.reduced(&self.key, is_needed.then_some(rest));
        reduced.or_else(|_| self.sign(old.to, revocation)).ok()
    }

    /// Applies the held statements once the lookup of our record has ended.
    pub(super) fn finish_recovery(&mut self) {
        let held = self.own().recovery.as_mut().and_then(|recovery| recovery.held_back.take());
        for (peer, sync) in held.unwrap_or_default() {
            let synced = self.compare(peer, &sync);
            self.apply(peer, synced);
        }
    }
}
