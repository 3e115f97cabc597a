//! Tells the assistants at the entry's URL apart, and notices when one is gone.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use data_encoding::BASE64URL_NOPAD;
use homing_api::{ApiError, Client, Code};
use homing_os::clock;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::timeout;

use super::capacity::Capacity;
use super::limits::{ASSISTANT_IDLE_MAX, ASSISTANTS_MAX, CAPABILITIES_BYTES_MAX, RECONNECT_WAIT};
use super::state::Entry;
use super::values::random_id;
use crate::server::{Dispatcher, Server};

/// The entry as a server of Streamable HTTP.
pub struct Assistants {
    client: Client,
    table: Mutex<BTreeMap<Identity, Arc<Assistant>>>,
    /// The latest sessions that their clients have ended. Any other may be from before a restart.
    ended: Mutex<VecDeque<Identity>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Identity {
    Session(String),
    /// All that a request without a session says of its sender.
    Described(String),
}

pub(super) struct Assistant {
    pub(super) entry: Arc<Entry>,
    pub(super) dispatcher: Arc<Dispatcher>,
    presence: watch::Sender<Presence>,
    is_gone: AtomicBool,
}

#[derive(Clone, Copy)]
struct Presence {
    requests: usize,
    /// Whether it keeps an event stream open, whose end then shows that it has died.
    listens: bool,
    seen: Instant,
}

/// One HTTP request of an assistant's, until its response has ended.
pub(super) struct Visit(pub(super) Arc<Assistant>);

impl Assistants {
    /// Creates the server for the daemon behind `client`.
    #[must_use]
    pub fn new(client: Client) -> Arc<Self> {
        Arc::new(Self { client, table: Mutex::default(), ended: Mutex::default() })
    }

    pub(super) fn visit(
        &self,
        identity: &Identity,
        capacity: Option<Capacity>,
        greets: bool,
    ) -> Result<Visit, ApiError> {
        if self.ended.lock().contains(identity) {
            return Err(ApiError::new(Code::NotFound, "this session has ended"));
        }

        let mut table = self.table.lock();
        // Whoever greets in place of an assistant that is gone has lost nothing.
        let known = table.get(identity);
        if let Some(known) = known.filter(|it| !(greets && it.is_gone.load(Ordering::Relaxed))) {
            return Ok(Visit::new(known.clone()));
        }

        // Make room, but never at the cost of an assistant with an open request. Those that are
        // gone go first, and then the one that has been quiet longest.
        if table.len() >= ASSISTANTS_MAX {
            let idle = table.iter().filter(|(_, it)| it.presence.borrow().requests == 0);
            let oldest = idle.min_by_key(|(_, it)| {
                (!it.is_gone.load(Ordering::Relaxed), it.presence.borrow().seen)
            });
            let full = || ApiError::new(Code::LimitReached, "too many assistants at once");
            let oldest = oldest.ok_or_else(full)?.0.clone();
            table.remove(&oldest);
        }

        let entry = Entry::new(self.client.clone(), capacity, Vec::new());
        // After a 404, clients reconnect and repeat their call, as if nothing had been lost.
        if !greets && let Identity::Session(id) = identity {
            entry.daemon.assume_losses();
            *entry.daemon.capabilities.lock() = capabilities_in(id).unwrap_or_default();
        }

        let assistant = Assistant::start(entry);
        table.insert(identity.clone(), assistant.clone());
        Ok(Visit::new(assistant))
    }

    pub(super) fn end(&self, identity: &Identity) {
        if let Some(assistant) = self.table.lock().remove(identity) {
            let mut ended = self.ended.lock();
            ended.push_front(identity.clone());
            ended.truncate(ASSISTANTS_MAX);
            assistant.entry.close();
            assistant.entry.release();
        }
    }
}

impl Assistant {
    fn start(entry: Arc<Entry>) -> Arc<Self> {
        let (presence, changes) =
            watch::channel(Presence { requests: 0, listens: false, seen: clock::instant() });
        let dispatcher = Arc::new(Dispatcher::new(entry.clone()));
        let assistant = Arc::new(Self { entry, dispatcher, presence, is_gone: false.into() });
        homing_os::task::spawn(release_when_gone(Arc::downgrade(&assistant), changes));
        assistant
    }
}

impl Drop for Assistant {
    fn drop(&mut self) {
        self.entry.release();
    }
}

async fn release_when_gone(
    assistant: Weak<Assistant>,
    mut changes: watch::Receiver<Presence>,
) -> Option<()> {
    loop {
        let listens = changes.wait_for(|it| it.requests == 0).await.ok()?.listens;
        let wait = if listens { RECONNECT_WAIT } else { ASSISTANT_IDLE_MAX };
        if let Ok(changed) = timeout(wait, changes.changed()).await {
            changed.ok()?;
            continue;
        }
        let gone = assistant.upgrade()?;
        gone.is_gone.store(true, Ordering::Relaxed);
        gone.entry.release();
        drop(gone);
        changes.changed().await.ok()?;
    }
}

impl Visit {
    fn new(assistant: Arc<Assistant>) -> Self {
        let was_gone = assistant.is_gone.swap(false, Ordering::Relaxed);
        assistant.presence.send_modify(|presence| {
            presence.requests += 1;
            presence.listens &= !was_gone;
            presence.seen = clock::instant();
        });
        Self(assistant)
    }

    pub(super) fn on_listening(&self) {
        self.0.presence.send_modify(|presence| presence.listens = true);
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.0.presence.send_modify(|presence| presence.requests -= 1);
    }
}

/// Returns a new session's ID. It holds the capabilities, so that it stays valid after a restart.
pub(super) fn session_id(capabilities: &Value) -> String {
    let json = Some(capabilities.to_string()).filter(|it| it.len() <= CAPABILITIES_BYTES_MAX);
    format!("{}.{}", random_id(), BASE64URL_NOPAD.encode(json.unwrap_or_default().as_bytes()))
}

fn capabilities_in(id: &str) -> Option<serde_json::Map<String, Value>> {
    serde_json::from_slice(&BASE64URL_NOPAD.decode(id.split_once('.')?.1.as_bytes()).ok()?).ok()
}
