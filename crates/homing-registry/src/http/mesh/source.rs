//! Answers the requests of other registries, with what an outsider may read.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse;
use homing_types::NodeId;

use super::MEDIA;
use super::limits::{HOLD_TIME, ITEMS_MAX, PART_BYTES};
use super::wire::{Item, Message, Reply, Request};
use crate::entity::Entity;
use crate::http::App;
use crate::http::audience::Audience;
use crate::http::problem::{Outcome, Problem};
use crate::http::reader::Reader;
use crate::http::request::{self, NoParams, Params};
use crate::storage::Subject;

/// The largest request is about 60 bytes.
const REQUEST_BYTES_MAX: usize = 256;

/// Handles `POST /v1/mesh`.
pub(in crate::http) async fn post(
    State(app): State<App>,
    _: Params<NoParams>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let media = request::media_type(&headers);
    if media != MEDIA {
        return Err(request::wrong_media_type(&media, MEDIA));
    }
    let bytes = request::whole(body, REQUEST_BYTES_MAX, app.settings.body_timeout).await?;
    let Ok(Message::Request(number, request)) = Message::decode(&bytes) else {
        return Err(Problem::usage("the body is not a registry's request").into());
    };
    let reply = Message::Reply(number, answer(&app, request).await?).encode();
    Ok(([(header::CONTENT_TYPE, MEDIA)], reply).into_response())
}

pub(super) async fn answer(app: &App, request: Request) -> Outcome<Reply> {
    match request {
        Request::Journal(after) => journal(app, after).await,
        Request::Card(agent, offset) => card(app, agent, offset as usize).await,
    }
}

async fn journal(app: &App, after: u64) -> Outcome<Reply> {
    let mut entries = app.storage.journal(after, ITEMS_MAX).await?;
    if entries.is_empty() {
        // The follower has read another database, as before a backup was restored.
        if after > app.storage.journal_end().await? {
            return Ok(Reply::Journal(Vec::new(), 0));
        }

        await_change(app, after).await;
        entries = app.storage.journal(after, ITEMS_MAX).await?;
    }

    let reader = Reader::new(app, Audience::Public).await?;
    let (mut items, mut bytes, mut last) = (Vec::new(), 0, after);
    for entry in entries {
        // Skipped entries count too, so that the follower does not ask for them again.
        last = entry.number;
        match entry.subject {
            Subject::Reference(name) => {
                bytes += entry.bytes.len();
                items.push(Item::Reference(name.key(), entry.bytes.into()));
            }
            Subject::Entity(agent) => {
                let entity = match reader.entity(&agent).await {
                    Ok(Some(entity)) => entity,
                    Err(problem) if problem.is_temporary() => return Err(problem),
                    // A damaged row must not hold up those after it.
                    Ok(None) | Err(_) => continue,
                };

                // A withdrawal or a new key has voided a heartbeat that the entity does not have.
                let heartbeat = entity.heartbeat.map_or_default(|_| entry.bytes);
                let record = entity.record.bytes().to_vec();
                bytes += record.len() + heartbeat.len();
                let has_card = shares_card(&reader, &entity).await;
                items.push(Item::Entity(record.into(), heartbeat.into(), has_card));
            }
        }

        if bytes >= PART_BYTES {
            break;
        }
    }

    Ok(Reply::Journal(items, last))
}

async fn await_change(app: &App, after: u64) {
    let Ok(_slot) = app.mesh.held.try_acquire() else { return };
    let mut end = app.mesh.journal_end.subscribe();
    let changed = async { end.wait_for(|end| *end > after).await.is_ok() };
    tokio::select! {
        _ = tokio::time::timeout(HOLD_TIME, changed) => {}
        () = app.events.stopped() => {}
    }
}

async fn card(app: &App, agent: NodeId, offset: usize) -> Outcome<Reply> {
    let reader = Reader::new(app, Audience::Public).await?;
    let card = match reader.entity(&agent).await? {
        Some(entity) if shares_card(&reader, &entity).await => entity.card,
        _ => None,
    };
    let rest = card.as_ref().and_then(|card| card.bytes.get(offset..)).unwrap_or_default();
    Ok(Reply::Card(rest[..rest.len().min(PART_BYTES)].to_vec().into()))
}

/// A registry that only its host can call shows outsiders nothing over HTTP, so it must not pass
/// on a card that it may have got through trust.
async fn shares_card(reader: &Reader, entity: &Entity) -> bool {
    let agent = entity.node_id();
    let may_be_secret = reader.settings.is_host_only && reader.member(&agent).is_none();
    entity.card.is_some() && !(may_be_secret && reader.network.trusts(agent).await)
}
