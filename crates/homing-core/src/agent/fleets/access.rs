//! Combines fleet memberships with pairwise trust.
//!
//! | pairwise statements | result for a fellow member |
//! |---|---|
//! | none | the policy decides |
//! | mutual trust | the grant decides |
//! | our open request | the policy decides, within the request's scope |
//! | rejected, revoked or expired | no access |

use homing_base::attestation::Requirement;
use homing_base::{NodeId, Now, Service};

use crate::agent::Agent;
use crate::io::TrustState;
use crate::trust::state::is_consent;

impl Agent {
    /// Returns whether the peer shares a fleet with this agent and no statement excludes it.
    pub(in crate::agent) fn shares_fleet(&self, now: Now, peer: NodeId) -> bool {
        // The state is not enough: a revoked peer can change it to `Pending` with a new request.
        let excluded = || {
            self.trust.pair(peer).is_some_and(|pair| match (&pair.ours, &pair.theirs) {
                (Some(ours), Some(theirs)) => !ours.consents(now) || !theirs.consents(now),
                (ours, theirs) => ours.iter().chain(theirs).any(|only| !is_consent(only)),
            })
        };
        peer != self.me && self.fleets.machine.shared_until(now, peer).is_some() && !excluded()
    }

    /// Returns the state of trust, which is mutual for a fellow member.
    pub(in crate::agent) fn effective_trust(&self, now: Now, peer: NodeId) -> TrustState {
        if self.shares_fleet(now, peer) { TrustState::Mutual } else { self.trust.state(now, peer) }
    }

    /// Returns whether the peer may use the main door: it is trusted pairwise or a member in use.
    pub(in crate::agent) fn is_admitted(&self, now: Now, peer: NodeId) -> bool {
        self.trust.is_mutual(now, peer) || self.is_contact(peer)
    }

    /// Lists the requirement, if any, of each shared fleet that lets `peer` use a local service.
    /// The list is empty if no fleet allows it or pairwise trust decides.
    pub(in crate::agent) fn fleet_requirements(
        &self,
        now: Now,
        peer: NodeId,
        service: &Service,
    ) -> Vec<Option<Requirement>> {
        let ours = self.trust.pair(peer).and_then(|pair| pair.ours.as_ref());
        let narrowed = ours.is_some_and(|ours| ours.consents(now) && !ours.scope().admits(service));
        if narrowed || self.trust.is_mutual(now, peer) || !self.shares_fleet(now, peer) {
            return Vec::new();
        }
        let verdicts = self.fleets.machine.verdicts(now, peer, self.me, service);
        verdicts
            .filter(|(_, verdict)| verdict.allowed)
            .map(|(_, verdict)| verdict.requirement)
            .collect()
    }
}
