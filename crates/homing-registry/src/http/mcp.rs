//! The read-only routes of the MCP registry API v0.1.
//!
//! A server is an entity with a public MCP endpoint, or a member with an MCP service. Its name,
//! `homing.<node ID>/<name>`, is unique and its version is `0.0.<sequence>`. Old cards are not
//! stored, so only earlier records with the current card count as versions. Source:
//! modelcontextprotocol/registry, `docs/reference/api/openapi.yaml` of 2025-12-01.

use homing_base::{Address, NodeId, Record};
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
use crate::storage::{Browse, Filter, Version};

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

fn server(app: &Reader, entity: &Entity) -> Option<ServerResponse> {
    described(app, entity, true)
}

/// Describes an earlier version if it has the current name and card.
fn older(app: &Reader, entity: &Entity, version: &Version) -> Option<ServerResponse> {
    let (present, past) = (&entity.record, &version.record);
    let card = |record: &Record| record.card.as_ref().map(|card| card.sha256);
    let same = present.name == past.name && card(present) == card(past) && !past.is_withdrawn();
    let then = Entity { record: past.clone(), updated: version.received, ..entity.clone() };
    same.then(|| described(app, &then, false)).flatten()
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

fn described(app: &Reader, entity: &Entity, is_latest: bool) -> Option<ServerResponse> {
    let id = entity.node_id();
    let remotes = Some(remotes(app, entity)).filter(|remotes| !remotes.is_empty())?;
    let name = app.member(&id).map_or(&entity.record.name, |member| &member.name);
    let short = name.as_ref().map_or("agent".to_owned(), ToString::to_string);
    let cut = |text: &str| text.chars().take(100).collect::<String>();
    let title = match entity.listing.title.as_str() {
        "" => short.clone(),
        title => cut(title),
    };
    let description = match entity.listing.summary.as_str() {
        "" => title.clone(),
        summary => cut(summary),
    };
    Some(ServerResponse {
        server: ServerDetail {
            schema: SCHEMA,
            name: format!("homing.{id}/{short}"),
            description,
            title,
            version: version(entity),
            remotes,
        },
        meta: ServerMeta {
            official: OfficialMeta {
                status: if entity.record.is_withdrawn() { "deleted" } else { "active" },
                published_at: time(entity.registered),
                updated_at: time(entity.updated),
                is_latest,
            },
            entity: EntityMeta {
                node_id: id.to_string(),
                record: data_encoding::BASE64URL_NOPAD.encode(entity.record.bytes()),
            },
        },
    })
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
    // Accepted for compatibility; withdrawn agents are never listed.
    #[serde(default)]
    #[allow(dead_code)]
    include_deleted: bool,
}

/// Handles `GET /v0.1/servers`.
pub(super) async fn list(app: Reader, Params(params): Params<ServersParams>) -> Outcome {
    let limit = request::page_limit(params.limit, PAGE_DEFAULT, PAGE_MAX)?;
    let cursor = request::cursor(params.cursor.as_deref())?;
    let since = params.updated_since.as_deref().map(|t| request::timestamp("updated_since", t));
    let browse = Browse {
        filter: Filter { protocols: vec!["mcp".into()], ..Filter::default() },
        updated_min_ms: since.transpose()?.map_or(0, |at| at.0),
        ..Browse::default()
    };
    let search = params.search.unwrap_or_default().to_lowercase();
    let wanted = |s: &ServerResponse| {
        let name = s.server.name.contains(&search);
        let version = params.version.as_ref();
        name && version.is_none_or(|v| v == "latest" || *v == s.server.version)
    };
    let page =
        app.page(clock::now(), &browse, cursor, limit, |e| server(&app, e).filter(wanted)).await?;
    let servers = page.items;
    let count = servers.len() as u64;
    let next_cursor = page.next.as_ref().map(request::cursor_text);
    Ok(uncached(&ServerList { servers, metadata: ServerListMetadata { next_cursor, count } }))
}

/// Parameters of one server.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerParams {
    #[serde(default)]
    #[allow(dead_code)]
    include_deleted: bool,
}

/// Looks up a server by its full name.
async fn named(app: &Reader, name: &str) -> Outcome<(Entity, ServerResponse)> {
    let shown: String = name.chars().take(160).collect();
    let missing =
        || Box::new(Problem::not_found(&shown).hint("GET /v0.1/servers lists the server names"));
    let id = name.strip_prefix("homing.").and_then(|rest| rest.split_once('/'));
    let id: NodeId = id.and_then(|(id, _)| id.parse().ok()).ok_or_else(missing)?;
    let entity = app.entity(&id).await?.ok_or_else(missing)?;
    let alive = matches!(entity.status(clock::now()), Status::Active | Status::Inactive);
    let server = server(app, &entity).filter(|s| alive && s.server.name == name);
    server.map(|s| (entity, s)).ok_or_else(missing)
}

/// Returns up to [`HISTORY_MAX`] versions, newest first.
async fn all_versions(app: &Reader, name: &str) -> Outcome<Vec<ServerResponse>> {
    let (entity, newest) = named(app, name).await?;
    let history = app.storage.history(&entity.node_id(), None, HISTORY_MAX).await?;
    let before = |version: &&Version| {
        version.record.rank() < entity.record.rank()
            && version.record.generation() >= entity.record.epoch()
    };
    let past =
        history.items.iter().filter(before).filter_map(|version| older(app, &entity, version));
    Ok(std::iter::once(newest).chain(past).collect())
}

/// Handles `GET /v0.1/servers/{name}/versions`.
pub(super) async fn versions(
    app: Reader,
    Params(_): Params<ServerParams>,
    Segments(name): Segments<String>,
) -> Outcome {
    let servers = all_versions(&app, &name).await?;
    let metadata = ServerListMetadata { next_cursor: None, count: servers.len() as u64 };
    Ok(uncached(&ServerList { servers, metadata }))
}

/// Handles `GET /v0.1/servers/{name}/versions/{version}`.
pub(super) async fn one_version(
    app: Reader,
    Params(_): Params<ServerParams>,
    Segments((name, asked)): Segments<(String, String)>,
) -> Outcome {
    if asked == "latest" {
        return Ok(uncached(&named(&app, &name).await?.1));
    }
    let versions = all_versions(&app, &name).await?;
    let found = versions.into_iter().find(|s| s.server.version == asked);
    let missing =
        || Problem::not_found(&name).hint("GET /v0.1/servers/{name}/versions lists the versions");
    Ok(uncached(&found.ok_or_else(missing)?))
}
