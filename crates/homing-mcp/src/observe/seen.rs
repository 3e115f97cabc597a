//! What is known of one message, and what the table of methods makes of it.

use crate::methods::{Effect, Method, Protocol, Subject};

/// What was seen of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The JSON-RPC ID as JSON text, spelled the same in a request and its response.
    pub id: Option<String>,
    /// The JSON-RPC method of a request or notification.
    pub method: Option<String>,
    /// Whether the parameters show that the method is A2A's, though MCP may have its name too.
    pub is_a2a: bool,
    /// The protocol version of an MCP request that needs no session.
    pub version: Option<String>,
    /// The tool of a `tools/call`.
    pub tool: Option<String>,
    /// The prompt of a `prompts/get`.
    pub prompt: Option<String>,
    /// The URI of a resource that is read, or whose subscription changes.
    pub resource: Option<String>,
    /// The MCP or A2A task that a request or response names.
    pub task: Option<String>,
    /// The state of that task.
    pub state: Option<TaskState>,
    /// Whether the message carries the result of that MCP task.
    pub has_result: bool,
    /// How often the server wants that task to be polled.
    pub poll_interval_ms: Option<u64>,
    /// Whether an A2A message gives a URL to which its task's updates are to be pushed.
    pub has_push_url: bool,
    /// The A2A context that a request or response names.
    pub context: Option<String>,
    /// Whether a result asks for input, with which the client then repeats its request.
    pub needs_input: bool,
    /// Whether a request brings such input.
    pub has_answers: bool,
    /// A digest of the `requestState` that links the two.
    pub request_state: Option<u64>,
    /// The progress token of a request or notification, as JSON text.
    pub progress_token: Option<String>,
    /// `params._meta.traceparent`.
    pub traceparent: Option<String>,
    /// The ID of the request that this notification cancels.
    pub cancels: Option<String>,
    /// Whether a subscription, or its acknowledgement, covers changes of tools.
    pub follows_tools: bool,
    /// The subscription to which a notification belongs, as JSON text.
    pub subscription: Option<String>,
    /// Whether a result has the content that a tool or resource returns.
    pub has_content: bool,
    /// Whether a result lists tools, tasks or capabilities.
    pub has_offer: bool,
    /// Whether it lists tasks.
    pub has_tasks: bool,
    /// The code of a JSON-RPC error.
    pub error_code: Option<i64>,
    /// Whether a tool's result has `isError`.
    pub is_error: bool,
    /// The serving agent's reason, if the message refuses a call.
    pub refusal: Option<Refusal>,
    /// The size of the message.
    pub bytes: u64,
}

/// The `error.data.homing` with which a serving agent refuses a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refusal {
    /// `policy_denied` or `rate_limited`.
    pub code: String,
    /// The policy rule that caused the refusal.
    pub rule: String,
}

/// The name of work that outlasts a request, and that only one server knows.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Handle {
    /// A question that waits for its answer, by the digest of its `requestState`.
    Question(u64),
    /// An MCP or A2A task.
    Task(String),
    /// An A2A context.
    Context(String),
}

/// How far a task has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskState {
    /// It is queued or running.
    Working,
    /// It waits for input or for a sign-in.
    Waiting,
    /// It has its result.
    Completed,
    /// It has failed or was rejected.
    Failed,
    /// It was cancelled.
    Cancelled,
}

impl TaskState {
    /// Reads a state as any version of MCP or A2A spells it.
    pub fn named(text: &str) -> Option<Self> {
        let name = text.trim_start_matches("TASK_STATE_").to_ascii_lowercase().replace('-', "_");
        match name.as_str() {
            "submitted" | "working" => Some(Self::Working),
            "input_required" | "auth_required" => Some(Self::Waiting),
            "completed" => Some(Self::Completed),
            "failed" | "rejected" => Some(Self::Failed),
            "canceled" | "cancelled" => Some(Self::Cancelled),
            _ => None,
        }
    }

    /// Returns whether the task has ended.
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Working | Self::Waiting)
    }
}

impl Seen {
    /// Returns the method's row in the table.
    pub fn entry(&self) -> Option<&'static Method> {
        let name = self.method.as_deref()?;
        if self.is_a2a { Method::of(Protocol::A2a, name) } else { Method::named(name) }
    }

    /// Returns what this message does. Without a method, it is taken for a reply to a question.
    pub fn effect(&self) -> Effect {
        let names_work = self.task.is_some() || self.request_state.is_some();
        match self.entry().map(|entry| entry.effect) {
            Some(Effect::Starts) if names_work => Effect::Continues,
            Some(effect) => effect,
            None if self.response_id().is_some() => Effect::Continues,
            None if self.method.is_some() && self.id.is_none() => Effect::Tells,
            None => Effect::Starts,
        }
    }

    /// Returns whether the message says that it continues or ends work. Only a host knows if it does.
    pub fn continues(&self) -> bool {
        matches!(self.effect(), Effect::Continues | Effect::Ends)
    }

    /// Returns whether a request asks for push notifications about its task.
    pub fn asks_for_push(&self) -> bool {
        let setters = ["CreateTaskPushNotificationConfig", "tasks/pushNotificationConfig/set"];
        self.has_push_url || self.method.as_deref().is_some_and(|name| setters.contains(&name))
    }

    /// Lists the work that a request names or a response announces, the most specific first.
    pub fn handles(&self) -> impl Iterator<Item = Handle> + use<> {
        let question = self.request_state.map(Handle::Question);
        let task = self.task.clone().map(Handle::Task);
        let context = self.context.clone().map(Handle::Context);
        [question, task, context].into_iter().flatten()
    }

    /// Returns whether the method is `tools/call`.
    pub fn is_tool_call(&self) -> bool {
        self.entry().is_some_and(|entry| entry.subject == Subject::Tool)
    }

    /// Returns whether the method starts or acts on an A2A task.
    pub fn is_task_call(&self) -> bool {
        self.entry().is_some_and(|entry| entry.protocol == Protocol::A2a && entry.is_call())
    }

    /// Returns how a response reports a failure, as the call log names it.
    pub fn error(&self) -> Option<&'static str> {
        self.error_code.map(|_| "rpc_error").or(self.is_error.then_some("tool_error"))
    }

    /// Returns the ID of the request that this message answers.
    pub fn response_id(&self) -> Option<&str> {
        self.id.as_deref().filter(|_| self.method.is_none())
    }
}
