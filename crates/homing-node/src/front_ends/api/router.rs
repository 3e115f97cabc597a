//! One route per operation.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use homing_api::operations as op;
use homing_api::{
    ApiError, BODY_BYTES_MAX, Code, Schema, agent, cards, dht, gossip, network, peers, trust,
};
use serde::Deserialize;

use super::answer::{
    Answer, ErrorResponse, awaits_evidence, body, json, parameters, with_versions,
};
use super::caller::Caller;
use super::state::{ApiState, AppState, Body};
use super::{content, exposures, messages, references, sse, upgrade};
use crate::composers::node::Node;

pub(super) fn router(node: Node) -> Router {
    let state = ApiState { node, waiting: Arc::default() };
    Router::new()
        .route(op::VERSION, get(version))
        .route(op::OPENAPI, get(openapi))
        .route(op::INFO, get(info))
        .route(op::STATUS, get(status))
        .route(op::PING, post(ping))
        .route(op::HANDSHAKE, post(handshake))
        .route(op::PENDING, get(pending))
        .route(op::APPROVE, post(approve))
        .route(op::REJECT, post(reject))
        .route(op::TRUST, get(trust_list))
        .route(op::TRUST_ONE, get(trust_show))
        .route(op::REVOKE, post(revoke))
        .route(op::RESOLVE, post(resolve))
        .route(op::FIND, post(find))
        .route(op::CONNECT, post(upgrade::connect))
        .route(op::LISTEN, post(sse::listen))
        .route(op::STREAM, get(upgrade::outcome).post(upgrade::take))
        .route(op::STREAM_ABORT, post(upgrade::abort))
        .route(op::PEERS, post(add_peer))
        .route(op::DHT_PEERS, get(dht_peers))
        .route(op::DHT_LOOKUP, post(dht_lookup))
        .route(op::DHT_STATS, get(dht_stats))
        .route(op::GOSSIP_STATS, get(gossip_stats))
        .route(op::ALIASES, get(aliases).post(set_alias))
        .route(op::CARD, get(card).post(publish_card))
        .route(op::CONFIG, get(config))
        .route(op::NETCHECK, get(netcheck))
        .route(op::DOCTOR, get(doctor))
        .route(op::METRICS, get(metrics))
        .route(op::EVENTS, get(sse::events))
        .route(op::STOP, post(stop))
        .merge(super::console::routes())
        .merge(messages::routes())
        .merge(super::audit::routes())
        .merge(references::routes())
        .merge(super::fleets::routes())
        .merge(super::attestation::routes())
        .merge(content::routes())
        .merge(exposures::routes())
        .route_layer(middleware::from_fn(super::unused::refuse))
        .fallback(no_operation)
        .method_not_allowed_fallback(no_operation)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn(guard))
        .with_state(state)
}

/// Rejects unauthorised callers and adds the version headers.
async fn guard(ConnectInfo(caller): ConnectInfo<Caller>, request: Request, next: Next) -> Response {
    let announced = request.headers().get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok());
    let bytes = announced.and_then(|text| text.parse::<usize>().ok()).unwrap_or(0);
    with_versions(match (caller.is_authorized(), bytes) {
        (true, 0..=BODY_BYTES_MAX) => next.run(request).await,
        (true, _) => ErrorResponse(too_long(bytes)).into_response(),
        (false, _) => ErrorResponse(stranger(caller)).into_response(),
    })
}

fn stranger(caller: Caller) -> ApiError {
    let uid = caller.uid.map_or("unknown".to_owned(), |uid| uid.to_string());
    ApiError::new(Code::PermissionDenied, "this daemon belongs to another user")
        .why(format!("the request comes from user {uid}"))
        .hint("run as the user who started the daemon")
}

fn too_long(bytes: usize) -> ApiError {
    ApiError::new(Code::Usage, format!("the body has {bytes} bytes; the limit is {BODY_BYTES_MAX}"))
}

async fn no_operation(request: Request) -> ErrorResponse {
    let message = format!("unknown operation {} {}", request.method(), request.uri().path());
    ErrorResponse(ApiError::new(Code::Usage, message).hint("homing schema lists the operations"))
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct PeerQuery {
    peer: Option<String>,
}

async fn version(State(s): AppState) -> Answer<agent::Version> {
    json(Ok(s.node.version()))
}

async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], crate::OPENAPI).into_response()
}

async fn info(State(s): AppState) -> Answer<agent::Info> {
    json(s.node.info().await)
}

