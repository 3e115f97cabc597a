//! Makes access depend on attestation evidence (`spec/21-attestation.md`).
//!
//! ```text
//! grant, fleet rule or service requires evidence ──Challenge──► shell ──Report──► verdict
//!        calls wait in `gate` ◄───────────── renewed at half its age limit ◄───────┘
//! ```
//! Reports are never stored and belong to one instance, so a restart or move of either side
//! starts without access. `verdicts` compares reports with requirements; this file schedules them.

mod gate;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_base::attestation::{EvidenceKind, Requirement};
use homing_base::{Mono, NodeId, Now, Service};

pub(super) use gate::{Call, Gate};

use super::Agent;
use crate::audit::entry::{EvidenceVerdict, Fact};
use crate::io::{
    Answer, AttestationCommand, AttestationRequest, Challenge, Event, EvidenceStatus, Output,
    Report, ServiceRequirements,
};

/// The minimum interval between challenges to one instance, however often it calls.
const RETRY_MIN: Duration = Duration::from_secs(2);
/// How long to wait before challenging a rejected peer again if it makes no calls.
const RETRY_IDLE: Duration = Duration::from_secs(30);

/// The agent's attestation state.
pub(super) struct AttestationState {
    services: ServiceRequirements,
    /// The trusted peers that have a requirement or a report.
    peers: BTreeMap<NodeId, Attester>,
    pub(super) wakeup: Option<Mono>,
}

impl Default for AttestationState {
    fn default() -> Self {
        Self { services: Ok(BTreeMap::new()), peers: BTreeMap::new(), wakeup: None }
    }
}

/// A peer that has to present evidence.
#[derive(Default)]
struct Attester {
    /// The services that the peer has called and that require evidence.
    called: BTreeSet<Service>,
    report: Option<Report>,
    in_flight: Option<Challenge>,
    /// When the last challenge ended.
    finished: Mono,
    /// The services whose requirements were met at the last tick; `None` stands for the grant.
    open: BTreeSet<Option<Service>>,
    /// The verdict that was last logged.
    logged: Option<EvidenceStatus>,
    /// The calls that are waiting for a report, with their deadlines, oldest first.
    waiting: Vec<(Mono, Call)>,
}

impl Agent {
    pub(super) fn on_attestation_command(
        &mut self,
        now: Now,
        command: AttestationCommand,
    ) -> Answer {
        match command {
            AttestationCommand::Report(report) => self.on_report(now, *report),
            AttestationCommand::Log(verdict) => self.audit(now, Fact::Evidence(verdict)),
            AttestationCommand::Publish(digest) => self.own.attestation = digest,
            AttestationCommand::Require(services) => {
                self.set_service_requirements(services);
                self.enforce_evidence();
            }
        }
        Answer::Done { changed: true }
    }

    /// Sets the stored requirements of the local services. Call it before the first input.
    pub fn set_service_requirements(&mut self, services: ServiceRequirements) {
        self.attestation.services = services;
    }

    /// Asks the shell to check every open stream again.
    fn enforce_evidence(&mut self) {
        self.outputs.push_back(Output::Attestation(AttestationRequest::Enforce));
    }

    /// Prepares a challenge for every kind of evidence, if the peer's main door is connected.
    #[must_use]
    pub fn challenge_for(&self, now: Now, peer: NodeId) -> Option<Challenge> {
        let link = self.main_link(peer).filter(|link| link.is_confirmed() && self.active())?;
        let kinds = EvidenceKind::ALL.iter().copied().collect();
        let challenge = Challenge {
            peer,
            instance: link.proven?.instance,
            endpoint: link.remote,
            kinds,
            started: now,
        };
        Some(challenge).filter(|challenge| self.is_current(challenge))
    }

    /// Returns whether the challenge addresses the instance that now holds the peer's identity.
    fn is_current(&self, challenge: &Challenge) -> bool {
        self.known.record(challenge.peer).is_some_and(|r| r.instance == challenge.instance)
            && self.candidates.get(&challenge.peer).is_none_or(|d| d.endpoint == challenge.endpoint)
    }

    fn open_challenge(&self, peer: NodeId) -> Option<&Challenge> {
        let in_flight = self.attestation.peers.get(&peer).and_then(|a| a.in_flight.as_ref());
        in_flight.filter(|challenge| self.is_current(challenge))
    }

    /// Challenges a connected peer for the required kinds, unless that is already under way.
    fn challenge(&mut self, now: Now, peer: NodeId) {
        let Some(mut challenge) = self.challenge_for(now, peer) else { return };
        challenge.kinds =
            self.all_requirements(now, peer).iter().flat_map(Requirement::kinds).copied().collect();
        if !challenge.kinds.is_empty() && self.open_challenge(peer).is_none() {
            self.attestation.peers.entry(peer).or_default().in_flight = Some(challenge.clone());
            self.outputs.push_back(Output::Attestation(AttestationRequest::Challenge(challenge)));
        }
    }

