//! Implements `find` over the agent's fleets, its known records and its registries.
//!
//! ```text
//! each fleet's roster ──┐
//! known records ────────┼─► the agent's own index ────► federated search ─► present members, others
//! cards, if no registry ┘
//! ```
//! A node that is a registry searches its own index instead. The hosts of matching tools are added.

mod tools;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use homing_api::documents::{FindRequest, Found, FoundAgent};
use homing_api::find::Asked;
use homing_api::{ApiError, Code, Stamp};
use homing_core::io::FleetView;
use homing_discovery::registry::{self, NodeNetwork, members};
use homing_fleet::roster;
use homing_registry::http::{Registry, Settings};
use homing_registry::limits::HITS_MAX;
use homing_registry::listing::fleet_tag;
use homing_registry::members::Members;
use homing_registry::storage::SqliteStorage;
use homing_types::fleet::Membership;
use homing_types::{NodeId, Record, Service, Wall};
use serde_json::{Value, json};

use crate::node::Node;

const HITS_DEFAULT: u32 = 20;
/// How long registries, or the members that are asked for their cards, may take.
const TIMEOUT_DEFAULT_MS: u64 = 2_000;
const TIMEOUT_MAX_MS: u64 = 10_000;
/// The members without an answer that a result names.
const SILENT_SHOWN_MAX: usize = 16;

/// What the fleets have said at the start of a search.
#[derive(Default)]
struct Rosters {
    members: Arc<Members>,
    /// The records of the present members.
    records: Vec<Record>,
    /// The fleets that could not say who runs.
    silent: Vec<Asked>,
}

impl Node {
    /// Searches among the present members of one fleet, or in all fleets and registries.
    pub async fn find(&self, fleet: Option<&str>, search: &FindRequest) -> Result<Found, ApiError> {
        let services = &search.services;
        let limit = search.limit.unwrap_or(HITS_DEFAULT);
        let timeout_ms = search.timeout_ms.unwrap_or(TIMEOUT_DEFAULT_MS);
        let mut tags = search.tags.clone();
        let fleets = match fleet {
            Some(name) => vec![self.fleet(Some(name)).await?],
            None => self.fleet_monitor().refresh().await?,
        };
        if fleet.is_some() {
            tags.extend(fleets.iter().map(|only| fleet_tag(only.ledger.id())));
        }

        // Some hits are dropped below. A limit that is out of range is left for the registry to refuse.
        let may_drop = !fleets.is_empty() && (1..=HITS_MAX).contains(&limit);
        let body = json!({
            "query": search.query, "tags": tags, "skills": search.skills,
            "protocols": search.protocols, "services": services, "timeout_ms": timeout_ms,
            "max_results": if may_drop { HITS_MAX } else { limit }, "federated": true,
        });

        let rosters = self.rosters(fleets).await?;
        let began = self.now().mono;
        let timeout = Duration::from_millis(timeout_ms.min(TIMEOUT_MAX_MS));
        let own;
        let index: &Registry = if let Some(role) = &self.shared.registry {
            role.registry.ingest_all(rosters.records.clone()).await;
            &role.registry
        } else {
            own = self.own_index(&rosters).await?;
            &own.0
        };

        let searching = async {
            if self.shared.registry.is_none() {
                index.fetch_cards(self.without_registry(&rosters, services), timeout).await;
            }
            index.search(body.clone(), rosters.members.clone()).await
        };
        let (answer, matching) = tokio::join!(searching, self.matching_tools(fleet, search));
        let answer = answer?;
        let mut found = found(&answer).ok_or_else(|| {
            ApiError::new(Code::Internal, "the search returned an unexpected result")
        })?;

        let elapsed_ms = self.now().mono.since(began).as_millis() as u64;
        found.asked.extend(unsearched(&answer, &rosters, services, elapsed_ms));
        let matching = matching?;
        tools::add_hits(&mut found.hits, &matching, index, &body, &rosters.members).await;
        found.asked.extend(tools::unsearched(&matching, elapsed_ms));

        // The limit is applied last, so that hits that are dropped do not use it up.
        found.hits = self.present(found.hits, rosters.members).await?;
        found.hits.retain(|hit| fleet.is_none() || hit.fleet.is_some());
        found.hits.truncate(limit as usize);

        found.asked.extend(rosters.silent);
        found.partial = found.asked.iter().any(|asked| asked.state != "answered");
        Ok(found)
    }

