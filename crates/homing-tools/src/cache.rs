//! Keeps answers from the network, and renews them in the background when they are read.
//!
//! A load outlasts the reader that began it, so a slow answer is there for the next one. Nothing
//! is loaded while nobody reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_base::Mono;
use homing_control::agent::AgentHandle;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::limits::{ANSWER_WAIT, CACHE_AGE_MAX, DOUBT_FRESH};

pub(crate) type Loaded<V> = Result<Arc<V>, ApiError>;

/// What one reader asks of all caches.
#[derive(Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) deadline: Mono,
    /// Whether it also waits for a load that earlier readers have given up on.
    pub(crate) is_patient: bool,
    /// Whether it refuses the answers that are there already.
    pub(crate) refresh: bool,
}

pub(crate) struct Cache<K, V> {
    agent: AgentHandle,
    fresh: Duration,
    /// How long readers wait for the successor of an answer of some age.
    renewal_wait: fn(Duration) -> Duration,
    slots: Arc<Mutex<BTreeMap<K, Arc<Slot<V>>>>>,
}

/// One load, which is cancelled when this is dropped.
struct Slot<V> {
    version: u64,
    fresh: Duration,
    awaited_until: Mono,
    previous: Option<Loaded<V>>,
    answer: watch::Receiver<Option<(Mono, Loaded<V>)>>,
}

impl<K: Clone + Ord + Send + 'static, V: Send + Sync + 'static> Cache<K, V> {
    pub(crate) fn new(
        agent: &AgentHandle,
        fresh: Duration,
        renewal_wait: fn(Duration) -> Duration,
    ) -> Self {
        Self { agent: agent.clone(), fresh, renewal_wait, slots: Arc::default() }
    }

    /// Returns an answer for this `version` of what it depends on, or `None` if there is none yet.
    pub(crate) async fn read(
        &self,
        key: K,
        version: u64,
        demand: Demand,
        load: impl FnOnce() -> BoxFuture<'static, Result<V, ApiError>>,
    ) -> Option<Loaded<V>> {
        let slot = self.slot(key, version, demand.refresh, load);
        let previous = slot.previous.clone().filter(|_| !demand.refresh);
        let waits_in_full = previous.is_none() && (demand.is_patient || demand.refresh);
        let deadline =
            if waits_in_full { demand.deadline } else { demand.deadline.min(slot.awaited_until) };
        let mut answer = slot.answer.clone();
        tokio::select! { biased;
            _ = answer.wait_for(Option::is_some) => {}
            () = self.agent.clock.until(Some(deadline)) => {}
        }
        slot.answer.borrow().clone().map(|(_, loaded)| loaded).or(previous)
    }

    /// Returns the key's slot, which is a new one if a load is due.
    fn slot(
        &self,
        key: K,
        version: u64,
        refresh: bool,
        load: impl FnOnce() -> BoxFuture<'static, Result<V, ApiError>>,
    ) -> Arc<Slot<V>> {
        let now = self.agent.clock.mono();
        let mut slots = self.slots.lock();
        let mut fresh = self.fresh;
        let mut wait = ANSWER_WAIT;
        let mut previous = None;
        match slots.get(&key) {
            Some(slot) if slot.version == version => {
                let Some((at, loaded)) = slot.answer.borrow().clone() else { return slot.clone() };
                let age = now.since(at);
                if !refresh && age < slot.fresh && (loaded.is_ok() || age < DOUBT_FRESH) {
                    return slot.clone();
                }
                wait = (self.renewal_wait)(age);
                previous = Some(loaded);
            }
            Some(_) => fresh = fresh.min(DOUBT_FRESH),
            None => {}
        }
        let answer = self.start(key.clone(), load());
        let slot =
            Arc::new(Slot { version, fresh, awaited_until: now.after(wait), previous, answer });
        slots.insert(key, slot.clone());
        slot
    }

    fn start(
        &self,
        key: K,
        loading: BoxFuture<'static, Result<V, ApiError>>,
    ) -> watch::Receiver<Option<(Mono, Loaded<V>)>> {
        let (sender, answer) = watch::channel(None);
        let clock = self.agent.clock;
        let slots = self.slots.clone();
        self.agent.spawn(async move {
            let keeping = async {
                let loaded = loading.await.map(Arc::new);
                sender.send_replace(Some((clock.mono(), loaded)));
                tokio::time::sleep(CACHE_AGE_MAX).await;
            };
            tokio::select! {
                () = sender.closed() => {}
                () = keeping => drop(slots.lock().remove(&key)),
            }
        });
        answer
    }
}
