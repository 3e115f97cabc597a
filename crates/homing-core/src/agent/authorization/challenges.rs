//! Challenges peers when their evidence is missing or about to expire, and takes their reports.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_types::attestation::{EvidenceKind, Requirement};
use homing_types::{Mono, NodeId, Now};

use super::verdicts::Verdicts;
use super::{Authorization, RETRY_MIN};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::state::State;
use crate::agent::touched::Touched;
use crate::audit::entry::EvidenceVerdict;
use crate::io::{AttestationRequest, Challenge, Event, EvidenceStatus, Output, Report};

/// How long to wait before challenging a rejected peer again if it makes no calls.
const RETRY_IDLE: Duration = Duration::from_secs(30);

/// Prepares a challenge for every kind of evidence, if the peer is ready for streams.
pub(crate) fn challenge_for(state: &State, now: Now, peer: NodeId) -> Option<Challenge> {
    let (link, door) = state.connections.link_for_streams(peer)?;
    let (instance, kinds) = (link.proven?.instance, EvidenceKind::ALL.iter().copied().collect());
    let challenge = Challenge { peer, instance, endpoint: door.endpoint, kinds, started: now };
    Some(challenge).filter(|challenge| state.is_active() && is_current(state, challenge))
}

/// Returns the latest report, unless the peer has restarted or moved since.
pub(crate) fn current_report(state: &State, peer: NodeId) -> Option<&Report> {
    let report = state.authorization.peers.get(&peer)?.report.as_ref();
    report.filter(|report| is_current(state, &report.challenge))
}

pub(super) fn open_challenge(state: &State, peer: NodeId) -> Option<&Challenge> {
    let in_flight = state.authorization.peers.get(&peer)?.in_flight.as_ref();
    in_flight.filter(|challenge| is_current(state, challenge))
}

/// Returns whether the challenge addresses the instance that now holds the peer's identity.
fn is_current(state: &State, Challenge { peer, instance, endpoint, .. }: &Challenge) -> bool {
    state.directory.known.record(*peer).is_some_and(|record| record.instance == *instance)
        && state.connections.doors.get(peer).is_none_or(|door| door.endpoint == *endpoint)
}

