//! The one place that decides whether a peer may use a service, and on what basis.
//!
//! | pairwise statements | fellow member | other peer |
//! |---|---|---|
//! | mutual trust, the owner's grant is full | the grant decides | the grant decides |
//! | mutual trust, the owner's grant narrows | the policy decides, within the grant's scope | no access |
//! | none, a reset, only the caller's request, or only shares from before | the policy decides | no access |
//! | the owner's open request | the policy decides, within the request's scope | no access |
//! | rejected, revoked or expired | no access | no access |
//!
//! The *owner* is the side whose service is called. [`membership`] decides which grants narrow,
//! and [`exceptions`] compares a grant with the policy. [`own`] decides on the agent's own calls.
//! What a grant or policy permits may still need [`Evidence`], and [`permits`] says which requests it
//! covers. Nothing here changes any state: fetching evidence and closing streams are the jobs of
//! the parts that ask. [`copies`] decides on content that another agent has published.

mod copies;
mod evidence;
mod exceptions;
mod membership;
mod own;
mod permits;
#[cfg(test)]
mod tests;

use homing_types::fleet::{self, Reason};
use homing_types::permit::Permit;
use homing_types::statement::SignedStatement;
use homing_types::{InstanceId, Name, NodeId, Now, Scope, Service};

use crate::fleets::Fleets;
use crate::io::{
    EvidenceStatus, Failure, FleetCause, FleetFailure, Report, ServiceRequirements, TrustState,
};
use crate::message::Refusal;
use crate::restrictions::Restrictions;
use crate::trust::Pair;
use crate::trust::state::is_consent;
pub use copies::{Passage, Publisher};
pub use evidence::Evidence;
pub use permits::GRANT_RULE;

/// Everything that bears on access between this agent and one peer, at one time.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    pub(super) now: Now,
    pub(super) me: NodeId,
    pub(super) peer: NodeId,
    pub(super) is_sandboxed: bool,
    /// The endpoint that the evidence must belong to; `None` for the peer's current one.
    pub(super) endpoint: Option<InstanceId>,
    pub(super) pair: Option<&'a Pair>,
    pub(super) fleets: &'a Fleets,
    pub(super) services: &'a ServiceRequirements,
    pub(super) restrictions: &'a Restrictions,
    /// The latest report on the peer's current instance.
    pub(super) report: Option<&'a Report>,
    /// Whether a member that is away is judged as if it were back.
    pub(super) presumes_return: bool,
}

/// Why a peer is trusted, if it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Both sides consent, and need no fleet for it.
    Pairwise,
    /// Both are members of a fleet, and the peer would lose its access with its membership.
    Member,
    /// The peer has no access. This is the state of the statements with it.
    Untrusted(TrustState),
}

impl Relation {
    /// Returns whether the peer is trusted, pairwise or as a fellow member.
    #[must_use]
    pub fn is_trusted(self) -> bool {
        !matches!(self, Self::Untrusted(_))
    }
}

/// The answer for one service in one direction.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The relation to the peer.
    pub relation: Relation,
    /// Whether the call may go ahead.
    pub verdict: Verdict,
    /// What permitted or denied it.
    pub basis: Basis,
    /// What the peer has to prove, and whether it has.
    pub evidence: Evidence,
    /// Whether a full grant decided, so that no policy applies.
    pub replaces_policy: bool,
    /// What the caller may do at the service, whatever the evidence.
    pub permit: Permit,
}

/// Whether a call may go ahead.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The call may go ahead.
    Allow,
    /// It is permitted, but the peer's evidence does not meet the requirements.
    NeedsEvidence,
    /// It is not permitted, for this reason.
    Deny(Failure),
}

/// What a verdict rests on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Basis {
    /// The peer is not trusted.
    NoTrust,
    /// The caller is this agent, and no rule decides.
    Own,
    /// The statement of the service's owner, which has this scope.
    Grant(Scope),
    /// The policy of a fleet that both are in.
    Policy {
        /// The fleet's name.
        fleet: Name,
        /// The rule or default that applied.
        reason: Reason,
    },
}

impl Decision {
    fn new(
        relation: Relation,
        (basis, permit): (Basis, Permit),
        denial: Option<Failure>,
        evidence: Evidence,
    ) -> Self {
        let verdict = match denial {
            Some(failure) => Verdict::Deny(failure),
            None if evidence.status == EvidenceStatus::Verified => Verdict::Allow,
            None => Verdict::NeedsEvidence,
        };
        Self { relation, verdict, basis, evidence, replaces_policy: false, permit }
    }

    /// Returns whether a grant or policy permits the call, whatever the evidence.
    #[must_use]
    pub fn is_permitted(&self) -> bool {
        !matches!(self.verdict, Verdict::Deny(_))
    }