    /// Asks each fleet for its members.
    async fn rosters(&self, fleets: Vec<FleetView>) -> Result<Rosters, ApiError> {
        let mut rosters = Rosters::default();
        let mut lists = Vec::new();
        for fleet in fleets {
            let began = self.now().mono;
            let (entries, is_complete) = if members::is_inside(&fleet) {
                roster::all(&self.shared.agent, fleet.ledger.id()).await?
            } else {
                (Vec::new(), true)
            };

            // A fleet whose list may be incomplete is reported, which marks the result as partial.
            let view = fleet.clone();
            let is_known =
                self.query(move |agent| roster::knows_presence(agent, &view, is_complete)).await?;
            if members::is_inside(&fleet) && !is_known {
                rosters.silent.push(Asked {
                    peer: format!("fleet {}", fleet.ledger.name()),
                    state: "unreachable".to_owned(),
                    elapsed_ms: self.now().mono.since(began).as_millis() as u64,
                    why: Some("no relay has listed all of its running members".to_owned()),
                });
            }

            rosters.records.extend(entries.iter().filter_map(|entry| entry.record.clone()));
            lists.push((fleet, entries));
        }

        let now = self.now();
        let describe = move |agent: &homing_core::Agent| {
            let mut all = Members::default();
            for (fleet, entries) in &lists {
                members::add_fleet(&mut all, agent, now, fleet, entries);
            }
            all
        };
        let all = self.shared.agent.query(describe).await?;
        rosters.records.retain(|record| all.of(&record.node_id()).iter().any(|it| it.is_present));
        Ok(Rosters { members: Arc::new(all), ..rosters })
    }

    /// Returns an index of the members and the agent's known records, and the folder that holds it.
    async fn own_index(
        &self,
        rosters: &Rosters,
    ) -> Result<(Registry, Arc<tempfile::TempDir>), ApiError> {
        let mut records = registry::known(&self.shared.agent).await;
        if rosters.members.has_fleets() {
            // Gossip also brings the members of other fleets on the same relay, with their tags.
            let views = self.views().await?.into_iter();
            let trusted = views.filter(|peer| peer.trust.relation.is_trusted());
            let trusted: BTreeSet<_> = trusted.map(|peer| peer.node_id).collect();
            records.retain(|record| {
                trusted.contains(&record.node_id()) || Membership::encoded_in(record).is_empty()
            });
        }
        records.extend(rosters.records.iter().cloned());

        let network =
            Arc::new(NodeNetwork::for_search(&self.shared.dialer, rosters.members.clone()));
        let settings =
            Settings { peers: self.shared.config.registry.peers.clone(), ..Settings::default() };
        let open =
            |storage: Arc<SqliteStorage>, cards| Registry::new(storage, network, cards, settings);
        self.shared.search_index.update(records, &rosters.members, open).await
    }

    /// Lists the other members that offer `services` and have no registry to keep their cards.
    fn without_registry(&self, rosters: &Rosters, services: &[Service]) -> Vec<Record> {
        let Rosters { members, records, .. } = rosters;
        let registries = members.iter().filter(|(_, it)| it.is_present && it.is_registry);
        let served: Vec<_> = registries.map(|(_, registry)| registry.fleet).collect();
        let is_wanted = |record: &&Record| {
            record.node_id() != self.node_id()
                && offers(record, services)
                && !members.of(&record.node_id()).iter().any(|it| served.contains(&it.fleet))
        };
        records.iter().filter(is_wanted).cloned().collect()
    }

    /// Drops the members that are not present and the former ones, and describes the others.
    async fn present(
        &self,
        mut hits: Vec<FoundAgent>,
        all: Arc<Members>,
    ) -> Result<Vec<FoundAgent>, ApiError> {
        let now = self.now();
        let review = move |agent: &homing_core::Agent| {
            hits.retain_mut(|hit| {
                let memberships = all.of(&hit.node_id);
                let Some(member) = memberships.iter().find(|it| it.is_present) else {
                    return memberships.is_empty()
                        && !members::is_former_member(agent, now, hit.node_id);
                };
                hit.fleet = Some(member.fleet_name.clone());
                hit.name.clone_from(&member.name);
                true
            });
            hits
        };
        self.shared.agent.query(review).await
    }
}

/// Returns whether a record has the services. No card can make up for a missing one.
fn offers(record: &Record, services: &[Service]) -> bool {
    services.iter().all(|service| record.services.contains(service))
}

/// Names the members whose cards the search has missed, and that could have been hits.
fn unsearched(
    answer: &Value,
    rosters: &Rosters,
    services: &[Service],
    elapsed_ms: u64,
) -> Vec<Asked> {
    let unfit = rosters.records.iter().filter(|record| !offers(record, services));
    let unfit: BTreeSet<NodeId> = unfit.map(Record::node_id).collect();
    let missing =
        items(&answer["missing_cards"]).filter_map(|id| id.as_str()?.parse::<NodeId>().ok());
    let describe = |member: NodeId| Asked {
        peer: member.to_string(),
        state: "unreachable".to_owned(),
        elapsed_ms,
        why: Some("its card was not searched".to_owned()),
    };
    missing.filter(|id| !unfit.contains(id)).take(SILENT_SHOWN_MAX).map(describe).collect()
}

fn found(answer: &Value) -> Option<Found> {
    Some(Found {
        hits: answer["hits"].as_array()?.iter().map(hit).collect::<Option<_>>()?,
        asked: answer["peers"].as_array()?.iter().map(asked).collect::<Option<_>>()?,
        ..Found::default()
    })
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
        fleet: None,
        services: items(&entity["services"]).filter_map(|it| text(it).parse().ok()).collect(),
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
