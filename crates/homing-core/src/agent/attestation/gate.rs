//! The evidence check that streams, pings and messages must pass after the scope check.

use std::time::Duration;

use homing_base::{InstanceId, Mono, NodeId, Now, Service};

use super::RETRY_MIN;
use crate::agent::Agent;
use crate::io::{Answer, EvidenceStatus, Failure, LinkId, RequestId};

/// How long a call waits for a report. The opener of a stream gives up after 5 s.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Waiting calls per peer; further ones are refused.
const WAITING_MAX: usize = 1_024;
/// Services with a requirement that one peer may call; a fleet rule can cover any name.
const CALLED_MAX: usize = 256;

/// The decision on one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::agent) enum Gate {
    Open,
    /// A report is on its way.
    Wait,
    Closed(String),
}

/// An incoming call that can wait for a report.
pub(in crate::agent) enum Call {
    Stream { request: RequestId, endpoint: InstanceId, service: Service },
    Echo { link: LinkId, token: u64 },
    Mail { link: LinkId, bytes: Vec<u8> },
}

impl Agent {
    /// Checks traffic with a trusted peer, and challenges the peer if its evidence is insufficient.
    /// `service` is the local service that the peer wants to use, if any.
    pub(in crate::agent) fn evidence_gate(
        &mut self,
        now: Now,
        peer: NodeId,
        endpoint: InstanceId,
        service: Option<&Service>,
    ) -> Gate {
        if service.is_some_and(|service| !self.track_service(now, peer, service)) {
            return Gate::Closed(format!("more than {CALLED_MAX} services need evidence"));
        }
        let status = self.evidence_status(now, peer, Some(endpoint), service);
        let Some(reason) = status.objection() else { return Gate::Open };
        if self.attestation.services.is_err() && service.is_some() {
            return Gate::Closed(reason.to_owned());
        }
        let finished = self.attestation.peers.entry(peer).or_default().finished;
        // A caller with a negative verdict does not wait for a challenge that hangs.
        let may_improve = match self.open_challenge(peer) {
            Some(challenge) => now.mono.since(challenge.started.mono) < RETRY_MIN,
            None => now.mono.since(finished) >= RETRY_MIN,
        };
        if status != EvidenceStatus::Unchecked && !may_improve {
            return Gate::Closed(reason.to_owned());
        }
        self.challenge(now, peer);
        Gate::Wait
    }

    /// Starts watching a service's requirement for this peer, unless it has reached the limit.
    pub(in crate::agent) fn track_service(
        &mut self,
        now: Now,
        peer: NodeId,
        service: &Service,
    ) -> bool {
        if !self.is_untracked(now, peer, service) {
            return true;
        }
        self.dirty = true;
        // The requirement may be new, with streams already open.
        self.enforce_evidence();
        let called = &mut self.attestation.peers.entry(peer).or_default().called;
        called.len() < CALLED_MAX && called.insert(service.clone())
    }

    /// Applies [`Agent::evidence_gate`] to traffic on a link, for a built-in service.
    pub(in crate::agent) fn link_gate(
        &mut self,
        now: Now,
        link: LinkId,
        service: Option<&str>,
    ) -> Gate {
        let service = service.map(|name| name.parse().expect("a service name"));
        match self.links.link(link).and_then(|link| Some((link.peer()?, link.remote))) {
            Some((peer, endpoint)) => self.evidence_gate(now, peer, endpoint, service.as_ref()),
            None => Gate::Closed("the link has closed".into()),
        }
    }

    /// Returns whether the peer's evidence was judged insufficient for a built-in service.
    pub(in crate::agent) fn is_rejected_for(&self, now: Now, peer: NodeId, service: &str) -> bool {
        let service = service.parse().expect("a service name");
        !self.is_untracked(now, peer, &service)
            && matches!(
                self.evidence_status(now, peer, None, Some(&service)),
                EvidenceStatus::Rejected(_)
            )
    }

