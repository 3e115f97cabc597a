//! The commands that ask for, approve, reject, revoke and reset trust. Each is safe to repeat.

use std::time::Duration;

use homing_types::attestation::Requirement;
use homing_types::permit::{CallLimits, GrantLimits};
use homing_types::statement::{Deference, SignedStatement};
use homing_types::{NodeId, Now, Scope, Seq, Service, StatementError, StatementKind, Wall};

use super::options::Answers;
use super::{GrantOptions, Statements};
use crate::agent::context::{Context, Outcome};
use crate::agent::naming;
use crate::io::{Answer, Failure, Output, PeerRef, TrustState};
use crate::trust::access::{scope_of, services_of, union};
use crate::trust::state::{is_consent, is_exception, is_reset};
use crate::trust::{Pair, Terms, renewal, request};

/// The statement that a command has decided to sign.
struct Step {
    peer: NodeId,
    terms: Terms,
    /// Whether it takes something away, so that the earlier grant must never be restored.
    restricts: bool,
    /// The services whose streams may stay open, if others are to be closed.
    confines: Option<Scope>,
}

impl Step {
    fn giving(peer: NodeId, terms: Terms) -> Self {
        Self { peer, terms, restricts: false, confines: None }
    }
}

impl Context<'_, Statements> {
    pub(super) fn handshake(
        &mut self,
        peer: NodeId,
        reason: Option<String>,
        services: Option<Vec<Service>>,
        lifetime: Option<Duration>,
        options: &GrantOptions,
    ) -> Outcome {
        self.check_active()?;

        let beyond_policy = options.beyond_policy;
        let (now, trust) = (self.now, &self.statements.trust);
        let (state, pair) = (trust.state(now, peer), trust.pair(peer));
        let ours = pair.and_then(|p| p.ours.as_ref());
        let is_mutual = state == TrustState::Mutual;

        check_length(ours, lifetime)?;
        let lifetime = lifetime.or(ours.filter(|_| !is_mutual).and_then(SignedStatement::length));
        let expires = end_of(now, lifetime)?;
        let scope = checked_scope(services)?;
        let offer = offered_scope(options)?;

        // Once trust is mutual, a handshake only asks the peer for more, unless it is to lift our
        // grant beyond the policy.
        if is_mutual && (!beyond_policy || ours.is_some_and(is_exception)) {
            let old = ours.map_or_default(|s| s.limits().clone());
            if options.limits_for(&Scope::All, ours, None) != old {
                let problem = "trust is mutual, so only `approve` can change the peer's limits";
                return Err(Failure::Invalid(problem.into()));
            }
            if offer.is_some() && offer != ours.map(|s| s.approved_scope()) {
                let problem = "trust is mutual, so only `approve` can change what the peer may use";
                return Err(Failure::Invalid(problem.into()));
            }

            let more = scope.filter(|more| !self.may_use(peer, more));
            return match pair.zip(more).and_then(|(pair, more)| pair.request_more(now, more)) {
                Some(terms) => self.enact(Step::giving(peer, Terms { reason, ..terms }), options),
                None => self.answer(peer, false),
            };
        }

        // An agent that has kept its offer apart from its request goes on doing so.
        let offer = offer.or(ours.filter(|s| request::is_one_way(s)).map(|s| s.scope()));
        let (scope, requested) = if is_mutual {
            let more = scope.clone().filter(|more| !self.may_use(peer, more));
            (offer.or(scope).or(ours.map(|s| s.scope())).unwrap_or(Scope::All), more)
        } else {
            offer_and_request(now, pair.unwrap_or(&Pair::default()), scope, offer)
        };
        let services = services_of(scope.clone());
        let deference = self.access(now, peer).new_deference(beyond_policy);
        let limits = options.limits_for(&scope, ours, None);
        if let Some(service) = limits.keys().find(|service| !scope.covers(service)) {
            return Err(Failure::Invalid(format!(
                "{service} is not offered, so only the peer's owner can set limits on it"
            )));
        }

        let adds_limits = ours.is_some_and(|s| adds_limits(s, &limits));
        // The peer could hand the wider offer back after a move.
        let offers_less = options.offer.is_some()
            && ours
                .is_some_and(|s| s.consents(now) && union(scope.clone(), Some(s.scope())) != scope);

        // The same request is delivered again rather than signed again.
        let is_repeated = ours.is_some_and(|s| {
            s.kind == StatementKind::Request
                && *s.limits() == limits
                && s.requested() == requested
                && (&s.services, &s.reason, s.deference()) == (&services, &reason, deference)
                && s.length() == lifetime
        });
        if state == TrustState::Requested && is_repeated {
            if !options.is_dry_run {
                self.repeat_request(peer);
            }
            return self.answer(peer, false);
        }

        let terms = Terms {
            services,
            expires: expires.or(ours.filter(|_| is_mutual).and_then(|s| s.expires)),
            reason,
            name: self.settings.name.clone(),
            requested,
            require: None,
            deference,
            limits,
            ..Terms::no(StatementKind::Request)
        };

        // A statement that takes something away must keep the earlier one from being restored.
        let ends_exception = ours.is_some_and(|s| s.consents(now) && is_exception(s));
        let restricts =
            adds_limits || offers_less || (deference == Some(Deference::Narrow) && ends_exception);
        self.enact(Step { peer, terms, restricts, confines: is_mutual.then_some(scope) }, options)
    }

    /// Returns whether this agent may already use each of the listed services of a peer.
    fn may_use(&self, peer: NodeId, scope: &Scope) -> bool {
        let (access, pair) = (self.access(self.now, peer), self.statements.trust.pair(peer));
        let listed = pair.and_then(|p| p.theirs.as_ref()).map_or(Scope::All, |s| s.scope());
        let is_open = |s: &Service| listed.covers(s) && access.outgoing(s).is_permitted();
        matches!(scope, Scope::Only(services) if services.iter().all(is_open))
    }

    /// Approves a request. `require` replaces the evidence that the grant requires, if it is given.
    pub(crate) fn approve(
        &mut self,
        reference: &PeerRef,
        services: Option<Vec<Service>>,
        lifetime: Option<Duration>,
        require: Option<Option<Requirement>>,
        options: &GrantOptions,
    ) -> Outcome {
        let (now, peer) = (self.now, self.requester(reference)?);
        let beyond_policy = options.beyond_policy;
        let pair = self.statements.trust.pair(peer).cloned().unwrap_or_default();
        let state = pair.state(now);
        let request = request::pending(state, pair.ours.as_ref(), pair.theirs.as_ref());
        options.answers.check(reference, state, request.as_ref())?;

        check_length(pair.ours.as_ref(), lifetime)?;
        let scope = offered_scope(options)?.or(checked_scope(services)?);
        let new_condition = require.clone().is_some_and(|new| new.map(Ok) != pair.required);
        let deference = self.access(now, peer).new_deference(beyond_policy);

        // What the owner has not chosen comes from the request or from our earlier grant.
        let (default_scope, default_end) = match (state, &pair.ours, &pair.theirs, &request) {
            (TrustState::Pending, .., Some(request)) => {
                (request.scope.clone(), renewal::end(now, request.length, request.expires))
            }
            (TrustState::Expired, Some(ours), Some(asked), _) if asked.consents(now) => {
                (ours.approved_scope(), renewal::end(now, ours.length(), asked.expires))
            }
            (TrustState::Mutual, Some(ours), ..) => {
                let more = request.as_ref().map(|request| request.scope.clone());
                if let Some(more) = &more
                    && scope.is_none()
                    && options.answers != Answers::Nothing
                {
                    self.check_not_ended(ours, more)?;
                }

                let same_scope = scope.as_ref().is_none_or(|s| *s == ours.approved_scope());
                let is_lifted = beyond_policy && !is_exception(ours);
                if same_scope
                    && more.is_none()
                    && lifetime.is_none()
                    && !new_condition
                    && !is_lifted
                    && options.limits_for(&ours.scope(), Some(ours), None) == *ours.limits()
                {
                    return self.answer(peer, false);
                }

                match (ours.approved_scope(), more) {
                    // Within a policy, `all` meant no limit of our own rather than every service.
                    (Scope::All, Some(more)) if is_lifted => (more, ours.expires),
                    (granted, _) if options.answers == Answers::Nothing => (granted, ours.expires),
                    (granted, more) => (union(granted, more), ours.expires),
                }
            }
            _ => return Err(Failure::NoRequest { what: reference.to_string() }),
        };

        // Choosing among the services that were shown does not lift the limits shown with them.
        let is_choice = options.answers != Answers::Any && scope != Some(Scope::All);
        let asked = request.as_ref().filter(|_| scope.is_none() || is_choice);
        let scope = scope.unwrap_or(default_scope);
        let limits = options.limits_for(&scope, pair.ours.as_ref(), asked);
        let adds_limits = pair.ours.as_ref().is_some_and(|old| adds_limits(old, &limits));

        let mut terms = Terms {
            kind: StatementKind::Grant,
            services: services_of(scope.clone()),
            expires: end_of(now, lifetime)?.or(default_end),
            reason: None,
            name: self.settings.name.clone(),
            above: Seq(0),
            is_upkeep: false,
            requested: pair.requested_by_us(now),
            require,
            deference,
            limits,
        };

        // An exception in force stays one as it shrinks, but grows only on purpose.
        if let Some(old) =
            pair.ours.as_ref().filter(|s| state == TrustState::Mutual && is_exception(s))
        {
            let drops_condition = new_condition && terms.require == Some(None);
            let lifts = |(service, old): (&Service, &CallLimits)| {
                scope.covers(service)
                    && !terms.limits.get(service).is_some_and(|new| new.is_within(old))
            };
            let is_lifted = drops_condition || old.limits().iter().any(lifts);
            if !is_lifted && !widens(old, &scope, terms.expires) {
                terms.deference = None;
            } else if deference == Some(Deference::Narrow) {
                return Err(Failure::BeyondPolicy { peer });
            }
        }

        // A grant that takes something away must keep the earlier one from being restored.
        let is_stricter = new_condition || adds_limits;
        let Some(old) = pair.ours.filter(|_| state == TrustState::Mutual || is_stricter) else {
            return self.enact(Step::giving(peer, terms), options);
        };
        let shorter = terms.expires.is_some_and(|end| old.expires.is_none_or(|old| end < old));
        let restricts = shorter || is_stricter || union(scope.clone(), Some(old.scope())) != scope;
        self.enact(Step { peer, terms, restricts, confines: Some(scope) }, options)
    }

    pub(crate) fn reject(&mut self, reference: &PeerRef, options: &GrantOptions) -> Outcome {
        let (now, peer) = (self.now, self.requester(reference)?);
        let trust = &self.statements.trust;
        // Declining a request for more access leaves the existing grant in force.
        let asking = trust.pair(peer).filter(|pair| pair.requested_by_peer(now).is_some());
        match (asking.and_then(|pair| pair.same_grant(now)), trust.state(now, peer)) {
            (Some(terms), _) => self.enact(Step::giving(peer, terms), options),
            (None, TrustState::Pending) => {
                self.enact(Step::giving(peer, self.refusal(peer, StatementKind::Reject)), options)
            }
            (None, TrustState::RejectedByUs) => self.answer(peer, false),
            _ => Err(Failure::NoRequest { what: reference.to_string() }),
        }
    }

    pub(crate) fn revoke(&mut self, reference: &PeerRef, options: &GrantOptions) -> Outcome {
        // After a move, even an unknown peer may hold a grant that it has not returned yet.
        let may_have_moved = self.settings.may_have_moved;
        let peer = match (self.subject(reference), reference) {
            (Err(Failure::NotFound { .. }), PeerRef::NodeId(id)) if may_have_moved => *id,
            (found, _) => found?,
        };
        let ours = self.statements.trust.pair(peer).and_then(|pair| pair.ours.as_ref());
        // In a fleet, any peer may turn out to be a member, even if it is not known as one now.
        let is_open = |s: &SignedStatement| is_consent(s) || s.is_share();
        if !ours.map_or(self.fleets.has_joined() || may_have_moved, is_open) {
            return self.answer(peer, false);
        }
        let terms = self.refusal(peer, StatementKind::Revoke);
        self.enact(Step { restricts: true, ..Step::giving(peer, terms) }, options)
    }

    /// Cancels our statement about a peer, which leaves it with what a fleet's policy allows.
    pub(crate) fn reset(&mut self, reference: &PeerRef, options: &GrantOptions) -> Outcome {
        let peer = self.subject(reference)?;
        let pair = self.statements.trust.pair(peer);
        let ours = pair.and_then(|p| p.ours.as_ref()).filter(|s| !is_reset(s));
        if ours.is_none() && !self.authorization.restrictions.has_lost_peer(peer) {
            return self.answer(peer, false);
        }
        let restricts = ours.is_some_and(|s| is_consent(s));
        self.enact(Step { restricts, ..Step::giving(peer, Terms::reset()) }, options)
    }

    fn refusal(&self, peer: NodeId, kind: StatementKind) -> Terms {
        self.statements.trust.pair(peer).map_or(Terms::no(kind), |pair| pair.refusal(kind))
    }

    /// Finds the peer that a statement is to be signed for.
    fn subject(&self, reference: &PeerRef) -> Result<NodeId, Failure> {
        self.check_active()?;
        let peer = naming::resolve(self, self.now, reference, 0)?.peer;
        if peer == self.me { Err(Failure::Myself) } else { Ok(peer) }
    }

    fn requester(&self, reference: &PeerRef) -> Result<NodeId, Failure> {
        self.subject(reference).map_err(|failure| match failure {
            Failure::NotFound { what, .. } => Failure::NoRequest { what },
            other => other,
        })
    }

    /// Carries out what a command has decided. Nothing else here has an effect on trust.
    fn enact(&mut self, step: Step, options: &GrantOptions) -> Outcome {
        let Step { peer, terms, restricts, confines } = step;
        if options.is_dry_run {
            return Ok(Answer::WouldSign(Box::new(self.sign(peer, terms).map_err(invalid)?)));
        }

        if restricts {
            self.restrict(peer, terms).map_err(invalid)?;
        } else {
            self.issue(peer, terms).map_err(invalid)?;
        }
        if let Some(scope) = confines {
            self.output(Output::Confine { peer, scope });
        }
        self.answer(peer, true)
    }

    fn answer(&self, peer: NodeId, changed: bool) -> Outcome {
        let state = match self.statements.trust.state(self.now, peer) {
            TrustState::Mutual if !self.has_handshake(peer) => TrustState::None,
            state => state,
        };
        Ok(Answer::Trust { peer, state, changed })
    }
}

