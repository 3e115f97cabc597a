//! Passes registered records to the agent for gossip and the DHT.
//!
//! ```text
//! registration ─► bounded queue ─────────────────────┐
//! startup ─► the whole database ─────────────────────┼─► one batch at a time ─► agent
//! overflow, failure ─► compare database with gossip ─┘
//! ```
//! A user's command waits for at most two batches. The queue may be lost in a crash, because the
//! registry's database holds every acknowledged record.

use std::sync::Arc;
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::{Agent, Command};
use homing_registry::storage::{Storage, Summary};
use homing_types::Record;
use tokio::sync::{Notify, mpsc};

/// Maximum queued records; an overflow triggers a comparison with the database.
const QUEUE_MAX: usize = 8_192;
/// Records per command, and so per disk sync of the agent.
const BATCH_MAX: u32 = 256;
/// Minimum pause between two comparisons.
const RESYNC_PAUSE: Duration = Duration::from_secs(5);

/// The sending side of the queue.
pub(super) struct Announcer {
    queue: mpsc::Sender<Record>,
    resync: Arc<Notify>,
}

impl Announcer {
    /// Creates the queue and the task that drains it. The first comparison waits for `restored`.
    pub(super) fn new(
        storage: Arc<dyn Storage>,
        agent: AgentHandle,
        restored: tokio::task::JoinHandle<()>,
    ) -> (Self, impl Future<Output = ()>) {
        let (queue, records) = mpsc::channel(QUEUE_MAX);
        let resync = Arc::new(Notify::new());
        let worker = Worker { storage, agent, resync: resync.clone() };
        let task = async move {
            tokio::join!(worker.drain(records), async {
                let _ = restored.await;
                worker.resync_on_demand().await;
            });
        };
        (Self { queue, resync }, task)
    }

    pub(super) fn announce(&self, record: Record) {
        if self.queue.try_send(record).is_err() {
            self.resync.notify_one();
        }
    }
}

/// Which of the registered records to offer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    All,
    /// Those that gossip lacks.
    Missing,
}

struct Worker {
    storage: Arc<dyn Storage>,
    agent: AgentHandle,
    resync: Arc<Notify>,
}

impl Worker {
    async fn drain(&self, mut records: mpsc::Receiver<Record>) {
        let mut batch = Vec::new();
        while records.recv_many(&mut batch, BATCH_MAX as usize).await > 0 {
            if self.offer(std::mem::take(&mut batch)).await.is_none() {
                self.resync.notify_one();
            }
        }
    }

    async fn resync_on_demand(&self) {
        // What gossip has from an earlier run may be in no DHT any more.
        let mut wanted = Wanted::All;
        loop {
            let complete = self.offer_stored(wanted).await.is_some();
            tokio::time::sleep(RESYNC_PAUSE).await;
            if complete {
                wanted = Wanted::Missing;
                self.resync.notified().await;
            }
        }
    }

    /// Offers the registered records. Returns `None` if it was interrupted.
    async fn offer_stored(&self, wanted: Wanted) -> Option<()> {
        let mut after = 0;
        loop {
            let page = self.storage.registered(after, BATCH_MAX).await.ok()?;
            let Some(last) = page.last() else { return Some(()) };
            after = last.position;
            let mut batch = Vec::new();
            for summary in self.select(page, wanted).await? {
                match self.storage.entity(&summary.node_id).await {
                    Ok(entity) => batch.extend(entity.map(|entity| entity.record)),
                    Err(error) if error.is_temporary() => return None,
                    Err(error) => tracing::warn!(%error, "skipping a damaged registration"),
                }
            }
            self.offer(batch).await?;
        }
    }

    async fn select(&self, mut page: Vec<Summary>, wanted: Wanted) -> Option<Vec<Summary>> {
        let query = move |agent: &Agent| {
            let is_known =
                |s: &Summary| agent.gossiped(&s.node_id).is_some_and(|r| r.digest() == s.digest);
            let is_wanted = |summary: &Summary| wanted == Wanted::All || !is_known(summary);
            page.retain(|summary| summary.node_id != agent.node_id() && is_wanted(summary));
            page
        };
        self.agent.query(query).await.ok()
    }

    async fn offer(&self, batch: Vec<Record>) -> Option<()> {
        self.agent.raw_command(Command::OfferBatch(batch)).await.ok()?.ok().map(drop)
    }
}
