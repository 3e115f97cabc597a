//! Adds the agents whose MCP tools match a search.
//!
//! Each caller may see other tools, so they are never put into a registry's index.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_api::documents::{FindRequest, FoundAgent};
use homing_api::find::Asked;
use homing_api::tools::{Tool, ToolList, ToolQuery, ToolServer};
use homing_api::{ApiError, Code, words};
use homing_registry::http::Registry;
use homing_registry::limits::HITS_MAX;
use homing_registry::members::Members;
use serde_json::{Value, json};

use super::{SILENT_SHOWN_MAX, TIMEOUT_MAX_MS, hit, items};
use crate::node::Node;

/// The matching tools of one server that a hit names.
const TOOLS_SHOWN_MAX: usize = 5;

impl Node {
    /// Searches the tools, unless there are no words to look for.
    pub(super) async fn matching_tools(
        &self,
        fleet: Option<&str>,
        search: &FindRequest,
    ) -> Result<ToolList, ApiError> {
        if !search.query.contains(char::is_alphanumeric) {
            return Ok(ToolList::default());
        }
        let mut query = ToolQuery::default();
        query.query.clone_from(&search.query);
        query.fleet = fleet.map(str::to_owned);
        query.timeout_ms = search.timeout_ms.map(|ms| ms.min(TIMEOUT_MAX_MS));
        self.tools(&query).await
    }
}

/// Adds the hosts of the tools, as far as they pass the filters in `search`.
pub(super) async fn add_hits(
    hits: &mut Vec<FoundAgent>,
    list: &ToolList,
    index: &Registry,
    search: &Value,
    members: &Arc<Members>,
) {
    let mut by_server = BTreeMap::<&str, Vec<&Tool>>::new();
    for tool in &list.tools {
        by_server.entry(&tool.server).or_default().push(tool);
    }

    // The index applies the filters. It is asked once for all hosts with the same tags.
    let mut passed = BTreeMap::new();
    for server in &list.servers {
        let Some(tools) = by_server.get(server.server.as_str()) else { continue };
        for host in &server.hosts {
            let is_host = |hit: &FoundAgent| hit.node_id == host.node_id;
            if !hits.iter().any(is_host) {
                if !passed.contains_key(&host.tags) {
                    passed
                        .insert(&host.tags, passing(index, search, &host.tags, "", members).await);
                }
                let mut hit = passed[&host.tags].iter().find(|it| is_host(it)).cloned();
                // An index returns only so many agents, but it finds each by its name.
                if hit.is_none() && passed[&host.tags].len() >= HITS_MAX as usize {
                    let name = host.peer.split('.').next().unwrap_or_default();
                    hit =
                        passing(index, search, &[], name, members).await.into_iter().find(is_host);
                }
                hits.extend(hit);
            }

            let Some(hit) = hits.iter_mut().find(|it| is_host(it)) else { continue };
            let names =
                words::abridged(tools.iter().map(|tool| tool.name.clone()), TOOLS_SHOWN_MAX);
            hit.matched.push(format!("{} in tools of {}", names.join(", "), server.service));
            hit.score = hit.score.max(tools[0].score);
        }
    }

    if !list.tools.is_empty() {
        hits.sort_by(|a, b| b.score.total_cmp(&a.score));
    }
}

/// Repeats a search in the index alone, with more tags and other words, and returns unscored hits.
async fn passing(
    index: &Registry,
    search: &Value,
    tags: &[String],
    query: &str,
    members: &Arc<Members>,
) -> Vec<FoundAgent> {
    let mut body = search.clone();
    body["query"] = query.into();
    body["tags"] =
        items(&search["tags"]).cloned().chain(tags.first().map(|it| json!(it))).collect();
    body["federated"] = false.into();
    body["max_results"] = HITS_MAX.into();
    let answer = index.search(body, members.clone()).await.unwrap_or_default();
    let mut hits: Vec<_> = items(&answer["hits"]).filter_map(hit).collect();
    for hit in &mut hits {
        hit.score = 0.0;
        hit.matched.clear();
    }
    hits
}

/// Names the servers that have not listed their tools in time.
pub(super) fn unsearched(list: &ToolList, elapsed_ms: u64) -> Vec<Asked> {
    let is_late = |it: &&ToolServer| it.error.as_ref().is_some_and(|e| e.code == Code::Timeout);
    let describe = |server: &ToolServer| Asked {
        peer: server.server.clone(),
        state: "timeout".to_owned(),
        elapsed_ms,
        why: Some("its tools were not searched".to_owned()),
    };
    list.servers.iter().filter(is_late).take(SILENT_SHOWN_MAX).map(describe).collect()
}
