//! The in-process interface between the registry and its node.
//!
//! Records from the node are stored like registered ones but are not announced again. Missing cards
//! go to the card queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use homing_api::ApiError;
use homing_types::fleet::Membership;
use homing_types::{Mono, NodeId, Record};

use super::audience::Audience;
use super::federation::Hits;
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::search::SearchBody;
use super::{App, Registry, card, card_queue, clock, describe, federation};
use crate::entity::{Source, StoredCard};
use crate::limits::CARD_FETCHES_MAX;
use crate::members::Members;
use crate::storage::{Put, Registration};

/// Records indexed in one transaction.
const BATCH: usize = 512;

impl Registry {
    /// Lists a verified record that the node published or received.
    pub async fn ingest(&self, record: Record, source: Source) {
        if let Err(problem) = store(&self.shared, record, source).await {
            tracing::debug!(?problem, "cannot store a received record");
        }
    }

    /// Lists records received from peers, skipping those that are already stored.
    pub async fn ingest_all(&self, mut records: Vec<Record>) {
        let app = &self.shared;
        let stored = app.storage.summaries(records.iter().map(Record::node_id).collect()).await;
        let Ok(stored) = stored else { return };
        let has_card: BTreeMap<_, _> = stored.iter().map(|s| (s.digest, s.has_card)).collect();
        records.retain(|record| {
            let has_card = has_card.get(&record.digest());
            if has_card == Some(&false) {
                card_queue::request(app, record);
            }
            has_card.is_none()
        });
        // Concurrent writes share one transaction.
        join_all(records.into_iter().map(|record| self.ingest(record, Source::Gossip))).await;
    }

    /// Fetches a peer's missing card ahead of all others, because the peer may be reachable now.
    pub fn retry_card(&self, peer: NodeId) {
        card_queue::schedule(&self.shared, peer, Mono::default());
    }

    /// Lists many verified records at once, without their cards.
    pub async fn index(&self, records: Vec<Record>) {
        let Ok(members) = self.shared.members().await else { return };
        let now = clock::now();
        let mut records = records.into_iter().filter(|r| r.check_lifetime(now).is_ok()).peekable();
        while records.peek().is_some() {
            let listed = records.by_ref().take(BATCH).map(|record| {
                let listing = describe::listing(now, &members, &record, None);
                Registration { record, listing, card: None, source: Source::Gossip }
            });
            if let Err(error) = self.shared.storage.put_many(now, listed.collect()).await {
                return tracing::warn!(%error, "cannot index records");
            }
        }
    }

    /// Adds the cards of indexed records for up to `timeout`. A search names those that are missing.
    pub async fn fetch_cards(&self, mut records: Vec<Record>, timeout: Duration) {
        records.retain(|record| record.card.is_some());
        let fetches =
            stream::iter(records).for_each_concurrent(CARD_FETCHES_MAX, |record| async move {
                if let Err(problem) = card::fetch_and_store(&self.shared, &record).await {
                    let id = record.node_id();
                    tracing::debug!(peer = %id.fmt_short(), ?problem, "cannot fetch the agent card");
                }
            });
        let _ = tokio::time::timeout(timeout, fetches).await;
    }

    /// Runs a federated search with the request and response formats of `POST /v1/search`, among
    /// the members as this node sees them when it calls.
    ///
    /// # Errors
    /// Returns the same error codes as the route.
    pub async fn search(
        &self,
        body: serde_json::Value,
        members: Arc<Members>,
    ) -> Result<serde_json::Value, ApiError> {
        let body: SearchBody = serde_json::from_value(body)
            .map_err(|e| Problem::usage("invalid search request").why(e.to_string()))?;
        let reader = Reader::among(&self.shared, Audience::Local, members);
        let found =
            federation::search(&reader, &body, Hits::Shown).await.map_err(|problem| *problem)?;
        Ok(serde_json::to_value(&found).expect("plain values serialise"))
    }
}

/// Stores a verified record from the network, and queues its card if that is missing.
pub(super) async fn store(app: &App, record: Record, source: Source) -> Outcome<()> {
    if is_left_to_mesh(app, &record).await? {
        return Ok(());
    }
    store_with_card(app, record, None, source).await
}

/// Returns whether only another registry may introduce a member. Gossip also brings those that
/// their fleet's registry does not publish, and a registry without a fleet would list them.
async fn is_left_to_mesh(app: &App, record: &Record) -> Outcome<bool> {
    let fleets: Vec<_> = Membership::of_record(record).iter().map(Membership::fleet).collect();
    Ok(!fleets.is_empty()
        && !app.members().await?.has_fleets()
        && app.network.leaves_to_mesh(fleets).await
        && app.storage.summaries(vec![record.node_id()]).await?.is_empty())
}

/// Stores a verified record that another registry shows, with its card if that has come too.
pub(super) async fn store_with_card(
    app: &App,
    record: Record,
    card: Option<StoredCard>,
    source: Source,
) -> Outcome<()> {
    let (now, id) = (clock::now(), record.node_id());
    // An expired record still proves that a key has been replaced.
    let is_current = record.check_lifetime(now).is_ok();
    if !is_current && record.certificate().is_none() {
        return Ok(());
    }

    let earlier = app.storage.entity(&id).await?;
    let card = card.or_else(|| describe::kept_card(&record, earlier.as_ref()));
    let adds_card = card.is_some() && earlier.as_ref().is_some_and(|old| old.card.is_none());

    let mut listing =
        describe::checked_listing(app, now, &record, card.as_ref(), earlier.as_ref()).await?;
    // Other fleets on the same relay have not asked a fleet's registry to list their members.
    if listing.claims_fleet() && app.members().await?.has_fleets() {
        listing.make_private();
    }

    let wanted = card.is_none() && is_current;
    let registration = Registration { record: record.clone(), listing, card, source };
    match app.storage.put(now, registration).await? {
        Put::Created | Put::Updated => {
            app.flights.forget_misses(&record);
            app.changed(&id, record.name.as_ref());
        }
        Put::Same if adds_card => app.changed(&id, None),
        Put::Superseded { .. } => return Ok(()),
        _ => {}
    }

    if wanted {
        card_queue::request(app, &record);
    }
    Ok(())
}