    /// Turns a denial into its failure.
    ///
    /// # Errors
    /// Fails with the reason if the call is not permitted.
    pub fn check(self) -> Result<Evidence, Failure> {
        if let Verdict::Deny(failure) = self.verdict { Err(failure) } else { Ok(self.evidence) }
    }
}

impl Access<'_> {
    /// Judges the evidence for one of the peer's endpoints instead of its current one.
    #[must_use]
    pub fn at(self, endpoint: InstanceId) -> Self {
        Self { endpoint: Some(endpoint), ..self }
    }

    /// Returns the relation to the peer.
    #[must_use]
    pub fn relation(&self) -> Relation {
        // The peer's full grant outlives our own membership. It cannot make up for the peer's,
        // because then a removed member could keep itself trusted.
        let is_outside = || self.fleets.own(self.now).next().is_none();
        match self.state() {
            _ if self.is_full(self.ours()) => Relation::Pairwise,
            _ if self.is_member() => Relation::Member,
            _ if self.is_full(self.theirs()) && is_outside() => Relation::Pairwise,
            TrustState::Mutual => Relation::Untrusted(TrustState::None),
            state => Relation::Untrusted(state),
        }
    }

    fn state(&self) -> TrustState {
        self.pair.map_or(TrustState::None, |pair| pair.state(self.now))
    }

    fn ours(&self) -> Option<&SignedStatement> {
        self.pair?.ours.as_ref().filter(|it| !self.has_outlived(it))
    }

    fn theirs(&self) -> Option<&SignedStatement> {
        self.pair?.theirs.as_ref().filter(|it| !self.has_outlived(it))
    }

    /// Returns whether one of the two statements is in force and replaces any policy.
    fn is_full(&self, statement: Option<&SignedStatement>) -> bool {
        statement.is_some_and(|s| !self.defers(s)) && self.state() == TrustState::Mutual
    }

    /// Returns the scope of the owner's statement if that alone decides on a service: it is a full
    /// grant, or it leaves the service out.
    fn deciding_scope(&self, owner: Option<&SignedStatement>, service: &Service) -> Option<Scope> {
        let scope = owner.filter(|s| s.consents(self.now))?.scope_at(self.now.wall);
        (self.is_full(owner) || !scope.admits(service)).then_some(scope)
    }

    /// Returns what the peer may use here whether or not it is a member.
    pub(crate) fn full_grant(&self) -> Option<Scope> {
        self.is_full(self.ours()).then(|| self.granted())
    }

    /// Returns whether the peer shares a fleet with this agent and no statement excludes it. It may
    /// be trusted pairwise as well.
    pub(crate) fn is_member(&self) -> bool {
        self.peer != self.me && self.shares_fleet() && !self.is_excluded()
    }

    /// Returns whether a statement shuts the peer out, whatever a fleet says.
    pub(crate) fn is_excluded(&self) -> bool {
        // The state is not enough: a revoked peer can change it to `Pending` with a new request.
        let has_both = self.pair.is_some_and(|pair| pair.ours.is_some() && pair.theirs.is_some());
        let excludes =
            |it: &SignedStatement| !is_consent(it) || (has_both && !it.consents(self.now));
        self.ours().into_iter().chain(self.theirs()).any(excludes)
    }

    /// Decides whether the peer may use a service of this agent.
    #[must_use]
    pub fn incoming(&self, service: &Service) -> Decision {
        if self.peer == self.me {
            return self.own(service);
        }

        let (peer, relation) = (self.peer, self.relation());
        let mut rules = Vec::new();
        let (basis, mut permit) = match (relation, self.deciding_scope(self.ours(), service)) {
            (Relation::Untrusted(_), _) | (Relation::Pairwise, None) => no_trust(),
            (Relation::Member, None) => {
                rules.extend(self.verdicts(peer, self.me, service));
                by_policy(self.best_rule(&rules), &rules)
            }
            (_, Some(scope)) => by_grant(scope, service),
        };

        // The limits of the grant and of a port's names only narrow what is permitted already.
        let permitted = permit.for_stream().allows;
        if permitted {
            let ports = self.fleets.ports_behind(service);
            permit = self.within_grant(permit, self.ours(), service, ports);
            permit = self.within_names(permit, service);
        }

        let denial = (!permitted).then(|| match relation {
            Relation::Untrusted(TrustState::Expired) => {
                Failure::Refused { peer, refusal: Refusal::TrustExpired }
            }
            Relation::Untrusted(state) => Failure::NotTrusted { peer, state },
            _ => Failure::ScopeDenied { peer, service: service.clone(), scope: self.granted() },
        });

        let evidence = self.evidence_for(service, &rules);
        let decision = Decision::new(relation, (basis, permit), denial, evidence);
        Decision { replaces_policy: self.is_full(self.ours()), ..decision }
    }

    /// Decides whether the peer may use the web console, which a wildcard never covers.
    #[must_use]
    pub fn may_use_console(&self, service: &Service) -> bool {
        let decision = self.incoming(service);
        let approved = self.pair.and_then(|pair| Some(pair.ours.as_ref()?.approved_scope()));
        let is_named = match decision.basis {
            Basis::Grant(_) => matches!(approved, Some(Scope::Only(all)) if all.contains(service)),
            Basis::Own => false,
            // A policy covers the console only in rules that name it.
            _ => true,
        };
        decision.is_permitted() && is_named
    }

    /// Decides whether this agent may use a service of the peer, as far as it knows.
    #[must_use]
    pub fn outgoing(&self, service: &Service) -> Decision {
        if self.peer == self.me {
            return self.own(service);
        }

        let (peer, relation) = (self.peer, self.relation());
        let ((basis, mut permit), denial) = match self.deciding_scope(self.theirs(), service) {
            Some(scope) if relation.is_trusted() => {
                let denial = (!scope.admits(service)).then(|| Failure::ScopeDenied {
                    peer,
                    service: service.clone(),
                    scope: scope.clone(),
                });
                (by_grant(scope, service), denial)
            }
            _ if self.is_member() => {
                // One shared fleet that allows the call is enough.
                let all = self.verdicts(self.me, peer, service);
                let best = all.iter().max_by_key(|(_, rule)| rule.allowed);
                let best = best.expect("they share a fleet");
                let (fleet, fleet::Verdict { allowed, reason, .. }) = best;
                let denial = (!allowed).then(|| {
                    let (service, reason) = (service.clone(), reason.clone());
                    let cause = FleetCause::Denied { peer, service, reason };
                    Failure::Fleet(Box::new(FleetFailure { fleet: (*fleet).clone(), cause }))
                });
                (by_policy(best, &all), denial)
            }
            _ => {
                let state = if let Relation::Untrusted(state) = relation {
                    state
                } else {
                    TrustState::None
                };
                let exclusion = self.fleets.exclusion(self.now, peer);
                let exclusion = exclusion.filter(|_| state == TrustState::None);
                (no_trust(), exclusion.or(Some(Failure::NotTrusted { peer, state })))
            }
        };

        let evidence = if is_exempt(service) { Evidence::none() } else { self.grant_evidence() };
        if denial.is_none() {
            permit = self.within_grant(permit, self.theirs(), service, &[]);
        }
        let decision = Decision::new(relation, (basis, permit), denial, evidence);
        Decision { replaces_policy: self.is_full(self.theirs()), ..decision }
    }

    /// Checks a ping against a fleet's policy. A full grant is checked by the peer alone.
    pub(crate) fn check_ping(&self) -> Result<(), Failure> {
        if self.is_full(self.theirs()) && self.relation().is_trusted() {
            return Ok(());
        }
        self.outgoing(&built_in(Service::PING)).check().map(drop)
    }

    /// Returns the scope of our statement about the peer.
    fn granted(&self) -> Scope {
        self.ours().map_or(Scope::Only([].into()), |statement| statement.scope())
    }

    /// Picks the fleet whose policy is best for the caller, since one that allows is enough.
    fn best_rule<'r, 'n>(
        &self,
        rules: &'r [(&'n Name, fleet::Verdict)],
    ) -> &'r (&'n Name, fleet::Verdict) {
        let best = rules.iter().max_by_key(|(_, rule)| {
            let required = rule.requirement.as_ref();
            let is_met = required.is_some_and(|r| self.judge(r) == EvidenceStatus::Verified);
            (rule.allowed, required.is_none(), is_met)
        });
        best.expect("they share a fleet")
    }
}

fn no_trust() -> (Basis, Permit) {
    (Basis::NoTrust, Permit::whole(false, "no trust"))
}

fn by_grant(scope: Scope, service: &Service) -> (Basis, Permit) {
    let permit = Permit::whole(scope.admits(service), GRANT_RULE);
    (Basis::Grant(scope), permit)
}

fn by_policy(best: &(&Name, fleet::Verdict), all: &[(&Name, fleet::Verdict)]) -> (Basis, Permit) {
    let basis = Basis::Policy { fleet: best.0.clone(), reason: best.1.reason.clone() };
    (basis, permits::of_fleets(best, all))
}

/// Returns whether a service needs no evidence, because evidence is fetched through it.
fn is_exempt(service: &Service) -> bool {
    service.as_str() == Service::ATTEST
}

/// Returns the service for one of the constants of [`Service`].
pub(crate) fn built_in(name: &'static str) -> Service {
    name.parse().expect("built-in services have valid names")
}
