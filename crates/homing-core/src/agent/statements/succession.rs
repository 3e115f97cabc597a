//! Carries this agent's statements over to a new working key.
//!
//! | a statement of an earlier key | becomes |
//! |---|---|
//! | in this agent's store | the same statement |
//! | in its store, but that key was stolen | unconfirmed |
//! | returned by a peer | unconfirmed, because an old key can leak at any time and backdate it |

use homing_types::statement::SignedStatement;
use homing_types::{NodeId, StatementKind};

use super::Statements;
use crate::agent::context::{Context, Outcome};
use crate::io::{Answer, Failure};
use crate::limits::UNCONFIRMED_MAX;
use crate::trust::Terms;

impl Statements {
    /// Lists this agent's statements that wait for its owner's confirmation.
    pub(crate) fn unconfirmed(&self) -> impl Iterator<Item = &SignedStatement> {
        let ours = self.trust.iter().filter_map(|(_, pair)| pair.ours.as_ref());
        ours.filter(|statement| statement.unconfirmed().is_some())
    }
}

impl Context<'_, Statements> {
    /// Signs the stored statements of earlier keys with this one.
    pub(super) fn take_over_stored(&mut self) {
        let ours = self.statements.trust.iter().filter_map(|(_, pair)| pair.ours.as_ref());
        let earlier = ours.filter(|old| old.generation() < self.key.generation());
        let renewed = earlier.filter_map(|old| {
            if old.generation() < self.key.epoch() {
                return self.suspend(old);
            }
            old.signed_again(&self.key).ok()
        });
        self.keep(renewed.collect(), None);
    }

    /// Returns what to keep of a statement that a peer has returned and another key has signed.
    /// `reduced` is its copy without the services that have ended, if any have.
    pub(super) fn take_over_returned(
        &self,
        old: &SignedStatement,
        reduced: Option<SignedStatement>,
    ) -> Option<SignedStatement> {
        // A thief can sign for any number of accomplices.
        let has_room = self.statements.unconfirmed().count() < UNCONFIRMED_MAX;
        if !has_room || old.generation() >= self.key.generation() {
            return None;
        }
        self.suspend(reduced.as_ref().unwrap_or(old))
    }

    /// A statement whose terms cannot be copied is revoked, so that it does not stay in force.
    fn suspend(&self, old: &SignedStatement) -> Option<SignedStatement> {
        let suspended = old.suspended(self.now.wall, &self.key);
        suspended.or_else(|_| self.sign(old.to, Terms::no(StatementKind::Revoke))).ok()
    }

    /// Puts the unconfirmed statements about these peers back into force.
    pub(crate) fn confirm(&mut self, peers: &[NodeId]) -> Outcome {
        self.check_active()?;
        let chosen = self.statements.unconfirmed().filter(|old| peers.contains(&old.to));
        let confirmed: Result<Vec<_>, _> =
            chosen.map(|old| old.confirmed(self.now.wall, &self.key)).collect();
        let confirmed = confirmed.map_err(|error| Failure::Invalid(error.to_string()))?;
        let changed = !confirmed.is_empty();
        self.keep(confirmed, None);
        Ok(Answer::Done { changed })
    }
}