/// Returns what a handshake offers, and what it asks for if that is something else, while trust is
/// not mutual. `named` are the services that the user asks for.
fn offer_and_request(
    now: Now,
    pair: &Pair,
    named: Option<Scope>,
    offer: Option<Scope>,
) -> (Scope, Option<Scope>) {
    let (ours, theirs) = (pair.ours.as_ref(), pair.theirs.as_ref());
    let is_grant = |s: &&SignedStatement| is_consent(s) && !is_reset(s);
    let is_apart = offer.is_some();
    // Asking again must not offer more than before.
    let offer = offer.unwrap_or_else(|| match (ours.filter(is_grant).zip(theirs), &named) {
        (Some((old, _)), Some(named)) => renewal::scope(old.approved_scope(), named),
        (None, Some(named)) => named.clone(),
        (_, None) => ours.map_or(Scope::All, |old| old.scope()),
    });
    let standing = theirs.filter(is_grant).filter(|theirs| theirs.consents(now));
    let asked = match (named, standing) {
        (Some(named), _) => Some(named),
        (None, Some(_)) => None,
        (None, None) => {
            let had_all = theirs.filter(is_grant).is_some_and(|it| it.services.is_none());
            pair.last_wanted().or((is_apart || had_all).then_some(Scope::All))
        }
    };
    let asked = asked.filter(|asked| *asked != offer);
    (offer, asked)
}

