//! The handler that fetches content.

use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use futures_util::{FutureExt, stream};
use homing_api::HomeFlag;
use homing_api::content::FetchRequest;
use homing_control::problem::stopping;

use super::answer::{ErrorResponse, body};
use super::sse::{event, respond};
use super::state::{AppState, Body};

/// The interval between progress events.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Streams the progress of a fetch, which is cancelled if the caller disconnects.
pub(super) async fn fetch_content(
    State(s): AppState,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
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
                () = node.shared.agent.ended() => Err(node.shared.agent.failure().unwrap_or_else(stopping)),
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
