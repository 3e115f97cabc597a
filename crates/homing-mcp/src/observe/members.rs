//! Which members of a message are read, and what their values mean.

use serde_json::Value;

use super::parts::Part;
use super::seen::{Seen, TaskState};
use crate::methods::{Effect, Method, Protocol, Subject, Tie};

/// What the versions and bindings of A2A call a message's configuration for push notifications.
const PUSH_KEYS: [&str; 6] = [
    "taskPushNotificationConfig",
    "task_push_notification_config",
    "pushNotificationConfig",
    "push_notification_config",
    "pushNotification",
    "push_notification",
];

/// An object whose members are read. All others are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Message,
    Params,
    Meta,
    /// What a subscription covers.
    Filter,
    Result,
    Task,
    /// The result of a tool within that of its task.
    TaskResult,
    /// An A2A message or update, which refers to its task.
    Update,
    /// An object in A2A, and only a string in MCP.
    Status,
    /// How the answer to an A2A message is wanted.
    Configuration,
    /// Where in that the task's updates are to be sent.
    Push,
    Error,
    ErrorData,
    Refusal,
    /// An object that is only searched for a client's roots.
    Other,
}

/// What the value of a member means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Member {
    Object(Place),
    Id,
    Method,
    Name,
    Uri,
    Task,
    /// An `id` that is a task's only in some messages.
    InnerId,
    Context,
    State,
    PollInterval,
    PushUrl,
    RequestState,
    ResultType,
    Answers,
    Content,
    Offer,
    Tasks,
    FollowsTools,
    Subscription,
    Traceparent,
    Version,
    ProgressToken,
    RequestId,
    ErrorCode,
    IsError,
    IsTaskError,
    RefusalCode,
    RefusalRule,
    Other,
}

impl Member {
    /// Returns whether a string or literal in this member is kept.
    pub(super) fn has_text(self) -> bool {
        match self {
            Self::Object(place) => place == Place::Status,
            Self::Other => false,
            _ => true,
        }
    }
}

impl Place {
    /// No place contains itself, which bounds the depth.
    pub(super) fn member(self, key: &str) -> Member {
        match (self, key) {
            (Self::Message, "id") => Member::Id,
            (Self::Message, "method") => Member::Method,
            (Self::Message, "params") => Member::Object(Self::Params),
            (Self::Message, "result") => Member::Object(Self::Result),
            (Self::Message, "error") => Member::Object(Self::Error),
            (Self::Params, "name") => Member::Name,
            (Self::Params, "uri") => Member::Uri,
            (Self::Params, "requestId") => Member::RequestId,
            (Self::Params, "inputResponses") => Member::Answers,
            (Self::Params, "_meta") => Member::Object(Self::Meta),
            (Self::Params | Self::Result, "requestState") => Member::RequestState,
            (Self::Params | Self::Meta, "progressToken") => Member::ProgressToken,
            (Self::Params, "notifications") => Member::Object(Self::Filter),
            (Self::Filter, "toolsListChanged") => Member::FollowsTools,
            (Self::Result, "content" | "contents" | "structuredContent")
            | (Self::TaskResult, "content" | "structuredContent") => Member::Content,
            (Self::Result, "tools" | "capabilities") => Member::Offer,
            (Self::Result, "tasks") => Member::Tasks,
            (Self::Meta, "io.modelcontextprotocol/subscriptionId") => Member::Subscription,
            (Self::Meta, "traceparent") => Member::Traceparent,
            (Self::Meta, "io.modelcontextprotocol/protocolVersion") => Member::Version,
            (Self::Result, "resultType") => Member::ResultType,
            (Self::Result, "isError") => Member::IsError,
            (Self::TaskResult, "isError") => Member::IsTaskError,
            (Self::Status, "state") => Member::State,
            (Self::Message | Self::Params, "configuration") => Member::Object(Self::Configuration),
            (Self::Configuration, _) if PUSH_KEYS.contains(&key) => Member::Object(Self::Push),
            (Self::Push, "url") => Member::PushUrl,
            (Self::Error, "code") => Member::ErrorCode,
            (Self::Error, "data") => Member::Object(Self::ErrorData),
            (Self::ErrorData, "homing") => Member::Object(Self::Refusal),
            (Self::Refusal, "code") => Member::RefusalCode,
            (Self::Refusal, "rule") => Member::RefusalRule,
            (Self::Message | Self::Params | Self::Result | Self::Task | Self::Update, _) => {
                self.member_of_task(key)
            }
            _ => Member::Other,
        }
    }

    pub(super) fn part(self, key: &str) -> Option<Part> {
        Some(match (self, key) {
            (Self::Message, "jsonrpc") => Part::Protocol,
            (Self::Message, "id") => Part::Id,
            (Self::Message, "result") => Part::Result,
            (Self::Message, "error") => Part::Error,
            (Self::Params, "progressToken") => Part::Progress,
            (Self::Params, "level") => Part::Level,
            (Self::Meta, "progressToken") => Part::WantedProgress,
            (Self::Meta, "io.modelcontextprotocol/logLevel") => Part::WantedLevel,
            (Self::Meta, "io.modelcontextprotocol/subscriptionId") => Part::Subscription,
            (Self::Result, "protocolVersion") => Part::Negotiated,
            (Self::Params, _) => Part::of_subject(key)?,
            _ => return None,
        })
    }

