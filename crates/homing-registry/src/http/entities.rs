//! The `/v1/entities` routes: register, replace, withdraw and read.
//!
//! A record arrives as raw COSE or in JSON together with its card. It is verified first and stored
//! durably before the response is sent.

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use homing_api::Code;
use homing_types::limits::{CERTIFIED_RECORD_BYTES_MAX, RECORD_BYTES_MAX};
use homing_types::{NodeId, Now, Record, UnverifiedRecord};
use serde::Deserialize;

use super::answers::RenderedEntity;
use super::lookup::{self, Found};
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::{self, NoParams, Params, Segments};
use super::views::{EntityPage, FoundView, HistoryPage};
use super::{App, Shared, card_queue, clock, describe, fleets};
use crate::cards::signature;
use crate::entity::{Entity, EntityKey, Source, Status, StoredCard};
use crate::limits::{CARD_BYTES_MAX, PAGE_DEFAULT, PAGE_MAX};
use crate::listing::{EntityKind, Listing, service_tag};
use crate::storage::{Browse, Filter, Put, Registration};

/// The media type of signed objects (RFC 9052 §11.3.1).
pub(super) const COSE: &str = "application/cose";
/// Accepted in place of [`COSE`], because client generators support no other binary media type.
pub(super) const BINARY: &str = "application/octet-stream";
/// Large enough for a record and a card in base64url, plus JSON overhead.
const JSON_BYTES_MAX: usize = (CERTIFIED_RECORD_BYTES_MAX + CARD_BYTES_MAX) / 3 * 4 + 4_096;
/// How long clients may cache a response.
const FRESH_SECONDS: u64 = 5;

/// A signed record with an optional agent card.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Registration"))]
#[serde(deny_unknown_fields)]
pub(super) struct RegistrationBody {
    /// The signed record, base64url of the COSE object.
    #[cfg_attr(test, schema(min_length = 1, max_length = 2200))]
    record: String,
    /// The agent card, base64url of its bytes. Its SHA-256 must be the one in the record.
    #[serde(default)]
    #[cfg_attr(test, schema(nullable = false))]
    card: Option<String>,
}

/// The verified contents of a request body.
struct Incoming {
    record: Record,
    card: Option<StoredCard>,
}

async fn incoming(app: &Shared, now: Now, headers: &HeaderMap, body: Body) -> Outcome<Incoming> {
    let time = app.settings.body_timeout;
    let (record, card) = match request::media_type(headers).as_str() {
        COSE | BINARY => (request::signed(body, RECORD_BYTES_MAX, time).await?.to_vec(), None),
        "application/json" => {
            let bytes = request::whole(body, JSON_BYTES_MAX, time).await?;
            let read: RegistrationBody = request::from_json(&bytes)?;
            let card = read.card.map(|c| request::base64url("card", &c)).transpose()?;
            (request::base64url("record", &read.record)?, card)
        }
        other => {
            return Err(request::wrong_media_type(other, "application/cose or application/json"));
        }
    };
    let record = UnverifiedRecord::parse(&record)?.verify_signature()?;
    // A retirement counts however late it arrives, so the storage judges its dates.
    if !record.is_retirement() {
        record.check_lifetime(now)?;
    }
    let card = card.map(|bytes| accepted_card(now, &record, bytes)).transpose()?;
    Ok(Incoming { record, card })
}

/// Accepts a card only if the record contains its digest.
pub(super) fn accepted_card(now: Now, record: &Record, bytes: Vec<u8>) -> Outcome<StoredCard> {
    let Some(named) = &record.card else {
        return Err(Problem::usage(
            "the request includes a card, but the record has no card digest",
        )
        .into());
    };

    let card = describe::stored(bytes, now);
    if card.sha256 != named.sha256 {
        let hex = |digest: &[u8; 32]| data_encoding::HEXLOWER.encode(digest);
        return Err(Problem::usage("the card does not match the digest in the record")
            .why(format!(
                "its SHA-256 is {}, but the record has {}",
                hex(&card.sha256),
                hex(&named.sha256)
            ))
            .hint("send the card's bytes exactly as they were hashed")
            .into());
    }

    match crate::cards::Card::parse(&card.bytes) {
        Ok(parsed) if signature::predates(&parsed, record.public_key, record.epoch()) => {
            Err(Problem::new(Code::SignatureInvalid, "the card was signed by a stolen key")
                .hint("remove its signatures, or run on the agent: homing card publish FILE")
                .into())
        }
        Ok(_) => Ok(card),
        Err(why) => Err(Problem::usage("invalid agent card").why(why.to_string()).into()),
    }
}

/// Handles `POST /v1/entities`.
pub(super) async fn register(
    app: Reader,
    _: Params<NoParams>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let now = clock::now();
    let incoming = incoming(&app, now, &headers, body).await?;
    keep(&app, now, incoming).await
}

