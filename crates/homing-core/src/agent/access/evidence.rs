//! Compares a peer's latest report with the requirements that apply to a call.
//!
//! Our grant's requirement applies to all traffic, in both directions. A local service adds its own,
//! and that of the fleet rule that allows it. If several fleets allow it, meeting one is enough.

use std::time::Duration;

use homing_types::attestation::Requirement;
use homing_types::{InstanceId, Name, Now, Service, fleet};

use super::{Access, is_exempt};
use crate::io::{EvidenceStatus, Report};

const LOST: &str =
    "the host has lost a restriction in a move or a restore, and its owner must set it again";

/// The evidence that a call needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// The first objection, or [`EvidenceStatus::Verified`] if there is none.
    pub status: EvidenceStatus,
    /// What our grant requires.
    pub by_grant: Option<Requirement>,
    /// What the service and the fleets' rules require besides.
    pub by_service: Vec<Requirement>,
}

impl Evidence {
    pub(super) fn none() -> Self {
        Self { status: EvidenceStatus::Verified, by_grant: None, by_service: Vec::new() }
    }
}

impl Access<'_> {
    /// Judges what our grant requires of any traffic with the peer.
    #[must_use]
    pub fn grant_evidence(&self) -> Evidence {
        let (status, by_grant) = match self.pair.and_then(|pair| pair.required.as_ref()) {
            None => return Evidence::none(),
            Some(Ok(requirement)) => (self.judge(requirement), Some(requirement.clone())),
            Some(Err(error)) => {
                (EvidenceStatus::Rejected(format!("unsupported requirement: {error}")), None)
            }
        };
        Evidence { status, by_grant, by_service: Vec::new() }
    }

    /// Judges a call to a local service; `rules` are the verdicts of the fleets that decide on it.
    pub(super) fn evidence_for(
        &self,
        service: &Service,
        rules: &[(&Name, fleet::Verdict)],
    ) -> Evidence {
        if self.services.is_ok() && self.restrictions.closes(self.peer, service) {
            return Evidence { status: EvidenceStatus::Rejected(LOST.into()), ..Evidence::none() };
        }
        if is_exempt(service) {
            return Evidence::none();
        }
        let Evidence { status, by_grant, .. } = self.grant_evidence();
        let allowing = rules.iter().filter(|(_, rule)| rule.allowed);
        // One rule without a requirement makes those of the others irrelevant.
        let by_rules: Option<Vec<_>> = allowing.map(|(_, rule)| rule.requirement.clone()).collect();
        let mut by_service = by_rules.unwrap_or_default();
        let of_rules: Vec<_> = by_service.iter().map(|required| self.judge(required)).collect();
        let is_one_met = of_rules.contains(&EvidenceStatus::Verified);
        let own = self.services.as_ref().ok().and_then(|services| services.get(service));
        by_service.extend(own.cloned());
        let status = match self.services {
            Err(reason) => EvidenceStatus::Rejected(reason.clone()),
            Ok(_) => std::iter::once(status)
                .chain(own.map(|required| self.judge(required)))
                .chain(of_rules.into_iter().filter(|_| !is_one_met))
                .find(|status| *status != EvidenceStatus::Verified)
                .unwrap_or(EvidenceStatus::Verified),
        };
        Evidence { status, by_grant, by_service }
    }

    pub(super) fn judge(&self, requirement: &Requirement) -> EvidenceStatus {
        let judge = |report: &Report| report.judge(self.now, self.endpoint, Some(requirement));
        self.report.map_or(EvidenceStatus::Unchecked, judge)
    }
}

impl Report {
    /// Returns how long after its challenge the report meets a requirement.
    pub(crate) fn lifetime(&self, requirement: Option<&Requirement>) -> Duration {
        let age_max = requirement.map_or(Requirement::AGE_DEFAULT, Requirement::age_max);
        let collateral =
            self.appraisal.valid_until.map(|end| end.since(self.challenge.started.wall));
        collateral.map_or(age_max, |left| left.min(age_max))
    }

    /// Compares the report with a requirement, or checks only that it is valid.
    pub(crate) fn judge(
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
