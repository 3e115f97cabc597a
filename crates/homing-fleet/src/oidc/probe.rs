//! Checks that a signer can fetch its issuers' keys, so that a fault shows before a workload waits.

use std::sync::Arc;

use futures_util::future::join_all;
use homing_base::fleet::Issuer;
use homing_home::health::Health;
use homing_system::task::SpawnBoxed;
use tokio::task::JoinSet;

use super::keys::fetch;
use super::limits::{KEYS_REFRESH, PROBE_RETRY};

const ITEM: &str = "issuer_unreachable";

/// The task that keeps the health item up to date. It ends when this is dropped.
#[derive(Default)]
pub(super) struct Probe {
    issuers: Vec<Issuer>,
    task: JoinSet<()>,
}

impl Probe {
    /// Checks these issuers from now on.
    pub(super) async fn follow(&mut self, issuers: Vec<Issuer>, health: &Arc<Health>) {
        if issuers == self.issuers {
            return;
        }
        self.task.shutdown().await;
        health.clear(ITEM);
        self.issuers.clone_from(&issuers);
        if !issuers.is_empty() {
            self.task.spawn_boxed(run(issuers, health.clone()));
        }
    }
}

async fn run(issuers: Vec<Issuer>, health: Arc<Health>) {
    loop {
        let results = join_all(issuers.iter().map(fetch)).await;
        let pause = if results.iter().all(Result::is_ok) { KEYS_REFRESH } else { PROBE_RETRY };
        let causes = issuers
            .iter()
            .zip(results)
            .filter_map(|(issuer, result)| Some(format!("{}: {:.400}", issuer.url, result.err()?)));
        health.set_all(ITEM, causes);
        tokio::time::sleep(pause).await;
    }
}