/// Handles `PUT /v1/entities/{id}`.
pub(super) async fn replace(
    app: Reader,
    _: Params<NoParams>,
    Segments(id): Segments<String>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let now = clock::now();
    let incoming = incoming(&app, now, &headers, body).await?;
    matches_path(&id, &incoming.record)?;
    keep(&app, now, incoming).await
}

/// Handles `DELETE /v1/entities/{id}`.
pub(super) async fn withdraw(
    app: Reader,
    _: Params<NoParams>,
    Segments(id): Segments<String>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let now = clock::now();
    let incoming = incoming(&app, now, &headers, body).await?;
    matches_path(&id, &incoming.record)?;
    if !incoming.record.is_withdrawn() {
        return Err(Problem::usage("withdrawing requires a signed record with the withdrawn flag")
            .hint("sign a record with the withdrawn flag and a higher sequence")
            .into());
    }
    keep(&app, now, incoming).await
}

/// Checks that the path is the record's node ID or address.
fn matches_path(text: &str, record: &Record) -> Outcome<()> {
    let id = record.node_id();
    let key = lookup::key(text)?;
    if matches!(key, EntityKey::Name(_) | EntityKey::Member(_)) {
        return Err(Problem::usage(format!("an entity cannot be changed by name ({text})"))
            .hint("use the node ID or address in the path")
            .into());
    }
    if key.identifies(&id) {
        return Ok(());
    }
    let text: String = text.chars().take(80).collect();
    Err(Problem::usage(format!("the record belongs to {id}, but the path refers to {text}")).into())
}

async fn keep(app: &Reader, now: Now, incoming: Incoming) -> Outcome {
    let Incoming { record, card } = incoming;
    let id = record.node_id();

    // The limit is only checked here. It is charged below, once storage has taken the record.
    if let Some(limiter) = &app.per_key
        && let Err(ms) = limiter.check(id, 1, now.mono)
        && !has_later_key(app, &record).await?
    {
        return Err(too_many("updates for this identity", ms));
    }

    let earlier = app.storage.entity(&id).await?;
    let has_card = card.is_some();
    let card = card.or_else(|| describe::kept_card(&record, earlier.as_ref()));
    let listing =
        describe::checked_listing(app, now, &record, card.as_ref(), earlier.as_ref()).await?;
    // Without a card, storage keeps the listing, and need not write the card again.
    let card = card.filter(|_| has_card || earlier.is_some_and(|old| old.listing != listing));

    let source = Source::Registered;
    let registration = Registration { record: record.clone(), listing, card, source };
    let put = app.storage.put(now, registration).await?;
    app.metrics.put(&put);
    let status = match put {
        Put::Created => StatusCode::CREATED,
        Put::Updated | Put::Same => StatusCode::OK,
        Put::Stale { current } => return Err(stale(&record, current.0)),
        Put::Superseded { current } => return Err(Problem::superseded(&id, current).into()),
        Put::Equivocation => {
            app.changed(&id, record.name.as_ref());
            return Err(Problem::new(Code::StaleSequence, "another record has this sequence")
                .why("both records are kept as evidence, and the one with the smaller digest is served")
                .hint("sign with a higher sequence; if you did not sign both, somebody else has the key")
                .into());
        }
        Put::Full => {
            return Err(Problem::new(Code::LimitReached, "this registry is full")
                .hint("use another registry; agents that are already registered can still renew")
                .into());
        }
    };

    // Replays do not count against the signer's rate limit.
    if let Some(limiter) = &app.per_key
        && put != Put::Same
    {
        let _ = limiter.take(id, 1, now.mono);
    }

    // Repeats count too: the first attempt may have been committed without confirmation.
    propagate(app, record.clone(), has_card).await;
    answer(app, record, status).await
}

/// A later key is exempt from its identity's rate limit, which a thief may have used up.
async fn has_later_key(app: &App, record: &Record) -> Outcome<bool> {
    Ok(record.certificate().is_some()
        && record.generation() > app.storage.latest_key(&record.node_id()).await?.generation)
}

/// Invalidates caches, queues the card and announces a committed record.
async fn propagate(app: &App, record: Record, has_card: bool) {
    app.changed(&record.node_id(), record.name.as_ref());
    app.flights.forget_misses(&record);
    if !has_card {
        card_queue::request(app, &record);
    }
    app.network.announce(record).await;
}

pub(super) fn too_many(what: &str, retry_after_ms: u64) -> Box<Problem> {
    Problem::new(Code::RateLimited, format!("too many {what}"))
        .retry_after_ms(retry_after_ms)
        .into()
}

fn stale(record: &Record, current: u64) -> Box<Problem> {
    let sequence = record.sequence.0;
    Problem::new(Code::StaleSequence, "a newer record already exists")
        .why(format!("the stored sequence is {current}, but this record has {sequence}"))
        .hint(format!(
            "sign with a sequence above {current}: add --after {current} to the command that signs the record"
        ))
        .into()
}

