//! Routes for messages and topics, including their event streams.

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::stream;
use homing_api::messages::{
    ExactInboxList, FollowReady, OutboxList, OutboxMessage, Published, Sent, TopicList,
};
use homing_api::{ApiError, Code, Schema, agent, operations as op};
use homing_base::{MessageId, Topic};
use serde::Deserialize;

use super::answer::{Answer, ErrorResponse, body, json, parameters};
use super::sse::{event, respond};
use super::state::{ApiState, AppState, Body};

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::MESSAGES, post(send))
        .route(op::OUTBOX, get(outbox))
        .route(op::OUTBOX_ONE, get(outbox_message))
        .route(op::OUTBOX_CANCEL, post(cancel))
        .route(op::INBOX, get(inbox))
        .route(op::INBOX_EVENTS, get(follow_inbox))
        .route(op::INBOX_ACK, post(acknowledge))
        .route(op::TOPICS, get(topics))
        .route(op::TOPIC_EVENTS, get(follow_topic))
        .route(op::TOPIC_PUBLISH, post(publish))
        .route(op::TOPIC_KEEP, post(keep))
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct MessageQuery {
    from: Option<String>,
    topic: Option<String>,
}

type Selection = Result<Query<MessageQuery>, QueryRejection>;

async fn send(State(s): AppState, bytes: Body) -> Answer<Sent> {
    json(s.node.send_exact(body(bytes)?).await)
}

async fn outbox(State(s): AppState) -> Answer<OutboxList> {
    json(s.node.outbox().await)
}

async fn outbox_message(State(s): AppState, Path(id): Path<String>) -> Answer<OutboxMessage> {
    json(s.node.outbox_message(message_id(&id)?).await)
}

async fn cancel(State(s): AppState, Path(id): Path<String>) -> Answer<agent::Done> {
    json(s.node.cancel_message(message_id(&id)?).await)
}

async fn inbox(State(s): AppState, query: Selection) -> Answer<ExactInboxList> {
    json(s.node.exact_inbox(parameters(query)?.from.as_deref()).await)
}

async fn acknowledge(State(s): AppState, bytes: Body) -> Answer<agent::Done> {
    json(s.node.acknowledge(&body(bytes)?).await)
}

async fn topics(State(s): AppState) -> Answer<TopicList> {
    json(s.node.topics().await)
}

async fn publish(State(s): AppState, bytes: Body) -> Answer<Published> {
    json(s.node.publish(body(bytes)?).await)
}

async fn keep(State(s): AppState, bytes: Body) -> Answer<agent::Done> {
    json(s.node.keep_topic(body(bytes)?).await)
}

async fn follow_inbox(State(s): AppState, query: Selection) -> Result<Response, ErrorResponse> {
    let MessageQuery { from, .. } = parameters(query)?;
    follow(s, from, None).await
}

async fn follow_topic(State(s): AppState, query: Selection) -> Result<Response, ErrorResponse> {
    let MessageQuery { from, topic } = parameters(query)?;
    let topic = topic.ok_or_else(|| ApiError::new(Code::Usage, "topic is missing"))?;
    let topic: Topic = topic.parse().map_err(|e| ApiError::new(Code::Usage, format!("{e}")))?;
    follow(s, from, Some(topic)).await
}

async fn follow(
    state: ApiState,
    from: Option<String>,
    topic: Option<Topic>,
) -> Result<Response, ErrorResponse> {
    let follower = state.node.follow(from.as_deref(), topic).await?;
    let ready = event("ready", &FollowReady { schema: Schema::new() });
    let feed = (Some(ready), follower, state);
    Ok(respond(stream::unfold(feed, |(first, mut follower, state)| async move {
        let next = match first {
            Some(ready) => ready,
            None => {
                let message = follower.recv().await?;
                event("message", &state.node.inbox_message(message).await.ok()?)
            }
        };
        Some((next, (None, follower, state)))
    })))
}

fn message_id(text: &str) -> Result<MessageId, ApiError> {
    text.parse().map_err(|e| ApiError::new(Code::Usage, format!("{e}")))
}
