//! What the entry keeps for one assistant.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_api::Client;
use homing_mcp::message::Message;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast, watch};

use super::capacity::Capacity;
use super::daemon::Daemon;
use super::handles::Handles;
use super::lists::Lists;
use super::questions::Questions;
use crate::client::session::RawObject;
use crate::limits::PROGRESS_QUEUE_MAX;

/// One assistant's MCP server, which is a client of the local API.
pub struct Entry {
    pub(super) daemon: Daemon,
    /// Without it, only five tools of the entry's own are listed.
    pub(super) capacity: Option<Capacity>,
    /// The assistant's other servers, as the services that were imported from them name them.
    pub(super) own_entries: Vec<String>,
    pub(super) lists: Mutex<Lists>,
    pub(super) loading: tokio::sync::Mutex<()>,
    pub(super) outdated: Notify,
    pub(super) handles: Mutex<Handles>,
    pub(super) logging: Mutex<Logging>,
    pub(super) questions: Questions,
    pub(super) notifications: broadcast::Sender<Message>,
    pub(super) closed: watch::Sender<bool>,
}

/// The level of logs that the assistant has set. A server learns it before its next request.
#[derive(Default)]
pub(super) struct Logging {
    pub(super) level: Option<String>,
    pub(super) told: BTreeSet<String>,
}

impl Entry {
    /// Creates the server for a daemon, which need not be running.
    #[must_use]
    pub fn new(client: Client, capacity: Option<Capacity>, own_entries: Vec<String>) -> Arc<Self> {
        let client = client.keep_connections();
        Arc::new_cyclic(|entry: &Weak<Self>| {
            let entry = entry.clone();
            let listener = move |server: &str, message: Message| {
                if let Some(entry) = entry.upgrade() {
                    entry.on_news(server, message);
                }
            };
            Self {
                daemon: Daemon::new(client, Arc::new(listener)),
                capacity,
                own_entries,
                lists: Mutex::default(),
                loading: tokio::sync::Mutex::default(),
                outdated: Notify::new(),
                handles: Mutex::default(),
                logging: Mutex::default(),
                questions: Questions::new(),
                notifications: broadcast::Sender::new(PROGRESS_QUEUE_MAX),
                closed: watch::Sender::new(false),
            }
        })
    }

    /// Ends the sessions of an assistant that seems to be gone. If it returns, it is told.
    pub(super) fn release(&self) {
        self.questions.clear();
        self.daemon.disconnect();
        *self.lists.lock() = Lists::default();
    }

    pub(super) fn until_closed(&self) -> BoxFuture<'static, ()> {
        let mut closed = self.closed.subscribe();
        async move { drop(closed.wait_for(|is_closed| *is_closed).await) }.boxed()
    }

    /// Notes the resources and tasks in what a server has sent.
    pub(super) fn show(&self, server: &str, object: &mut RawObject) {
        let directory = self.directory();
        self.handles.lock().show(directory.listed_as(server), object);
    }
}
