//! The read-only routes of the MCP registry API v0.1.
//!
//! A server is an entity with a public MCP endpoint, or a member with an MCP service. Its name,
//! `homing.<node ID>/<name>`, is unique and its version is `0.0.<sequence>`. Old cards are not
//! stored, so only earlier records with the current card count as versions. One that is gone
//! keeps its last version, as `deleted`. Source:
//! modelcontextprotocol/registry, `docs/reference/api/openapi.yaml` of 2025-12-01.

use homing_types::{Address, NodeId, Record, Wall};
use serde::{Deserialize, Serialize};

use super::clock;
use super::entities::uncached;
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::{self, Params, Segments};
use super::views::time;
use crate::cards::Card;
use crate::entity::{Entity, Status};
use crate::limits::{HISTORY_MAX, PAGE_DEFAULT, PAGE_MAX};
use crate::listing::Listing;
use crate::listing::services::spoken;
use crate::storage::{Browse, Cursor, Deletions, Filter, Page, Version};

/// A list of servers.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ServerList {
    /// The servers on this page.
    servers: Vec<ServerResponse>,
    /// Pagination details.
    metadata: ServerListMetadata,
}

/// Pagination details of a server list.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct ServerListMetadata {
    /// The cursor of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    next_cursor: Option<String>,
    /// The number of servers on this page.
    count: u64,
}

/// A server with its registry metadata.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ServerResponse {
    /// The server description.
    server: ServerDetail,
    /// Registry metadata.
    #[serde(rename = "_meta")]
    meta: ServerMeta,
}

/// The description of an MCP server.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ServerDetail {
    /// The URL of the JSON schema.
    #[serde(rename = "$schema")]
    schema: &'static str,
    /// The server name, `homing.<node ID>/<name>`.
    name: String,
    /// A short description.
    description: String,
    /// The human-readable name.
    title: String,
    /// The version, `0.0.<sequence>`.
    version: String,
    /// The server's MCP endpoints.
    remotes: Vec<ServerRemote>,
}

/// An MCP endpoint.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ServerRemote {
    /// Always `streamable-http`.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The endpoint's URL.
    url: String,
}

/// Registry metadata of a server.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ServerMeta {
    /// Metadata in the official registry's format.
    #[serde(rename = "io.modelcontextprotocol.registry/official")]
    official: OfficialMeta,
    /// Homing-specific metadata.
    #[serde(rename = "dev.homing/entity")]
    entity: EntityMeta,
}

/// Metadata in the official registry's format.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct OfficialMeta {
    /// `active` or `deleted`.
    status: &'static str,
    /// Time of first registration.
    #[cfg_attr(test, schema(format = DateTime))]
    published_at: String,
    /// Arrival time of this record.
    #[cfg_attr(test, schema(format = DateTime))]
    updated_at: String,
    /// Whether this is the latest version.
    is_latest: bool,
}

/// The data needed to verify and dial the agent.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct EntityMeta {
    /// The agent's node ID.
    node_id: String,
    /// The signed record, base64url.
    record: String,
}

const SCHEMA: &str = "https://static.modelcontextprotocol.io/schemas/2025-12-11/server.schema.json";

/// Describes the latest version of an entity that has an endpoint.
fn server(app: &Reader, entity: &Entity) -> Option<ServerResponse> {
    Some(described(app, entity)).filter(|it| !it.server.remotes.is_empty())
}

/// Describes the last version of a server that went, unless it is back or the caller may not see it.
async fn deleted(app: &Reader, last: &Entity) -> Outcome<Option<ServerResponse>> {
    let mut gone = described(app, last);
    gone.meta.official.status = "deleted";
    let is_back =
        live(app, &last.node_id()).await?.is_some_and(|(_, it)| it.server.name == gone.server.name);
    Ok((app.may_read(last) && !is_back).then_some(gone))
}

async fn live(app: &Reader, id: &NodeId) -> Outcome<Option<(Entity, ServerResponse)>> {
    let is_alive =
        |it: &Entity| matches!(it.status(clock::now()), Status::Active | Status::Inactive);
    let entity = app.entity(id).await?.filter(is_alive);
    Ok(entity.and_then(|entity| server(app, &entity).map(|server| (entity, server))))
}

/// Describes an earlier version if it has the current name and card.
fn older(app: &Reader, entity: &Entity, version: &Version) -> Option<ServerResponse> {
    let (present, past) = (&entity.record, &version.record);
    let card = |record: &Record| record.card.as_ref().map(|card| card.sha256);
    let same = present.name == past.name && card(present) == card(past) && !past.is_withdrawn();
    let then = Entity { record: past.clone(), updated: version.received, ..entity.clone() };
    let mut server = server(app, &then).filter(|_| same)?;
    server.meta.official.is_latest = false;
    Some(server)
}

