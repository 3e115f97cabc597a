//! Serves an agent's card unmodified, with the result of checking its signatures.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::IntoResponse;
use homing_api::Code;
use homing_types::Record;

use super::lookup;
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::{self, NoParams, Params, Segments};
use super::{App, clock, describe, mesh};
use crate::cards::FetchError;
use crate::entity::{Entity, Status, StoredCard};

const SIGNATURE: HeaderName = HeaderName::from_static("homing-card-signature");

/// Handles `GET /v1/entities/{id}/card`.
pub(super) async fn read(
    app: Reader,
    _: Params<NoParams>,
    Segments(id): Segments<String>,
    headers: HeaderMap,
) -> Outcome {
    let entity = alive(&app, &id).await?;
    let card = match entity.card {
        Some(card) => card,
        None => obtain(&app, &entity).await?,
    };
    let etag = format!("\"{}\"", data_encoding::HEXLOWER.encode(&card.sha256));
    let signature = describe::signature(&app, &entity.record, &card.bytes).await;
    let response = if request::none_match(&headers, &etag) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        ([(header::CONTENT_TYPE, "application/json")], card.bytes).into_response()
    };
    let fields = [(header::CACHE_CONTROL, "no-cache"), (SIGNATURE, signature)];
    Ok(([(header::ETAG, etag)], fields, response).into_response())
}

/// Looks up an entity whose record is currently valid.
pub(super) async fn alive(app: &Reader, id: &str) -> Outcome<Entity> {
    let found = lookup::find(app, id, true).await?;
    let node_id = found.answer.node_id;
    let entity = app.storage.entity(&node_id).await?;
    let entity = entity.ok_or_else(|| Problem::not_found(id))?;
    match entity.status(clock::now()) {
        Status::Withdrawn => Err(Problem::withdrawn(&node_id).into()),
        Status::Expired => Err(Problem::not_found(id).into()),
        Status::Active | Status::Inactive => Ok(entity),
    }
}

/// Gets a missing card from another registry, or else from where its record says.
async fn obtain(app: &Reader, entity: &Entity) -> Outcome<StoredCard> {
    let record = &entity.record;
    // The request would tell the others of a member.
    if record.card.is_some()
        && !app.members.is_private(&entity.node_id(), &entity.listing)
        && let Ok(_slot) = app.outside.try_acquire()
        && let Some(card) = mesh::card_from_any(app, record).await
    {
        return store(app, record, card).await;
    }
    fetch_and_store(app, record).await
}

/// Fetches a record's card and stores it with the derived listing.
pub(super) async fn fetch_and_store(app: &App, record: &Record) -> Outcome<StoredCard> {
    let id = record.node_id();
    let Some(named) = &record.card else {
        return Err(Problem::new(Code::NotFound, format!("{id} has no card"))
            .hint("the agent must publish a card first")
            .into());
    };

    let Ok(_slot) = app.outside.try_acquire() else {
        return Err(Problem::busy("too many cards are being fetched").into());
    };
    let fetched = app.cards.card_of(record, Some(app.network.clone())).await;
    let fetched = match fetched {
        Ok(fetched) => fetched,
        // This node has not even asked the agent, which may have no daemon.
        Err(FetchError::Tunnel { .. }) if !app.network.trusts(id).await => {
            let why = "no registry has been sent the card, and this one can ask only the agents \
                       that it trusts";
            return Err(unavailable(&named.url, why));
        }
        Err(why) => return Err(unavailable(&named.url, why.to_string())),
    };

    let card = describe::stored(fetched.bytes.to_vec(), clock::now());
    if card.sha256 != named.sha256 {
        return Err(unavailable(
            &named.url,
            "the downloaded card does not match the signed digest",
        ));
    }

    store(app, record, card).await
}

async fn store(app: &App, record: &Record, card: StoredCard) -> Outcome<StoredCard> {
    let (now, id) = (clock::now(), record.node_id());
    let earlier = app.storage.entity(&id).await?;
    let listing =
        describe::checked_listing(app, now, record, Some(&card), earlier.as_ref()).await?;
    if app.storage.set_card(&id, card.clone(), listing).await? {
        app.changed(&id, None);
    }
    Ok(card)
}

fn unavailable(url: &str, why: impl Into<String>) -> Box<Problem> {
    let url: String = url.chars().take(256).collect();
    Problem::new(Code::PeerOffline, format!("cannot fetch the card from {url}"))
        .why(why)
        .hint("register again and include the card in the request")
        .into()
}
