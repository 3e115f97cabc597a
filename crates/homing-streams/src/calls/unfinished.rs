//! Keeps the records of calls whose outcome may come on another request or stream.
//!
//! Without this, each round of a question would be a call, a task would succeed by starting, and a
//! cancelled or resumed call would count as unanswered.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use homing_os::{clock, task};
use homing_types::Mono;
use parking_lot::Mutex;

use super::running::{Key, RunningCall};

/// About 16 MB of records. Further calls end with their own request.
const CALLS_MAX: usize = 16_384;
/// How often the waits are checked, while there are any.
const SWEEP_PERIOD: Duration = Duration::from_millis(500);

/// The place of one call. Several can have the same key.
pub(super) type Ticket = (Key, u64);

/// The unfinished calls of one node.
#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    calls: BTreeMap<Ticket, Kept>,
    count: u64,
    /// The number of open event streams on which a session's responses may come.
    feeds: BTreeMap<Key, usize>,
    is_swept: bool,
}

#[derive(Debug)]
struct Kept {
    call: RunningCall,
    /// Since when, and for how long, it waits without a request of its own.
    wait: Option<(Mono, Duration)>,
}

impl Unfinished {
    pub(super) fn key(&self, link: impl Hash) -> Key {
        Key(self.hasher.hash_one(link))
    }

    /// Keeps a call until it is taken, or returns it if there is no room.
    pub(super) fn keep(&self, key: Key, call: RunningCall) -> Result<Ticket, RunningCall> {
        let mut state = self.state.lock();
        if state.calls.len() >= CALLS_MAX {
            return Err(call);
        }
        state.count += 1;
        let ticket = (key, state.count);
        state.calls.insert(ticket, Kept { call, wait: None });
        Ok(ticket)
    }

    /// Has a call recorded as it is, unless it is taken within `limit`.
    pub(super) fn expire(self: &Arc<Self>, ticket: Ticket, limit: Duration) {
        let mut state = self.state.lock();
        let Some(kept) = state.calls.get_mut(&ticket) else { return };
        kept.wait = Some((clock::since_boot(), limit));
        // Streams are also dropped after the runtime has stopped.
        if !state.is_swept && tokio::runtime::Handle::try_current().is_ok() {
            state.is_swept = true;
            task::spawn(sweep(Arc::downgrade(self)));
        }
    }

    /// Keeps a call for at most `limit`.
    pub(super) fn park(self: &Arc<Self>, key: Key, call: RunningCall, limit: Duration) {
        if let Ok(ticket) = self.keep(key, call) {
            self.expire(ticket, limit);
        }
    }

    pub(super) fn update(&self, ticket: Ticket, change: impl FnOnce(&mut RunningCall)) {
        if let Some(kept) = self.state.lock().calls.get_mut(&ticket) {
            change(&mut kept.call);
        }
    }

    pub(super) fn take(&self, ticket: Ticket) -> Option<RunningCall> {
        self.state.lock().calls.remove(&ticket).map(|kept| kept.call)
    }

    /// Takes the oldest call with this key.
    pub(super) fn take_first(&self, key: Key) -> Option<RunningCall> {
        let calls = &mut self.state.lock().calls;
        let ticket = *calls.range((key, 0)..=(key, u64::MAX)).next()?.0;
        calls.remove(&ticket).map(|kept| kept.call)
    }

    pub(super) fn add_feed(&self, session: Key) {
        *self.state.lock().feeds.entry(session).or_default() += 1;
    }

    pub(super) fn remove_feed(&self, session: Key) {
        let feeds = &mut self.state.lock().feeds;
        if let Some(count @ 2..) = feeds.remove(&session) {
            feeds.insert(session, count - 1);
        }
    }

    pub(super) fn has_feed(&self, session: Key) -> bool {
        self.state.lock().feeds.contains_key(&session)
    }

    /// Records all calls as they are, before the log closes.
    pub(crate) fn end_all(&self) {
        self.state.lock().calls.clear();
    }
}

impl State {
    fn end_overdue(&mut self, now: Mono) {
        self.is_swept = false;
        self.calls.retain(|_, Kept { call, wait }| {
            let Some((since, limit)) = wait else { return true };
            if call.session.is_some_and(|session| self.feeds.contains_key(&session)) {
                *since = now;
            }
            let waited = now.since(*since);
            if waited >= *limit {
                // The wait for news that never came is not part of the call's duration.
                call.began = call.began.after(waited);
                return false;
            }
            self.is_swept = true;
            true
        });
    }
}

async fn sweep(unfinished: Weak<Unfinished>) {
    loop {
        tokio::time::sleep(SWEEP_PERIOD).await;
        let Some(unfinished) = unfinished.upgrade() else { return };
        let mut state = unfinished.state.lock();
        state.end_overdue(clock::since_boot());
        if !state.is_swept {
            return;
        }
    }
}
