//! Reports an outage of the registry's database as a health item that clears automatically.

use std::sync::Arc;
use std::time::Duration;

use homing_home::health::Health;
use homing_registry::storage::Storage;
use tokio::sync::Notify;

const ITEM: &str = "registry_storage";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Polls the database and signals `recovered` at the end of each outage.
pub(super) async fn run(storage: Arc<dyn Storage>, health: Arc<Health>, recovered: Arc<Notify>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let failure = match tokio::time::timeout(CHECK_TIMEOUT, storage.writable()).await {
            Ok(outcome) => outcome.err().map(|error| error.to_string()),
            Err(_) => Some("the database is not responding".to_owned()),
        };
        match (&failure, health.holds(ITEM)) {
            (Some(error), false) => tracing::warn!(%error, "the registry database is unavailable"),
            (None, true) => {
                tracing::info!("the registry database has recovered");
                recovered.notify_one();
            }
            _ => {}
        }
        health.set(ITEM, failure.is_some(), || failure.unwrap_or_default());
    }
}
