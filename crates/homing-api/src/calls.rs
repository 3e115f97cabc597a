//! The call log: who called what, and what came of it.

use std::collections::BTreeSet;

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::Stamp;
use crate::audit::AuditProof;
use crate::schema::{Schema, described};

/// One stream, request or message, as one of its two sides saw it. It holds no body, argument,
/// query string or credential.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Call {
    /// Its number in this agent's call log. It is the first member of a line there.
    pub id: u64,
    /// The schema tag, `homing.call/v1`.
    #[serde(default)]
    pub schema: Schema<Call>,
    /// When it began.
    pub at: Stamp,
    /// Whether this agent was called or made the call.
    pub direction: Direction,
    /// What kind of call it was.
    pub kind: CallKind,
    /// The other side's node ID, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub peer: Option<NodeId>,
    /// The other side's alias or name at the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_name: Option<String>,
    /// The other side's tags in the fleets that both were in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peer_tags: Vec<String>,
    /// The service that was called.
    pub service: String,
    /// The HTTP method, the JSON-RPC method of a tool call or task, or what was done with content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The HTTP path, without its query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The name of the MCP tool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The name of the MCP prompt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prompt: Option<String>,
    /// The URI of the MCP resource, without its query and credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The CID of the file or folder that was fetched or kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// A reference that names that content, such as `trainer/model`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// The JSON-RPC ID of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// The ID of the MCP or A2A task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The HTTP status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// What came of it.
    pub outcome: CallOutcome,
    /// The code of the error, such as `policy_denied`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The code of the server's JSON-RPC error, or its gRPC status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rpc_code: Option<i64>,
    /// Whether other callers' tasks were taken out of the answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tasks_removed: bool,
    /// The grant or rule that decided, such as `research rule 3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The bytes that this agent received.
    pub received_bytes: u64,
    /// The bytes that this agent sent.
    pub sent_bytes: u64,
    /// How long it took.
    pub duration_ms: f64,
    /// How the two sides were connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<CallRoute>,
    /// The W3C trace ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<String>,
    /// The ID of the span that this agent exported for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub span_id: Option<String>,
    /// The ID of the span that made the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_span_id: Option<String>,
    /// Whether a call of the kind `http` is part of MCP, such as a handshake or a list of tools.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mcp: bool,
    /// For a stream, how many of its requests have records of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
}

impl Call {
    /// Returns whether this is a stream that says no more than the records of its requests.
    #[must_use]
    pub fn is_carrier(&self) -> bool {
        self.requests.is_some() && self.outcome == CallOutcome::Ok
    }

    /// Returns whether an owner and its keeper have only compared their lists of references.
    #[must_use]
    pub fn is_upkeep(&self) -> bool {
        let is_list = self.service == "content" && self.method.as_deref() == Some("list");
        is_list && self.outcome == CallOutcome::Ok
    }

    /// Creates a call that succeeded, with no further details.
    #[must_use]
    pub fn new(at: Stamp, direction: Direction, kind: CallKind, service: &str) -> Self {
        Self {
            id: 0,
            schema: Schema::new(),
            at,
            direction,
            kind,
            peer: None,
            peer_name: None,
            peer_tags: Vec::new(),
            service: service.to_owned(),
            method: None,
            path: None,
            tool: None,
            prompt: None,
            resource: None,
            content: None,
            reference: None,
            request_id: None,
            task: None,
            status: None,
            outcome: CallOutcome::Ok,
            error: None,
            rpc_code: None,
            tasks_removed: false,
            rule: None,
            received_bytes: 0,
            sent_bytes: 0,
            duration_ms: 0.0,
            route: None,
            trace_id: None,
            span_id: None,
            parent_span_id: None,
            mcp: false,
            requests: None,
        }
    }
}

/// Leaves out the streams whose requests have rows, the keepers' upkeep, and MCP's handshakes and
/// lists. A peer can add MCP's headers to any request, so that mark hides an incoming one only where
/// the same peer has used a tool.
#[must_use]
pub fn one_row_each(calls: &[Call]) -> Vec<Call> {
    let is_served = |call: &Call, kind| call.kind == kind && call.outcome == CallOutcome::Ok;
    let tools = calls.iter().filter(|call| is_served(call, CallKind::Tool));
    let endpoints: BTreeSet<_> = tools.map(|call| (call.peer, &call.service, &call.path)).collect();
    let is_of_session = |call: &Call| {
        call.mcp
            && is_served(call, CallKind::Http)
            // A session is gone after a restart of its server. The client then opens another.
            && matches!(call.status, Some(200..300 | 404))
            && (call.direction == Direction::Out
                || endpoints.contains(&(call.peer, &call.service, &call.path)))
    };
    let has_row = |call: &&Call| !(is_of_session(call) || call.is_carrier() || call.is_upkeep());
    calls.iter().filter(has_row).cloned().collect()
}

