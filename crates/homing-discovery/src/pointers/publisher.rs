//! Keeps this agent's pointer at the lookup server.

use std::sync::Arc;

use homing_home::health::Health;
use homing_types::IdentityKey;
use homing_types::pointer::{POINTER_RELAYS_MAX, Pointer, PointerKey};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::Pointers;
use super::limits::{PAUSE, PUBLISH_PAUSE, REPUBLISH};

const UNPUBLISHED: &str = "pointer_unpublished";

pub(super) async fn run(pointers: Arc<Pointers>, identity: IdentityKey, health: Arc<Health>) {
    pointers.until_other_than(None).await;
    info!("{}", pointers.servers.notice());
    let mut is_first = true;
    let mut pause = PAUSE.first;
    loop {
        let published = pointers.publish(&identity, is_first).await;
        health.set_all(UNPUBLISHED, published.clone().err().into_iter());
        match published {
            Ok(pointer) => {
                pause = PAUSE.first;
                is_first &= pointer.is_none();
                sleep(PUBLISH_PAUSE).await;
                let _ = timeout(REPUBLISH, pointers.until_other_than(pointer)).await;
            }
            Err(error) => {
                debug!(%error, "cannot publish the pointer");
                sleep(pause).await;
                pause = PAUSE.after(pause);
            }
        }
    }
}

impl Pointers {
    /// Returns what to publish. A standby has nothing, or it would draw its successor's peers.
    async fn own(&self) -> Option<Pointer> {
        let record = self
            .agent
            .query(|agent| agent.own_record().filter(|_| agent.superseded_by().is_none()).cloned());
        let record = record.await.ok()?.filter(|record| record.pointer_key().is_some())?;
        // The server need not learn of the agent's other relays.
        let mut relays = record.relays.clone();
        relays.retain(|relay| relay.is_among(&self.servers.relays));
        relays.truncate(POINTER_RELAYS_MAX);
        (!relays.is_empty()).then_some(Pointer { instance: record.instance, relays })
    }

    async fn until_other_than(&self, published: Option<Pointer>) {
        while self.own().await == published {
            self.has_new_record.notified().await;
        }
    }

    async fn publish(
        self: &Arc<Self>,
        identity: &IdentityKey,
        is_first: bool,
    ) -> Result<Option<Pointer>, String> {
        let Some(own) = self.own().await else { return Ok(None) };
        let key = PointerKey::of(identity);
        // iroh's server drops an older pointer without an error, so a slow clock has to look first.
        let (stored, stored_us) = self.server.fetch(key).await?.unzip();
        // No relay's node tells two instances of each other. They settle it when they meet.
        if let Some(other) = stored.filter(|stored| stored.instance != own.instance) {
            let pointers = self.clone();
            let meeting = async move {
                pointers.meet(other).await;
            };
            // At a start the other has usually stopped, and peers must not wait for that dial.
            if is_first { self.agent.spawn(meeting) } else { meeting.await }
        }
        let Some(own) = self.own().await else { return Ok(None) };
        let now_us = self.agent.now().wall.0.saturating_mul(1_000);
        let time_us = now_us.max(stored_us.unwrap_or(0).saturating_add(1));
        self.server.store(key, own.sign(identity, time_us)).await?;
        debug!("pointer published");
        Ok(Some(own))
    }
}
