//! The event stream of calls.

use axum::extract::State;
use axum::response::Response;
use futures_util::stream::{self, StreamExt};
use homing_api::Schema;
use homing_api::calls::CallQuery;
use homing_api::messages::FollowReady;
use homing_control::events::lagged;
use tokio::sync::broadcast::error::RecvError;

use super::answer::{ErrorResponse, parameters};
use super::sse::{event, respond_after};
use super::state::{AppState, Parameters};

/// Streams the matching calls until the caller disconnects or the node stops.
pub(super) async fn follow_calls(
    State(state): AppState,
    query: Parameters<CallQuery>,
) -> Result<Response, ErrorResponse> {
    let filter = state.node.call_filter(&parameters(query)?).await?;

    let groups = stream::unfold(state.node.shared.calls.follow(), |mut feed| async move {
        loop {
            match feed.recv().await {
                Ok(group) => return Some((group, feed)),
                // The IDs of the next group show how many calls were missed.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    });

    // Gaps are found before the filter is applied, because a missed call might have matched.
    let mut expected = None;
    let events = groups.take_until(state.node.shared.agent.ended()).flat_map(move |group| {
        let mut events = Vec::new();
        for call in group.iter() {
            let missed = expected.replace(call.id + 1).map_or(0, |id| call.id.saturating_sub(id));
            if missed > 0 {
                events.push(event("lagged", &lagged(missed)));
            }
            if serde_json::to_vec(call).is_ok_and(|line| filter.matches(&line)) {
                events.push(event("call", call));
            }
        }
        stream::iter(events)
    });

    Ok(respond_after(event("ready", &FollowReady { schema: Schema::new() }), events))
}
