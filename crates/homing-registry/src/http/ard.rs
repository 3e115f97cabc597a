//! The catalogue, search and list routes of Agentic Resource Discovery (ARD) 0.9.
//!
//! Each entity maps to an AI Catalog entry with either its card's URL or, without a card, its
//! signed record. Source: ards-project/ard-spec, `ard.openapi.yaml` and `ai-catalog.schema.json`.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::entities::uncached;
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::{self, NoParams, Params};
use super::search::{self, SEARCH_BYTES_MAX, SearchBody};
use super::views::EntityView;
use super::{App, ard_filter, clock, federation};
use crate::limits::HITS_MAX;
use crate::storage::{Browse, SortKey};

/// Routes whose errors carry the ARD fields.
pub(super) const PATHS: [&str; 5] =
    ["/search", "/explore", "/agents", "/.well-known/ai-catalog.json", "/.well-known/ard.json"];

const CARD_TYPE: &str = "application/a2a-agent-card+json";
const RECORD_TYPE: &str = "application/vnd.homing.entity+json";
const REGISTRY_TYPE: &str = "application/ai-registry+json";
/// Maximum entities in the catalogue; search covers the rest.
const CATALOG_MAX: u32 = 100;
const PAGE_DEFAULT: u32 = 20;
const PAGE_MAX: u32 = 100;

/// An AI Catalog manifest.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct Catalog {
    /// Always `1.0`.
    spec_version: &'static str,
    /// The catalogue's publisher.
    host: CatalogHost,
    /// The registry itself, and its first agents.
    entries: Vec<CatalogEntry>,
}

/// The publisher of a catalogue.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct CatalogHost {
    /// The human-readable name.
    display_name: String,
    /// The registry's node ID as a URN.
    identifier: String,
}

/// A resource, which has either `url` or `data`.
#[derive(Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct CatalogEntry {
    /// The resource's URN.
    #[cfg_attr(test, schema(pattern = "^urn:air:[a-zA-Z0-9.-]+(:[a-zA-Z0-9._-]+)+$"))]
    identifier: String,
    /// The human-readable name.
    display_name: String,
    /// The media type of the resource.
    #[serde(rename = "type")]
    kind: String,
    /// The resource's URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    url: Option<String>,
    /// The resource, inline.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Object, required = false))]
    data: Option<serde_json::Value>,
    /// A short description.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    description: String,
    /// Keywords for search.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    tags: Vec<String>,
    /// The agent's skill IDs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    capabilities: Vec<String>,
    /// Arrival time of the current record.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, format = DateTime))]
    updated_at: Option<String>,
    /// The address, node ID and record needed to verify and dial the agent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    metadata: BTreeMap<String, String>,
}

/// The publisher part of a URN: the host of the public URL.
fn publisher(app: &App) -> String {
    let host = url::Url::parse(&app.settings.public_url).ok();
    let host = host.and_then(|u| u.host_str().map(str::to_owned)).unwrap_or_default();
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-';
    if host.is_empty() || !host.chars().all(plain) { "homing".into() } else { host }
}

fn entry(app: &App, view: &EntityView) -> CatalogEntry {
    let id = &view.node_id;
    let card = view.card.is_some();
    let url = format!("{}/v1/entities/{id}/card", app.settings.public_url);
    let data = json!({"schema": view.schema, "node_id": id, "address": view.address, "record": view.record});
    let metadata = [
        ("homing.nodeId", id.clone()),
        ("homing.address", view.address.clone()),
        ("homing.record", view.record.clone()),
        ("homing.member", view.member.clone().unwrap_or_default()),
        ("homing.services", view.services.join(",")),
    ];
    let metadata = metadata.into_iter().filter(|(_, value)| !value.is_empty());
    CatalogEntry {
        identifier: format!("urn:air:{}:agent:{id}", publisher(app)),
        display_name: if view.title.is_empty() { id.clone() } else { view.title.clone() },
        kind: if card { CARD_TYPE } else { RECORD_TYPE }.into(),
        url: card.then_some(url),
        data: (!card).then_some(data),
        description: view.summary.clone(),
        tags: view.tags.clone(),
        capabilities: view.skills.iter().map(|s| s.id.clone()).filter(|s| !s.is_empty()).collect(),
        updated_at: Some(view.updated.clone()),
        metadata: metadata.map(|(k, v)| (k.to_owned(), v)).collect(),
    }
}

