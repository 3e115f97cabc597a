//! Implements `find` over the local index and all configured or trusted registries.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use homing_api::find::{Asked, FindRequest, Found, FoundAgent};
use homing_api::{ApiError, Code, Schema, Stamp};
use homing_base::{Record, Wall};
use homing_discovery::registry::{self, NodeNetwork};
use homing_registry::cards::{Fetcher, FetcherConfig};
use homing_registry::http::{Registry, Settings};
use homing_registry::storage::SqliteStorage;
use serde_json::{Value, json};

use crate::node::Node;

/// Default timeout for remote registries.
const TIMEOUT_DEFAULT: Duration = Duration::from_millis(2_000);

impl Node {
    /// Searches for agents by keyword, tag, skill and protocol.
    ///
    /// # Errors
    /// `usage` if the query exceeds a limit; `internal` if the index fails.
    pub async fn find(&self, request: &FindRequest) -> Result<Found, ApiError> {
        self.search(request, Vec::new()).await
    }

    /// Searches among the current members of a fleet.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet; otherwise as [`Node::find`].
    pub async fn find_in_fleet(
        &self,
        fleet: &str,
        request: &FindRequest,
    ) -> Result<Found, ApiError> {
        let fleet = self.fleet(Some(fleet)).await?;
        let roster = self.roster(&fleet).await?;
        let mut request = request.clone();
        request.tags.push(homing_registry::listing::fleet_tag(fleet.ledger.id()));
        let records = roster.iter().filter_map(|entry| entry.record.clone()).collect();
        let mut found = self.search(&request, records).await?;
        found.hits.retain(|hit| roster.iter().any(|e| e.membership.node_id() == hit.node_id));
        Ok(found)
    }

    /// Searches the known records, the registries and `extra` records.
    async fn search(&self, request: &FindRequest, extra: Vec<Record>) -> Result<Found, ApiError> {
        let role = self.shared.registry.as_ref().map(|role| role.registry.clone());
        // Removed when the search is over.
        let dir;
        let registry = match role {
            Some(registry) => registry,
            None => {
                dir = tempfile::tempdir().map_err(|e| failed(&e))?;
                self.temporary_index(dir.path()).await?
            }
        };
        registry.index(extra).await;
        let body = json!({
            "query": request.query, "tags": request.tags, "skills": request.skills,
            "protocols": request.protocols, "max_results": request.limit.unwrap_or(20),
            "timeout_ms": request.timeout_ms.unwrap_or(TIMEOUT_DEFAULT.as_millis() as u64),
            "federated": true,
        });
        let answer = registry.search(body).await?;
        found(&answer).ok_or_else(|| {
            ApiError::new(Code::Internal, "the search returned an unexpected result")
        })
    }

    /// Builds an index of the agent's known records for a single search.
    async fn temporary_index(&self, dir: &Path) -> Result<Registry, ApiError> {
        let storage = SqliteStorage::open(dir.join("index.db")).map_err(|e| failed(&e))?;
        let network = Arc::new(NodeNetwork::new(&self.shared.dialer));
        let cards = Fetcher::new(FetcherConfig::default());
        let settings =
            Settings { peers: self.shared.config.registry.peers.clone(), ..Settings::default() };
        let registry = Registry::new(Arc::new(storage), network, cards, settings);
        registry.index(registry::known(&self.shared.agent).await).await;
        Ok(registry)
    }
}

fn failed(error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, "the search index failed").why(error.to_string())
}

fn found(answer: &Value) -> Option<Found> {
    let hits = answer["hits"].as_array()?.iter().map(hit).collect::<Option<Vec<_>>>()?;
    let asked = answer["peers"].as_array()?.iter().map(asked).collect::<Option<Vec<_>>>()?;
    Some(Found { schema: Schema::new(), hits, partial: answer["partial"].as_bool()?, asked })
}

fn hit(hit: &Value) -> Option<FoundAgent> {
    let entity = &hit["entity"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let words = |value: &Value| -> Vec<String> { items(value).map(text).collect() };
    let place = |m: &Value| format!("{} in {}", text(&m["word"]), text(&m["field"]));
    Some(FoundAgent {
        node_id: entity["node_id"].as_str()?.parse().ok()?,
        address: entity["address"].as_str()?.parse().ok()?,
        name: entity["name"].as_str().and_then(|name| name.parse().ok()),
        title: text(&entity["title"]),
        summary: text(&entity["summary"]),
        tags: words(&entity["tags"]),
        skills: items(&entity["skills"]).map(|s| text(&s["name"])).collect(),
        protocols: words(&entity["protocols"]),
        score: hit["score"]["total"].as_f64()?,
        matched: items(&hit["score"]["matched"]).map(place).collect(),
        origin: text(&hit["origin"]),
        expires: Stamp(entity["expires"].as_str()?.parse::<Wall>().ok()?),
    })
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn asked(peer: &Value) -> Option<Asked> {
    Some(Asked {
        peer: peer["peer"].as_str()?.to_owned(),
        state: peer["state"].as_str()?.to_owned(),
        elapsed_ms: peer["elapsed_ms"].as_u64()?,
        why: peer["why"].as_str().map(str::to_owned),
    })
}
