//! What the view of a peer's trust means for access and for its pending request.

use homing_types::Service;

use super::access::Relation;
use crate::io::TrustState;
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