/// Handles `GET /.well-known/ai-catalog.json`.
pub(super) async fn catalog(app: Reader, _: Params<NoParams>) -> Outcome {
    let now = clock::now();
    let page = app.page(now, &Browse::default(), None, CATALOG_MAX, |it| Some(it.clone())).await?;
    let registry = CatalogEntry {
        identifier: format!("urn:air:{}:registry:search", publisher(&app)),
        display_name: app.settings.title.clone(),
        kind: REGISTRY_TYPE.into(),
        url: Some(format!("{}/search", app.settings.public_url)),
        data: None,
        description: "Searches the agents in this registry and its peers".into(),
        tags: Vec::new(),
        capabilities: Vec::new(),
        updated_at: None,
        metadata: BTreeMap::new(),
    };
    let agents = page.items.iter().map(|e| entry(&app, &app.brief_view(e, now)));
    Ok(uncached(&Catalog {
        spec_version: "1.0",
        host: CatalogHost {
            display_name: app.settings.title.clone(),
            identifier: format!("urn:homing:node:{}", app.network.node_id()),
        },
        entries: std::iter::once(registry).chain(agents).collect(),
    }))
}

/// An ARD search request.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ArdSearch {
    /// The search text and filters.
    query: ArdQuery,
    /// Whether to query other registries (`auto`), list them (`referrals`) or neither (`none`).
    #[serde(default)]
    #[cfg_attr(test, schema(required = false))]
    federation: ArdFederation,
    /// Maximum number of results.
    #[serde(default)]
    #[cfg_attr(test, schema(nullable = false, minimum = 1, maximum = 100))]
    page_size: Option<i64>,
    /// The token returned with the previous page.
    #[serde(default)]
    #[cfg_attr(test, schema(nullable = false))]
    page_token: Option<String>,
}

/// The text and filters of a search.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ArdQuery {
    /// The search text.
    #[cfg_attr(test, schema(max_length = 512))]
    text: String,
    /// Accepted values for `type`, `tags`, `capabilities`, `publisher`, `displayName` or `identifier`.
    #[serde(default)]
    #[cfg_attr(test, schema(required = false))]
    filter: BTreeMap<String, OneOrMany>,
}

/// One value or several.
#[derive(Clone, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(untagged)]
pub(super) enum OneOrMany {
    /// A single value.
    One(String),
    /// Alternatives, combined with OR.
    Many(Vec<String>),
}

impl OneOrMany {
    fn list(&self) -> Vec<String> {
        match self {
            Self::One(one) => vec![one.clone()],
            Self::Many(many) => many.clone(),
        }
    }
}

/// The federation mode of a search.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub(super) enum ArdFederation {
    /// Queries other registries.
    #[default]
    Auto,
    /// Lists other registries without querying them.
    Referrals,
    /// Searches only this registry.
    None,
}

/// An ARD search response.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct ArdResults {
    /// Results in order of relevance.
    results: Vec<ArdResult>,
    /// Other registries that the client can query.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    referrals: Vec<ArdReferral>,
    /// The token of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    page_token: Option<String>,
}

/// A catalogue entry with its score.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct ArdResult {
    #[serde(flatten)]
    entry: CatalogEntry,
    /// Relevance from 0 to 100; not a measure of trust.
    #[cfg_attr(test, schema(minimum = 0, maximum = 100))]
    score: u8,
    /// The registry that returned the result.
    source: String,
}

/// A referral to another registry.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct ArdReferral {
    /// The registry's URN.
    identifier: String,
    /// The human-readable name.
    display_name: String,
    /// Always `application/ai-registry+json`.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The URL of its search endpoint.
    url: String,
}

fn token(offset: u32) -> String {
    data_encoding::BASE64URL_NOPAD.encode(format!("o{offset}").as_bytes())
}

