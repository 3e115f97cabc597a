//! Routes for categories, tags, names, network status and registry information.

use std::collections::BTreeMap;

use axum::response::Response;
use homing_types::Address;
use serde::{Deserialize, Serialize};

use super::entities::uncached;
use super::problem::{Candidate, Outcome, Problem};
use super::reader::Reader;
use super::request::{self, NoParams, Params, Segments};
use super::{clock, lookup};
use crate::entity::{Entity, EntityKey};
use crate::listing::is_hidden;
use crate::network::NetworkPeer;
use crate::storage::Count;

const WORDS_DEFAULT: u32 = 100;
const WORDS_MAX: u32 = 1_000;
/// Further words that are read in place of those that are left out.
const SPARE_WORDS: u32 = 1_000;

/// Parameters of the tag and category lists.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WordsParams {
    limit: Option<i64>,
}

/// Tags or categories with the number of active entities for each.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Words"))]
pub(super) struct WordsView {
    /// Always `homing.words/v1`.
    schema: &'static str,
    /// Most frequent first.
    items: Vec<Count>,
}

/// Answers with the most common words, without those of the `unlisted` entities.
fn words(mut items: Vec<Count>, unlisted: &BTreeMap<String, u64>, limit: u32) -> Response {
    for item in &mut items {
        item.count = item.count.saturating_sub(unlisted.get(&item.name).copied().unwrap_or(0));
    }
    items.retain(|item| item.count > 0 && !is_hidden(&item.name));
    items.sort_by_key(|item| std::cmp::Reverse(item.count));
    items.truncate(limit as usize);
    uncached(&WordsView { schema: "homing.words/v1", items })
}

/// Handles `GET /v1/categories`.
pub(super) async fn categories(app: Reader, Params(params): Params<WordsParams>) -> Outcome {
    let limit = request::page_limit(params.limit, WORDS_DEFAULT, WORDS_MAX)?;
    let now = clock::now();
    let all = app.storage.categories(now, limit + SPARE_WORDS).await?;
    let unlisted = app.unlisted(now, |entity| vec![entity.listing.category.clone()]).await?;
    Ok(words(all, &unlisted, limit))
}

/// Handles `GET /v1/tags`.
pub(super) async fn tags(app: Reader, Params(params): Params<WordsParams>) -> Outcome {
    let limit = request::page_limit(params.limit, WORDS_DEFAULT, WORDS_MAX)?;
    let now = clock::now();
    let all = app.storage.tags(now, limit + SPARE_WORDS).await?;
    let unlisted = app.unlisted(now, |entity| entity.listing.tags.clone()).await?;
    Ok(words(all, &unlisted, limit))
}

/// The claimants of a name.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Name"))]
pub(super) struct NameView {
    /// Always `homing.name/v1`.
    schema: &'static str,
    /// The requested name.
    name: String,
    /// Whether the name is unclaimed in this registry. Names cannot be reserved.
    available: bool,
    /// Up to 32 agents whose valid records claim the name, oldest registration first; or the
    /// member that holds it.
    claimants: Vec<Candidate>,
}

/// Handles `GET /v1/names/{name}`.
pub(super) async fn name(
    app: Reader,
    _: Params<NoParams>,
    Segments(text): Segments<String>,
) -> Outcome {
    let key = lookup::key(&text)?;
    let name = match &key {
        EntityKey::Name(name) => name.to_string(),
        EntityKey::Member(name) => name.to_string(),
        _ => return Err(Problem::usage("this is a node ID or an address, not a name").into()),
    };
    let entities = app.by_key(clock::now(), &key).await?;
    // A renamed member's record still has the name from its settings.
    let claimant = |entity: &Entity| {
        let held = app.member(&entity.node_id()).and_then(|member| member.name.as_ref());
        let claim = lookup::candidate(entity);
        Candidate { name: held.map_or(claim.name.clone(), ToString::to_string), ..claim }
    };
    Ok(uncached(&NameView {
        schema: "homing.name/v1",
        name,
        available: entities.is_empty(),
        claimants: entities.iter().map(claimant).collect(),
    }))
}

/// The status of the registry's node.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "NetworkStatus"))]
pub(super) struct NetworkStatusView {
    /// Always `homing.network/v1`.
    schema: &'static str,
    /// The registry's node.
    node_id: String,
    /// Its address.
    address: String,
    /// Whether it has peers.
    connected: bool,
    /// Connected peers.
    peers: u64,
    /// The number of registries that a federated search queries.
    registries: u64,
}

/// Handles `GET /v1/network/status`.
pub(super) async fn network_status(app: Reader, _: Params<NoParams>) -> Outcome {
    let id = app.network.node_id();
    let peers = app.network.stats().await.peers;
    let registries = app.registries().await.len() + app.settings.peers.len();
    Ok(uncached(&NetworkStatusView {
        schema: "homing.network/v1",
        node_id: id.to_string(),
        address: Address::of(&id).to_string(),
        connected: peers > 0,
        peers,
        registries: registries as u64,
    }))
}

