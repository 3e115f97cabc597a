//! The handlers that fetch and publish content, and report their progress meanwhile.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, stream};
use homing_api::content::PublishContent;
use homing_api::documents::FetchRequest;
use homing_api::{ApiError, HomeFlag};
use homing_control::problem::stopping;
use serde::Serialize;

use super::answer::{ErrorResponse, body};
use super::sse::{event, respond};
use super::state::{AppState, Body};
use crate::node::Node;
use crate::operations::publishing::Meters;

/// The interval between progress events.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Streams the progress of a fetch, which is cancelled if the caller disconnects.
pub(super) async fn fetch_content(
    State(s): AppState,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let request: FetchRequest = body(bytes)?;
    let wanted = s.node.plan_fetch(request).await?;
    let cid = wanted.spec.cid;
    let node = s.node.clone();
    let fetching = HomeFlag::current().scope(async move { node.run_fetch(wanted).await }).boxed();
    Ok(report(s.node, fetching, move |node| {
        async move { node.progress_of(cid).await.ok().filter(|it| it.size_bytes > 0) }.boxed()
    }))
}

/// Streams the progress of a publication. If the caller disconnects before it is signed, it never is.
pub(super) async fn publish_content(
    State(s): AppState,
    bytes: Body,
) -> Result<Response, ErrorResponse> {
    let request: PublishContent = body(bytes)?;
    let meters = Arc::new(Meters::default());
    let watched = meters.clone();
    let node = s.node.clone();
    let publishing =
        HomeFlag::current().scope(async move { node.publish_with(request, &meters).await });
    Ok(report(s.node, publishing.boxed(), move |_| std::future::ready(watched.progress()).boxed()))
}

/// Sends `progress` whenever it has changed, and then `done` or `error`.
fn report<Done: Serialize + Send + 'static, Progress: Serialize + PartialEq + Send + 'static>(
    node: Node,
    work: BoxFuture<'static, Result<Done, ApiError>>,
    look: impl Fn(Node) -> BoxFuture<'static, Option<Progress>> + Send + 'static,
) -> Response {
    // Each step of the stream yields one event, and a state of `None` ends it.
    let state = Some((work, tokio::time::interval(PROGRESS_EVERY), None, node, look));
    respond(stream::unfold(state, move |state| async move {
        let (mut work, mut every, mut reported, node, look) = state?;
        loop {
            let ended = tokio::select! {
                ended = &mut work => ended,
                () = node.shared.agent.ended() => Err(node.shared.agent.failure().unwrap_or_else(stopping)),
                _ = every.tick() => {
                    let looking = look(node.clone());
                    let progress = looking.await;
                    if progress.is_none() || progress == reported {
                        continue;
                    }
                    reported = progress;
                    let event = event("progress", &reported);
                    return Some((event, Some((work, every, reported, node, look))));
                }
            };

            // The last progress can have warnings, which quick work must not lose.
            let looking = look(node.clone());
            let progress = if ended.is_ok() { looking.await } else { None };
            if progress.is_some() && progress != reported {
                let (event, work) =
                    (event("progress", &progress), std::future::ready(ended).boxed());
                return Some((event, Some((work, every, progress, node, look))));
            }

            let last = match ended {
                Ok(done) => event("done", &done),
                Err(error) => event("error", &error),
            };
            return Some((last, None));
        }
    }))
}
