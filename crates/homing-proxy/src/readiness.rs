//! What only a service's host knows about a call, which it tells that caller without taking it.
//!
//! See `spec/24-reports.md`.

use homing_api::ApiError;
use homing_base::permit::{CallRate, Clause};
use homing_base::{NodeId, Service};
use homing_control::agent::AgentHandle;
use homing_core::io::EvidenceStatus;
use homing_streams::streams::Streams;
use homing_system::boxed;
use serde::{Deserialize, Serialize};

use crate::exposure::Exposures;

/// The request path, followed by the service's name.
pub const PATH: &str = "/.well-known/homing/readiness/";

/// The state of a service for one permitted caller. `None` means that the host cannot tell.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Readiness {
    /// Whether the caller's grant or the service demands attestation.
    pub requires_evidence: bool,
    /// Whether the caller's evidence meets the requirements.
    pub attested: Option<bool>,
    /// Why it does not.
    pub objection: Option<String>,
    /// Whether the host has a service of this name.
    pub offered: Option<bool>,
    /// Whether a drain keeps the service from taking new calls.
    pub draining: bool,
    /// Whether the program behind the service is reachable.
    pub target_up: Option<bool>,
    /// The rate limits that would refuse the caller's next call.
    pub spent_rates: Vec<SpentRate>,
}

/// A rate that the caller has used up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SpentRate {
    /// The policy rule that sets the rate.
    pub rule: String,
    /// How many calls the rule allows in a period.
    pub rate: CallRate,
    /// The time until it allows the next call.
    pub retry_after_ms: u64,
}

/// Returns the service that a request asks about, or `None` for any other path.
pub fn requested(path: &str) -> Option<Service> {
    path.strip_prefix(PATH)?.parse().ok()
}

/// Returns `None` if `peer` may not use the service, so that it learns nothing about it.
#[boxed]
pub async fn of_service(
    agent: &AgentHandle,
    streams: &Streams,
    exposures: &Exposures,
    peer: NodeId,
    service: &Service,
) -> Result<Option<Readiness>, ApiError> {
    let has_listener = streams.services().contains(service);
    let is_console = service.is_console() && !has_listener;
    let (now, asked) = (agent.now(), service.clone());
    let decision = agent.query(move |agent| {
        let access = agent.access(now, peer);
        let decision = access.incoming(&asked);
        let is_permitted =
            decision.is_permitted() && (!is_console || access.may_use_console(&asked));
        is_permitted.then_some((decision.evidence, decision.permit))
    });
    let Some((evidence, permit)) = decision.await? else { return Ok(None) };
    let spent = |clause: &Clause| {
        let wait = streams.rate_wait(peer, service, clause)?;
        let retry_after_ms = wait.as_micros().div_ceil(1_000) as u64;
        Some(SpentRate { rule: clause.rule.clone(), rate: clause.rate?, retry_after_ms })
    };
    let is_in_core = [Service::PING, Service::MESSAGE, Service::TOPIC].contains(&service.as_str());
    let is_exposed = exposures.has(service);
    Ok(Some(Readiness {
        requires_evidence: evidence.by_grant.is_some() || !evidence.by_service.is_empty(),
        attested: match evidence.status {
            EvidenceStatus::Verified => Some(true),
            EvidenceStatus::Rejected(_) => Some(false),
            // The next call makes the host ask for it.
            EvidenceStatus::Unchecked | EvidenceStatus::Expired => None,
        },
        objection: evidence.status.objection().map(str::to_owned),
        offered: (!is_console).then_some(has_listener || is_in_core || is_exposed),
        draining: streams.is_draining() && !service.is_reserved() && !is_console && !is_in_core,
        target_up: match is_exposed {
            true => exposures.is_target_up(service),
            false => (has_listener || is_in_core).then_some(true),
        },
        spent_rates: permit.clauses().iter().filter_map(spent).collect(),
    }))
}
