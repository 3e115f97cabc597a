//! The index in which an agent without a registry of its own searches the records that it knows.
//!
//! It is made for the first search, and later ones add only the records that are new. An index cannot
//! forget a record, so it is made again if one is gone, or if what its fleets say about it has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_registry::cards::{Fetcher, FetcherConfig};
use homing_registry::http::Registry;
use homing_registry::members::Members;
use homing_registry::storage::SqliteStorage;
use homing_types::{NodeId, Record, Seq};
use tempfile::TempDir;
use tokio::sync::Mutex;

/// What one search leaves for the next.
#[derive(Default)]
pub(crate) struct SearchIndex(Mutex<Option<Contents>>);

struct Contents {
    storage: Arc<SqliteStorage>,
    /// The members' cards that searches have fetched.
    cards: Fetcher,
    sequences: BTreeMap<NodeId, Seq>,
    members: Arc<Members>,
    folder: Arc<TempDir>,
}

impl SearchIndex {
    /// Brings the index up to date, and returns what `open` makes of it. The folder has to outlive
    /// the search.
    pub(crate) async fn update(
        &self,
        mut records: Vec<Record>,
        members: &Arc<Members>,
        open: impl FnOnce(Arc<SqliteStorage>, Fetcher) -> Registry,
    ) -> Result<(Registry, Arc<TempDir>), ApiError> {
        let mut sequences = BTreeMap::<NodeId, Seq>::new();
        for record in &records {
            let newest = sequences.entry(record.node_id()).or_insert(record.sequence);
            *newest = record.sequence.max(*newest);
        }

        // It is taken out, so that a search which is cancelled midway leaves no half of an update.
        let mut kept = self.0.lock().await;
        let mut contents = match kept.take() {
            Some(contents) if contents.fits(&sequences, members) => contents,
            stale => Contents::new(stale.map(|contents| contents.cards))?,
        };
        records.retain(|record| {
            contents.sequences.get(&record.node_id()).is_none_or(|old| *old < record.sequence)
        });
        let registry = open(contents.storage.clone(), contents.cards.clone());
        registry.index(records).await;

        (contents.sequences, contents.members) = (sequences, members.clone());
        Ok((registry, kept.insert(contents).folder.clone()))
    }
}

impl Contents {
    fn new(cards: Option<Fetcher>) -> Result<Self, ApiError> {
        let folder = tempfile::tempdir().map_err(|error| failed(&error))?;
        let storage =
            SqliteStorage::open(folder.path().join("index.db")).map_err(|error| failed(&error))?;
        Ok(Self {
            storage: Arc::new(storage),
            cards: cards.unwrap_or_else(|| Fetcher::new(FetcherConfig::default())),
            sequences: BTreeMap::new(),
            members: Arc::default(),
            folder: Arc::new(folder),
        })
    }

    /// Returns whether adding records is enough to bring it up to date.
    fn fits(&self, sequences: &BTreeMap<NodeId, Seq>, members: &Members) -> bool {
        let is_current = |(id, indexed): (&NodeId, &Seq)| {
            sequences.get(id).is_some_and(|newest| newest >= indexed)
                && self.members.of(id) == members.of(id)
        };
        // A cleaner of temporary files may have taken it.
        self.folder.path().join("index.db").exists() && self.sequences.iter().all(is_current)
    }
}

fn failed(error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, "the search index failed").why(error.to_string())
}
