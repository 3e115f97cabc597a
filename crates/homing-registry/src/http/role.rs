//! The in-process interface between the registry and its node.
//!
//! Records from the node are stored like registered ones but are not announced again. Missing cards
//! go to the card queue.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use homing_api::ApiError;
use homing_base::{Mono, NodeId, Record};

use super::problem::Problem;
use super::search::SearchBody;
use super::{Registry, card_queue, clock, describe, federation};
use crate::entity::Source;
use crate::storage::{Put, Registration};

/// Records indexed in one transaction.
const BATCH: usize = 512;

impl Registry {
    /// Lists a verified record that the node published or received.
    pub async fn ingest(&self, record: Record, source: Source) {
        let app = &self.shared;
        let (now, id) = (clock::now(), record.node_id());
        // An expired record still proves that a key has been replaced.
        let is_current = record.check_lifetime(now).is_ok();
        if !is_current && record.certificate().is_none() {
            return;
        }
        // Keep the stored card if the new record has the same digest.
        let known = app.storage.entity(&id).await.ok().flatten().and_then(|entity| entity.card);
        let named = record.card.as_ref().map(|named| named.sha256);
        let card = known.filter(|card| Some(card.sha256) == named);
        let listing = describe::checked_listing(app, now, &record, card.as_ref()).await;
        let wanted = card.is_none() && is_current;
        let registration = Registration { record: record.clone(), listing, card, source };
        match app.storage.put(now, registration).await {
            Ok(Put::Created | Put::Updated) => {
                app.flights.forget_misses(&record);
                app.changed(&id, record.name.as_ref());
            }
            Ok(Put::Superseded { .. }) => return,
            Ok(_) => {}
            Err(error) => return tracing::debug!(%error, "cannot store a received record"),
        }
        if wanted {
            card_queue::request(app, &record);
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
        let now = clock::now();
        let mut records = records.into_iter().filter(|r| r.check_lifetime(now).is_ok()).peekable();
        while records.peek().is_some() {
            let listed = records.by_ref().take(BATCH).map(|record| {
                let listing = describe::listing(now, &record, None);
                Registration { record, listing, card: None, source: Source::Gossip }
            });
            if let Err(error) = self.shared.storage.put_many(now, listed.collect()).await {
                return tracing::warn!(%error, "cannot index records");
            }
        }
    }

    /// Runs a federated search with the request and response formats of `POST /v1/search`.
    ///
    /// # Errors
    /// Returns the same error codes as the route.
    pub async fn search(&self, body: serde_json::Value) -> Result<serde_json::Value, ApiError> {
        let body: SearchBody = serde_json::from_value(body)
            .map_err(|e| Problem::usage("invalid search request").why(e.to_string()))?;
        let found = federation::search(&self.shared, &body).await.map_err(|problem| *problem)?;
        Ok(serde_json::to_value(&found).expect("plain values serialise"))
    }
}
