//! Compares a peer's latest report with the requirements that apply to it.

use std::time::Duration;

use homing_base::attestation::Requirement;
use homing_base::{InstanceId, NodeId, Now, Service};

use crate::agent::Agent;
use crate::io::{AttestationView, EvidenceStatus, Report};

impl Agent {
    /// Returns the latest report, unless the peer has restarted or moved since.
    pub(super) fn current_report(&self, peer: NodeId) -> Option<&Report> {
        let report = self.attestation.peers.get(&peer)?.report.as_ref();
        report.filter(|report| self.is_current(&report.challenge))
    }

    /// Lists the requirements of the peer's fleets for a service. Meeting one is enough.
    fn fleet_alternatives(&self, now: Now, peer: NodeId, service: &Service) -> Vec<Requirement> {
        let unless_unconditional: Option<_> =
            self.fleet_requirements(now, peer, service).into_iter().collect();
        unless_unconditional.unwrap_or_default()
    }

    /// Lists what the service and the fleets require beyond our grant.
    pub(super) fn service_requirements(
        &self,
        now: Now,
        peer: NodeId,
        service: &Service,
    ) -> Vec<Requirement> {
        let mut all = self.fleet_alternatives(now, peer, service);
        all.extend(self.attestation.services.iter().filter_map(|map| map.get(service)).cloned());
        all
    }

    fn called_services(&self, peer: NodeId) -> impl Iterator<Item = &Service> {
        self.attestation.peers.get(&peer).into_iter().flat_map(|attester| &attester.called)
    }

    /// Returns what our grant requires of the peer.
    #[must_use]
    pub fn grant_requirement(&self, peer: NodeId) -> Option<&Requirement> {
        self.trust.pair(peer)?.required.as_ref()?.as_ref().ok()
    }

    /// Lists the requirements of our grant and of the services that the peer has called.
    pub(super) fn all_requirements(&self, now: Now, peer: NodeId) -> Vec<Requirement> {
        let called =
            self.called_services(peer).flat_map(|s| self.service_requirements(now, peer, s));
        let mut all: Vec<_> = called.chain(self.grant_requirement(peer).cloned()).collect();
        all.sort();
        all.dedup();
        all
    }

    /// Judges traffic with one of the peer's endpoints, by default the current one. Our grant
    /// always applies; `service` adds the requirements of a local service.
    pub(super) fn evidence_status(
        &self,
        now: Now,
        peer: NodeId,
        endpoint: Option<InstanceId>,
        service: Option<&Service>,
    ) -> EvidenceStatus {
        let judge = |requirement: &Requirement| {
            let report = self.current_report(peer);
            report.map_or(EvidenceStatus::Unchecked, |r| r.judge(now, endpoint, Some(requirement)))
        };
        let mut all = Vec::new();
        match self.trust.pair(peer).and_then(|pair| pair.required.as_ref()) {
            Some(Ok(requirement)) => all.push(judge(requirement)),
            Some(Err(error)) => {
                return EvidenceStatus::Rejected(format!("unsupported requirement: {error}"));
            }
            None => {}
        }
        if let Some(service) = service {
            match &self.attestation.services {
                Ok(services) => all.extend(services.get(service).map(judge)),
                Err(reason) => return EvidenceStatus::Rejected(reason.clone()),
            }
            let fleets: Vec<_> =
                self.fleet_alternatives(now, peer, service).iter().map(judge).collect();
            if !fleets.contains(&EvidenceStatus::Verified) {
                all.extend(fleets);
            }
        }
        all.into_iter()
            .find(|status| *status != EvidenceStatus::Verified)
            .unwrap_or(EvidenceStatus::Verified)
    }

    /// Judges the peer for our grant, and then for each service that it has called.
    pub(super) fn statuses(
        &self,
        now: Now,
        peer: NodeId,
    ) -> impl Iterator<Item = (Option<&Service>, EvidenceStatus)> {
        let services = [None].into_iter().chain(self.called_services(peer).map(Some));
        services.map(move |service| (service, self.evidence_status(now, peer, None, service)))
    }

    /// Returns the first objection to the peer. Without requirements, its evidence must be valid.
    pub(super) fn overall_status(&self, now: Now, peer: NodeId) -> EvidenceStatus {
        match self.statuses(now, peer).find(|(_, status)| *status != EvidenceStatus::Verified) {
            Some((Some(service), EvidenceStatus::Rejected(why))) => {
                EvidenceStatus::Rejected(format!("for the service {service}, {why}"))
            }
            Some((_, status)) => status,
            None if !self.all_requirements(now, peer).is_empty() => EvidenceStatus::Verified,
            None => self
                .current_report(peer)
                .map_or(EvidenceStatus::Unchecked, |r| r.judge(now, None, None)),
        }
    }

    /// Returns the shortest lifetime among the requirements that the current report meets.
    pub(super) fn verified_lifetime(&self, now: Now, peer: NodeId) -> Option<Duration> {
        let (report, all) = (self.current_report(peer)?, self.all_requirements(now, peer));
        let met =
            all.iter().filter(|r| report.judge(now, None, Some(r)) == EvidenceStatus::Verified);
        met.map(|requirement| report.lifetime(Some(requirement))).min()
    }

    pub(super) fn attestation_view(&self, now: Now, peer: NodeId) -> AttestationView {
        let (status, required) = (self.overall_status(now, peer), self.all_requirements(now, peer));
        let report = self.current_report(peer).cloned();
        let summary = || Some(report.as_ref()?.appraisal.summary(&required));
        let reason = status.objection().map(str::to_owned).or_else(summary).unwrap_or_default();
        let lifetime = self.verified_lifetime(now, peer).zip(report.as_ref());
        let expires =
            lifetime.map(|(lifetime, report)| report.challenge.started.wall.after(lifetime));
        AttestationView { peer, status, reason, required, report, expires }
    }

    /// Describes every peer that must present evidence or has been asked for it.
    #[must_use]
    pub fn attestation_views(&self, now: Now) -> Vec<AttestationView> {
        let views = self.attestation.peers.keys().map(|peer| self.attestation_view(now, *peer));
        views
            .filter(|view| view.status != EvidenceStatus::Unchecked || !view.required.is_empty())
            .collect()
    }
}

impl Report {
    fn lifetime(&self, requirement: Option<&Requirement>) -> Duration {
        let age_max = requirement.map_or(Requirement::AGE_DEFAULT, Requirement::age_max);
        let collateral =
            self.appraisal.valid_until.map(|end| end.since(self.challenge.started.wall));
        collateral.map_or(age_max, |left| left.min(age_max))
    }

    fn judge(
        &self,
        now: Now,
        endpoint: Option<InstanceId>,
        requirement: Option<&Requirement>,
    ) -> EvidenceStatus {
        let asked = &self.challenge;
        if endpoint.is_some_and(|endpoint| ![asked.endpoint, asked.instance].contains(&endpoint)) {
            return EvidenceStatus::Rejected("the evidence belongs to another instance".into());
        }
        if requirement.is_some_and(|requirement| !requirement.kinds().is_subset(&asked.kinds)) {
            return EvidenceStatus::Unchecked;
        }
        // The monotonic clock stops during a suspend, and the wall clock can be set back.
        let age = now.mono.since(asked.started.mono).max(now.wall.since(asked.started.wall));
        match self.appraisal.check(requirement) {
            Err(reason) => EvidenceStatus::Rejected(reason),
            Ok(()) if age >= self.lifetime(requirement) => EvidenceStatus::Expired,
            Ok(()) => EvidenceStatus::Verified,
        }
    }
}
