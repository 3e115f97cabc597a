//! Handlers that change the exposed services.

use axum::extract::State;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use homing_api::agent::Done;
use homing_api::documents::{ExposeRequest, Exposed};
use homing_api::exposures::UnexposeRequest;
use homing_control::own_record;
use homing_expose::exposure::HoldOptions;

use super::answer::{Answer, ErrorResponse, body, json, parameters};
use super::sse::{event, respond_after};
use super::state::{AppState, Body, Parameters};

pub(super) async fn expose(State(s): AppState, bytes: Body) -> Answer<Exposed> {
    let request: ExposeRequest = body(bytes)?;
    let is_dry_run = request.apply.dry_run;
    let mut exposed = s.node.expose(request).await?;
    exposed.withheld = s.node.shared.exposures.withheld(&exposed.service).await;
    if exposed.service.listed && !is_dry_run {
        let name = exposed.service.name.clone();
        own_record::wait_until(&s.node.shared.agent, move |record| record.services.contains(&name))
            .await;
    }
    json(Ok(exposed))
}

pub(super) async fn unexpose(State(s): AppState, bytes: Body) -> Answer<Done> {
    let request: UnexposeRequest = body(bytes)?;
    let done = s.node.unexpose(&request).await?;
    if request.apply.dry_run {
        return json(Ok(done));
    }
    own_record::wait_until(&s.node.shared.agent, move |record| {
        !record.services.contains(&request.name)
    })
    .await;
    json(Ok(done))
}

/// Exposes a service until the caller disconnects or the node stops.
pub(super) async fn expose_held(
    State(s): AppState,
    query: Parameters<HoldOptions>,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let (mut exposed, held) = s.node.expose_held(body(bytes)?, parameters(query)?).await?;
    exposed.withheld = s.node.shared.exposures.withheld(&exposed.service).await;
    let hold = async move {
        s.node.shared.agent.ended().await;
        drop(held);
    };
    Ok(respond_after(event("exposed", &exposed), stream::pending().take_until(hold)))
}
