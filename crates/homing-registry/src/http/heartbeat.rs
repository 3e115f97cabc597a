//! Accepts signed heartbeats at `POST /v1/entities/{id}/heartbeat`, and from other registries.

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use homing_api::Code;
use homing_types::NodeId;
use serde::Serialize;

use super::entities::{BINARY, COSE, uncached};
use super::lookup;
use super::problem::{Outcome, Problem};
use super::request::{self, NoParams, Params, Segments};
use super::views::time;
use super::{App, clock};
use crate::entity::{HEARTBEAT_LIFE_MS, Status};
use crate::limits::{HEARTBEAT_BYTES_MAX, HISTORY_MAX};
use crate::proof::{Heartbeat, generation_of};

/// Confirmation of an accepted heartbeat.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "HeartbeatTaken"))]
pub(super) struct HeartbeatView {
    /// Always `homing.heartbeat/v1`.
    schema: &'static str,
    /// The agent's node ID.
    node_id: String,
    /// The heartbeat's timestamp.
    #[cfg_attr(test, schema(format = DateTime))]
    at: String,
    /// The next heartbeat should be sent well within this period.
    life_ms: u64,
}

/// Handles `POST /v1/entities/{id}/heartbeat`.
pub(super) async fn beat(
    State(app): State<App>,
    _: Params<NoParams>,
    Segments(id): Segments<String>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let media = request::media_type(&headers);
    if media != COSE && media != BINARY {
        return Err(request::wrong_media_type(&media, COSE));
    }
    let bytes = request::signed(body, HEARTBEAT_BYTES_MAX, app.settings.body_timeout).await?;

    let now = clock::now();
    let heartbeat = Heartbeat::verify(&bytes, now)?;
    let signer = heartbeat.agent.node_id();
    if !lookup::key(&id)?.identifies(&signer) {
        let detail = format!("the heartbeat was signed by {signer}");
        return Err(Problem::usage(detail).hint("use that node ID in the path").into());
    }

    // A replaced key still makes valid signatures, so only the stored record can rule it out.
    let entity = app.storage.entity(&signer).await?;
    if let Some(current) = entity.as_ref().map(|entity| entity.record.generation())
        && generation_of(&bytes) < current
    {
        return Err(Problem::superseded(&signer, current).into());
    }
    match entity.map(|entity| entity.status(now)) {
        None | Some(Status::Expired) => return Err(Problem::not_found(&id).into()),
        Some(Status::Withdrawn) => return Err(Problem::withdrawn(&signer).into()),
        Some(Status::Active | Status::Inactive) => {}
    }

    // Storage takes only a later heartbeat, so a replay cannot keep an agent active.
    if !app.storage.heartbeat(&signer, heartbeat.issued, &bytes).await? {
        let detail = "this heartbeat or a later one was already received";
        return Err(Problem::new(Code::StaleSequence, detail).into());
    }
    app.changed(&signer, None);

    Ok(uncached(&HeartbeatView {
        schema: "homing.heartbeat/v1",
        node_id: signer.to_string(),
        at: time(heartbeat.issued),
        life_ms: HEARTBEAT_LIFE_MS,
    }))
}

/// Stores a heartbeat from another registry. It may be old, and then shows that the agent is inactive.
pub(super) async fn keep_past(app: &App, agent: NodeId, bytes: &[u8]) -> Outcome<()> {
    let Heartbeat { agent: key, issued } = Heartbeat::verify_past(bytes, clock::now())?;
    let Some(entity) = app.storage.entity(&agent).await? else { return Ok(()) };
    let is_current = key.node_id() == agent && generation_of(bytes) >= entity.record.generation();
    if !is_current || entity.heartbeat >= Some(issued) {
        return Ok(());
    }
    // The sender may have missed a withdrawal, which voids the heartbeats before it.
    if entity.heartbeat.is_none() {
        let versions = app.storage.history(&agent, None, HISTORY_MAX).await?.items;
        if versions.iter().any(|it| it.record.is_withdrawn() && it.record.issued >= issued) {
            return Ok(());
        }
    }
    if app.storage.heartbeat(&agent, issued, bytes).await? {
        app.changed(&agent, None);
    }
    Ok(())
}
