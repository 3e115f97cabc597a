//! Decides what becomes of each ID and cursor in a request, whatever its binding.

use crate::methods::{Effect, Method};

/// What an ID names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An MCP or A2A task.
    Task,
    /// An A2A context.
    Context,
}

/// Whose an ID is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The caller's.
    Caller,
    /// Another caller's.
    Another,
    /// The host remembers no owner. It is in no list, but a caller with its ID may use it, because
    /// a server's tasks can outlast a host.
    Unknown,
}

/// What the host knows of one caller at one service.
pub trait Caller {
    /// Returns whose an ID is.
    fn owner(&self, kind: Kind, id: &str) -> Owner;
    /// Returns whether a task stays in a list that the server has made for the caller.
    fn is_listed(&self, task: &str) -> bool {
        self.owner(Kind::Task, task) == Owner::Caller
    }
    /// Returns the ID that the server gets in place of another caller's. It is the same each time.
    fn substitute(&self, kind: Kind, id: &str) -> String;
    /// Notes that an ID is the caller's. `creation` is the request, if that has created the ID.
    fn claim(&self, kind: Kind, id: &str, creation: Option<&Asked>);
    /// Encrypts the cursor of a list. The official SDKs put the ID of a task into it.
    fn seal(&self, cursor: &str) -> String;
    /// Returns the server's cursor, if this is one that was sealed for the caller.
    fn unseal(&self, cursor: &str) -> Option<String>;
}

/// A message that the other side might understand, but Homing does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message cannot be checked for other callers' tasks")]
pub struct Unreadable;

/// What a request has asked for.
#[derive(Clone, Debug, Default)]
pub struct Asked {
    /// The number of MCP and A2A methods that it names.
    pub methods: usize,
    /// Whether it starts work, or adds to it.
    pub starts: bool,
    /// Whether it lists tasks.
    pub lists: bool,
    /// Whether it names a task.
    pub names_task: bool,
    /// Whether it is part of an MCP session.
    pub has_session: bool,
    /// Whether its body has passed unread, to a server that has no tasks so far. Its response is
    /// then only watched, because it may be that of any other program.
    pub is_unread: bool,
    /// The context that the server is given.
    pub context: Option<String>,
    /// The tool that it calls.
    pub tool: Option<String>,
    /// The last task that was replaced, as the server is given it.
    pub substitute: Option<String>,
}

/// Rewrites the parts of one request. Each method returns `None` for a part that stays as it is.
pub struct Screen<'a> {
    caller: &'a dyn Caller,
    pub(super) asked: &'a mut Asked,
}

/// What a text in a request means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Id(Kind),
    /// A resource of A2A 0.3, such as `tasks/ID/pushNotificationConfigs/1`.
    Name,
    Tool,
    Cursor,
}

pub(super) const TASK: Role = Role::Id(Kind::Task);
pub(super) const CONTEXT: Role = Role::Id(Kind::Context);

impl<'a> Screen<'a> {
    /// Creates a screen that adds what it reads to `asked`.
    pub fn new(caller: &'a dyn Caller, asked: &'a mut Asked) -> Self {
        Self { caller, asked }
    }

    pub(super) fn on_method(&mut self, name: &str) {
        self.asked.methods += 1;
        self.asked.starts |= Method::named(name).is_some_and(|it| it.effect == Effect::Starts);
        self.asked.lists |= matches!(name, "ListTasks" | "tasks/list");
    }

    pub(super) fn text(&mut self, role: Role, text: &str) -> Option<String> {
        match role {
            _ if text.is_empty() => None,
            Role::Id(kind) => self.id(kind, text),
            Role::Name => self.path(text).or_else(|| self.id(Kind::Task, text)),
            Role::Tool => {
                self.asked.tool = Some(text.to_owned());
                None
            }
            // Any other method would reject the cursor, and might quote it in the error.
            Role::Cursor if self.asked.lists && self.asked.methods == 1 => self.caller.unseal(text),
            Role::Cursor => None,
        }
    }

    fn id(&mut self, kind: Kind, id: &str) -> Option<String> {
        let is_foreign = self.caller.owner(kind, id) == Owner::Another;
        let substitute = is_foreign.then(|| self.caller.substitute(kind, id));
        if kind == Kind::Context {
            self.asked.context = Some(substitute.as_deref().unwrap_or(id).to_owned());
        } else {
            self.asked.names_task = true;
            self.asked.substitute = substitute.clone().or(self.asked.substitute.take());
        }
        substitute
    }
}

impl Role {
    /// Returns the meaning of a [`folded`] key in JSON or in a query.
    pub(super) fn of_key(key: &str) -> Option<Self> {
        match key {
            "id" | "taskid" | "taskids" | "referencetaskids" => Some(TASK),
            "contextid" => Some(CONTEXT),
            "name" | "parent" => Some(Self::Name),
            "cursor" | "pagetoken" => Some(Self::Cursor),
            _ => None,
        }
    }
}

/// Returns a key or ID as the most lenient servers compare it. Go takes `ſ` for `s`, and a database
/// finds a UUID in either case, and with or without its hyphens.
pub fn folded(text: &str) -> String {
    let letters = text.chars().filter(|c| c.is_alphanumeric());
    if text.is_ascii() {
        return letters.map(|c| c.to_ascii_lowercase()).collect();
    }
    letters.flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect()
}