    fn on_report(&mut self, now: Now, report: Report) {
        let Challenge { peer, started, .. } = report.challenge;
        // A renewal that got no answer leaves earlier evidence in force until it expires.
        let outranked = self.current_report(peer).is_some_and(|held| {
            held.challenge.started.mono > started.mono
                || (report.digest.is_none()
                    && held.challenge.kinds.is_superset(&report.challenge.kinds)
                    && self.verified_lifetime(now, peer).is_some())
        });
        let counts = self.is_current(&report.challenge) && !outranked;
        let attester = self.attestation.peers.entry(peer).or_default();
        attester.in_flight.take_if(|challenge| *challenge == report.challenge);
        attester.finished = now.mono;
        if counts {
            attester.report = Some(report);
            // Log every renewal, but not repeated rejections, which could fill the log.
            attester.logged.take_if(|logged| *logged == EvidenceStatus::Verified);
            self.log_verdict(now, peer);
        }
        self.resume_calls(now, peer);
    }

    /// Writes a changed verdict to the audit log and reports it.
    fn log_verdict(&mut self, now: Now, peer: NodeId) {
        let status = self.overall_status(now, peer);
        let logged = self.attestation.peers.entry(peer).or_default().logged.replace(status.clone());
        if logged.as_ref() == Some(&status) {
            return;
        }
        let view = self.attestation_view(now, peer);
        let Some(report) = view.report.filter(|_| status != EvidenceStatus::Unchecked) else {
            return;
        };
        let (state, reason) = (status.label(), view.reason);
        self.audit(
            now,
            Fact::Evidence(EvidenceVerdict::attestation(peer, report.digest, state, &reason)),
        );
        self.notify(Event::Attestation { peer, state, reason });
    }

    /// Applies changed verdicts, sends the challenges that are due and computes the next wakeup.
    pub(super) fn tick_attestation(&mut self, now: Now) {
        let conditional = self.trust.iter().filter(|(_, pair)| pair.required.is_some());
        let peers: BTreeSet<NodeId> = conditional
            .map(|(peer, _)| peer)
            .chain(self.attestation.peers.keys().copied())
            .collect();
        self.attestation.wakeup =
            peers.into_iter().filter_map(|p| self.tick_attester(now, p)).min();
    }

    fn tick_attester(&mut self, now: Now, peer: NodeId) -> Option<Mono> {
        if !self.is_admitted(now, peer) {
            self.abandon_calls(peer, Mono::MAX);
            self.attestation.peers.remove(&peer);
            return None;
        }
        self.abandon_calls(peer, now.mono);
        self.apply_verdicts(now, peer);
        let expiry = self.verified_lifetime(now, peer).zip(self.current_report(peer));
        let expiry = expiry.map(|(lifetime, report)| (report.challenge.started.mono, lifetime));
        let attester = &self.attestation.peers[&peer];
        let call_deadline = attester.waiting.first().map(|(deadline, _)| *deadline);
        let due = match expiry {
            _ if call_deadline.is_some() => now.mono,
            _ if self.statuses(now, peer).any(|(_, s)| s == EvidenceStatus::Unchecked) => now.mono,
            Some((started, lifetime)) => {
                started.after(lifetime / 2).max(attester.finished.after(RETRY_MIN))
            }
            None => attester.finished.after(RETRY_IDLE),
        };
        if due <= now.mono {
            self.challenge(now, peer);
        }
        let expiry = expiry.map(|(started, lifetime)| started.after(lifetime));
        [Some(due), expiry, call_deadline].into_iter().flatten().filter(|at| *at > now.mono).min()
    }

    /// Closes streams or resumes messages after a verdict has changed.
    fn apply_verdicts(&mut self, now: Now, peer: NodeId) {
        let is_new = self.attestation.peers.get(&peer).is_none_or(|a| a.logged.is_none());
        let met =
            self.statuses(now, peer).filter(|(_, status)| *status == EvidenceStatus::Verified);
        let open: BTreeSet<_> = met.map(|(service, _)| service.cloned()).collect();
        let before = std::mem::replace(
            &mut self.attestation.peers.entry(peer).or_default().open,
            open.clone(),
        );
        if !before.is_subset(&open) || is_new {
            self.enforce_evidence();
        }
        if !open.is_subset(&before) {
            self.restart_delivery(now, peer);
        }
        self.log_verdict(now, peer);
    }
}
