//! Handlers that need more than one call of a method of `Node`, or do not answer with its JSON.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use homing_api::agent::Done;
use homing_api::documents::{AuditProof, Found};
use homing_api::drain::DrainRequest;
use homing_api::peers::Pong;
use serde::Deserialize;

use super::answer::{Answer, ErrorResponse, awaits_evidence, body, json, number, parameters};
use super::state::{AppState, Body, Parameters};

pub(super) async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], crate::OPENAPI).into_response()
}

pub(super) async fn ping(State(s): AppState, headers: HeaderMap, bytes: Body) -> Answer<Pong> {
    // Only a request that has passed the limits is parsed a second time.
    let text = bytes.as_ref().ok().cloned().unwrap_or_default();
    let request = body(bytes)?;
    let fields = serde_json::from_slice::<serde_json::Value>(&text);
    let has_timeout = fields.is_ok_and(|it| it.get("timeout_ms").is_some());
    json(s.node.ping_within(request, !has_timeout || awaits_evidence(&headers)).await)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProofQuery {
    peer: Option<String>,
}

pub(super) async fn audit_proof(
    State(s): AppState,
    Path(index): Path<String>,
    query: Parameters<ProofQuery>,
) -> Answer<AuditProof> {
    json(s.node.audit_proof(number(&index)?, parameters(query)?.peer.as_deref()).await)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FindQuery {
    fleet: Option<String>,
}

pub(super) async fn find(
    State(s): AppState,
    query: Parameters<FindQuery>,
    bytes: Body,
) -> Answer<Found> {
    let FindQuery { fleet } = parameters(query)?;
    json(s.node.find(fleet.as_deref(), &body(bytes)?).await)
}

pub(super) async fn metrics(State(s): AppState) -> Result<Response, ErrorResponse> {
    let text = s.node.metrics().await?;
    let kind = (header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
    Ok(([kind], text).into_response())
}

/// Responds once the agent has drained and stopped; the process then exits.
pub(super) async fn stop(State(s): AppState) -> Answer<Done> {
    s.node.drain(DrainRequest::and_stop(None)).await?;
    json(Ok(Done::new(true)))
}