/// Lists the endpoint in the card, then a member's MCP services as its fellows' gateways name them.
fn remotes(app: &Reader, entity: &Entity) -> Vec<ServerRemote> {
    let id = entity.node_id();
    let card = entity.card.as_ref().and_then(|card| Card::parse(&card.bytes).ok());
    let mut urls = Vec::from_iter(card.and_then(|card| Listing::mcp_url(&card, &Address::of(&id))));
    if let Some(member) = app.member(&id) {
        let host = member.full_name().unwrap_or_else(|| format!("{id}.id"));
        let denied = app.denied(&entity.record);
        for (service, protocol) in spoken(&entity.record) {
            if protocol == "mcp" && !denied.has_service(service.as_str()) {
                urls.push(format!("http://{service}.{host}.agent.internal/"));
            }
        }
    }
    urls.into_iter().map(|url| ServerRemote { kind: "streamable-http", url }).collect()
}

fn described(app: &Reader, entity: &Entity) -> ServerResponse {
    let id = entity.node_id();
    let name = app.member(&id).map_or(&entity.record.name, |member| &member.name);
    let short = name.as_ref().map_or("agent".to_owned(), ToString::to_string);

    // The MCP registry's schema allows 1 to 100 characters for a title or a description.
    let cut = |text: &str| text.chars().take(100).collect::<String>();
    let title = match entity.listing.title.as_str() {
        "" => short.clone(),
        title => cut(title),
    };
    let description = match entity.listing.summary.as_str() {
        "" => title.clone(),
        summary => cut(summary),
    };

    ServerResponse {
        server: ServerDetail {
            schema: SCHEMA,
            name: format!("homing.{id}/{short}"),
            description,
            title,
            version: version(entity),
            remotes: remotes(app, entity),
        },
        meta: ServerMeta {
            official: OfficialMeta {
                status: "active",
                published_at: time(entity.registered),
                updated_at: time(entity.updated),
                is_latest: true,
            },
            entity: EntityMeta {
                node_id: id.to_string(),
                record: data_encoding::BASE64URL_NOPAD.encode(entity.record.bytes()),
            },
        },
    }
}

fn version(entity: &Entity) -> String {
    format!("0.0.{}", entity.record.sequence.0)
}

/// Parameters of the list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServersParams {
    cursor: Option<String>,
    limit: Option<i64>,
    search: Option<String>,
    updated_since: Option<String>,
    version: Option<String>,
    include_deleted: Option<bool>,
}

/// The first byte of a cursor among the deleted servers, which follow the others.
const DELETED_CURSOR: u8 = b'd';

/// Handles `GET /v0.1/servers`.
pub(super) async fn list(app: Reader, Params(params): Params<ServersParams>) -> Outcome {
    let limit = request::page_limit(params.limit, PAGE_DEFAULT, PAGE_MAX)?;
    let cursor = request::cursor(params.cursor.as_deref())?;

    let since = params.updated_since.as_deref().map(|t| request::timestamp("updated_since", t));
    let since = since.transpose()?;
    if since.is_some() && params.include_deleted == Some(false) {
        return Err(Problem::usage("include_deleted=false cannot be used with updated_since")
            .why("a mirror would miss the deletions")
            .hint("omit include_deleted, and skip the servers whose status is deleted")
            .into());
    }
    let with_deleted = params.include_deleted.unwrap_or(since.is_some());
    let search = params.search.unwrap_or_default().to_lowercase();
    let version = params.version.filter(|version| version != "latest");

    // The live servers come first, and the deleted ones after them. A cursor points into either.
    let (mut servers, mut next) = (Vec::new(), None);
    let mut position = cursor.as_ref().filter(|_| with_deleted).and_then(deleted_position);
    if position.is_none() {
        let browse = Browse {
            filter: Filter { protocols: vec!["mcp".into()], ..Filter::default() },
            updated_min_ms: since.map_or(0, |at| at.0),
            ..Browse::default()
        };
        let page = live_page(&app, &browse, cursor, limit, &search, version.as_deref()).await?;
        (servers, next) = (page.items, page.next);
        position = (with_deleted && next.is_none()).then(|| (since.unwrap_or_default(), 0));
    }

    if let Some(position) = position {
        let page = deleted_page(&app, position, limit - servers.len() as u32).await?;
        servers.extend(page.items.into_iter().filter(|deleted| {
            deleted.server.name.contains(&search)
                && version.as_ref().is_none_or(|version| *version == deleted.server.version)
        }));
        next = page.next;
    }

    let count = servers.len() as u64;
    let next_cursor = next.as_ref().map(request::cursor_text);
    Ok(uncached(&ServerList { servers, metadata: ServerListMetadata { next_cursor, count } }))
}