/// Connected peers.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "NetworkPeers"))]
pub(super) struct NetworkPeersView {
    /// Always `homing.network_peers/v1`.
    schema: &'static str,
    /// Up to 1,000 peers.
    items: Vec<NetworkPeerView>,
}

/// A connected peer, without its network addresses.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "NetworkPeer"))]
pub(super) struct NetworkPeerView {
    /// The peer's node ID.
    node_id: String,
    /// The name it claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    name: Option<String>,
    /// The peer's roles, such as `registry`.
    roles: Vec<String>,
    /// `direct`, `relay` or `none`.
    path: String,
}

impl From<NetworkPeer> for NetworkPeerView {
    fn from(peer: NetworkPeer) -> Self {
        let NetworkPeer { node_id, name, roles, path } = peer;
        Self { node_id: node_id.to_string(), name, roles, path }
    }
}

/// Handles `GET /v1/network/peers`.
pub(super) async fn network_peers(app: Reader, _: Params<NoParams>) -> Outcome {
    let mut peers = app.network.peers().await;
    peers.retain(|it| app.members.of(&it.node_id).is_empty() || app.member(&it.node_id).is_some());
    let items = peers.into_iter().take(1_000).map(Into::into).collect();
    Ok(uncached(&NetworkPeersView { schema: "homing.network_peers/v1", items }))
}

/// Registry and network statistics.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "NetworkStats"))]
pub(super) struct NetworkStatsView {
    /// Always `homing.network_stats/v1`.
    schema: &'static str,
    /// Active and inactive entities.
    entities: u64,
    /// Tombstones kept.
    withdrawn: u64,
    /// Cards kept.
    cards: u64,
    /// Changes so far.
    changes: u64,
    /// Pairs of records that contradict each other, kept as evidence.
    evidence: u64,
    /// Connected peers.
    peers: u64,
    /// Records in the gossip table.
    gossip_entries: u64,
    /// Contacts in the DHT routing table; absent if the DHT is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    dht_contacts: Option<u64>,
    /// DHT values stored on this node; absent if the DHT is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    dht_values: Option<u64>,
}

/// Handles `GET /v1/network/stats`.
pub(super) async fn network_stats(app: Reader, _: Params<NoParams>) -> Outcome {
    let now = clock::now();
    let totals = app.storage.totals(now).await?;
    let parts = |entity: &Entity| {
        let card = entity.card.as_ref().map(|_| "card".to_owned());
        card.into_iter().chain(["entity".to_owned()]).collect()
    };
    let unlisted = app.unlisted(now, parts).await?;
    let listed =
        |all: u64, part: &str| all.saturating_sub(unlisted.get(part).copied().unwrap_or(0));
    let stats = app.network.stats().await;
    Ok(uncached(&NetworkStatsView {
        schema: "homing.network_stats/v1",
        entities: listed(totals.entities, "entity"),
        withdrawn: totals.withdrawn,
        cards: listed(totals.cards, "card"),
        changes: totals.changes,
        evidence: totals.evidence,
        peers: stats.peers,
        gossip_entries: stats.gossip_entries,
        dht_contacts: stats.dht_contacts,
        dht_values: stats.dht_values,
    }))
}

/// General information about the registry.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Info"))]
pub(super) struct InfoView {
    /// Always `homing.info/v1`.
    schema: &'static str,
    /// Always `homing`.
    name: &'static str,
    /// The program's version.
    version: &'static str,
    /// The display name set by the operator.
    title: String,
    /// The registry's node.
    node_id: String,
    /// Its address.
    address: String,
    /// The base URL for clients.
    public_url: String,
    /// Always `open`: anyone with a signed record may register.
    onboarding: &'static str,
    /// The supported APIs.
    interfaces: [&'static str; 4],
    /// The key (C2SP vkey) that verifies this registry's cosignatures.
    #[serde(skip_serializing_if = "Option::is_none")]
    witness_key: Option<String>,
}

/// Handles `GET /v1/info`.
pub(super) async fn info(app: Reader, _: Params<NoParams>) -> Outcome {
    let id = app.network.node_id();
    Ok(uncached(&InfoView {
        schema: "homing.info/v1",
        name: "homing",
        version: env!("CARGO_PKG_VERSION"),
        title: app.settings.title.clone(),
        node_id: id.to_string(),
        address: Address::of(&id).to_string(),
        public_url: app.settings.public_url.clone(),
        witness_key: app.network.witness_key().await,
        onboarding: "open",
        interfaces: ["homing/v1", "ard/0.5", "mcp-registry/v0.1", "ard/0.9"],
    }))
}
