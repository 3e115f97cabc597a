//! The released form of the reader of MCP and A2A, whose `Seen` cannot gain fields.

use homing_mcp::observe::{self as current, Framing, Refusal};
use hyper::HeaderMap;

/// What was seen of one message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The JSON-RPC ID as JSON text, spelled the same in a request and its response.
    pub id: Option<String>,
    /// The JSON-RPC method of a request or notification.
    pub method: Option<String>,
    /// The tool of a `tools/call`.
    pub tool: Option<String>,
    /// The A2A task that a request or response names.
    pub task: Option<String>,
    /// `params._meta.traceparent`.
    pub traceparent: Option<String>,
    /// The ID of the request that this notification cancels.
    pub cancels: Option<String>,
    /// The code of a JSON-RPC error.
    pub error_code: Option<i64>,
    /// Whether a tool's result has `isError`.
    pub is_error: bool,
    /// The serving agent's reason, if the message refuses a call.
    pub refusal: Option<Refusal>,
    /// The size of the message.
    pub bytes: u64,
}

impl Seen {
    /// Returns whether the method is `tools/call`.
    pub fn is_tool_call(&self) -> bool {
        self.widened().is_tool_call()
    }

    /// Returns whether the method starts or acts on an A2A task.
    pub fn is_task_call(&self) -> bool {
        self.widened().is_task_call()
    }

    /// Returns how a response reports a failure, as the call log names it.
    pub fn error(&self) -> Option<&'static str> {
        self.widened().error()
    }

    /// Returns the ID of the request that this message answers.
    pub fn response_id(&self) -> Option<&str> {
        self.id.as_deref().filter(|_| self.method.is_none())
    }

    /// Returns the call that a request in A2A's REST binding makes, named as in JSON-RPC.
    pub fn of_rest(method: &str, path: &str, headers: &HeaderMap) -> Option<Self> {
        current::Seen::of_rest(method, path, headers).map(Self::narrowed)
    }

    fn narrowed(seen: current::Seen) -> Self {
        let keeps_task = seen.method.is_none() || seen.is_task_call();
        Self {
            task: seen.task.filter(|_| keeps_task),
            id: seen.id,
            method: seen.method,
            tool: seen.tool,
            traceparent: seen.traceparent,
            cancels: seen.cancels,
            error_code: seen.error_code,
            is_error: seen.is_error,
            refusal: seen.refusal,
            bytes: seen.bytes,
        }
    }

    fn widened(&self) -> current::Seen {
        current::Seen {
            method: self.method.clone(),
            is_a2a: self.task.is_some(),
            error_code: self.error_code,
            is_error: self.is_error,
            ..current::Seen::default()
        }
    }
}

/// Reads one direction of a body or stream.
#[derive(Debug)]
pub struct Observer(current::Observer);

impl Observer {
    /// Creates an observer for the start of a body or stream with this framing.
    pub fn new(framing: Framing) -> Self {
        Self(current::Observer::new(framing))
    }

    /// Reads more bytes, and passes each message that they complete to `found`.
    pub fn push(&mut self, bytes: &[u8], mut found: impl FnMut(Seen)) {
        self.0.push(bytes, |seen| found(Seen::narrowed(seen)));
    }
}