/// Reads a page of the servers whose names contain `search`, each in its latest or the given version.
async fn live_page(
    app: &Reader,
    browse: &Browse,
    cursor: Option<Cursor>,
    limit: u32,
    search: &str,
    version: Option<&str>,
) -> Outcome<Page<ServerResponse>> {
    let select = |entity: &Entity| {
        let latest = server(app, entity).filter(|it| it.server.name.contains(search))?;
        Some((entity.clone(), latest))
    };
    let page = app.page(clock::now(), browse, cursor, limit, select).await?;
    let mut items = Vec::new();
    for (entity, latest) in page.items {
        match version.filter(|version| *version != latest.server.version) {
            None => items.push(latest),
            Some(version) => {
                let earlier = earlier_versions(app, &entity).await?;
                items.extend(earlier.into_iter().find(|it| it.server.version == version));
            }
        }
    }
    Ok(Page { items, next: page.next })
}

/// Reads up to `limit` deleted servers. The position is a time and the number of those to skip that
/// went at that time, because a cursor must not name a member.
async fn deleted_page(
    app: &Reader,
    (since, skipped): (Wall, u32),
    limit: u32,
) -> Outcome<Page<ServerResponse>> {
    let mut rows = app.storage.deleted_servers(Deletions::Since(since, skipped), limit + 1).await?;
    let beyond = (rows.len() > limit as usize).then(|| rows.pop()).flatten();
    let next = beyond.map(|Entity { updated, .. }| {
        let here = rows.iter().filter(|it| it.updated == updated).count() as u32;
        let skip = here.saturating_add(if updated == since { skipped } else { 0 });
        Cursor([&[DELETED_CURSOR][..], &updated.0.to_be_bytes(), &skip.to_be_bytes()].concat())
    });
    let mut items = Vec::new();
    for last in &rows {
        items.extend(deleted(app, last).await?);
    }
    Ok(Page { items, next })
}

fn deleted_position(Cursor(bytes): &Cursor) -> Option<(Wall, u32)> {
    let (since, skipped) = bytes.strip_prefix(&[DELETED_CURSOR])?.split_first_chunk()?;
    Some((Wall(u64::from_be_bytes(*since)), u32::from_be_bytes(skipped.try_into().ok()?)))
}

/// Parameters of one server.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerParams {
    #[serde(default)]
    include_deleted: bool,
}

/// Returns up to [`HISTORY_MAX`] versions of the server with this full name, newest first.
async fn all_versions(
    app: &Reader,
    name: &str,
    params: &ServerParams,
) -> Outcome<Vec<ServerResponse>> {
    let shown: String = name.chars().take(160).collect();
    let missing =
        || Box::new(Problem::not_found(&shown).hint("GET /v0.1/servers lists the server names"));
    let id = name.strip_prefix("homing.").and_then(|rest| rest.split_once('/'));
    let id: NodeId = id.and_then(|(id, _)| id.parse().ok()).ok_or_else(missing)?;
    if let Some((entity, newest)) = live(app, &id).await?.filter(|(_, it)| it.server.name == name) {
        return Ok(std::iter::once(newest).chain(earlier_versions(app, &entity).await?).collect());
    }
    if params.include_deleted {
        for last in app.storage.deleted_servers(Deletions::Of(id), PAGE_MAX).await?.iter().rev() {
            if let Some(gone) = deleted(app, last).await?.filter(|it| it.server.name == name) {
                return Ok(vec![gone]);
            }
        }
    }
    Err(missing())
}

async fn earlier_versions(app: &Reader, entity: &Entity) -> Outcome<Vec<ServerResponse>> {
    let history = app.storage.history(&entity.node_id(), None, HISTORY_MAX).await?;
    let before = |version: &&Version| {
        version.record.rank() < entity.record.rank()
            && version.record.generation() >= entity.record.epoch()
    };
    Ok(history.items.iter().filter(before).filter_map(|it| older(app, entity, it)).collect())
}

/// Handles `GET /v0.1/servers/{name}/versions`.
pub(super) async fn versions(
    app: Reader,
    Params(params): Params<ServerParams>,
    Segments(name): Segments<String>,
) -> Outcome {
    let servers = all_versions(&app, &name, &params).await?;
    let metadata = ServerListMetadata { next_cursor: None, count: servers.len() as u64 };
    Ok(uncached(&ServerList { servers, metadata }))
}

/// Handles `GET /v0.1/servers/{name}/versions/{version}`.
pub(super) async fn one_version(
    app: Reader,
    Params(params): Params<ServerParams>,
    Segments((name, asked)): Segments<(String, String)>,
) -> Outcome {
    let versions = all_versions(&app, &name, &params).await?;
    let found = versions.into_iter().find(|it| asked == "latest" || it.server.version == asked);
    let missing =
        || Problem::not_found(&name).hint("GET /v0.1/servers/{name}/versions lists the versions");
    Ok(uncached(&found.ok_or_else(missing)?))
}
