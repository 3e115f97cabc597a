//! A grant as single services, so that one can be lent or ended without changing the others.

use std::collections::BTreeMap;

use homing_types::attestation::Requirement;
use homing_types::permit::CallLimits;
use homing_types::statement::{Deference, SignedStatement};
use homing_types::{Now, Service, StatementKind, Wall};

use super::access::{ALL, scope_of, services_of};
use super::{Pair, Terms};
use crate::io::TrustState;

/// The end of what lasts until it is revoked.
pub(crate) const NEVER: Wall = Wall(u64::MAX);

/// The terms of one service.
#[derive(Clone, Debug)]
pub(crate) struct Loan {
    pub end: Wall,
    pub limits: CallLimits,
}

impl Loan {
    /// Returns whether it allows all that `other` does, for as long.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.end >= other.end && other.limits.is_within(&self.limits)
    }
}

/// The services of a grant. A wildcard is the one service [`ALL`].
#[derive(Clone, Debug)]
pub(crate) struct Loans {
    pub services: BTreeMap<Service, Loan>,
    /// How long the statement must last for what this agent uses at the peer.
    pub needed_until: Wall,
    /// As in [`Terms::require`].
    pub require: Option<Option<Requirement>>,
    pub deference: Option<Deference>,
    /// As in [`Terms::is_upkeep`].
    pub is_upkeep: bool,
    /// Whether no handshake has a part in the statement.
    pub is_share: bool,
}

impl Pair {
    /// Returns our consent if trust is mutual, or if it is a grant that awaits its borrower's.
    pub(crate) fn in_force(&self, now: Now) -> Option<&SignedStatement> {
        self.ours.as_ref().filter(|ours| match self.state(now) {
            TrustState::Mutual => true,
            TrustState::Requested => ours.kind == StatementKind::Grant,
            _ => false,
        })
    }

    /// Returns our consent if it is in force, or is a grant that could return to force. One that a
    /// thief may have signed takes `key confirm` instead.
    pub(crate) fn lent(&self, now: Now) -> Option<&SignedStatement> {
        let grant = self.ours.as_ref().filter(|ours| ours.kind == StatementKind::Grant);
        self.in_force(now).or(grant).filter(|s| !s.is_within_policy() && s.unconfirmed().is_none())
    }

    /// Returns whether the peer's consent opens any service.
    pub(crate) fn is_borrowing(&self, now: Now) -> bool {
        self.theirs.as_ref().is_some_and(|s| s.consents(now) && !offers_nothing(s))
    }
}

impl Loans {
    pub(crate) fn none() -> Self {
        let deference = Some(Deference::OnJoin);
        Self {
            services: BTreeMap::new(),
            needed_until: Wall(0),
            require: None,
            deference,
            is_upkeep: false,
            is_share: true,
        }
    }

    /// Takes our statement apart, whether or not it is in force.
    pub(crate) fn of(now: Now, pair: &Pair) -> Self {
        let Some(ours) = &pair.ours else { return Self::none() };
        let listed = services_of(ours.approved_scope()).unwrap_or_else(|| vec![wildcard()]);
        let loan = |service: Service| {
            let end = ours.end_of(&service).unwrap_or(NEVER);
            let limits = ours.limits().get(&service).cloned().unwrap_or_default();
            (service, Loan { end, limits })
        };
        let is_needed = pair.is_borrowing(now) || offers_nothing(ours);
        Self {
            services: listed.into_iter().map(loan).collect(),
            needed_until: if is_needed { ours.expires.unwrap_or(NEVER) } else { Wall(0) },
            require: None,
            deference: ours.deference(),
            is_upkeep: false,
            is_share: ours.is_share(),
        }
    }

    /// Returns only what is in force, so that a share never revives an earlier offer.
    pub(crate) fn in_force(now: Now, pair: &Pair) -> Self {
        pair.in_force(now).map_or_else(Self::none, |_| Self::of(now, pair))
    }

    pub(crate) fn has_wildcard(&self) -> bool {
        self.services.contains_key(&wildcard())
    }

    /// Returns whether they allow all that `loan` does, for as long.
    pub(crate) fn include(&self, service: &Service, loan: &Loan) -> bool {
        let any = self.services.get(&wildcard()).filter(|_| !service.is_console());
        let held = self.services.get(service).or(any);
        held.is_some_and(|held| held.includes(loan))
    }

    /// Returns the grant of the services that have not ended, and those that end before it.
    pub(crate) fn into_terms(mut self, now: Now) -> (Terms, BTreeMap<Service, Wall>) {
        self.services.retain(|_, loan| loan.end > now.wall);
        // A wildcard cannot end before its statement.
        let least = if self.has_wildcard() { Wall(0) } else { self.needed_until };
        let last = self.services.values().map(|loan| loan.end).fold(least, Wall::max);
        let earlier = self.services.iter().filter(|(_, loan)| loan.end < last);
        let limited = self.services.iter().filter(|(_, loan)| !loan.limits.is_empty());
        let terms = Terms {
            services: services_of(scope_of(self.services.keys().cloned().collect())),
            expires: (last != NEVER).then_some(last.max(now.wall)),
            require: self.require,
            deference: self.deference,
            is_upkeep: self.is_upkeep,
            limits: limited.map(|(name, loan)| (name.clone(), loan.limits.clone())).collect(),
            ..Terms::no(StatementKind::Grant)
        };
        (terms, earlier.map(|(name, loan)| (name.clone(), loan.end)).collect())
    }
}

pub(crate) fn offers_nothing(statement: &SignedStatement) -> bool {
    statement.services.as_ref().is_some_and(Vec::is_empty)
}

fn wildcard() -> Service {
    ALL.parse().expect("it is a valid name")
}
