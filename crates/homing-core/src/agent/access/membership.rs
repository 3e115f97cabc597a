//! What a peer's membership means for a handshake with it.

use homing_base::fleet::FleetError;
use homing_base::statement::{Deference, SignedStatement};
use homing_base::{Name, Service};

use super::{Access, built_in};
use crate::io::{Failure, FleetCause};

impl Access<'_> {
    /// Lists the fleets in which both the peer and this agent are members.
    #[must_use]
    pub fn shared_fleets(&self) -> Vec<Name> {
        let ping = built_in(Service::PING);
        let verdicts = self.fleets.verdicts(self.now, self.peer, self.me, &ping);
        verdicts.map(|(fleet, _)| fleet.clone()).collect()
    }

    /// Returns a fleet of this agent in which the peer's membership has ended, and why it has.
    #[must_use]
    pub fn former_fleet(&self) -> Option<(Name, FleetError)> {
        let Failure::Fleet(failure) = self.fleets.exclusion(self.now, self.peer)? else {
            return None;
        };
        let FleetCause::Peer { error, .. } = failure.cause else { return None };
        Some((failure.fleet, error))
    }

    /// Returns how a new consent defers to the policy, unless the user chooses to go beyond it.
    ///
    /// A membership can be unknown here, or have lapsed while the peer was away. So a consent also
    /// narrows if it renews or answers one that does.
    pub(crate) fn new_deference(&self, beyond_policy: bool) -> Option<Deference> {
        let narrows = |s: &SignedStatement| s.deference() == Some(Deference::Narrow);
        let may_be_member = self.fleets.shared_until(self.now, self.peer).is_some()
            || matches!(self.former_fleet(), Some((_, FleetError::Expired { .. })))
            || self.ours().is_some_and(narrows)
            || self.theirs().is_some_and(narrows);
        (may_be_member && !beyond_policy).then_some(Deference::Narrow)
    }
}