async fn answer(app: &Reader, record: Record, status: StatusCode) -> Outcome {
    let (now, id) = (clock::now(), record.node_id());
    // Anyone can repeat a member's record, and gets back no more than that record says.
    let entity = app.entity(&id).await?.unwrap_or_else(|| Entity {
        listing: Listing::of(&record, None),
        record,
        card: None,
        source: Source::Registered,
        registered: now.wall,
        updated: now.wall,
        heartbeat: None,
    });
    let rendered = RenderedEntity::of(&entity, now, &app.view(&entity, now).await);
    let mut json = rendered.json.to_vec();
    json.push(b'}');
    let fields = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    let location = [(header::LOCATION, format!("/v1/entities/{id}"))];
    Ok((status, fields, [(header::ETAG, rendered.json_etag)], location, json).into_response())
}

/// Parameters of `GET /v1/entities/{id}`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadParams {
    #[serde(default)]
    local: bool,
}

const LAYER: HeaderName = HeaderName::from_static("homing-layer");
const SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");

/// Handles `GET /v1/entities/{id}`.
pub(super) async fn read(
    app: Reader,
    Params(params): Params<ReadParams>,
    Segments(id): Segments<String>,
    headers: HeaderMap,
) -> Outcome {
    let raw = wants_raw(&headers)?;
    let found = lookup::find(&app, &id, !params.local).await?;
    Ok(found_response(&found, raw, &headers))
}

/// Returns whether the client prefers raw COSE to JSON.
pub(super) fn wants_raw(headers: &HeaderMap) -> Outcome<bool> {
    Ok(request::accepted(headers, &["application/json", COSE])? == 1)
}

pub(super) fn found_response(found: &Found, raw: bool, headers: &HeaderMap) -> Response {
    let answer = &found.answer;
    let now = clock::now().wall;

    // The JSON and the raw record are two representations, so each has a tag of its own.
    let etag = if raw { &answer.record_etag } else { &answer.json_etag };
    let unchanged = etag.to_str().is_ok_and(|etag| request::none_match(headers, etag));
    let mut response = if unchanged {
        StatusCode::NOT_MODIFIED.into_response()
    } else if raw {
        answer.record.clone().into_response()
    } else {
        Bytes::from(found_json(found, now)).into_response()
    };

    let media = if raw { COSE } else { "application/json" };
    // No client may cache the answer beyond the record's expiry.
    let fresh = (answer.expires.since(now).as_secs()).min(FRESH_SECONDS);
    let out = response.headers_mut();
    if !unchanged {
        out.insert(header::CONTENT_TYPE, HeaderValue::from_static(media));
    }
    out.insert(header::ETAG, etag.clone());
    out.insert(header::CACHE_CONTROL, cache_control(fresh));
    out.insert(header::VARY, HeaderValue::from_static("accept"));
    out.insert(LAYER, HeaderValue::from_static(found.layer.as_str()));
    if let Ok(value) = HeaderValue::try_from(server_timing(found)) {
        out.insert(SERVER_TIMING, value);
    }

    response
}

fn cache_control(fresh: u64) -> HeaderValue {
    // A literal avoids formatting on the hot path.
    match fresh {
        FRESH_SECONDS.. => HeaderValue::from_static("public, max-age=5, must-revalidate"),
        _ => HeaderValue::try_from(format!("public, max-age={fresh}, must-revalidate"))
            .expect("digits"),
    }
}

fn server_timing(found: &Found) -> String {
    let mut text = String::with_capacity(48);
    for spent in &found.spent {
        if !text.is_empty() {
            text.push_str(", ");
        }
        let (ms, us) = (spent.us / 1_000, spent.us % 1_000);
        text.push_str(spent.layer.as_str());
        text.push_str(&format!(";dur={ms}.{us:03}"));
    }
    text
}

fn found_json(found: &Found, now: homing_types::Wall) -> Vec<u8> {
    let answer = &found.answer;
    let age_ms = u64::try_from(now.since(answer.issued).as_millis()).unwrap_or(u64::MAX);
    let view = FoundView { layer: found.layer, age_ms, spent: found.spent.clone() };
    let mut json = Vec::with_capacity(answer.json.len() + 128);
    json.extend_from_slice(&answer.json);
    json.extend_from_slice(b",\"found\":");
    serde_json::to_writer(&mut json, &view).expect("writing to memory cannot fail");
    json.push(b'}');
    json
}

/// Parameters of `GET /v1/entities`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListParams {
    limit: Option<i64>,
    cursor: Option<String>,
    category: Option<String>,
    tags: Option<String>,
    skills: Option<String>,
    protocols: Option<String>,
    services: Option<String>,
    #[serde(rename = "type")]
    kind: Option<EntityKind>,
    status: Option<Status>,
    owner: Option<String>,
    fleet: Option<String>,
}

