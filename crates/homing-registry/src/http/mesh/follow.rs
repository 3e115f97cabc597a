//! Reads another registry's journal and cards, and stores what verifies and is new.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use homing_types::{IpnsName, IpnsRecord, NodeId, Record, UnverifiedRecord};
use tracing::{debug, info, warn};

use super::ask;
use super::limits::{
    CARD_TIME, FOLLOWED_MAX, FULL_PASS_INTERVAL, ITEMS_MAX, PART_BYTES, RETRY_PAUSE,
};
use super::wire::{Item, Reply, Request};
use crate::entity::{Source, StoredCard};
use crate::http::exchange::Peer;
use crate::http::problem::{Outcome, Problem};
use crate::http::{App, clock, entities, heartbeat, ipns, role};
use crate::limits::CARD_BYTES_MAX;

/// What an item has that may be new here.
enum Update {
    Entity { agent: NodeId, record: Option<Box<Record>>, card: Option<StoredCard>, beat: Vec<u8> },
    Reference(Box<IpnsRecord>),
}

/// Follows a registry from `position` on, until the task is aborted.
pub(super) async fn run(app: App, peer: Peer, position: Arc<AtomicU64>) {
    let (mut began, mut works) = (clock::mono(), None);
    loop {
        let after = position.load(Ordering::Relaxed);
        let outcome = read_part(&app, &peer, after).await;

        // Only a change is reported, so that a long outage does not fill the log.
        if works.replace(outcome.is_ok()) != Some(outcome.is_ok()) {
            match &outcome {
                Ok(_) => {
                    info!(%peer, "following another registry");
                    app.mesh.answering.lock().insert(peer.clone());
                }
                Err(reason) => {
                    warn!(%peer, reason, "cannot follow another registry; retrying");
                    app.mesh.answering.lock().remove(&peer);
                }
            }
        }

        // Pause unless there was progress, so that a failing registry is not asked in a tight loop.
        let mut next = outcome.clone().unwrap_or(after);
        if next <= after {
            tokio::time::sleep(RETRY_PAUSE).await;
        }

        if clock::mono().since(began) >= FULL_PASS_INTERVAL {
            (began, next) = (clock::mono(), 0);
        }
        position.store(next, Ordering::Relaxed);
    }
}

/// Stores one part of the journal, and returns the position after it.
async fn read_part(app: &App, peer: &Peer, after: u64) -> Result<u64, String> {
    let Reply::Journal(items, next) = ask(app, peer, Request::Journal(after)).await? else {
        return Err("its reply does not fit the request".to_owned());
    };
    let (mut updates, mut outcome) = (Vec::new(), Ok(next));
    for item in items.into_iter().take(ITEMS_MAX as usize) {
        match verify(app, peer, item).await {
            Ok(update) => updates.extend(update),
            Err(reason) => {
                // What has come so far is stored, so that each attempt gets further.
                outcome = Err(reason);
                break;
            }
        }
    }
    // Concurrent writes share one transaction.
    for stored in join_all(updates.into_iter().map(|update| store(app, update))).await {
        match stored {
            Err(problem) if problem.is_temporary() => outcome = Err(unavailable(&problem)),
            Err(problem) => debug!(%peer, ?problem, "refused an item of another registry"),
            Ok(()) => {}
        }
    }
    outcome
}

fn unavailable(problem: &Problem) -> String {
    debug!(?problem, "cannot store what another registry has sent");
    "this registry's database is unavailable".to_owned()
}

/// Checks an item, and fetches its card if that is missing here. An invalid item gives `None`.
async fn verify(app: &App, peer: &Peer, item: Item) -> Result<Option<Update>, String> {
    let (record, beat, has_card) = match item {
        Item::Reference(key, bytes) => {
            // One that has expired still keeps earlier records from returning.
            let record = IpnsRecord::verify_expired(&bytes, &IpnsName::of(key)).ok();
            return Ok(record.map(|record| Update::Reference(Box::new(record))));
        }
        Item::Entity(record, beat, has_card) => (record, Vec::from(beat), has_card),
    };
    let Ok(record) = UnverifiedRecord::parse(&record) else { return Ok(None) };
    let agent = record.claimed_node_id();
    let stored = app.storage.summaries(vec![agent]).await;
    let stored = stored.map_err(|error| unavailable(&Box::<Problem>::from(error)))?.pop();
    if stored.is_some_and(|it| it.digest == record.digest() && (it.has_card || !has_card)) {
        return Ok(Some(Update::Entity { agent, record: None, card: None, beat }));
    }
    let Ok(record) = record.verify_signature() else { return Ok(None) };
    let card = match has_card && lacks_card(app, &record).await {
        true => card_from(app, peer, &record).await?,
        false => None,
    };
    Ok(Some(Update::Entity { agent, record: Some(Box::new(record)), card, beat }))
}

async fn lacks_card(app: &App, record: &Record) -> bool {
    let Some(named) = &record.card else { return false };
    let stored = app.storage.entity(&record.node_id()).await.ok().flatten();
    record.check_lifetime(clock::now()).is_ok()
        && stored.is_none_or(|it| {
            it.record.precedence(record).is_le()
                && it.card.is_none_or(|card| card.sha256 != named.sha256)
        })
}

async fn store(app: &App, update: Update) -> Outcome<()> {
    match update {
        Update::Reference(record) => ipns::keep(app, *record).await,
        Update::Entity { agent, record, card, beat } => {
            if let Some(record) = record {
                role::store_with_card(app, *record, card, Source::Gossip).await?;
            }
            if beat.is_empty() { Ok(()) } else { heartbeat::keep_past(app, agent, &beat).await }
        }
    }
}

/// Fetches a record's card. It is `None` if the registry has none, or another by now.
async fn card_from(app: &App, peer: &Peer, record: &Record) -> Result<Option<StoredCard>, String> {
    let mut bytes = Vec::new();
    while bytes.len() <= CARD_BYTES_MAX {
        let request = Request::Card(record.node_id(), bytes.len() as u32);
        let Reply::Card(part) = ask(app, peer, request).await? else { break };
        bytes.extend_from_slice(&part);
        if part.len() != PART_BYTES {
            return Ok(entities::accepted_card(clock::now(), record, bytes).ok());
        }
    }
    Ok(None)
}

/// Asks the other registries for a card whose record has come first.
pub(in crate::http) async fn card_from_any(app: &App, record: &Record) -> Option<StoredCard> {
    // Gossip can bring a record from a new link before its follower has started.
    let linked = app.network.linked_registries().await.into_iter().take(FOLLOWED_MAX);
    let mut peers: Vec<Peer> = app.mesh.answering.lock().iter().cloned().collect();
    for peer in linked.map(|(id, _)| Peer::Node(id)) {
        if !peers.contains(&peer) {
            peers.push(peer);
        }
    }
    let mut asked: FuturesUnordered<_> =
        peers.iter().map(|peer| card_from(app, peer, record)).collect();
    let first = async {
        while let Some(outcome) = asked.next().await {
            if let Ok(Some(card)) = outcome {
                return Some(card);
            }
        }
        None
    };
    tokio::time::timeout(CARD_TIME, first).await.ok().flatten()
}