    /// A2A's REST binding has no envelope, and Protocol Buffers' JSON has two spellings of a key.
    fn member_of_task(self, key: &str) -> Member {
        match (self, key) {
            (_, "taskId" | "task_id") | (Self::Task, "id") => Member::Task,
            (_, "contextId" | "context_id") => Member::Context,
            (_, "pollInterval" | "pollIntervalMs") => Member::PollInterval,
            (_, "status") => Member::Object(Self::Status),
            (Self::Task | Self::Update, _) => Member::Other,
            (_, "id") => Member::InnerId,
            (_, "result") => Member::Object(Self::TaskResult),
            (Self::Message | Self::Result, "task") => Member::Object(Self::Task),
            (_, "message" | "msg" | "request" | "statusUpdate" | "status_update")
            | (_, "artifactUpdate" | "artifact_update") => Member::Object(Self::Update),
            _ => Member::Other,
        }
    }
}

/// A message that is being read. Its method may come last, and decides what the rest means.
#[derive(Clone, Debug, Default)]
pub(super) struct Draft {
    pub(super) seen: Seen,
    inner_id: Option<String>,
    has_a2a_state: bool,
    has_task_error: bool,
}

impl Draft {
    pub(super) fn on_value(&mut self, member: Member, value: Value) {
        let seen = &mut self.seen;
        match member {
            Member::Id => seen.id = id(&value),
            Member::RequestId => seen.cancels = id(&value),
            Member::ProgressToken => seen.progress_token = id(&value),
            Member::Method => seen.method = text(value),
            Member::Name => seen.tool = text(value),
            Member::Uri => seen.resource = text(value),
            Member::Task => seen.task = text(value).or(seen.task.take()),
            Member::InnerId => self.inner_id = text(value),
            Member::Context => seen.context = text(value).or(seen.context.take()),
            Member::State | Member::Object(Place::Status) => {
                seen.state = value.as_str().and_then(TaskState::named);
                self.has_a2a_state = member == Member::State;
            }
            Member::PollInterval => seen.poll_interval_ms = value.as_f64().map(|ms| ms as u64),
            Member::PushUrl => seen.has_push_url = text(value).is_some(),
            Member::ResultType => seen.needs_input = value == "input_required",
            Member::FollowsTools => seen.follows_tools = value == true,
            Member::Subscription => seen.subscription = id(&value),
            Member::Traceparent => seen.traceparent = text(value),
            Member::Version => seen.version = text(value),
            Member::ErrorCode => seen.error_code = value.as_i64(),
            Member::IsError => seen.is_error = value == true,
            Member::IsTaskError => self.has_task_error = value == true,
            Member::RefusalCode => {
                seen.refusal.get_or_insert_default().code = text(value).unwrap_or_default();
            }
            Member::RefusalRule => {
                seen.refusal.get_or_insert_default().rule = text(value).unwrap_or_default();
            }
            Member::RequestState | Member::Answers | Member::Content | Member::Offer => {}
            Member::Tasks | Member::Object(_) | Member::Other => {}
        }
    }

    /// Returns the message, without the members that mean something else for its method.
    pub(super) fn finish(self) -> Seen {
        let Self { mut seen, inner_id, has_a2a_state, has_task_error } = self;
        if let Some(name) = &seen.method {
            // Of the names that both protocols have, MCP's take `taskId` and A2A's take `id`.
            let names_id = seen.task.is_none() && inner_id.is_some();
            seen.is_a2a = names_id && Method::of(Protocol::A2a, name).is_some();
            if seen.is_a2a {
                seen.task = inner_id;
            }
        } else if seen.task.is_none() && (has_a2a_state || seen.context.is_some()) {
            // A task that is the whole body of a REST response has the outermost `id`.
            let outer_id = seen.id.as_deref().filter(|_| has_a2a_state);
            seen.task = inner_id.or_else(|| serde_json::from_str(outer_id?).ok());
        }
        keep_meaningful(&mut seen);
        seen.is_error |= has_task_error && seen.task.is_some();
        seen
    }
}

fn keep_meaningful(seen: &mut Seen) {
    let entry = seen.entry();
    let name = seen.tool.take();
    match entry.map(|entry| entry.subject) {
        Some(Subject::Tool) => seen.tool = name,
        Some(Subject::Prompt) => seen.prompt = name,
        _ => {}
    }

    if !entry.is_some_and(|it| it.subject == Subject::Resource || it.effect == Effect::Sets) {
        seen.resource = None;
    }
    if !entry.is_some_and(|it| it.effect == Effect::Ends && it.tie == Tie::Request) {
        seen.cancels = None;
    }

    let tie = entry.map(|entry| entry.tie);
    if seen.method.is_some() && tie != Some(Tie::Task) {
        seen.task = None;
        seen.context = None;
    }
    if seen.method.is_some() && tie != Some(Tie::Question) {
        seen.request_state = None;
    }

    if seen.task.is_none() {
        seen.state = None;
        seen.has_result = false;
    }
}

fn id(value: &Value) -> Option<String> {
    match value {
        Value::Number(number) => Some(number.to_string()),
        Value::String(_) => Some(value.to_string()),
        _ => None,
    }
}

/// Protocol Buffers' JSON may write an absent ID as an empty string.
fn text(value: Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text),
        _ => None,
    }
}
