//! Keeps an assistant's directory current, and answers its requests for lists.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use homing_api::tools::{ToolList, ToolQuery};
use homing_api::{ApiError, Code};
use homing_os::clock;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::directory::Directory;
use super::limits::{
    DAEMON_WAIT, FIRST_LIST_WAIT, LIST_REUSE, LIST_WAIT, WATCH_PERIOD_MAX, WATCH_PERIOD_MIN,
};
use super::state::Entry;
use super::values::notification;
use crate::client::session::{RawObject, raw};
use crate::lists::is_about_to_grow;

pub(super) const CALL_READ_ONLY: &str = "call_read_only_tool";
const OWN_TOOLS: &str = include_str!("tools.json");

/// The key of each list, and the notification of its change.
const KINDS: [(&str, &str); 4] = [
    ("tools", "notifications/tools/list_changed"),
    ("prompts", "notifications/prompts/list_changed"),
    ("resources", "notifications/resources/list_changed"),
    ("resourceTemplates", "notifications/resources/list_changed"),
];

#[derive(Default)]
pub(super) struct Lists {
    directory: Arc<Directory>,
    /// Until when the directory answers further requests. It is `None` before the first load.
    fresh_until: Option<Instant>,
    is_stale: bool,
    /// The servers' instructions that the greeting had.
    greeted: Vec<String>,
    /// A digest of each list as the assistant knows it.
    known: BTreeMap<&'static str, u64>,
}

impl Entry {
    /// Returns the directory as it was last loaded.
    pub(super) fn directory(&self) -> Arc<Directory> {
        self.lists.lock().directory.clone()
    }

    /// Asks the daemon. If that fails, the tools stay listed, and their calls say why.
    pub(super) async fn refresh(&self) -> Arc<Directory> {
        let Some(capacity) = self.capacity else { return self.directory() };
        let _turn = self.loading.lock().await;
        let is_stale = std::mem::take(&mut self.lists.lock().is_stale);
        let fresh_until = self.lists.lock().fresh_until;
        let earlier = self.directory();
        let began = clock::instant();
        if !is_stale && fresh_until.is_some_and(|end| began < end) {
            return earlier;
        }
        let next = Arc::new(match self.load(fresh_until.is_none()).await {
            Ok(mut list) => {
                self.leave_out_own(&mut list).await;
                earlier.next(list, capacity, &mut self.handles.lock())
            }
            Err(error) => Directory { failure: Some(error), ..Directory::clone(&earlier) },
        });
        // The list that follows a greeting must not wait for the same slow servers again.
        let reuse = if began.elapsed() < LIST_WAIT { LIST_REUSE } else { WATCH_PERIOD_MIN };
        let mut lists = self.lists.lock();
        (lists.directory, lists.fresh_until) = (next.clone(), Some(clock::instant() + reuse));
        next
    }

    async fn load(&self, is_first: bool) -> Result<ToolList, ApiError> {
        let began = clock::instant();
        let ask = |wait: Option<Duration>| async move {
            let query = ToolQuery {
                offers: true,
                timeout_ms: wait.map(|wait| wait.as_millis() as u64),
                ..Default::default()
            };
            let stuck = |_| ApiError::new(Code::Timeout, "the daemon is not responding");
            timeout(DAEMON_WAIT, self.daemon.tools(query)).await.map_err(stuck)?
        };

        // Without a time of its own, a query does not wait for servers that are known to be silent.
        let (mut list, mut is_cut) = match timeout(LIST_WAIT, ask(None)).await {
            Ok(list) => (list?, false),
            Err(_) => (ask(Some(Duration::ZERO)).await?, true),
        };

        // Some assistants never ask again, and others not before their first turn. The query that
        // follows a cut one knows which hosts have been reached.
        while is_first
            && (is_about_to_grow(&list) || (is_cut && !list.is_pending()))
            && began.elapsed() < FIRST_LIST_WAIT
        {
            sleep(LIST_WAIT / 5).await;
            (list, is_cut) = (ask(Some(LIST_WAIT)).await?, false);
        }

        Ok(list)
    }

    /// Removes the servers that this agent has imported from the assistant, which has them anyway.
    async fn leave_out_own(&self, list: &mut ToolList) {
        let api = &self.daemon.api;
        if self.own_entries.is_empty() {
            return;
        }
        let asking = async { tokio::try_join!(api.info(), api.services()) };
        let Ok(Ok((info, mut own))) = timeout(DAEMON_WAIT, asking).await else { return };
        own.services.retain(|service| {
            service.options.imported_from.as_ref().is_some_and(|it| self.own_entries.contains(it))
        });
        list.servers.retain(|server| {
            server.hosts.iter().all(|host| host.node_id != info.node_id)
                || own.services.iter().all(|service| service.name != server.service)
        });
        list.tools.retain(|tool| list.servers.iter().any(|it| it.server == tool.server));
    }

    /// Returns the instructions of members. Clients put them into the model's system prompt.
    pub(super) async fn instructions(&self) -> String {
        let paragraphs = self.refresh().await.instructions(false);
        self.lists.lock().greeted.clone_from(&paragraphs);
        for (key, _) in KINDS {
            self.present(key);
        }
        paragraphs.concat()
    }

    pub(super) async fn list(&self, key: &'static str) -> RawObject {
        self.refresh().await;
        self.present(key).0
    }

    /// Returns a list, and whether it differs from the one that the assistant knew until now.
    fn present(&self, key: &'static str) -> (RawObject, bool) {
        let mut lists = self.lists.lock();
        let items = match key {
            "tools" => raw(&lists.tools(self.capacity.is_some())),
            "prompts" => raw(&lists.directory.prompts),
            "resources" => raw(&lists.directory.resources),
            _ => raw(&lists.directory.templates),
        };
        let mut digest = DefaultHasher::new();
        items.get().hash(&mut digest);
        let is_new = lists.known.insert(key, digest.finish()) != Some(digest.finish());
        (RawObject::from([(key.to_owned(), items)]), is_new)
    }

    /// Notes that a list may have changed.
    pub(super) fn outdate(&self) {
        self.lists.lock().is_stale = true;
        self.outdated.notify_one();
    }

    /// Announces changes of the lists for as long as it is polled.
    pub(super) async fn watch(&self) {
        if self.capacity.is_none() {
            return;
        }
        let mut since = clock::instant();
        loop {
            let pause = (since.elapsed() / 3).clamp(WATCH_PERIOD_MIN, WATCH_PERIOD_MAX);
            if timeout(pause, self.outdated.notified()).await.is_ok() {
                since = clock::instant();
            }
            self.refresh().await;
            for (key, method) in KINDS {
                if self.present(key).1 {
                    self.notifications.send(notification(method, &json!({}))).ok();
                }
            }
            // A server may announce a change with every list.
            sleep(LIST_REUSE).await;
        }
    }
}

impl Lists {
    fn tools(&self, has_real_tools: bool) -> Vec<Value> {
        let mut tools: Vec<Value> = serde_json::from_str(OWN_TOOLS).expect("tools.json is valid");
        tools.retain(|tool| has_real_tools || tool["name"] != CALL_READ_ONLY);
        if let Value::String(search) = &mut tools[0]["description"] {
            search.push_str(&self.directory.remainder());
            // A greeting cannot be repeated for a server that has appeared since.
            let instructions = self.directory.instructions(true).into_iter();
            search.extend(instructions.filter(|it| !self.greeted.contains(it)));
        }
        tools.extend(self.directory.tools.values().cloned().map(Value::Object));
        tools
    }
}