/// Returns whether a grant with this scope and end would give more than `old` does.
fn widens(old: &SignedStatement, scope: &Scope, end: Option<Wall>) -> bool {
    let is_longer = old.expires.is_some_and(|old| end.is_none_or(|end| end > old));
    // A wildcard never covers the console.
    let granted = old.approved_scope();
    let adds_console = granted == Scope::All
        && matches!(scope, Scope::Only(new) if new.iter().any(Service::is_console));
    is_longer || adds_console || union(granted.clone(), Some(scope.clone())) != granted
}

/// Returns whether these limits forbid anything that `old` allows.
fn adds_limits(old: &SignedStatement, limits: &GrantLimits) -> bool {
    let scope = old.scope();
    let mut covered = limits.iter().filter(|(service, _)| scope.covers(service));
    is_consent(old)
        && covered
            .any(|(service, new)| !old.limits().get(service).is_some_and(|l| l.is_within(new)))
}

pub(super) fn invalid(error: StatementError) -> Failure {
    Failure::Invalid(error.to_string())
}

/// Fails if a renewal has no length to repeat. Version 0.3 dropped it when a key was replaced.
fn check_length(old: Option<&SignedStatement>, lifetime: Option<Duration>) -> Result<(), Failure> {
    if lifetime.is_none() && old.and_then(SignedStatement::length) == Some(Duration::ZERO) {
        let problem = "the length of the earlier grant is unknown, so give one with --expires";
        return Err(Failure::Invalid(problem.into()));
    }
    Ok(())
}

fn end_of(now: Now, lifetime: Option<Duration>) -> Result<Option<Wall>, Failure> {
    match lifetime {
        Some(d) if d < Duration::from_millis(1) => {
            Err(Failure::Invalid("the lifetime must be greater than zero".into()))
        }
        _ => Ok(lifetime.map(|d| now.wall.after(d))),
    }
}

fn offered_scope(options: &GrantOptions) -> Result<Option<Scope>, Failure> {
    match &options.offer {
        Some(list) if list.is_empty() => Ok(Some(Scope::Only([].into()))),
        offer => checked_scope(offer.clone()),
    }
}

fn checked_scope(services: Option<Vec<Service>>) -> Result<Option<Scope>, Failure> {
    let Some(list) = services else { return Ok(None) };
    if list.is_empty() {
        return Err(Failure::Invalid("the list of services cannot be empty".into()));
    }
    let console = list.iter().find(|service| service.is_console()).cloned();
    match (scope_of(list), console) {
        // A statement has either a list or the wildcard, which never covers the console.
        (Scope::All, Some(console)) => Err(Failure::Invalid(format!(
            "`all` cannot be combined with {console}; list each service by name"
        ))),
        (scope, _) => Ok(Some(scope)),
    }
}
