//! Keeps answers from the network, and renews them in the background when they are read.
//!
//! A load outlasts the reader that began it, so a slow answer is there for the next one. Nothing
//! is loaded while nobody reads.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_types::Mono;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::limits::{ANSWER_WAIT, DOUBT_FRESH};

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

/// What an answer depends on.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Version {
    /// Changes with whatever gives the answer.
    pub(crate) source: u64,
    /// Changes with the rules, which the source may learn of a little later.
    pub(crate) rules: u64,
}

pub(crate) struct Cache<K, V> {
    agent: AgentHandle,
    fresh: Duration,
    /// How long an answer is kept if nobody renews it.
    age_max: Duration,
    /// How long readers wait for the successor of an answer of some age.
    renewal_wait: fn(Duration) -> Duration,
    slots: Arc<Mutex<BTreeMap<K, Arc<Slot<V>>>>>,
}

/// One load, which is cancelled when this is dropped.
struct Slot<V> {
    version: Version,
    began: Mono,
    awaited_until: Mono,
    is_expired: AtomicBool,
    past: Past<V>,
    answer: watch::Receiver<Option<(Mono, Loaded<V>)>>,
}

/// What a load inherits from those before it.
struct Past<V> {
    /// The answer that readers get meanwhile.
    previous: Option<Loaded<V>>,
    last_good: Option<Arc<V>>,
    /// Whether nothing but its age speaks against `last_good`.
    is_unchanged: bool,
    has_new_rules: bool,
    failures: u32,
}

impl<K: Clone + Ord + Send + 'static, V: Send + Sync + 'static> Cache<K, V> {
    pub(crate) fn new(
        agent: &AgentHandle,
        fresh: Duration,
        age_max: Duration,
        renewal_wait: fn(Duration) -> Duration,
    ) -> Self {
        Self { agent: agent.clone(), fresh, age_max, renewal_wait, slots: Arc::default() }
    }

    /// Returns an answer for this `version`, or `None` if there is none yet. `load` gets the last
    /// good answer if that is merely old.
    pub(crate) async fn read(
        &self,
        key: K,
        version: Version,
        demand: Demand,
        load: impl FnOnce(Option<Arc<V>>) -> BoxFuture<'static, Loaded<V>>,
    ) -> Option<Loaded<V>> {
        let slot = self.slot(key, version, demand.refresh, load);
        let previous = slot.past.previous.clone().filter(|_| !demand.refresh);
        let waits_in_full = previous.is_none() && (demand.is_patient || demand.refresh);
        let deadline =
            if waits_in_full { demand.deadline } else { demand.deadline.min(slot.awaited_until) };
        let mut answer = slot.answer.clone();
        tokio::select! { biased;
            _ = answer.wait_for(Option::is_some) => {}
            () = self.agent.clock.until(Some(deadline)) => {}
        }
        slot.loaded().or(previous)
    }

    /// Returns the latest success under the same rules, for the first key that has one.
    pub(crate) fn last_good(&self, keys: impl RangeBounds<K>, version: Version) -> Option<Arc<V>> {
        self.slots.lock().range(keys).find_map(|(_, slot)| slot.last_good(version))
    }

    /// Returns how long the running load has taken so far.
    pub(crate) fn loading_for(&self, key: &K, version: Version) -> Duration {
        let slots = self.slots.lock();
        let running = slots.get(key).filter(|it| it.version == version && it.loaded().is_none());
        running.map_or(Duration::ZERO, |slot| self.agent.clock.mono().since(slot.began))
    }

    /// Has the next reader of each outdated answer load another.
    pub(crate) fn expire(&self, keys: impl RangeBounds<K>, is_outdated: impl Fn(&V) -> bool) {
        for (_, slot) in self.slots.lock().range(keys) {
            if matches!(slot.loaded(), Some(Ok(value)) if is_outdated(&value)) {
                slot.is_expired.store(true, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn retain(&self, is_wanted: impl Fn(&K) -> bool) {
        self.slots.lock().retain(|key, _| is_wanted(key));
    }

    /// Returns the key's slot, which is a new one if a load is due.
    fn slot(
        &self,
        key: K,
        version: Version,
        refresh: bool,
        load: impl FnOnce(Option<Arc<V>>) -> BoxFuture<'static, Loaded<V>>,
    ) -> Arc<Slot<V>> {
        let now = self.agent.clock.mono();
        let mut slots = self.slots.lock();
        let old = slots.get(&key);
        let mut wait = ANSWER_WAIT;
        let mut past = Past {
            previous: None,
            last_good: old.and_then(|old| old.last_good(version)),
            is_unchanged: false,
            has_new_rules: old.is_some_and(|old| old.version.rules != version.rules),
            failures: 0,
        };

        // Readers share a load that is still running, and an answer that is still fresh.
        if let Some(old) = old.filter(|old| old.is_valid(version, refresh)) {
            let Some((at, loaded)) = old.answer.borrow().clone() else { return old.clone() };
            let age = now.since(at);
            if !refresh && age < self.fresh && !old.is_in_doubt(age) {
                return old.clone();
            }

            wait = (self.renewal_wait)(age);
            let is_sound = loaded.is_ok() || old.past.is_unchanged;
            past.is_unchanged = is_sound && !refresh && !old.past.has_new_rules;
            past.failures = if loaded.is_ok() || refresh { 0 } else { old.past.failures + 1 };
            past.previous = Some(loaded);
        }

        let loading = load(past.last_good.clone().filter(|_| past.is_unchanged));
        let slot = Arc::new(Slot {
            version,
            began: now,
            awaited_until: now.after(wait),
            is_expired: AtomicBool::new(false),
            past,
            answer: self.start(key.clone(), loading),
        });
        slots.insert(key, slot.clone());
        slot
    }

    fn start(
        &self,
        key: K,
        loading: BoxFuture<'static, Loaded<V>>,
    ) -> watch::Receiver<Option<(Mono, Loaded<V>)>> {
        let (sender, answer) = watch::channel(None);
        let (clock, age_max) = (self.agent.clock, self.age_max);
        let slots = Arc::downgrade(&self.slots);
        self.agent.spawn(async move {
            let keeping = async {
                let loaded = loading.await;
                sender.send_replace(Some((clock.mono(), loaded)));
                tokio::time::sleep(age_max).await;
            };
            tokio::select! {
                () = sender.closed() => {}
                () = keeping => drop(slots.upgrade().and_then(|slots| slots.lock().remove(&key))),
            }
        });
        answer
    }
}

impl<V> Slot<V> {
    fn loaded(&self) -> Option<Loaded<V>> {
        self.answer.borrow().clone().map(|(_, loaded)| loaded)
    }

    fn last_good(&self, version: Version) -> Option<Arc<V>> {
        let good = self.loaded().and_then(Result::ok).or_else(|| self.past.last_good.clone());
        good.filter(|_| self.version.rules == version.rules)
    }

    fn is_valid(&self, version: Version, refresh: bool) -> bool {
        // A running renewal may only confirm the old answer, which is not enough for a refresh.
        let is_too_weak = refresh && self.past.is_unchanged && self.loaded().is_none();
        self.version == version && !self.is_expired.load(Ordering::Relaxed) && !is_too_weak
    }

    /// Returns whether an answer of this age is due early. Each failure in a row waits longer.
    fn is_in_doubt(&self, age: Duration) -> bool {
        match self.loaded() {
            Some(Err(_)) => age >= DOUBT_FRESH * (self.past.failures + 1),
            _ => self.past.has_new_rules && age >= DOUBT_FRESH,
        }
    }
}
