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

    /// Returns whether one of the two statements gives no more than a policy allows.
    #[must_use]
    pub fn defers(&self, statement: &SignedStatement) -> bool {
        statement.is_within_policy() || self.has_joined_under(statement)
    }

    /// Returns whether a statement waits for both sides to be members, and they are or have been.
    pub(crate) fn has_joined_under(&self, statement: &SignedStatement) -> bool {
        statement.deference() == Some(Deference::OnJoin)
            && self.fleets.has_shared_policy(self.now, self.peer, statement.issued)
    }

    /// Returns how a new consent defers to the policy, unless the user chooses to go beyond it.
    ///
    /// A membership can be unknown here, or have lapsed while the peer was away. So a consent also
    /// narrows if it renews or answers one that does.
    pub(crate) fn new_deference(&self, beyond_policy: bool) -> Option<Deference> {
        let narrows = |s: &SignedStatement| s.deference() == Some(Deference::Narrow);
        let may_be_member = self.fleets.shared_until(self.now, self.peer).is_some()
            || matches!(self.former_fleet(), Some((_, FleetError::Expired { .. })))
            || self.ours().is_some_and(|s| narrows(s) || self.has_joined_under(s))
            || self.theirs().is_some_and(narrows);
        (!beyond_policy).then_some(if may_be_member {
            Deference::Narrow
        } else {
            Deference::OnJoin
        })
    }
}