async fn status(
    State(s): AppState,
    query: Result<Query<PeerQuery>, QueryRejection>,
) -> Answer<peers::FullStatus> {
    json(s.node.status_as(parameters(query)?.peer.as_deref(), |full| full).await)
}

async fn ping(State(s): AppState, headers: HeaderMap, bytes: Body) -> Answer<peers::Pong> {
    json(s.node.ping_within(body(bytes)?, awaits_evidence(&headers)).await)
}

async fn handshake(State(s): AppState, bytes: Body) -> Answer<trust::TrustChange> {
    json(s.node.handshake(body(bytes)?).await)
}

async fn pending(State(s): AppState) -> Answer<trust::Pending> {
    json(s.node.pending().await)
}

async fn approve(State(s): AppState, bytes: Body) -> Answer<trust::TrustChange> {
    json(s.node.approve_if(body(bytes)?).await)
}

async fn reject(State(s): AppState, bytes: Body) -> Answer<trust::TrustChange> {
    let request: trust::PeerRequest = body(bytes)?;
    json(s.node.reject(&request.peer).await)
}

async fn trust_list(State(s): AppState) -> Answer<trust::TrustList> {
    json(s.node.trust_list().await)
}

async fn trust_show(State(s): AppState, Path(peer): Path<String>) -> Answer<trust::TrustShow> {
    json(s.node.trust_show(&peer).await)
}

async fn revoke(State(s): AppState, bytes: Body) -> Answer<trust::TrustChange> {
    let request: trust::PeerRequest = body(bytes)?;
    json(s.node.revoke(&request.peer).await)
}

async fn resolve(
    State(s): AppState,
    bytes: Body,
) -> Answer<homing_api::attestation::AttestedResolution> {
    json(s.node.resolve_with_evidence(body(bytes)?).await)
}

async fn add_peer(State(s): AppState, bytes: Body) -> Answer<agent::Done> {
    json(s.node.add_peer(body(bytes)?).await)
}

async fn dht_peers(State(s): AppState) -> Answer<dht::DhtPeers> {
    json(s.node.dht_peers().await)
}

async fn dht_lookup(State(s): AppState, bytes: Body) -> Answer<dht::DhtLookup> {
    json(s.node.dht_lookup(body(bytes)?).await)
}

async fn gossip_stats(State(s): AppState) -> Answer<gossip::GossipStats> {
    json(s.node.gossip_stats().await)
}

async fn dht_stats(State(s): AppState) -> Answer<dht::DhtStats> {
    json(s.node.dht_stats().await)
}

async fn aliases(State(s): AppState) -> Answer<peers::Aliases> {
    json(s.node.aliases().await)
}

async fn set_alias(State(s): AppState, bytes: Body) -> Answer<agent::Done> {
    json(s.node.set_alias(body(bytes)?).await)
}

async fn find(
    State(s): AppState,
    query: super::fleets::FleetQuery,
    bytes: Body,
) -> Answer<homing_api::find::Found> {
    json(match references::valid(query)?.fleet {
        Some(fleet) => s.node.find_in_fleet(&fleet, &body(bytes)?).await,
        None => s.node.find(&body(bytes)?).await,
    })
}

async fn card(State(s): AppState) -> Answer<cards::PublishedCard> {
    json(s.node.published_card().await)
}

async fn publish_card(State(s): AppState, bytes: Body) -> Answer<agent::Done> {
    json(s.node.publish_card(body(bytes)?).await)
}

async fn config(State(s): AppState) -> Answer<agent::ConfigView> {
    json(Ok(s.node.config_view()))
}

async fn netcheck(
    State(s): AppState,
    query: Result<Query<PeerQuery>, QueryRejection>,
) -> Answer<network::FullNetcheck> {
    json(s.node.netcheck_as(parameters(query)?.peer.as_deref(), |full| full).await)
}

async fn doctor(State(s): AppState) -> Answer<network::Doctor> {
    json(Ok(s.node.doctor()))
}

async fn metrics(State(s): AppState) -> Result<Response, ErrorResponse> {
    let text = s.node.metrics().await?;
    let kind = (header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8");
    Ok(([kind], text).into_response())
}

/// Responds once peers are notified and the agent has stopped; the process then exits.
async fn stop(State(s): AppState) -> Answer<agent::Done> {
    s.node.shared.agent.request_stop().await;
    s.node.shared.agent.ended().await;
    s.node.shared.agent.failure().map_or(Ok(()), Err)?;
    json(Ok(agent::Done { schema: Schema::new(), changed: true }))
}
