//! Federated search: queries other registries in parallel and verifies their results.
//!
//! ```text
//! own tables ──────────────┐
//! registry A ─► verify ────┼─► merge by node ID, newest record wins ─► rank ─► page
//! registry B ─► verify ────┘        (until the deadline; failures are reported)
//! ```
//! Only a hit's signed record and matching card are used; title, summary, score, price and endpoint
//! are derived locally. Invalid, expired and irrelevant hits are dropped and counted. Requests are
//! not forwarded further, which prevents loops.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use axum::body::Bytes;
use data_encoding::BASE64URL_NOPAD;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use homing_types::{NodeId, Now, Record, UnverifiedRecord};
use serde::{Deserialize, Serialize};

use super::exchange::{self, Peer};
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::search::{self, HitView, HitsView, SearchBody};
use super::views::{EntityMetadata, EntityView, SourceView};
use super::{App, clock, describe, entities, role};
use crate::entity::{Entity, Source, Status, StoredCard};
use crate::limits::{HITS_MAX, MISSING_CARDS_MAX};
use crate::listing::{EntityKind, Listing, service_tag};
use crate::storage::{Filter, Match, Query, Score};

/// Maximum registries queried per search.
const PEERS_MAX: usize = 16;
/// Default timeout for other registries.
const TIMEOUT: Duration = Duration::from_millis(2_000);
const TIMEOUT_MAX_MS: i64 = 10_000;

/// The outcome of querying one registry.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "PeerAnswer"))]
pub(super) struct PeerView {
    /// Its node ID or URL.
    pub(super) peer: String,
    /// The result of the request.
    pub(super) state: PeerState,
    /// Hits that were verified.
    pub(super) hits: u64,
    /// Hits that were dropped as unverifiable, expired or irrelevant.
    pub(super) dropped: u64,
    /// The duration of the request.
    pub(super) elapsed_ms: u64,
    /// The reason for a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) why: Option<String>,
}

/// The result of a request to another registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerState {
    /// The registry returned results.
    Answered,
    /// The request timed out.
    Timeout,
    /// The registry is unreachable.
    Unreachable,
    /// The registry returned an error or an invalid response.
    Refused,
}

/// The signed parts of a remote response, and what it admits to lack.
#[derive(Deserialize)]
struct RemoteAnswer {
    hits: Vec<RemoteHit>,
    #[serde(default)]
    missing_cards: Vec<String>,
}

#[derive(Deserialize)]
struct RemoteHit {
    entity: RemoteEntity,
    #[serde(default)]
    card: Option<String>,
}

#[derive(Deserialize)]
struct RemoteEntity {
    record: String,
}

/// What becomes of the hits of other registries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hits {
    /// They are only returned, to a caller that has a node of its own.
    Shown,
    /// They are also stored, so that the caller can open them here.
    Kept,
}

