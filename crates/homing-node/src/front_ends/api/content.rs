//! Routes for content operations.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::{FutureExt, stream};
use homing_api::content::{AddedContent, ContentList, FetchRequest};
use homing_api::{HomeFlag, agent, operations as op};

use super::answer::{Answer, ErrorResponse, body, json};
use super::sse::{event, respond};
use super::state::{ApiState, AppState, Body};

/// The interval between progress events.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

pub(super) fn routes() -> Router<ApiState> {
    Router::new()
        .route(op::CONTENT, get(list).post(add))
        .route(op::CONTENT_RM, post(remove))
        .route(op::CONTENT_FETCH, post(fetch))
}

async fn list(State(s): AppState) -> Answer<ContentList> {
    json(s.node.content().await)
}

async fn add(State(s): AppState, bytes: Body) -> Answer<AddedContent> {
    json(s.node.add_content(body(bytes)?).await)
}

async fn remove(State(s): AppState, bytes: Body) -> Answer<agent::Done> {
    json(s.node.remove_content(body(bytes)?).await)
}

/// Streams the progress of a fetch, which is cancelled if the caller disconnects.
async fn fetch(State(s): AppState, bytes: Body) -> Result<Response, ErrorResponse> {
    let request: FetchRequest = body(bytes)?;
    let (cid, likely) = s.node.resolve_content(&request.what).await?;
    let request =
        FetchRequest { what: cid.to_string(), from: [request.from, likely].concat(), ..request };
    let node = s.node.clone();
    let fetching = HomeFlag::current().scope(async move { node.fetch(request).await }).boxed();
    let state = Some((fetching, tokio::time::interval(PROGRESS_EVERY), None, s.node));
    Ok(respond(stream::unfold(state, move |state| async move {
        let (mut fetching, mut every, mut reported, node) = state?;
        loop {
            let ended = tokio::select! {
                ended = &mut fetching => ended,
                () = node.shared.agent.ended() => Err(node.shared.agent.failure().unwrap_or_else(crate::handles::problem::stopping)),
                _ = every.tick() => {
                    let progress = node.progress_of(cid).await.ok();
                    if progress == reported || progress.as_ref().is_none_or(|p| p.size_bytes == 0) {
                        continue;
                    }
                    reported = progress;
                    let event = event("progress", &reported);
                    return Some((event, Some((fetching, every, reported, node))));
                }
            };
            let last = match ended {
                Ok(fetched) => event("done", &fetched),
                Err(error) => event("error", &error),
            };
            return Some((last, None));
        }
    })))
}
