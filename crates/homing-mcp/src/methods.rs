//! The table of every method of MCP (2024-11-05 to 2026-07-28) and A2A (0.2 to 1.0).
//!
//! Rules, affinity, draining, the call log, the bridge and `mcp connect` all take their knowledge
//! from here. A method that is not listed starts work, and no rule for tools allows it.

mod table;

pub use table::METHODS;

/// What is known of one method.
#[derive(Debug, PartialEq, Eq)]
pub struct Method {
    /// Its name in JSON-RPC.
    pub name: &'static str,
    /// The protocol that defines it.
    pub protocol: Protocol,
    /// What it does to a server's work.
    pub effect: Effect,
    /// What keeps it with one member, apart from its session.
    pub tie: Tie,
    /// What a rule for tools makes of it.
    pub access: Access,
    /// What it acts on.
    pub subject: Subject,
}

/// The protocols that agents speak in JSON-RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The Model Context Protocol.
    Mcp,
    /// Agent2Agent.
    A2a,
}

/// What a message does to a server's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It is part of the handshake of a session.
    Opens,
    /// It changes nothing, so it may be repeated anywhere.
    Reads,
    /// It changes a setting of the session, which a new session needs too.
    Sets,
    /// It starts work, and must not run twice.
    Starts,
    /// It looks at, or adds to, work that has begun.
    Continues,
    /// It ends work.
    Ends,
    /// It waits for events, and need never end.
    Listens,
    /// It is a server's question to its client.
    Asks,
    /// It is a notification that needs nothing in return.
    Tells,
}

/// What keeps a message with the member that began its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tie {
    /// Any member may take it.
    Free,
    /// The `requestState` of a question, from its second round on.
    Question,
    /// The task or A2A context that it names.
    Task,
    /// The running request that it names.
    Request,
}

/// What a rule for tools makes of a client's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Any use of a tool may need it.
    Session,
    /// It is judged by its tool.
    Tool,
    /// It is allowed for the tasks that the caller's own tool calls have returned.
    OwnTask,
    /// It lists something other than tools, under this key of its result.
    List(&'static str),
    /// It needs a rule that names no tools.
    Other,
}

/// What a request acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Nothing that has a name.
    Unnamed,
    /// A tool.
    Tool,
    /// A prompt.
    Prompt,
    /// A resource.
    Resource,
    /// A task.
    Task,
}

impl Method {
    /// Looks a method up. Of a name that both protocols have, this is MCP's.
    pub fn named(name: &str) -> Option<&'static Self> {
        METHODS.iter().find(|method| method.name == name)
    }

    /// Looks up a method of one protocol.
    pub fn of(protocol: Protocol, name: &str) -> Option<&'static Self> {
        METHODS.iter().find(|method| method.protocol == protocol && method.name == name)
    }

    /// Returns whether it only tests the connection.
    pub fn is_ping(&self) -> bool {
        self.name == "ping"
    }

    /// Returns the parameter that the header `Mcp-Name` repeats.
    pub fn name_key(&self) -> Option<&'static str> {
        match (self.protocol, self.subject) {
            (Protocol::A2a, _) | (_, Subject::Unnamed) => None,
            (_, Subject::Tool | Subject::Prompt) => Some("name"),
            (_, Subject::Resource) => Some("uri"),
            (_, Subject::Task) => Some("taskId"),
        }
    }

    /// Returns whether its response is the result of a task, with no word of the task itself.
    pub fn collects(&self) -> bool {
        self.name == "tasks/result"
    }

    /// Returns whether its responses follow a task until that ends or needs input.
    pub fn streams(&self) -> bool {
        matches!(
            self.name,
            "SendStreamingMessage" | "SubscribeToTask" | "message/stream" | "tasks/resubscribe"
        )
    }

    /// Returns whether a request is a call with a row of its own in the call log. The polls of an
    /// MCP task belong to the tool call that returned it.
    pub fn is_call(&self) -> bool {
        match self.subject {
            Subject::Unnamed => false,
            Subject::Tool | Subject::Prompt | Subject::Resource => true,
            Subject::Task => self.protocol == Protocol::A2a,
        }
    }
}