fn offset(text: Option<&str>) -> Outcome<u32> {
    let Some(text) = text else { return Ok(0) };
    let read = || {
        let bytes = data_encoding::BASE64URL_NOPAD.decode(text.as_bytes()).ok()?;
        String::from_utf8(bytes).ok()?.strip_prefix('o')?.parse().ok().filter(|n| *n <= 10_000)
    };
    read().ok_or_else(|| Problem::usage("invalid page token").into())
}

impl ArdSearch {
    fn body(&self, limit: u32, offset: u32) -> Outcome<SearchBody> {
        let mut body = SearchBody {
            query: Some(self.query.text.clone()),
            max_results: Some(limit.into()),
            offset: Some(offset.into()),
            federated: self.federation == ArdFederation::Auto,
            ..SearchBody::default()
        };

        // Several values for one field are alternatives.
        for (field, values) in &self.query.filter {
            let values = values.list();
            match (field.as_str(), values.len()) {
                ("tags", 1) => body.tags = values,
                ("tags", _) => body.any_tag = values,
                ("capabilities", 1) => body.skills = values,
                ("capabilities", _) => body.any_skill = values,
                // These fields have no index, so a full page is read and filtered afterwards.
                ("type" | "publisher" | "displayName" | "identifier", _) => {
                    body.max_results = Some(HITS_MAX.into());
                }
                _ => {
                    return Err(unsupported(
                        field,
                        "type, tags, capabilities, publisher, displayName or identifier",
                    ));
                }
            }
        }

        Ok(body)
    }
}

impl CatalogEntry {
    /// Checks a condition on a field without an index. Storage has checked all other fields.
    fn matches(&self, field: &str, values: &[String]) -> bool {
        let actual = match field {
            "type" => &self.kind,
            "displayName" => &self.display_name,
            "identifier" => &self.identifier,
            "publisher" | "publisherId" => self.identifier.split(':').nth(2).unwrap_or_default(),
            _ => return true,
        };
        values.is_empty() || values.iter().any(|v| v.to_lowercase() == actual.to_lowercase())
    }
}

fn unsupported(text: &str, supported: &str) -> Box<Problem> {
    let text: String = text.chars().take(64).collect();
    Problem::usage(format!("cannot filter or sort by {text:?}"))
        .hint(format!("use {supported}"))
        .into()
}

/// Handles `POST /search`.
pub(super) async fn search(
    app: Reader,
    _: Params<NoParams>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let time = app.settings.body_timeout;
    let asked: ArdSearch = request::json(&headers, body, SEARCH_BYTES_MAX, time).await?;
    let limit = request::page_limit(asked.page_size, 10, PAGE_MAX)?;
    let skip = offset(asked.page_token.as_deref())?;

    let body = asked.body(limit, skip)?;
    let query = body.query()?;
    let found = match body.federated {
        true => federation::search(&app, &body, federation::Hits::Kept).await?,
        false => search::search_local(&app, &body, &query).await?,
    };

    let public = &app.settings.public_url;
    let results = found.hits.iter().map(|hit| ArdResult {
        entry: entry(&app, &hit.entity),
        score: (hit.score.total * 100.0).clamp(0.0, 100.0) as u8,
        source: match hit.origin.as_str() {
            "local" => public.clone(),
            origin if origin.contains("://") => origin.to_owned(),
            node_id => format!("urn:homing:node:{node_id}"),
        },
    });

    // Some conditions are checked only here, so the next page begins after the hits that were
    // examined, not after those that were returned.
    let filter = &asked.query.filter;
    let mut examined = 0;
    let results = results
        .inspect(|_| examined += 1)
        .filter(|r| filter.iter().all(|(field, values)| r.entry.matches(field, &values.list())))
        .take(limit as usize)
        .collect();
    let read = found.hits.len() as u32;
    let more = (examined < read || read == query.limit) && skip + examined <= 10_000;

    let refer = asked.federation == ArdFederation::Referrals;
    let referrals = app.settings.peers.iter().filter(|_| refer).map(|url| ArdReferral {
        identifier: format!("urn:air:{}:registry:search", url.host_str().unwrap_or("homing")),
        display_name: url.to_string(),
        kind: REGISTRY_TYPE,
        url: format!("{}/search", url.as_str().trim_end_matches('/')),
    });

    let page_token = more.then(|| token(skip + examined));
    Ok(uncached(&ArdResults { results, referrals: referrals.collect(), page_token }))
}