    /// Returns whether the service has a requirement whose expiry is not watched for this peer.
    fn is_untracked(&self, now: Now, peer: NodeId, service: &Service) -> bool {
        self.attestation.peers.get(&peer).is_none_or(|attester| !attester.called.contains(service))
            && !self.service_requirements(now, peer, service).is_empty()
    }

    /// Returns the reason to refuse a stream for lack of evidence, if any.
    #[must_use]
    pub fn stream_objection(
        &self,
        now: Now,
        (peer, endpoint): (NodeId, InstanceId),
        service: &Service,
        incoming: bool,
    ) -> Option<String> {
        match service.as_str() {
            Service::ATTEST => None,
            _ if incoming && !self.allows(peer, service) => None,
            _ if incoming && self.is_untracked(now, peer, service) => {
                Some("the service now requires evidence".into())
            }
            _ => self
                .evidence_status(now, peer, Some(endpoint), incoming.then_some(service))
                .objection()
                .map(str::to_owned),
        }
    }

    /// Authorises an incoming stream, which may have to wait for a report.
    pub(in crate::agent) fn authorize_stream(
        &mut self,
        now: Now,
        request: RequestId,
        endpoint: InstanceId,
        service: Service,
    ) {
        let outcome = match self.authorize(now, endpoint, service.clone()) {
            Ok(Answer::Authorized { peer }) if service.as_str() != Service::ATTEST => {
                match self.evidence_gate(now, peer, endpoint, Some(&service)) {
                    Gate::Open => Ok(Answer::Authorized { peer }),
                    Gate::Wait => {
                        return self.hold_call(
                            now,
                            peer,
                            Call::Stream { request, endpoint, service },
                        );
                    }
                    Gate::Closed(reason) => Err(Failure::Unattested { peer, reason }),
                }
            }
            other => other,
        };
        self.reply(request, outcome);
    }

    /// Keeps a call until the next report arrives.
    pub(in crate::agent) fn hold_call(&mut self, now: Now, peer: NodeId, call: Call) {
        let waiting = &mut self.attestation.peers.entry(peer).or_default().waiting;
        // A sender has only one batch in flight, so a later batch is a retransmission.
        if matches!(call, Call::Mail { .. }) {
            waiting.retain(|(_, earlier)| !matches!(earlier, Call::Mail { .. }));
        }
        match waiting.len() < WAITING_MAX {
            true => waiting.push((now.mono.after(WAIT_MAX), call)),
            false => self.abandon_call(peer, &call),
        }
        self.dirty = true;
    }

    pub(super) fn resume_calls(&mut self, now: Now, peer: NodeId) {
        for (_, call) in self.take_calls(peer, Mono::MAX) {
            match call {
                Call::Stream { request, endpoint, service } => {
                    self.authorize_stream(now, request, endpoint, service)
                }
                Call::Echo { link, .. } | Call::Mail { link, .. }
                    if self.links.link(link).is_none() => {}
                Call::Echo { link, token } => self.on_echo(now, link, peer, token),
                Call::Mail { link, bytes } => self.on_mail(now, link, peer, &bytes),
            }
        }
    }

    /// Gives up on the calls whose deadline is at or before `until`.
    pub(super) fn abandon_calls(&mut self, peer: NodeId, until: Mono) {
        self.take_calls(peer, until).iter().for_each(|(_, call)| self.abandon_call(peer, call));
    }

    /// Refuses a stream. Pings and messages are retried by their sender.
    fn abandon_call(&mut self, peer: NodeId, call: &Call) {
        if let Call::Stream { request, .. } = call {
            let reason = "the evidence did not arrive in time".to_owned();
            self.reply(*request, Err(Failure::Unattested { peer, reason }));
        }
    }

    fn take_calls(&mut self, peer: NodeId, until: Mono) -> Vec<(Mono, Call)> {
        let Some(attester) = self.attestation.peers.get_mut(&peer) else { return Vec::new() };
        attester.waiting.extract_if(.., |(deadline, _)| *deadline <= until).collect()
    }
}