impl Context<'_, Authorization> {
    /// Asks the shell to check the open streams of one peer, or of all, again.
    pub(super) fn enforce(&mut self, peer: Option<NodeId>) {
        self.output(Output::Attestation(AttestationRequest::Enforce { peer }));
    }

    /// Challenges a connected peer for the required kinds, unless that is already under way.
    pub(super) fn challenge(&mut self, peer: NodeId) {
        let Some(mut challenge) = challenge_for(self, self.now, peer) else { return };
        let required = Verdicts::of(self, self.now, peer).required;
        challenge.kinds = required.iter().flat_map(Requirement::kinds).copied().collect();
        if !challenge.kinds.is_empty() && open_challenge(self, peer).is_none() {
            self.own().attester(peer).in_flight = Some(challenge.clone());
            self.output(Output::Attestation(AttestationRequest::Challenge(challenge)));
        }
    }

    pub(crate) fn on_report(&mut self, report: Report) {
        let (now, Challenge { peer, started, .. }) = (self.now, report.challenge.clone());
        // A renewal that got no answer leaves earlier evidence in force until it expires.
        let outranked = current_report(self, peer).is_some_and(|held| {
            held.challenge.started.mono > started.mono
                || (report.digest.is_none()
                    && held.challenge.kinds.is_superset(&report.challenge.kinds)
                    && Verdicts::of(self, now, peer).lifetime.is_some())
        });
        let counts = is_current(self, &report.challenge) && !outranked;
        let attester = self.own().attester(peer);
        attester.in_flight.take_if(|challenge| *challenge == report.challenge);
        attester.finished = now.mono;
        if counts {
            attester.report = Some(report);
            // Log every renewal, but not repeated rejections, which could fill the log.
            attester.logged.take_if(|logged| *logged == EvidenceStatus::Verified);
            let verdicts = Verdicts::of(self, now, peer);
            self.log_verdict(&verdicts);
        }
        self.resume_calls(peer);
    }

    /// Writes a changed verdict to the audit log and reports it.
    fn log_verdict(&mut self, verdicts: &Verdicts) {
        let (peer, status) = (verdicts.peer, &verdicts.overall);
        let logged = self.own().attester(peer).logged.replace(status.clone());
        if logged.as_ref() == Some(status) || *status == EvidenceStatus::Unchecked {
            return;
        }
        let view = verdicts.view(self);
        let Some(report) = view.report else { return };
        let (state, reason) = (status.label(), view.reason);
        self.audit_evidence(EvidenceVerdict::attestation(peer, report.digest, state, &reason));
        self.notify(Event::Attestation { peer, state, reason });
    }

    /// Applies changed verdicts, sends the challenges that are due and computes the next wakeup.
    pub(super) fn tick_attesters(&mut self) {
        let now = self.now.mono;
        let Touched { mut peers, everyone } = std::mem::take(&mut self.own().touched);
        peers.extend(self.own().deadlines.take_due(now));
        if everyone {
            peers.extend(self.statements.trust.iter().map(|(peer, _)| peer));
            peers.extend(self.authorization.peers.keys());
        }
        for peer in peers {
            let is_conditional =
                self.statements.trust.pair(peer).is_some_and(|pair| pair.required.is_some());
            if is_conditional || self.authorization.peers.contains_key(&peer) {
                let next = self.tick_attester(peer);
                self.own().deadlines.set(peer, next);
                self.own().touched.peers.remove(&peer);
            }
        }
    }

    fn tick_attester(&mut self, peer: NodeId) -> Option<Mono> {
        let now = self.now;
        if !self.is_admitted(peer) {
            self.abandon_calls(peer, Mono::MAX);
            self.own().peers.remove(&peer);
            return None;
        }

        self.abandon_calls(peer, now.mono);
        let verdicts = Verdicts::of(self, now, peer);
        self.apply_verdicts(&verdicts);

        // A waiting call cannot be put off. Otherwise the report is renewed halfway through its
        // life, so that the next one can arrive before access ends.
        let started = current_report(self, peer).map(|report| report.challenge.started.mono);
        let expiry = started.zip(verdicts.lifetime);
        let attester = &self.authorization.peers[&peer];
        let call_deadline = attester.waiting.first().map(|(deadline, _)| *deadline);
        let is_unchecked =
            verdicts.statuses.iter().any(|(_, status)| *status == EvidenceStatus::Unchecked);
        let due = match expiry {
            _ if call_deadline.is_some() || is_unchecked => now.mono,
            Some((started, lifetime)) => {
                started.after(lifetime / 2).max(attester.finished.after(RETRY_MIN))
            }
            None => attester.finished.after(RETRY_IDLE),
        };
        if due <= now.mono {
            self.challenge(peer);
        }

        let expiry = expiry.map(|(started, lifetime)| started.after(lifetime));
        [Some(due), expiry, call_deadline].into_iter().flatten().filter(|at| *at > now.mono).min()
    }

    /// Closes streams or resumes messages after a verdict has changed.
    fn apply_verdicts(&mut self, verdicts: &Verdicts) {
        let met = verdicts.statuses.iter().filter(|(_, s)| *s == EvidenceStatus::Verified);
        let open: BTreeSet<_> = met.map(|(service, _)| service.clone()).collect();
        let attester = self.own().attester(verdicts.peer);
        let is_new = attester.logged.is_none();
        let before = std::mem::replace(&mut attester.open, open.clone());
        if !before.is_subset(&open) || is_new {
            self.enforce(Some(verdicts.peer));
        }
        if !open.is_subset(&before) {
            self.emit(Change::EvidenceAccepted(verdicts.peer));
        }
        self.log_verdict(verdicts);
    }
}
