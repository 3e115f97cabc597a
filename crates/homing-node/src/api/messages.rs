//! Handlers for messages, whose JSON bodies keep their numbers exact, and for their event streams.

use axum::extract::State;
use axum::response::Response;
use futures_util::stream;
use homing_api::documents::InboxList;
use homing_api::messages::FollowReady;
use homing_api::{ApiError, Code, Schema};
use homing_types::Topic;
use serde::Deserialize;

use super::answer::{Answer, ErrorResponse, json, parameters};
use super::sse::{event, respond_after};
use super::state::{ApiState, AppState, Parameters};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageQuery {
    from: Option<String>,
    topic: Option<String>,
}

type Selection = Parameters<MessageQuery>;

pub(super) async fn inbox(State(s): AppState, query: Selection) -> Answer<InboxList> {
    json(s.node.inbox(parameters(query)?.from.as_deref()).await)
}

pub(super) async fn follow_inbox(
    State(s): AppState,
    query: Selection,
) -> Result<Response, ErrorResponse> {
    let MessageQuery { from, .. } = parameters(query)?;
    follow(s, from, None).await
}

pub(super) async fn follow_topic(
    State(s): AppState,
    query: Selection,
) -> Result<Response, ErrorResponse> {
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
    let messages = stream::unfold((follower, state.node), |(mut follower, node)| async move {
        let message = node.inbox_message(follower.recv().await?).await.ok()?;
        Some((event("message", &message), (follower, node)))
    });
    Ok(respond_after(event("ready", &FollowReady { schema: Schema::new() }), messages))
}
