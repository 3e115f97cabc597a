//! A registry for the unit tests that look at its inner state.

use std::sync::Arc;

use homing_types::NodeId;
use tempfile::TempDir;

use super::{Registry, Settings};
use crate::cards::{Fetcher, FetcherConfig};
use crate::network::StandaloneNetwork;
use crate::storage::sqlite::SqliteStorage;

/// Returns a registry without peers or fleets, and the folder of its database.
pub(super) fn registry() -> (Registry, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let storage = Arc::new(SqliteStorage::open(folder.path().join("registry.db")).unwrap());
    let network = Arc::new(StandaloneNetwork { node_id: NodeId([1; 32]) });
    let cards = Fetcher::new(FetcherConfig::default());
    (Registry::new(storage, network, cards, Settings::default()), folder)
}
