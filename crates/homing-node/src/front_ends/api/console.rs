//! Routes for the web console, the list of agents and lab plans.

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::routing::{get, post};
use homing_api::agent::Done;
use homing_api::console::ConsoleLink;
use homing_api::directory::{AgentList, AgentQuery, FullAgentDetails, History};
use homing_api::lab::PlanRun;
use homing_api::operations as op;

use super::answer::{Answer, body, json};
use super::references::valid;
use super::state::{ApiState, AppState, Body};

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::CONSOLE, post(open))
        .route(op::CONSOLE_STOP, post(stop))
        .route(op::AGENTS, get(agents))
        .route(op::AGENT, get(agent))
        .route(op::HISTORY, get(history))
        .route(op::LAB_PLAN, get(plan).post(start_plan))
}

async fn open(State(s): AppState, bytes: Body) -> Answer<ConsoleLink> {
    json(s.node.open_console(body(bytes)?).await)
}

async fn stop(State(s): AppState) -> Answer<Done> {
    json(s.node.stop_console().await)
}

async fn agents(
    State(s): AppState,
    query: Result<Query<AgentQuery>, QueryRejection>,
) -> Answer<AgentList> {
    json(s.node.agents(&valid(query)?).await)
}

async fn agent(State(s): AppState, Path(peer): Path<String>) -> Answer<FullAgentDetails> {
    json(s.node.agent_details_as(&peer, |full| full).await)
}

async fn history(State(s): AppState) -> Answer<History> {
    json(Ok(s.node.history()))
}

async fn plan(State(s): AppState) -> Answer<PlanRun> {
    json(s.node.plan())
}

async fn start_plan(State(s): AppState, bytes: Body) -> Answer<PlanRun> {
    json(s.node.start_plan(body(bytes)?))
}
