//! Local and federated search at `POST /v1/search`.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::HeaderMap;
use data_encoding::BASE64URL_NOPAD;
use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use super::entities::{self, uncached};
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::{self, NoParams, Params};
use super::views::EntityView;
use super::{clock, federation, fleets};
use crate::entity::Status;
use crate::limits::{HITS_MAX, MISSING_CARDS_MAX, OFFSET_MAX, QUERY_BYTES_MAX};
use crate::listing::{EntityKind, service_tag};
use crate::storage::{Filter, Query, Score};

pub(super) const SEARCH_BYTES_MAX: usize = 16 * 1_024;
const HITS_DEFAULT: u32 = 20;
/// Maximum total size of the cards in a response; further hits omit their cards.
const CARDS_BYTES_MAX: usize = 2 * 1_024 * 1_024;

/// A search request. All fields are optional; without a query, only the filters apply.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "SearchRequest"))]
#[serde(deny_unknown_fields, default)]
pub(super) struct SearchBody {
    /// Words to look for in titles, names, summaries, tags and skills.
    #[cfg_attr(test, schema(max_length = 512, nullable = false))]
    pub(super) query: Option<String>,
    /// The required category.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, min_length = 1, max_length = 128))]
    pub(super) category: Option<String>,
    /// Tags that must all be present.
    #[cfg_attr(test, schema(max_items = 20, required = false))]
    pub(super) tags: Vec<String>,
    /// Skills that must all be present, by ID or keyword.
    #[cfg_attr(test, schema(max_items = 20, required = false))]
    pub(super) skills: Vec<String>,
    /// Protocols of which at least one must be supported.
    #[cfg_attr(test, schema(max_items = 20, required = false))]
    pub(super) protocols: Vec<String>,
    /// Services that must all be offered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(max_items = 20, required = false))]
    pub(super) services: Vec<String>,
    /// The required entity type.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) kind: Option<EntityKind>,
    /// The required status. Default: active or inactive.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) status: Option<Status>,
    /// The node ID of the verified owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, pattern = "^[0-9a-f]{64}$"))]
    pub(super) owner: Option<String>,
    /// The ID of a fleet that the agent must be a verified member of.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, pattern = "^[0-9a-f]{64}$"))]
    pub(super) fleet: Option<String>,
    /// Maximum number of hits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, minimum = 1, maximum = 100))]
    pub(super) max_results: Option<i64>,
    /// Hits to skip.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, minimum = 0, maximum = 10000))]
    pub(super) offset: Option<i64>,
    /// Whether to query other registries as well.
    #[cfg_attr(test, schema(required = false))]
    pub(super) federated: bool,
    /// Whether to include agent cards.
    #[cfg_attr(test, schema(required = false))]
    pub(super) enrich: bool,
    /// Timeout for other registries. Default: 2,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, minimum = 1, maximum = 10000))]
    pub(super) timeout_ms: Option<i64>,
    /// Alternative tags of an ARD search.
    #[serde(skip)]
    pub(super) any_tag: Vec<String>,
    /// Alternative skills of an ARD search.
    #[serde(skip)]
    pub(super) any_skill: Vec<String>,
}

/// A search response.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "SearchAnswer"))]
pub(super) struct HitsView {
    /// Always `homing.hits/v1`.
    pub(super) schema: &'static str,
    /// Hits in order of relevance.
    pub(super) hits: Vec<HitView>,
    /// The number of local matches, capped at 10,000.
    pub(super) total: u64,
    /// Whether a queried registry failed to respond, or a member's card was not searched.
    pub(super) partial: bool,
    /// The registries that were queried.
    pub(super) peers: Vec<federation::PeerView>,
    /// The node IDs of up to 100 present members whose cards were not searched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    pub(super) missing_cards: Vec<String>,
}

impl HitsView {
    /// Marks the answer as partial if the cards of any members were not searched.
    pub(super) fn without_cards(mut self, members: &BTreeSet<NodeId>) -> Self {
        self.partial |= !members.is_empty();
        self.missing_cards =
            members.iter().take(MISSING_CARDS_MAX).map(ToString::to_string).collect();
        self
    }
}

