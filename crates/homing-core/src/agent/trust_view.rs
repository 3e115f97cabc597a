//! What the view of a peer's trust means for access and for its pending request, and what is lent.

use homing_base::statement::SignedStatement;
use homing_base::{NodeId, Now, Service};

use super::Agent;
use super::access::Relation;
use crate::io::{ShareOffer, TrustState};
use crate::trust::access::{open_request, services_of};
use crate::trust::request;
use crate::view::{RequestView, TrustView};

impl TrustView {
    /// Returns the state that access follows, which is mutual for any trusted peer.
    #[must_use]
    pub fn effective_state(&self) -> TrustState {
        if let Relation::Untrusted(state) = self.relation { state } else { TrustState::Mutual }
    }

    /// Returns what approving the peer's pending request would grant, if there is one.
    #[must_use]
    pub fn request(&self) -> Option<RequestView> {
        request::pending(self.state, self.ours.as_ref(), self.theirs.as_ref())
    }

    /// Returns the services of the peer's pending request, if any. `Some(None)` means all services.
    #[must_use]
    pub fn pending_services(&self) -> Option<Option<Vec<Service>>> {
        let theirs = self.theirs.as_ref()?;
        match self.state {
            TrustState::Pending => Some(services_of(request::asked(theirs))),
            TrustState::Mutual => open_request(theirs, self.ours.as_ref()?).map(services_of),
            _ => None,
        }
    }
}

impl Agent {
    /// Returns the offers to lend a service, oldest first.
    #[must_use]
    pub fn share_offers(&self) -> &[ShareOffer] {
        &self.state.statements.offers
    }

    /// Returns the grant to a peer, if its services can be extended and ended as shares.
    #[must_use]
    pub fn lent_to(&self, now: Now, peer: NodeId) -> Option<&SignedStatement> {
        let grant = self.state.statements.trust.pair(peer)?.lent(now)?;
        (!self.access(now, peer).is_under_policy()).then_some(grant)
    }
}