/// Parameters of `GET /agents`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct AgentsParams {
    filter: Option<String>,
    order_by: Option<String>,
    page_size: Option<i64>,
    page_token: Option<String>,
}

/// A page of the catalogue.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct ArdPage {
    /// The entries in the requested order.
    items: Vec<CatalogEntry>,
    /// The token of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    page_token: Option<String>,
}

/// Handles `GET /agents`.
pub(super) async fn agents(app: Reader, Params(params): Params<AgentsParams>) -> Outcome {
    let limit = request::page_limit(params.page_size, PAGE_DEFAULT, PAGE_MAX)?;
    let cursor = request::cursor(params.page_token.as_deref())?;
    let mut browse = order(params.order_by.as_deref().unwrap_or_default())?;
    let unindexed = apply_filter(params.filter.as_deref().unwrap_or_default(), &mut browse)?;
    let now = clock::now();
    let page = app
        .page(now, &browse, cursor, limit, |entity| {
            let entry = entry(&app, &app.brief_view(entity, now));
            unindexed.iter().all(|(field, values)| entry.matches(field, values)).then_some(entry)
        })
        .await?;
    let page_token = page.next.as_ref().map(request::cursor_text);
    Ok(uncached(&ArdPage { items: page.items, page_token }))
}

/// Parses `orderBy`. The specification spells fields both as `updatedAt` and as `created_at`.
fn order(text: &str) -> Outcome<Browse> {
    let invalid =
        || unsupported(text, "createdAt, updatedAt or displayName, followed by ASC or DESC");
    let normalised = text.trim().to_lowercase().replace('_', "");
    let (field, direction) = normalised.split_once(' ').unwrap_or((&normalised, "asc"));
    let sort = match field {
        "" | "createdat" => SortKey::Created,
        "updatedat" => SortKey::Updated,
        "displayname" | "name" => SortKey::Title,
        _ => return Err(invalid()),
    };
    let descending = match direction.trim() {
        "asc" => false,
        "desc" => true,
        _ => return Err(invalid()),
    };
    Ok(Browse { sort, descending, ..Browse::default() })
}

/// Adds a filter's conditions to `browse` and returns those that storage cannot evaluate.
fn apply_filter(text: &str, browse: &mut Browse) -> Outcome<Vec<(String, Vec<String>)>> {
    let terms = ard_filter::parse(text).ok_or_else(|| {
        Problem::usage("invalid filter syntax")
            .hint("write up to 20 terms as field = 'value', joined by AND")
    })?;

    let mut unindexed = Vec::new();
    for ard_filter::Term { field, operator, value } in terms {
        let words = || request::words(Some(value));

        // Storage takes an inclusive minimum, so a strict comparison begins a millisecond later.
        let min_ms = || {
            request::timestamp(field, value)
                .map(|at| at.0.saturating_add((operator != ">=").into()))
        };

        match (field, operator) {
            ("createdAfter", _) => browse.created_min_ms = browse.created_min_ms.max(min_ms()?),
            ("updatedAfter", _) => browse.updated_min_ms = browse.updated_min_ms.max(min_ms()?),
            ("tags", "=" | ":") => browse.filter.tag_groups.push(words()?),
            ("capabilities", "=" | ":") => browse.filter.skill_groups.push(words()?),
            ("type" | "publisherId", "=" | ":") => unindexed.push((field.to_owned(), words()?)),
            ("displayName", "=" | ":") if browse.titles.is_empty() => {
                browse.titles = value.split(',').map(|title| title.trim().to_owned()).collect();
                request::check_words(&browse.titles)?;
            }
            _ => {
                let supported = "type, tags, capabilities, publisherId or displayName (once) with \
                    =, or createdAfter or updatedAfter with >";
                return Err(unsupported(&format!("{field} {operator}"), supported));
            }
        }
    }

    Ok(unindexed)
}
