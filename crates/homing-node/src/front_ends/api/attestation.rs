//! Routes for [`homing_api::attestation`].

use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use homing_api::agent::Done;
use homing_api::attestation::{AttestationStatus, AttestedPeer, PublishedEvidence};
use homing_api::operations as op;

use super::answer::{Answer, body, json};
use super::state::{ApiState, AppState, Body};

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::ATTESTATION, get(status).post(publish))
        .route(op::ATTESTATION_CHECK, post(check))
        .route(op::ATTESTATION_REQUIRE, post(require))
}

async fn status(State(s): AppState) -> Answer<AttestationStatus> {
    json(s.node.attestation().await)
}

async fn publish(State(s): AppState, bytes: Body) -> Answer<PublishedEvidence> {
    json(s.node.publish_evidence(body(bytes)?).await)
}

async fn check(State(s): AppState, bytes: Body) -> Answer<AttestedPeer> {
    json(s.node.attest_peer(body(bytes)?).await)
}

async fn require(State(s): AppState, bytes: Body) -> Answer<Done> {
    json(s.node.require_evidence(body(bytes)?).await)
}
