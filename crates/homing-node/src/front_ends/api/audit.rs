//! Routes for the audit log.

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::routing::{get, post};
use homing_api::audit::{AuditConsistency, AuditLog, AuditProof, AuditQuery, VerifiedProof};
use homing_api::operations as op;
use serde::Deserialize;

use super::answer::{Answer, body, json, number, parameters};
use super::state::{ApiState, AppState, Body};

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::AUDIT, get(log))
        .route(op::AUDIT_PROOF, get(proof))
        .route(op::AUDIT_VERIFY, post(verify))
        .route(op::AUDIT_CONSISTENCY, get(consistency))
}

async fn log(
    State(s): AppState,
    query: Result<Query<AuditQuery>, QueryRejection>,
) -> Answer<AuditLog> {
    json(s.node.audit_log(&parameters(query)?).await)
}

async fn proof(State(s): AppState, Path(index): Path<String>) -> Answer<AuditProof> {
    json(s.node.audit_proof(number(&index)?).await)
}

async fn verify(State(s): AppState, bytes: Body) -> Answer<VerifiedProof> {
    json(s.node.verify_proof(&body(bytes)?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConsistencyQuery {
    old: u64,
}

async fn consistency(
    State(s): AppState,
    query: Result<Query<ConsistencyQuery>, QueryRejection>,
) -> Answer<AuditConsistency> {
    json(s.node.audit_consistency(parameters(query)?.old).await)
}
