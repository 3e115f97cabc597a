//! Routes for [`homing_api::exposures`].

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::stream;
use homing_api::agent::Done;
use homing_api::exposures::{Exposed, Services, UnexposeRequest};
use homing_api::operations as op;

use super::answer::{Answer, ErrorResponse, body, json, parameters};
use super::sse;
use super::state::{ApiState, AppState, Body};
use crate::handles::own_record;
use crate::roles::exposure::HoldOptions;

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::SERVICES, get(services).post(expose))
        .route(op::UNEXPOSE, post(unexpose))
        .route(op::EXPOSE_HELD, post(expose_held))
}

async fn services(State(s): AppState) -> Answer<Services> {
    json(s.node.services())
}

async fn expose(State(s): AppState, bytes: Body) -> Answer<Exposed> {
    let exposed = s.node.expose(body(bytes)?).await?;
    if exposed.service.listed {
        let name = exposed.service.name.clone();
        own_record::wait_until(&s.node.shared.agent, move |record| record.services.contains(&name))
            .await;
    }
    json(Ok(exposed))
}

async fn unexpose(State(s): AppState, bytes: Body) -> Answer<Done> {
    let request: UnexposeRequest = body(bytes)?;
    let done = s.node.unexpose(&request.name).await?;
    own_record::wait_until(&s.node.shared.agent, move |record| {
        !record.services.contains(&request.name)
    })
    .await;
    json(Ok(done))
}

/// Exposes a service until the caller disconnects or the node stops.
async fn expose_held(
    State(s): AppState,
    query: Result<Query<HoldOptions>, QueryRejection>,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let exposures = &s.node.shared.exposures;
    let (exposed, held) = exposures.expose_held(body(bytes)?, parameters(query)?).await?;
    let first = sse::event("exposed", &exposed);
    Ok(sse::respond(stream::unfold((Some(first), held, s), |(first, held, s)| async move {
        match first {
            Some(first) => Some((first, (None, held, s))),
            None => {
                s.node.shared.agent.ended().await;
                None
            }
        }
    })))
}