impl ListParams {
    fn filter(&self) -> Outcome<Filter> {
        let mut tags = request::words(self.tags.as_deref())?;
        tags.extend(request::words(self.services.as_deref())?.iter().map(|it| service_tag(it)));
        Ok(Filter {
            category: self.category.as_deref().map(category).transpose()?,
            tags: fleets::with_tag(tags, self.fleet.as_deref())?,
            skills: request::words(self.skills.as_deref())?,
            protocols: request::words(self.protocols.as_deref())?,
            kind: self.kind,
            status: self.status,
            owner: self.owner.as_deref().map(owner).transpose()?,
            ..Filter::default()
        })
    }
}

/// Normalises and validates a category filter.
pub(super) fn category(text: &str) -> Outcome<String> {
    let text = text.trim().to_lowercase();
    request::check_words(std::slice::from_ref(&text))?;
    Ok(text)
}

/// Normalises and validates an owner filter.
pub(super) fn owner(text: &str) -> Outcome<String> {
    let id: Result<NodeId, _> = text.parse();
    let refused = |e: homing_types::node_id::NodeIdParseError| {
        Box::new(Problem::usage("the owner is not a valid node ID").why(e.to_string()))
    };
    id.map(|id| id.to_string()).map_err(refused)
}

/// Handles `GET /v1/entities`.
pub(super) async fn list(app: Reader, Params(params): Params<ListParams>) -> Outcome {
    let limit = request::page_limit(params.limit, PAGE_DEFAULT, PAGE_MAX)?;
    let cursor = request::cursor(params.cursor.as_deref())?;
    let browse = Browse { filter: params.filter()?, ..Browse::default() };
    let now = clock::now();
    let page = app.page(now, &browse, cursor, limit, |entity| Some(entity.clone())).await?;
    let mut items = Vec::new();
    for entity in &page.items {
        items.push(app.view(entity, now).await);
    }
    items.retain(|item| fleets::matches(item, params.fleet.as_deref()));
    let view = EntityPage {
        schema: "homing.entities/v1",
        items,
        next: page.next.as_ref().map(request::cursor_text),
    };
    Ok(uncached(&view))
}

/// Builds a JSON response that clients must revalidate.
pub(super) fn uncached<T: serde::Serialize>(view: &T) -> Response {
    ([(header::CACHE_CONTROL, "no-cache")], axum::Json(view)).into_response()
}

/// Parameters of `GET /v1/entities/{id}/history`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryParams {
    limit: Option<i64>,
    cursor: Option<String>,
}

/// Handles `GET /v1/entities/{id}/history`, including for withdrawn agents.
pub(super) async fn history(
    app: Reader,
    Params(params): Params<HistoryParams>,
    Segments(id): Segments<String>,
) -> Outcome {
    let limit = request::page_limit(params.limit, PAGE_DEFAULT, PAGE_MAX)?;
    let cursor = request::cursor(params.cursor.as_deref())?;
    let entity = lookup::known(&app, &id, clock::now()).await?;
    let whose = entity.node_id();
    let page = app.storage.history(&whose, cursor.as_ref(), limit).await?;
    let view = HistoryPage {
        schema: "homing.history/v1",
        node_id: whose.to_string(),
        items: page.items.iter().map(Into::into).collect(),
        next: page.next.as_ref().map(request::cursor_text),
    };
    Ok(uncached(&view))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use homing_types::{AgentRecord, IdentityKey, InstanceId, Seq};

    use super::*;
    use crate::http::audience::Audience;
    use crate::http::{role, testing};

    #[tokio::test]
    async fn a_private_entity_stays_so_after_the_registry_has_left_its_fleet() {
        let (registry, _folder) = testing::registry();
        let app = Reader::among(&registry.shared, Audience::Local, Arc::default());
        let now = clock::now();
        let key = IdentityKey::from_seed([2; 32]);
        let [record, received, registered] = [1, 2, 3].map(|sequence| {
            let content =
                AgentRecord::new(key.public(), InstanceId([3; 32]), Seq(sequence), now.wall);
            content.sign(&key).unwrap()
        });
        let mut listing = Listing::of(&record, None);
        listing.make_private();
        let member = Registration { record, listing, card: None, source: Source::Gossip };
        app.storage.put(now, member).await.unwrap();

        role::store(&app, received, Source::Gossip).await.unwrap();
        keep(&app, now, Incoming { record: registered, card: None }).await.unwrap();
        let stored = app.storage.entity(&key.node_id()).await.unwrap().unwrap();
        assert_eq!(stored.record.sequence, Seq(3));
        assert!(stored.listing.is_private());
    }
}
