//! What only a service's host knows about a call, which it tells that caller without taking it.
//!
//! See `spec/24-reports.md`.

use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_core::io::EvidenceStatus;
use homing_os::boxed;
use homing_streams::reports::TriedList;
use homing_streams::streams::Streams;
use homing_types::permit::{Ask, CallRate, Clause, ExampleRequest, McpAsk, Prediction};
use homing_types::{NodeId, Service};
use serde::{Deserialize, Serialize};
use url::form_urlencoded;

use crate::exposure::Exposures;

/// The request path, followed by the service's name.
const PATH: &str = "/.well-known/homing/readiness/";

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
    /// What the host's rules say about the request in question.
    pub ruling: Option<Ruling>,
}

/// The verdict of a host, which alone knows what is behind a service and what other names it has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ruling {
    /// Whether the request would reach the program.
    pub allowed: bool,
    /// The rule that decides.
    pub rule: String,
    /// Whether it is refused because the rule cannot be applied to raw bytes.
    pub unreadable: bool,
}

impl From<Prediction<'_>> for Ruling {
    fn from(prediction: Prediction<'_>) -> Self {
        let rule = prediction.clause.rule.clone();
        Self { allowed: prediction.allowed, rule, unreadable: prediction.is_unreadable }
    }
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

/// Returns the path and query that ask about a service, or about one request to it.
pub fn target(service: &Service, example: Option<&ExampleRequest>) -> String {
    let Some(ask) = example.map(ExampleRequest::ask) else { return format!("{PATH}{service}") };
    let mut query = form_urlencoded::Serializer::new(String::new());
    if let Some(McpAsk::Tool(tool)) = ask.mcp {
        query.append_pair("tool", tool);
    }
    if let Some((method, path)) = ask.http {
        query.append_pair("method", method).append_pair("path", path);
    }
    format!("{PATH}{service}?{}", query.finish())
}

/// Returns the request that the query of a [`target`] names.
pub fn example_in(query: &str) -> Option<ExampleRequest> {
    let [tool, method, path] = ["tool", "method", "path"].map(|wanted| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find(|(name, _)| name == wanted).map(|(_, value)| value)
    });
    ExampleRequest::new(tool.as_deref(), method.as_deref(), path.as_deref()).ok()?
}

/// Returns the tools of a server's trial that `peer` may call now.
#[boxed]
pub async fn tried_list(
    agent: &AgentHandle,
    streams: &Streams,
    exposures: &Exposures,
    peer: NodeId,
    service: &Service,
) -> Option<TriedList> {
    let (now, asked) = (agent.now(), service.clone());
    let decision = agent.query(move |agent| agent.access(now, peer).incoming(&asked)).await.ok()?;
    let evidence = &decision.evidence;
    let is_attested = matches!(evidence.status, EvidenceStatus::Verified)
        || (evidence.by_grant.is_none() && evidence.by_service.is_empty());
    let mut list =
        exposures.tried_list(service).filter(|_| decision.is_permitted() && is_attested)?;
    let permit = decision.permit.at(streams.backend_of(service));
    list.tools.retain(|name, _| {
        permit.decide(&Ask { http: Some(("POST", "/")), mcp: Some(McpAsk::Tool(name)) }).allows
    });
    Some(list).filter(|list| list.down || !list.tools.is_empty())
}

/// Returns `None` if `peer` may not use the service, so that it learns nothing about it.
#[boxed]
pub async fn of_service(
    agent: &AgentHandle,
    streams: &Streams,
    exposures: &Exposures,
    peer: NodeId,
    service: &Service,
    example: Option<&ExampleRequest>,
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

    let permit = permit.at(streams.backend_of(service));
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
            true => exposures.is_target_up(service).await,
            false => (has_listener || is_in_core).then_some(true),
        },
        spent_rates: permit.clauses().iter().filter_map(spent).collect(),
        ruling: Some(permit.predict(example).into()),
    }))
}