/// Declares an enum whose variants have one name in JSON, metrics and tables.
macro_rules! labels {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $label:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(rename_all = "snake_case")]
        pub enum $name {
            $($(#[$about])* $variant,)*
        }

        impl $name {
            /// Returns its name in JSON.
            #[must_use]
            pub fn label(self) -> &'static str {
                match self {
                    $(Self::$variant => $label,)*
                }
            }
        }
    };
}

labels! {
    /// The side of a call that this agent was on.
    Direction {
        /// A peer called this agent.
        In = "in",
        /// This agent called a peer.
        Out = "out",
    }
}

labels! {
    /// The kinds of call. A stream has a record, and so has each request on it.
    CallKind {
        /// A connection to a service.
        Stream = "stream",
        /// An HTTP request that is neither a tool call nor a task.
        Http = "http",
        /// A call of an MCP tool, or a request for a prompt or resource.
        Tool = "tool",
        /// An A2A request that starts, continues or reads a task.
        Task = "task",
        /// A message.
        Message = "message",
    }
}

labels! {
    /// What came of a call.
    CallOutcome {
        /// It was served. An HTTP status below 500 counts as served.
        Ok = "ok",
        /// A grant or rule does not allow it.
        Denied = "denied",
        /// It was over a rate or another limit.
        Limited = "limited",
        /// It was allowed, but did not reach the service, broke or ended in an error.
        Failed = "failed",
    }
}

labels! {
    /// How the two sides of a call were connected.
    CallRoute {
        /// From host to host.
        Direct = "direct",
        /// Through a relay.
        Relayed = "relayed",
    }
}

/// The query of `GET /v1/calls`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CallQuery {
    /// Selects a peer by name, alias, address, node ID or `tag:NAME`.
    pub peer: Option<String>,
    /// Selects a service.
    pub service: Option<String>,
    /// Selects the calls that this agent received, or those that it made.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub direction: Option<Direction>,
    /// Selects a tool.
    pub tool: Option<String>,
    /// Selects the calls that were denied or limited.
    pub denied: bool,
    /// Selects the calls that failed. With `denied`, it selects both kinds.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
    /// Selects calls from this time on.
    pub since: Option<Stamp>,
    /// Selects calls with a lower ID, such as the first of the previous page.
    pub before: Option<u64>,
    /// The maximum number of calls, from 1 to 10,000; defaults to 100.
    pub limit: Option<u32>,
}

/// The response to `GET /v1/calls`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallList {
    /// The schema tag, `homing.calls/v1`.
    pub schema: Schema<CallList>,
    /// The latest matching calls, oldest first.
    pub calls: Vec<Call>,
    /// The number of calls that could not be recorded since the daemon started.
    pub dropped: u64,
}

/// A proof of one call that reveals no other, in the format that `homing verify` reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallProof {
    /// The schema tag, `homing.call_proof/v1`.
    pub schema: Schema<CallProof>,
    /// The call's line of JSON, exactly as it was written.
    pub record: String,
    /// The salt of its hash, in hexadecimal.
    pub salt: String,
    /// The hashes that lead to the root of its batch, each after `left:` or `right:`.
    pub path: Vec<String>,
    /// The proof of the audit entry that contains that root.
    pub audit: AuditProof,
}

impl CallProof {
    /// Creates a proof.
    #[must_use]
    pub fn new(record: String, salt: String, path: Vec<String>, audit: AuditProof) -> Self {
        Self { schema: Schema::new(), record, salt, path, audit }
    }
}

described! {
    Call => "homing.call/v1",
    CallProof => "homing.call_proof/v1",
    CallList => "homing.calls/v1",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_served_mcp_requests_to_the_endpoint_of_a_tool_are_left_out() {
        let calls = [
            (CallKind::Http, "mcp", "/", 202, true),
            (CallKind::Tool, "mcp", "/", 200, false),
            (CallKind::Http, "mcp", "/", 200, false),
            (CallKind::Http, "mcp", "/", 401, true),
            (CallKind::Http, "mcp", "/admin", 200, true),
            (CallKind::Http, "web", "/", 200, true),
        ]
        .map(|(kind, service, path, status, mcp)| {
            let mut call = Call::new(Stamp::now(), Direction::In, kind, service);
            call.path = Some(path.into());
            call.status = Some(status);
            call.mcp = mcp;
            call
        });
        assert_eq!(one_row_each(&calls), calls[1..]);
        assert_eq!(one_row_each(&calls[..1]), calls[..1]);

        let mut restarted = calls[..2].to_vec();
        restarted[0].status = Some(404);
        assert_eq!(one_row_each(&restarted), restarted[1..]);
        restarted[0].outcome = CallOutcome::Failed;
        assert_eq!(one_row_each(&restarted), restarted);
    }
}
