//! What a peer's membership means while it is away, and for a handshake with it.

use homing_types::fleet::{FleetError, Verdict};
use homing_types::statement::{Deference, SignedStatement};
use homing_types::{Name, NodeId, Scope, Service};

use super::{Access, built_in};
use crate::io::{Failure, FleetCause};

impl Access<'_> {
    /// Judges a member that is away as if it were back. That says whether to wait or to queue for
    /// it, and what to show. Nothing is sent or admitted on it, because only a renewal gives access.
    #[must_use]
    pub fn on_return(self) -> Self {
        Self { presumes_return: self.fleets.shared_until(self.now, self.peer).is_none(), ..self }
    }

    /// Returns whether all that the peer lacks is the renewal of its membership.
    pub(crate) fn is_away(&self) -> bool {
        !self.relation().is_trusted() && self.on_return().is_member()
    }

    pub(super) fn shares_fleet(&self) -> bool {
        if self.presumes_return {
            return self.fleets.place_of(self.now, self.peer).is_some();
        }
        self.fleets.shared_until(self.now, self.peer).is_some()
    }

    pub(super) fn verdicts(
        &self,
        from: NodeId,
        to: NodeId,
        service: &Service,
    ) -> Vec<(&Name, Verdict)> {
        if self.presumes_return {
            return self.fleets.verdicts_on_return(self.now, from, to, service).collect();
        }
        self.fleets.verdicts(self.now, from, to, service).collect()
    }

    /// Lists the fleets in which both the peer and this agent are members.
    #[must_use]
    pub fn shared_fleets(&self) -> Vec<Name> {
        let ping = built_in(Service::PING);
        let verdicts = self.verdicts(self.peer, self.me, &ping).into_iter();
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

    /// Returns whether our consent to `scope` lets the peer use a service once it consents too. That
    /// is the consent in force, or else the one that an approval would sign.
    #[must_use]
    pub fn would_open(&self, scope: &Scope, service: &Service) -> bool {
        let defers = match self.ours().filter(|ours| ours.consents(self.now)) {
            Some(ours) => self.defers(ours),
            None => self.new_deference(false) == Some(Deference::Narrow),
        };
        let returned = self.on_return();
        let is_allowed =
            || returned.verdicts(self.peer, self.me, service).iter().any(|(_, it)| it.allowed);
        // A wildcard never covers the console.
        let is_granted = *scope != Scope::All || !service.is_console();
        let own_end = self.ours().and_then(|ours| ours.ends().get(service));
        scope.covers(service)
            && own_end.is_none_or(|end| *end > self.now.wall)
            && if defers { is_allowed() } else { is_granted }
    }

    /// Returns whether a statement waits for both sides to be members, and they are or have been.
    pub(crate) fn has_joined_under(&self, statement: &SignedStatement) -> bool {
        statement.deference() == Some(Deference::OnJoin)
            && self.fleets.has_shared_policy(self.now, self.peer, statement.issued)
    }

    /// Returns whether a statement was signed for shares, and a policy has taken their place.
    pub(crate) fn has_outlived(&self, statement: &SignedStatement) -> bool {
        statement.is_share() && self.fleets.has_shared_policy(self.now, self.peer, statement.issued)
    }

    /// Returns whether a new consent could only narrow a policy, and so could lend nothing.
    #[must_use]
    pub fn is_under_policy(&self) -> bool {
        self.new_deference(false) == Some(Deference::Narrow)
    }

    /// Returns the grant to the peer, if its services can be extended and ended as shares.
    #[must_use]
    pub fn lent(&self) -> Option<&SignedStatement> {
        self.pair?.lent(self.now).filter(|_| !self.is_under_policy())
    }

    /// Returns whether the two trust each other only because one has lent a service to the other.
    #[must_use]
    pub fn is_by_share(&self) -> bool {
        self.ours().is_some_and(SignedStatement::is_share)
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
