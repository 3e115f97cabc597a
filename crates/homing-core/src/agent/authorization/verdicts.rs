//! Sums up the decisions on a peer's evidence, for our grant and every service that it has called.

use std::time::Duration;

use homing_types::attestation::Requirement;
use homing_types::{NodeId, Now, Service};

use super::current_report;
use crate::agent::state::State;
use crate::io::{AttestationView, EvidenceStatus};

/// The state of one peer's evidence.
pub(super) struct Verdicts {
    pub peer: NodeId,
    /// The status for our grant (`None`), and then for each called service.
    pub statuses: Vec<(Option<Service>, EvidenceStatus)>,
    /// The first objection. Without requirements, the evidence only has to be valid.
    pub overall: EvidenceStatus,
    pub required: Vec<Requirement>,
    /// The shortest lifetime among the requirements that the current report meets.
    pub lifetime: Option<Duration>,
}

impl Verdicts {
    pub(super) fn of(state: &State, now: Now, peer: NodeId) -> Self {
        let (access, report) = (state.access(now, peer), current_report(state, peer));
        let grant = access.grant_evidence();
        let mut statuses = vec![(None, grant.status)];
        let mut required = Vec::from_iter(grant.by_grant);
        for service in state.authorization.called(peer) {
            let evidence = access.incoming(service).evidence;
            statuses.push((Some(service.clone()), evidence.status));
            required.extend(evidence.by_service);
        }

        let attester = state.authorization.peers.get(&peer);
        let for_copies = attester.map_or_default(|attester| attester.for_copies.as_slice());
        required.extend_from_slice(for_copies);
        required.sort();
        required.dedup();

        let overall = match statuses.iter().find(|(_, s)| *s != EvidenceStatus::Verified) {
            Some((Some(service), EvidenceStatus::Rejected(why))) => {
                EvidenceStatus::Rejected(format!("for the service {service}, {why}"))
            }
            Some((_, status)) => status.clone(),
            None if !required.is_empty() => access.judge_all(for_copies),
            None => {
                report.map_or(EvidenceStatus::Unchecked, |report| report.judge(now, None, None))
            }
        };

        // Only a requirement that is met gives access which could run out.
        let lifetime = report.and_then(|report| {
            let met = required.iter().filter(|requirement| {
                report.judge(now, None, Some(requirement)) == EvidenceStatus::Verified
            });
            met.map(|requirement| report.lifetime(Some(requirement))).min()
        });

        Self { peer, statuses, overall, required, lifetime }
    }

    pub(super) fn view(&self, state: &State) -> AttestationView {
        let (peer, status, required) = (self.peer, self.overall.clone(), self.required.clone());
        let report = current_report(state, peer).cloned();
        let summary = || Some(report.as_ref()?.appraisal.summary(&required));
        let reason = status.objection().map(str::to_owned).or_else(summary).unwrap_or_default();
        let started = report.as_ref().map(|report| report.challenge.started.wall);
        let expires = started.zip(self.lifetime).map(|(started, lifetime)| started.after(lifetime));
        AttestationView { peer, status, reason, required, report, expires }
    }
}

/// Describes every peer that must present evidence or has been asked for it.
pub(crate) fn views(state: &State, now: Now) -> Vec<AttestationView> {
    state.authorization.peers.keys().filter_map(|peer| view(state, now, *peer)).collect()
}

/// Describes a peer, if it must present evidence or has been asked for it.
pub(crate) fn view(state: &State, now: Now, peer: NodeId) -> Option<AttestationView> {
    let is_known = state.authorization.peers.contains_key(&peer);
    let view = is_known.then(|| Verdicts::of(state, now, peer).view(state));
    view.filter(|v| v.status != EvidenceStatus::Unchecked || !v.required.is_empty())
}
