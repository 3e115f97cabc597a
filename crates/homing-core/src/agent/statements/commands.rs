//! The commands that ask for, approve, reject and revoke trust. Each is safe to repeat.

use std::time::Duration;

use homing_base::attestation::Requirement;
use homing_base::{NodeId, Now, Scope, Seq, Service, StatementError, StatementKind, Wall};

use super::Statements;
use crate::agent::context::{Context, Outcome};
use crate::agent::naming;
use crate::io::{Answer, Failure, Output, PeerRef, TrustState};
use crate::trust::access::{scope_of, services_of, union};
use crate::trust::{Terms, state::is_consent};

impl Context<'_, Statements> {
    pub(super) fn handshake(
        &mut self,
        peer: NodeId,
        reason: Option<String>,
        services: Option<Vec<Service>>,
        lifetime: Option<Duration>,
    ) -> Outcome {
        self.check_active()?;
        let (now, trust) = (self.now, &self.statements.trust);
        let (state, pair) = (trust.state(now, peer), trust.pair(peer));
        let expires = end_of(now, lifetime)?;
        let scope = checked_scope(services)?;
        if state == TrustState::Mutual {
            return match pair.zip(scope).and_then(|(pair, more)| pair.request_more(now, more)) {
                Some(terms) => self.give(peer, Terms { reason, ..terms }),
                None => self.answer(peer, false),
            };
        }
        // Renewing or repeating our consent must not widen it.
        let previous = pair.and_then(|p| p.ours.as_ref()).filter(|s| is_consent(s));
        let services = scope.or(previous.map(|s| s.scope())).and_then(services_of);
        let is_repeated = previous.is_some_and(|s| {
            s.kind == StatementKind::Request
                && (&s.services, &s.reason) == (&services, &reason)
                && s.expires.map(|end| end.since(s.issued)) == lifetime
        });
        if state == TrustState::Requested && is_repeated {
            return self.answer(peer, false);
        }
        let (kind, name) = (StatementKind::Request, self.settings.name.clone());
        self.give(peer, Terms { services, expires, reason, name, require: None, ..Terms::no(kind) })
    }

    /// Approves a request. `require` replaces the evidence that the grant requires, if it is given.
    pub(crate) fn approve(
        &mut self,
        reference: &PeerRef,
        services: Option<Vec<Service>>,
        lifetime: Option<Duration>,
        require: Option<Option<Requirement>>,
    ) -> Outcome {
        let (now, peer) = (self.now, self.requester(reference)?);
        let pair = self.statements.trust.pair(peer).cloned().unwrap_or_default();
        let state = pair.state(now);
        let scope = checked_scope(services)?;
        let new_condition = require.clone().is_some_and(|new| new.map(Ok) != pair.required);
        let (default_scope, default_end) = match (state, &pair.ours, &pair.theirs) {
            (TrustState::Pending, _, Some(asked)) => {
                (asked.services.clone().map_or(Scope::All, scope_of), asked.expires)
            }
            (TrustState::Expired, Some(ours), Some(asked)) if asked.consents(now) => {
                (ours.approved_scope(), asked.expires)
            }
            (TrustState::Mutual, Some(ours), _) => {
                let more = pair.requested_by_peer(now);
                let same_scope = scope.as_ref().is_none_or(|s| *s == ours.approved_scope());
                if same_scope && more.is_none() && lifetime.is_none() && !new_condition {
                    return self.answer(peer, false);
                }
                (union(ours.approved_scope(), more), ours.expires)
            }
            _ => return Err(Failure::NoRequest { what: reference.to_string() }),
        };
        let scope = scope.unwrap_or(default_scope);
        let terms = Terms {
            kind: StatementKind::Grant,
            services: services_of(scope.clone()),
            expires: end_of(now, lifetime)?.or(default_end),
            reason: None,
            name: self.settings.name.clone(),
            above: Seq(0),
            requested: pair.requested_by_us(now),
            require,
        };
        let Some(old) = pair.ours.filter(|_| state == TrustState::Mutual || new_condition) else {
            return self.give(peer, terms);
        };
        let shorter = terms.expires.is_some_and(|end| old.expires.is_none_or(|old| end < old));
        if shorter || new_condition || union(scope.clone(), Some(old.scope())) != scope {
            self.restrict(peer, terms).map_err(invalid)?;
        } else {
            self.issue(peer, terms).map_err(invalid)?;
        }
        self.output(Output::Confine { peer, scope });
        self.answer(peer, true)
    }

    pub(crate) fn reject(&mut self, reference: &PeerRef) -> Outcome {
        let (now, peer) = (self.now, self.requester(reference)?);
        let trust = &self.statements.trust;
        // Declining a request for more access leaves the existing grant in force.
        let asking = trust.pair(peer).filter(|pair| pair.requested_by_peer(now).is_some());
        match (asking.and_then(|pair| pair.same_grant(now)), trust.state(now, peer)) {
            (Some(terms), _) => self.give(peer, terms),
            (None, TrustState::Pending) => self.give(peer, Terms::no(StatementKind::Reject)),
            (None, TrustState::RejectedByUs) => self.answer(peer, false),
            _ => Err(Failure::NoRequest { what: reference.to_string() }),
        }
    }

    pub(crate) fn revoke(&mut self, reference: &PeerRef) -> Outcome {
        let peer = self.subject(reference)?;
        let ours = self.statements.trust.pair(peer).and_then(|pair| pair.ours.as_ref());
        // In a fleet, any peer may turn out to be a member, even if it is not known as one now.
        let changed = ours.map_or(self.fleets.has_joined(), |s| is_consent(s));
        if changed {
            self.restrict(peer, Terms::no(StatementKind::Revoke)).map_err(invalid)?;
        }
        self.answer(peer, changed)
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

    fn give(&mut self, peer: NodeId, terms: Terms) -> Outcome {
        self.issue(peer, terms).map_err(invalid)?;
        self.answer(peer, true)
    }

    fn answer(&self, peer: NodeId, changed: bool) -> Outcome {
        Ok(Answer::Trust { peer, state: self.statements.trust.state(self.now, peer), changed })
    }
}

fn invalid(error: StatementError) -> Failure {
    Failure::Invalid(error.to_string())
}

fn end_of(now: Now, lifetime: Option<Duration>) -> Result<Option<Wall>, Failure> {
    match lifetime {
        Some(d) if d < Duration::from_millis(1) => {
            Err(Failure::Invalid("the lifetime must be greater than zero".into()))
        }
        _ => Ok(lifetime.map(|d| now.wall.after(d))),
    }
}

fn checked_scope(services: Option<Vec<Service>>) -> Result<Option<Scope>, Failure> {
    let Some(list) = services else { return Ok(None) };
    if list.is_empty() {
        return Err(Failure::Invalid("the list of services cannot be empty".into()));
    }
    Ok(Some(scope_of(list)))
}