/// Searches this registry and its peers.
pub(super) async fn search(app: &Reader, body: &SearchBody, fate: Hits) -> Outcome<HitsView> {
    let query = body.query()?;
    let timeout = match body.timeout_ms {
        None => TIMEOUT,
        Some(ms @ 1..=TIMEOUT_MAX_MS) => Duration::from_millis(ms.unsigned_abs()),
        Some(_) => {
            return Err(Problem::usage(format!(
                "timeout_ms must be between 1 and {TIMEOUT_MAX_MS}"
            ))
            .into());
        }
    };

    // The offset applies to the merged ranking, so every source is read from its first hit.
    let wanted = query.limit.saturating_add(query.offset).min(HITS_MAX);
    let whole = Query { limit: wanted, offset: 0, ..query.clone() };

    let peers = peers(app).await;
    let mut missing = app.missing_cards().await?;
    if peers.is_empty() {
        return Ok(search::search_local(app, body, &query).await?.without_cards(&missing));
    }

    if query.offset >= HITS_MAX {
        let message = format!("a federated search has at most {HITS_MAX} hits from each registry");
        return Err(Problem::usage(message)
            .hint("narrow the search, or search one registry")
            .into());
    }

    // Peers cannot filter by alternatives, so fetch a full page and filter it here.
    let has_alternatives = !body.any_tag.is_empty() || !body.any_skill.is_empty();
    let wanted = if has_alternatives { HITS_MAX } else { wanted };
    let mut asked: FuturesUnordered<_> =
        peers.iter().map(|peer| one(app, peer, body, wanted, timeout)).collect();

    let mut local = search::search_local(app, body, &whole).await?;
    let now = clock::now();
    let mut merged: HashMap<NodeId, (Record, HitView)> = HashMap::new();
    for hit in local.hits.drain(..) {
        let Some(record) = own_record(&hit) else { continue };
        merged.insert(record.node_id(), (record, hit));
    }

    let mut remote = HashMap::new();
    while let Some((mut view, answer)) = asked.next().await {
        if let Some(answer) = &answer {
            remove_searched(app, &view.peer, answer, &mut missing);
        }
        let hits = answer.map_or_default(|answer| answer.hits);

        for hit in hits.into_iter().take(HITS_MAX as usize) {
            let Some((record, card, hit)) = verify(app, now, hit, &query, &view.peer, body.enrich)
            else {
                view.dropped += 1;
                continue;
            };

            let id = record.node_id();
            // The other registry may not have heard that the key was replaced.
            if record.generation() < app.storage.latest_key(&id).await?.generation {
                view.dropped += 1;
                continue;
            }
            if is_outdated(app, &record).await? {
                view.dropped += 1;
                continue;
            }

            view.hits += 1;
            // With the same record, the copy that has its card describes the agent better.
            let is_better = |(known, old): &(Record, HitView)| {
                let by_card = || has_card(old).cmp(&has_card(&hit));
                known.precedence(&record).then_with(by_card).is_lt()
            };
            if merged.get(&id).is_none_or(is_better) {
                remote.insert(id.to_string(), (record.clone(), card));
                merged.insert(id, (record, hit));
            }
        }

        local.partial |= view.state != PeerState::Answered;
        local.peers.push(view);
    }
    local.peers.sort_by(|a, b| a.peer.cmp(&b.peer));

    // The fleet filter reads verified memberships, which remote hits do not have yet.
    for (record, hit) in merged.values_mut().filter(|(_, hit)| hit.origin != "local") {
        app.add_fleets(record, &mut hit.entity).await;
    }
    merged.retain(|_, (_, hit)| super::fleets::matches(&hit.entity, body.fleet.as_deref()));
    local.hits = page(merged, &query);

    // Only the hits on this page are stored. A failure to store one does not fail the search.
    if fate == Hits::Kept {
        let shown = local.hits.iter().filter_map(|hit| remote.remove(&hit.entity.node_id));
        let kept =
            shown.map(|(record, card)| role::store_with_card(app, record, card, Source::Gossip));
        for problem in join_all(kept).await.into_iter().filter_map(Result::err) {
            tracing::debug!(?problem, "cannot store a hit of another registry");
        }
    }

    Ok(local.without_cards(&missing))
}

/// Takes the members whose cards a registry of their fleet has searched out of `missing`.
fn remove_searched(
    app: &Reader,
    peer: &str,
    answer: &RemoteAnswer,
    missing: &mut BTreeSet<NodeId>,
) {
    let Ok(registry) = peer.parse::<NodeId>() else { return };
    // A full list may have been cut short, so it vouches for nobody.
    if answer.missing_cards.len() >= MISSING_CARDS_MAX {
        return;
    }
    let fleets: Vec<_> = app.members.of(&registry).iter().map(|it| it.fleet).collect();
    missing.retain(|agent| {
        let is_fellow = app.members.of(agent).iter().any(|it| fleets.contains(&it.fleet));
        !is_fellow || answer.missing_cards.contains(&agent.to_string())
    });
}