/// A search result.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Hit"))]
pub(super) struct HitView {
    /// The matching entity, with a verified record.
    pub(super) entity: EntityView,
    /// The breakdown of its score.
    pub(super) score: Score,
    /// `local`, or the registry that had the newest record: a node ID or URL.
    pub(super) origin: String,
    /// The agent card in base64url, if requested and available.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) card: Option<String>,
}

impl SearchBody {
    /// Validates the request and converts it to a storage query.
    pub(super) fn query(&self) -> Outcome<Query> {
        let text = self.query.clone().unwrap_or_default();
        if text.len() > QUERY_BYTES_MAX {
            let len = text.len();
            return Err(Problem::usage(format!(
                "the query is {len} bytes long; the maximum is {QUERY_BYTES_MAX}"
            ))
            .into());
        }

        let lower = |words: &[String]| -> Outcome<Vec<String>> {
            let words: Vec<String> = words.iter().map(|w| w.trim().to_lowercase()).collect();
            request::check_words(&words)?;
            Ok(words)
        };

        // Services and fleets are indexed as tags.
        let mut tags = lower(&self.tags)?;
        tags.extend(lower(&self.services)?.iter().map(|service| service_tag(service)));
        let filter = Filter {
            category: self.category.as_deref().map(entities::category).transpose()?,
            tags: fleets::with_tag(tags, self.fleet.as_deref())?,
            skills: lower(&self.skills)?,
            protocols: lower(&self.protocols)?,
            kind: self.kind,
            status: self.status,
            owner: self.owner.as_deref().map(entities::owner).transpose()?,
            tag_groups: vec![lower(&self.any_tag)?],
            skill_groups: vec![lower(&self.any_skill)?],
        };

        let limit = request::page_limit(self.max_results, HITS_DEFAULT, HITS_MAX)?;
        let offset = match self.offset.map(u32::try_from) {
            None => 0,
            Some(Ok(offset)) if offset <= OFFSET_MAX => offset,
            Some(_) => {
                return Err(Problem::usage(format!(
                    "the offset must be between 0 and {OFFSET_MAX}"
                ))
                .into());
            }
        };

        Ok(Query { text, filter, limit, offset })
    }
}

/// Handles `POST /v1/search`.
pub(super) async fn search(
    app: Reader,
    _: Params<NoParams>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let time = app.settings.body_timeout;
    let body: SearchBody = request::json(&headers, body, SEARCH_BYTES_MAX, time).await?;
    let view = if body.federated {
        federation::search(&app, &body, federation::Hits::Kept).await?
    } else {
        // Read first, so that a card that arrives in between is not taken as searched.
        let missing = app.missing_cards().await?;
        search_local(&app, &body, &body.query()?).await?.without_cards(&missing)
    };
    Ok(uncached(&view))
}

pub(super) async fn search_local(
    app: &Reader,
    body: &SearchBody,
    query: &Query,
) -> Outcome<HitsView> {
    let now = clock::now();
    let found = app.search(now, query).await?;
    let mut room = CARDS_BYTES_MAX;
    let mut hits = Vec::new();
    for hit in &found.hits {
        let card = hit.entity.card.as_ref().filter(|_| body.enrich);
        let card = card.filter(|c| c.bytes.len() <= room).map(|c| {
            room -= c.bytes.len();
            BASE64URL_NOPAD.encode(&c.bytes)
        });
        let entity = app.view(&hit.entity, now).await;
        let score = name_service_matches(hit.score.clone(), &entity);
        hits.push(HitView { entity, score, origin: "local".into(), card });
    }
    hits.retain(|hit| fleets::matches(&hit.entity, body.fleet.as_deref()));
    let total = found.total.saturating_sub((found.hits.len() - hits.len()) as u64);
    Ok(HitsView {
        schema: "homing.hits/v1",
        hits,
        total,
        partial: false,
        peers: Vec::new(),
        missing_cards: Vec::new(),
    })
}

/// Reports the words that match a service as such, although the index keeps services as tags.
fn name_service_matches(mut score: Score, entity: &EntityView) -> Score {
    let has = |list: &[String], word: &str| list.iter().any(|item| item.contains(word));
    for found in &mut score.matched {
        let is_service = !has(&entity.tags, &found.word) && has(&entity.services, &found.word);
        if found.field == "tags" && is_service {
            found.field = "services".into();
        }
    }
    score
}
