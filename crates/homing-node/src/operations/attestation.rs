//! Operations on attestation evidence and requirements.

use homing_api::agent::Done;
use homing_api::attestation::{
    AttestPeerRequest, AttestationStatus, AttestedPeer, PeerAttestation, PublishEvidenceRequest,
    PublishedEvidence, ServiceRequirement, VerdictState,
};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, Schema, Stamp};
use homing_control::agent::peer_ref;
use homing_control::events::summary;
use homing_core::audit::entry::EvidenceVerdict;
use homing_core::io::{AttestationCommand, AttestationView, EvidenceStatus, Report};
use homing_types::attestation::{EvidenceKind, Requirement};

use crate::node::Node;

impl Node {
    /// Describes this agent's evidence, its verdicts on peers and what its services require.
    ///
    /// # Errors
    /// `config_invalid` if `attestation.json` is damaged.
    pub async fn attestation(&self) -> Result<AttestationStatus, ApiError> {
        let (now, attester) = (self.now(), &self.shared.attester);
        let peers = self.query(move |agent| {
            let views = agent.attestation_views(now).into_iter();
            views.map(|view| verdict_of(summary(agent, view.peer, now), view)).collect()
        });
        let services = attester.file.state()?.in_force().into_iter();
        let services =
            services.map(|(service, r)| ServiceRequirement { service, require: Some(r) }).collect();
        Ok(AttestationStatus {
            schema: Schema::new(),
            own: attester.own(),
            peers: peers.await?,
            services,
        })
    }

    /// Publishes evidence in the record and keeps it fresh, or withdraws it.
    ///
    /// # Errors
    /// `not_found` if the machine has no source of evidence, `usage` for a wrong software statement.
    pub async fn publish_evidence(
        &self,
        request: PublishEvidenceRequest,
    ) -> Result<PublishedEvidence, ApiError> {
        if request.off && request.software.is_some() {
            return Err(ApiError::new(Code::Usage, "off cannot be used with software")
                .hint("omit software to withdraw the evidence, or off to publish it"));
        }
        self.shared.attester.publish(request).await
    }

    /// Sets or removes the evidence that callers of a service must present.
    ///
    /// # Errors
    /// `usage`, `limit_reached`, `config_invalid`, `disk_full`.
    pub async fn require_evidence(&self, request: ServiceRequirement) -> Result<Done, ApiError> {
        request.check()?;
        let ServiceRequirement { service, require } = request;
        let file = &self.shared.attester.file;
        let is_new = file.update(|state| state.require(service.clone(), require)).await?;
        let was_lost = file.confirm(service).await?;
        Ok(Done::new(is_new || was_lost))
    }

    /// Fetches a trusted peer's evidence and judges it. A rejection is a verdict, not an error.
    ///
    /// # Errors
    /// `not_found`, `peer_not_trusted`, `peer_offline`.
    pub async fn attest_peer(&self, request: AttestPeerRequest) -> Result<AttestedPeer, ApiError> {
        let (name, verifier) = (&request.peer, &self.shared.attester.verifier);

        // A verdict on one member would say nothing about the next one that a tag leads to.
        peer_ref(name)?;
        let stream = verifier.open(name).await.map_err(|error| match error.code {
            Code::NoSuchService | Code::ScopeDenied => {
                ApiError::new(Code::NoSuchService, format!("{name} does not support attestation"))
                    .hint("upgrade Homing on that agent")
            }
            _ => error,
        })?;

        let (peer, now) = (stream.peer(), self.now());
        let known = self.query(move |agent| {
            let granted = agent.access(now, peer).grant_evidence().by_grant;
            let views = agent.attestation_views(now).into_iter().filter(|view| view.peer == peer);
            let in_force: Vec<_> = views.flat_map(|view| view.required).collect();
            Some((
                agent.challenge_for(now, peer)?,
                agent.peer(now, peer).record?,
                granted,
                in_force,
            ))
        });
        let gone = || ApiError::new(Code::PeerOffline, format!("{name} has just disconnected"));
        let (mut challenge, record, granted, in_force) = known.await?.ok_or_else(gone)?;

        // GPUs take many seconds. The report also serves the requirements that are in force.
        let needs_gpu = |required: &Requirement| required.kinds().contains(&EvidenceKind::Nvidia);
        if request.require.as_ref().is_some_and(|required| !needs_gpu(required))
            && !in_force.iter().any(needs_gpu)
        {
            challenge.kinds.remove(&EvidenceKind::Nvidia);
        }

        let requirement = request.require.clone().or(granted);
        let findings = match request.published {
            true => verifier.published(stream, &record, requirement.as_ref()).await,
            false => verifier.challenge(Ok(stream), challenge.clone()).await?,
        };
        let (status, reason) = match findings.appraisal.check(requirement.as_ref()) {
            Ok(()) => {
                (EvidenceStatus::Verified, findings.appraisal.summary(requirement.as_slice()))
            }
            Err(reason) => (EvidenceStatus::Rejected(reason.clone()), reason),
        };

        // The core logs only the verdicts that govern access.
        if request.published || request.require.is_some() {
            let reason = format!("{reason} (one-off check)");
            let entry =
                EvidenceVerdict::attestation(peer, findings.digest, status.label(), &reason);
            verifier.send_command(AttestationCommand::Log(entry)).await?;
        }

        let report =
            Some(Report { challenge, digest: findings.digest, appraisal: findings.appraisal });
        let required = requirement.into_iter().collect();
        let view = AttestationView { peer, status, reason, required, report, expires: None };
        let verdict = verdict_of(self.summary(peer).await?, view);
        let bundle = findings.bundle.map(|bundle| bundle.to_json());
        Ok(AttestedPeer { schema: Schema::new(), verdict, bundle })
    }
}

fn verdict_of(peer: PeerSummary, view: AttestationView) -> PeerAttestation {
    PeerAttestation {
        peer,
        state: match view.status {
            EvidenceStatus::Unchecked => VerdictState::Unchecked,
            EvidenceStatus::Verified => VerdictState::Verified,
            EvidenceStatus::Rejected(_) => VerdictState::Rejected,
            EvidenceStatus::Expired => VerdictState::Expired,
        },
        reason: view.reason,
        required: view.required,
        instance: view.report.as_ref().map(|report| report.challenge.instance),
        checked: view.report.as_ref().map(|report| Stamp(report.challenge.started.wall)),
        expires: view.expires.map(Stamp),
        claims: view.report.map_or_default(|report| report.appraisal.claims),
    }
}