/// Returns whether an agent has withdrawn since, or is a member whose newer record may have other
/// tags or services.
async fn is_outdated(app: &Reader, record: &Record) -> Outcome<bool> {
    let Some(Entity { record: stored, .. }) = app.entity(&record.node_id()).await? else {
        return Ok(false);
    };
    let is_member = !app.members.of(&record.node_id()).is_empty();
    let differs = || {
        stored.services != record.services
            || stored.protocols() != record.protocols()
            || stored.card != record.card
            || Listing::of(&stored, None) != Listing::of(record, None)
    };
    Ok(stored.precedence(record).is_gt() && (stored.is_withdrawn() || (is_member && differs())))
}

/// Returns whether a hit was described from its agent's card.
fn has_card(hit: &HitView) -> bool {
    !hit.entity.summary.is_empty() || !hit.entity.skills.is_empty()
}

async fn peers(app: &Reader) -> Vec<Peer> {
    let urls = app.settings.peers.iter().cloned().map(Peer::Url);
    let nodes = app.registries().await.into_iter().map(Peer::Node);
    urls.chain(nodes).take(PEERS_MAX).collect()
}

fn own_record(hit: &HitView) -> Option<Record> {
    let bytes = BASE64URL_NOPAD.decode(hit.entity.record.as_bytes()).ok()?;
    UnverifiedRecord::parse(&bytes).ok()?.verify_signature().ok()
}

/// Queries one registry.
async fn one(
    app: &App,
    peer: &Peer,
    body: &SearchBody,
    wanted: u32,
    timeout: Duration,
) -> (PeerView, Option<RemoteAnswer>) {
    let began = clock::mono();
    let question = SearchBody {
        federated: false,
        enrich: true,
        max_results: Some(wanted.into()),
        offset: None,
        timeout_ms: None,
        ..body.clone()
    };
    let json = Bytes::from(serde_json::to_vec(&question).expect("plain values serialise"));
    let exchange = exchange::post(&*app.network, peer, "/v1/search", json);
    let (state, why, answer) = match tokio::time::timeout(timeout, exchange).await {
        Err(_) => (PeerState::Timeout, None, None),
        Ok(Err(why)) => (PeerState::Unreachable, Some(why), None),
        Ok(Ok((200, bytes))) => match serde_json::from_slice::<RemoteAnswer>(&bytes) {
            Ok(answer) => (PeerState::Answered, None, Some(answer)),
            Err(error) => (PeerState::Refused, Some(error.to_string()), None),
        },
        Ok(Ok((status, _))) => (PeerState::Refused, Some(format!("status {status}")), None),
    };
    let elapsed_ms = u64::try_from(clock::mono().since(began).as_millis()).unwrap_or(u64::MAX);
    (PeerView { peer: peer.to_string(), state, hits: 0, dropped: 0, elapsed_ms, why }, answer)
}

/// Verifies a hit from the registry `origin`, and describes it from its signed parts.
fn verify(
    app: &Reader,
    now: Now,
    hit: RemoteHit,
    query: &Query,
    origin: &str,
    enrich: bool,
) -> Option<(Record, Option<StoredCard>, HitView)> {
    let bytes = BASE64URL_NOPAD.decode(hit.entity.record.as_bytes()).ok()?;
    let record = UnverifiedRecord::parse(&bytes).ok()?.verify(now).ok()?;
    if record.is_withdrawn() {
        return None;
    }

    // A card that does not match the signed digest is left out, but the hit still counts.
    let card = hit.card.and_then(|text| {
        let card = describe::stored(BASE64URL_NOPAD.decode(text.as_bytes()).ok()?, now);
        (record.card.as_ref()?.sha256 == card.sha256).then_some(card)
    });
    let bytes = card.as_ref().map(|card| card.bytes.as_slice());
    let mut listing = describe::listing(now, &app.members, &record, bytes);
    app.denied(&record).remove_from(&mut listing);

    // The other registry answers as it would to this node, not to the caller.
    let is_wanted = app.lists(&record.node_id(), &listing) && fits(&listing, &query.filter);
    let score = is_wanted.then(|| score(&record, &listing, query, now))??;

    let known = EntityMetadata {
        status: Status::Active,
        source: SourceView::Federation,
        registered: now.wall,
        updated: now.wall,
        heartbeat: None,
        card_stored: false,
    };
    let entity = app.corrected(&record, EntityView::build(&record, &listing, &known));
    let shown = card.as_ref().filter(|_| enrich).map(|c| BASE64URL_NOPAD.encode(&c.bytes));
    let card = card.and_then(|card| entities::accepted_card(now, &record, card.bytes).ok());
    Some((record, card, HitView { entity, score, origin: origin.to_owned(), card: shown }))
}

