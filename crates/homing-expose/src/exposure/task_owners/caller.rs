//! The table of owners, as one caller of one service sees it.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use homing_mcp::tasks::{Asked, Caller, Kind, Owner, folded};
use homing_os::random::random_seed;
use homing_types::{NodeId, Service};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};

use super::limits::{ID_CHARS_MAX, TOOL_BYTES_MAX};
use super::store::TaskOwners;
use super::table::Claim;
use crate::exposure::file::Entry;

/// Encrypts cursors. After a restart, a client begins its list again.
static CURSOR_KEY: LazyLock<LessSafeKey> = LazyLock::new(|| {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &random_seed()).expect("it has 32 bytes"))
});

/// The tasks of a service that keeps its callers apart.
pub(crate) struct ServiceTasks {
    owners: Arc<TaskOwners>,
    name: Service,
    is_declared: bool,
    has_scoped_lists: bool,
}

impl ServiceTasks {
    pub(crate) fn new(owners: &Arc<TaskOwners>, entry: &Entry) -> Arc<Self> {
        let is_declared = entry.speaks.is_some() || matches!(entry.name.as_str(), "a2a" | "mcp");
        Arc::new(Self {
            owners: owners.clone(),
            name: entry.name.clone(),
            is_declared,
            has_scoped_lists: entry.options.scoped_task_lists,
        })
    }
}

/// The tasks of one of its callers.
pub(crate) struct CallerTasks {
    pub(crate) service: Arc<ServiceTasks>,
    pub(crate) peer: NodeId,
    pub(crate) removed: TasksRemoved,
}

/// Whether a response has lost a task of another caller. The call log reads it when the response ends.
#[derive(Clone, Default)]
pub(crate) struct TasksRemoved(Arc<AtomicBool>);

impl TasksRemoved {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl CallerTasks {
    /// Returns the tool whose call by this caller has returned a task.
    pub(crate) fn tool_of(&self, task: &str) -> Option<String> {
        let id = digest_of(Kind::Task, task);
        self.service.owners.ask(|table| table.tool(id, &self.service.name, self.peer))
    }

    /// Returns whether one of its tool calls has returned a task.
    pub(crate) fn has_task(&self) -> bool {
        self.service.owners.ask(|table| table.has_tool(&self.service.name, self.peer))
    }

    /// Returns whether the owner has said, or the server has shown, that it speaks MCP or A2A.
    pub(crate) fn is_at_agent(&self) -> bool {
        self.service.is_declared || self.service_has_tasks()
    }

    /// Returns whether any caller has a task or a context at the service.
    pub(crate) fn service_has_tasks(&self) -> bool {
        self.service.owners.ask(|table| table.has_caller(&self.service.name, |_| true))
    }

    /// Returns where a large body waits while it is screened, which is the agent's home.
    pub(crate) fn spool_folder(&self) -> &Path {
        self.service.owners.folder()
    }

    fn cursor_scope(&self) -> Aad<String> {
        Aad::from(format!("{} {}", self.peer, self.service.name))
    }
}

impl Caller for CallerTasks {
    fn owner(&self, kind: Kind, id: &str) -> Owner {
        let id = digest_of(kind, id);
        self.service.owners.ask(|table| table.owner(id, &self.service.name, self.peer))
    }

    /// After a move, the new host knows no owners, and only the server can say whose a task is.
    fn is_listed(&self, task: &str) -> bool {
        let is_listed = match self.owner(Kind::Task, task) {
            Owner::Caller => true,
            Owner::Another => false,
            Owner::Unknown => self.service.has_scoped_lists,
        };
        self.removed.0.fetch_or(!is_listed, Ordering::Relaxed);
        is_listed
    }

    /// It is a UUID, as some servers require. Others can work it out, and so may have taken it.
    fn substitute(&self, kind: Kind, id: &str) -> String {
        let mut id = id.to_owned();
        loop {
            let seed = format!("{} {id}", self.peer);
            let hex = HEXLOWER.encode(digest(&SHA256, seed.as_bytes()).as_ref());
            let [a, b, c, d, e] = [0..8, 8..12, 12..15, 15..18, 18..30].map(|part| &hex[part]);
            id = format!("{a}-{b}-4{c}-8{d}-{e}");
            if self.owner(kind, &id) != Owner::Another {
                return id;
            }
        }
    }

    fn claim(&self, kind: Kind, id: &str, creation: Option<&Asked>) {
        let tool = creation.and_then(|asked| asked.tool.as_ref());
        self.service.owners.insert(Claim {
            id: digest_of(kind, id),
            service: self.service.name.clone(),
            caller: self.peer,
            tool: tool.filter(|tool| tool.len() <= TOOL_BYTES_MAX).cloned(),
            // A server may number the tasks of each session separately.
            is_sole: creation.is_some_and(|asked| !asked.has_session),
        });
    }

    fn seal(&self, cursor: &str) -> String {
        let random = *random_seed().first_chunk::<NONCE_LEN>().expect("a seed is longer");
        let nonce = Nonce::assume_unique_for_key(random);
        let mut sealed = cursor.as_bytes().to_vec();
        CURSOR_KEY
            .seal_in_place_append_tag(nonce, self.cursor_scope(), &mut sealed)
            .expect("a message is far below the cipher's limit");
        BASE64URL_NOPAD.encode(&[&random[..], &sealed[..]].concat())
    }

    fn unseal(&self, cursor: &str) -> Option<String> {
        let mut bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
        let (random, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*random);
        let plain = CURSOR_KEY.open_in_place(nonce, self.cursor_scope(), sealed).ok()?;
        String::from_utf8(plain.to_vec()).ok()
    }
}

/// Returns the digest under which an ID is stored.
fn digest_of(kind: Kind, id: &str) -> u64 {
    let mut text = String::from(if kind == Kind::Task { "task " } else { "context " });
    text.extend(folded(id).chars().take(ID_CHARS_MAX));
    let hash = digest(&SHA256, text.as_bytes());
    u64::from_be_bytes(*hash.as_ref().first_chunk().expect("it has 32 bytes"))
}
