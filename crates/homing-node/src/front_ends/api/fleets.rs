//! Routes for fleet operations.

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use homing_api::agent::Done;
use homing_api::fleets::{
    Fleet, FleetChange, FleetDetails, FleetLedgers, FleetList, FleetMembers, FleetPolicy, Invited,
    PolicyVerdict,
};
use homing_api::operations as op;
use serde::Deserialize;

use super::answer::{Answer, body, json};
use super::references::valid;
use super::state::{ApiState, AppState, Body};

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::FLEETS, get(list).post(create))
        .route(op::FLEET_JOIN, post(join))
        .route(op::FLEET_LEAVE, post(leave))
        .route(op::FLEET_MEMBERS, get(members))
        .route(op::FLEET_DETAILS, get(details))
        .route(op::FLEET_INVITE, post(invite))
        .route(op::FLEET_REMOVE, post(remove))
        .route(op::FLEET_REVOKE, post(revoke))
        .route(op::FLEET_EXPORT, get(export))
        .route(op::FLEET_APPLY, post(apply))
        .route(op::FLEET_POLICY, get(policy).post(set_policy))
        .route(op::FLEET_POLICY_TEST, post(test_policy))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    pub(super) fleet: Option<String>,
}

pub(super) type FleetQuery = Result<Query<Selection>, QueryRejection>;

async fn list(State(s): AppState) -> Answer<FleetList> {
    json(s.node.fleets().await)
}

async fn create(State(s): AppState, bytes: Body) -> Answer<Fleet> {
    json(s.node.fleet_admin().create(&body(bytes)?, true).await)
}

async fn join(State(s): AppState, bytes: Body) -> Answer<Fleet> {
    json(s.node.join_fleet(&body(bytes)?).await)
}

async fn leave(State(s): AppState, bytes: Body) -> Answer<Done> {
    json(s.node.leave_fleet(&body(bytes)?).await)
}

async fn members(State(s): AppState, query: FleetQuery) -> Answer<FleetMembers> {
    json(s.node.fleet_members(valid(query)?.fleet.as_deref()).await)
}

async fn details(State(s): AppState, query: FleetQuery) -> Answer<FleetDetails> {
    json(s.node.fleet_admin().details(valid(query)?.fleet.as_deref()).await)
}

async fn invite(State(s): AppState, bytes: Body) -> Answer<Invited> {
    json(s.node.fleet_admin().invite(&body(bytes)?).await)
}

async fn remove(State(s): AppState, bytes: Body) -> Answer<FleetChange> {
    json(s.node.fleet_admin().remove(&body(bytes)?).await)
}

async fn revoke(State(s): AppState, bytes: Body) -> Answer<FleetChange> {
    json(s.node.fleet_admin().revoke(&body(bytes)?).await)
}

async fn export(State(s): AppState) -> Answer<FleetLedgers> {
    json(s.node.export_fleets().await)
}

async fn apply(State(s): AppState, bytes: Body) -> Answer<FleetChange> {
    json(s.node.apply_fleet_update(&body(bytes)?).await)
}

async fn policy(State(s): AppState, query: FleetQuery) -> Answer<FleetPolicy> {
    json(s.node.fleet_admin().policy(valid(query)?.fleet.as_deref()).await)
}

async fn set_policy(State(s): AppState, bytes: Body) -> Answer<FleetChange> {
    json(s.node.fleet_admin().set_policy(&body(bytes)?).await)
}

async fn test_policy(State(s): AppState, bytes: Body) -> Answer<PolicyVerdict> {
    json(s.node.fleet_admin().test_policy(&body(bytes)?).await)
}