/// Applies the filter to a locally derived listing.
fn fits(listing: &Listing, filter: &Filter) -> bool {
    let skill = |word: &String| {
        listing.skills.iter().any(|s| {
            s.id.to_lowercase() == *word
                || contains(&s.name, word)
                || s.tags.iter().any(|t| t.to_lowercase() == *word)
        })
    };
    filter.category.as_ref().is_none_or(|c| listing.category.to_lowercase() == *c)
        && filter.tags.iter().all(|t| listing.tags.contains(t))
        && filter.skills.iter().all(skill)
        && filter
            .tag_groups
            .iter()
            .all(|g| g.is_empty() || g.iter().any(|t| listing.tags.contains(t)))
        && filter.skill_groups.iter().all(|g| g.is_empty() || g.iter().any(skill))
        && (filter.protocols.is_empty()
            || filter.protocols.iter().any(|p| listing.protocols.contains(p)))
        && filter.kind.is_none_or(|k: EntityKind| listing.kind == k)
        && filter.owner.as_ref().is_none_or(|o| listing.owner.as_ref() == Some(o))
}

fn contains(text: &str, word: &str) -> bool {
    text.to_lowercase().split(|c: char| !c.is_alphanumeric()).any(|w| w.starts_with(word))
}

/// Scores a remote hit without index statistics. Returns `None` if no word matches.
fn score(record: &Record, listing: &Listing, query: &Query, now: Now) -> Option<Score> {
    let words: Vec<String> = query
        .text
        .to_lowercase()
        .split(|c: char| !c.is_alphanumeric())
        .filter(|w| !w.is_empty())
        .map(str::to_owned)
        .collect();

    let name = record.name.as_ref().map_or_default(|n| n.as_str());
    let (mut matched, mut exact) = (Vec::new(), 0_u32);
    for word in &words {
        let in_tags = listing.tags.contains(word);
        exact += u32::from(in_tags || name == word);

        let in_skills = |s: &crate::listing::Skill| {
            contains(&s.id, word) || contains(&s.name, word) || contains(&s.description, word)
        };
        let field = if contains(&listing.title, word) {
            "title"
        } else if contains(name, word) {
            "name"
        } else if in_tags {
            "tags"
        } else if listing.tags.contains(&service_tag(word)) {
            "services"
        } else if listing.skills.iter().any(in_skills) {
            "skills"
        } else if contains(&listing.summary, word) {
            "summary"
        } else {
            continue;
        };
        matched.push(Match { word: word.clone(), field: field.into() });
    }

    if matched.is_empty() && !words.is_empty() {
        return None;
    }

    // The last term is the weight of being active, which every remote hit is taken to be.
    let share = |n: u32| if words.is_empty() { 0.0 } else { f64::from(n) / words.len() as f64 };
    let text = share(u32::try_from(matched.len()).unwrap_or(u32::MAX));
    let life = record.expires.since(record.issued).as_secs_f64().max(1.0);
    let freshness = (record.life_left(now).as_secs_f64() / life).clamp(0.0, 1.0);
    let exact = share(exact);
    let total = 0.6 * text + 0.2 * exact + 0.1 * freshness + 0.1;
    Some(Score { total, text, exact, freshness, active: 1.0, matched })
}

fn page(merged: HashMap<NodeId, (Record, HitView)>, query: &Query) -> Vec<HitView> {
    let mut hits: Vec<HitView> = merged.into_values().map(|(_, hit)| hit).collect();
    hits.sort_by(|a, b| {
        let by_score = b.score.total.total_cmp(&a.score.total);
        by_score.then_with(|| a.entity.node_id.cmp(&b.entity.node_id))
    });
    hits.into_iter().skip(query.offset as usize).take(query.limit as usize).collect()
}
