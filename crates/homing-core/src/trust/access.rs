//! Requests for more access between peers that already trust each other.
//!
//! The requester signs its own grant again and adds the services it asks for. Trust stays mutual and
//! neither scope changes. The request is open until the other side signs a higher sequence.

use homing_types::statement::SignedStatement;
use homing_types::{Now, Scope, Seq, Service, StatementKind};

use super::{Pair, Terms};
use crate::io::TrustState;

/// In a list of services given by a user, this name stands for every service.
pub(crate) const ALL: &str = "all";

/// Returns the services requested by `asker` that still await a decision from `owner`.
pub(crate) fn open_request(asker: &SignedStatement, owner: &SignedStatement) -> Option<Scope> {
    let requested = asker.requested().filter(|_| asker.sequence > owner.sequence)?;
    // A grant that only narrows a policy may list a service without opening it.
    (owner.is_within_policy() || !includes(owner.scope(), &requested)).then_some(requested)
}

fn includes(scope: Scope, other: &Scope) -> bool {
    union(scope.clone(), Some(other.clone())) == scope
}

/// Combines two scopes.
pub(crate) fn union(scope: Scope, more: Option<Scope>) -> Scope {
    match (scope, more) {
        (scope, None) => scope,
        (Scope::Only(a), Some(Scope::Only(b))) => Scope::Only(&a | &b),
        _ => Scope::All,
    }
}

/// Converts a list of services, which may contain [`ALL`], to a scope.
pub(crate) fn scope_of(services: Vec<Service>) -> Scope {
    match services.iter().any(|service| service.as_str() == ALL) {
        true => Scope::All,
        false => Scope::Only(services.into_iter().collect()),
    }
}

/// Converts a scope to the form that statements use, where `None` means all.
pub(crate) fn services_of(scope: Scope) -> Option<Vec<Service>> {
    match scope {
        Scope::All => None,
        Scope::Only(services) => Some(services.into_iter().collect()),
    }
}

impl Pair {
    /// Returns the additional access that the peer is waiting for.
    pub(crate) fn requested_by_peer(&self, now: Now) -> Option<Scope> {
        open_request(self.theirs.as_ref()?, self.ours.as_ref()?)
            .filter(|_| self.state(now) == TrustState::Mutual)
    }

    /// Returns the additional access that we are waiting for.
    pub(crate) fn requested_by_us(&self, now: Now) -> Option<Scope> {
        open_request(self.ours.as_ref()?, self.theirs.as_ref()?)
            .filter(|_| self.state(now) == TrustState::Mutual)
    }

    /// Returns what the peer last granted, or else what we last asked for apart from our offer.
    pub(crate) fn last_wanted(&self) -> Option<Scope> {
        let granted = self.theirs.as_ref().and_then(|theirs| theirs.services.clone());
        let granted = granted.filter(|services| !services.is_empty()).map(scope_of);
        granted.or_else(|| self.ours.as_ref()?.requested())
    }

    /// Returns terms that repeat our current grant.
    pub(crate) fn same_grant(&self, now: Now) -> Option<Terms> {
        let ours = self.ours.as_ref()?;
        Some(Terms {
            kind: StatementKind::Grant,
            services: services_of(ours.approved_scope()),
            expires: ours.expires,
            reason: None,
            name: ours.name.clone(),
            above: Seq(0),
            is_upkeep: false,
            requested: self.requested_by_us(now),
            require: None,
            deference: ours.deference(),
            limits: ours.limits().clone(),
        })
    }

    /// Returns terms that request `more`, or `None` if it is already granted or requested.
    pub(crate) fn request_more(&self, now: Now, more: Scope) -> Option<Terms> {
        let open = self.requested_by_us(now);
        let theirs = self.theirs.as_ref()?;
        let granted =
            if theirs.is_within_policy() { Scope::Only([].into()) } else { theirs.scope() };
        if includes(union(granted, open.clone()), &more) {
            return None;
        }
        Some(Terms { requested: Some(union(more, open)), ..self.same_grant(now)? })
    }
}
