//! Reads from a request's head whether it is MCP or A2A.
//!
//! No setting says so, and a wrong guess costs each stage something else. So all use the same
//! signs, and each has its own threshold:
//!
//! | stage | reads the body |
//! |---|---|
//! | the call log, `continuing` | if it is declared as JSON |
//! | rules for tools | always, where the permit names tools |
//! | a rate | of a POST to an MCP server, or whose type mentions JSON |
//! | tasks | of any POST to an agent, since the official servers take JSON under any type |
//! | roots | of a POST with any sign of MCP |

use homing_api::exposures::Target;
use homing_mcp::headers::{SESSION_ID, VERSION};
use homing_mcp::observe::{Framing, Handle, Seen};
use homing_mcp::tasks::{Caller, Kind, Owner, is_a2a_grpc};
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Uri, Version};
use percent_encoding::percent_decode_str;

use crate::exposure::file::Entry;
use crate::exposure::guard::grpc_type;
use crate::exposure::headers::is_plain_utf8;
use crate::exposure::task_owners::CallerTasks;

/// An ID of this length is not also that of something else by chance.
const UNIQUE_ID_BYTES: usize = 16;

/// What the head of a request shows, as the caller has sent it.
pub(crate) struct Signs {
    /// Whether the service is known to be an MCP server.
    pub(crate) is_at_mcp: bool,
    /// Whether it is a POST of JSON that is not compressed.
    pub(crate) is_json: bool,
    /// Whether a server reads the body as the bytes that it has, in UTF-8.
    pub(crate) is_plain_utf8: bool,
    /// The A2A call that its path names.
    pub(crate) rest: Option<Box<Seen>>,
    /// Its content type, if that is one of gRPC.
    pub(crate) grpc: Option<HeaderValue>,
    pub(crate) has_session: bool,
    /// Whether it is the GET with which a client of Streamable HTTP listens to its server.
    pub(crate) listens: bool,
    pub(crate) accepts_events: bool,
    accepts_json: bool,
    declares_json: bool,
    has_mcp_header: bool,
}

/// How clearly the head of a request shows that it may name tasks.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TaskSign {
    Grpc,
    Agent,
    /// The start of the body decides.
    Possible,
}

impl Signs {
    pub(crate) fn of<B>(request: &Request<B>, entry: &Entry) -> Self {
        let headers = request.headers();
        let method = request.method();
        let accepts = |kind: &str| {
            let mut lists = headers.get_all(ACCEPT).iter();
            lists.any(|list| list.to_str().is_ok_and(|list| list.contains(kind)))
        };
        let has_session = headers.contains_key(SESSION_ID);
        Self {
            is_at_mcp: matches!(entry.target, Target::Command { .. })
                || entry.name.as_str() == "mcp",
            is_json: method == Method::POST && Framing::of(headers) == Some(Framing::Json),
            is_plain_utf8: is_plain_utf8(headers),
            rest: Seen::of_rest(method.as_str(), request.uri().path(), headers).map(Box::new),
            grpc: grpc_type(headers),
            has_session,
            listens: method == Method::GET && (has_session || headers.contains_key(VERSION)),
            accepts_events: accepts("text/event-stream"),
            accepts_json: accepts("application/json"),
            declares_json: Framing::declared(headers) == Some(Framing::Json),
            has_mcp_header: headers.keys().any(|name| name.as_str().starts_with("mcp-")),
        }
    }

    /// Returns whether nothing but its service suggests that a body is a call.
    pub(crate) fn is_upload(&self) -> bool {
        !self.declares_json && !self.has_mcp_header && self.rest.is_none()
    }

    /// Returns whether a server may take a request for a batch of JSON-RPC.
    pub(crate) fn may_be_batch<B>(&self, request: &Request<B>) -> bool {
        // Some servers search the header for the type.
        let mentions_json = |kind: &HeaderValue| {
            let kind = String::from_utf8_lossy(kind.as_bytes());
            kind.to_ascii_lowercase().contains("application/json")
        };
        let mut kinds = request.headers().get_all(CONTENT_TYPE).iter();
        request.method() == Method::POST && (self.is_at_mcp || kinds.any(mentions_json))
    }

    /// Returns `None` if a request cannot name a task.
    pub(crate) fn of_tasks<B>(
        &self,
        request: &Request<B>,
        caller: &CallerTasks,
    ) -> Option<TaskSign> {
        let path = request.uri().path();
        if self.grpc.is_some() && is_grpc_path(path) {
            if is_a2a_grpc(path) {
                return Some(TaskSign::Grpc);
            }
            // The calls of other gRPC services may stream, so their bodies cannot be awaited.
            if request.version() == Version::HTTP_2 {
                return None;
            }
        }
        let is_agent = self.has_mcp_header
            || (self.accepts_events && path.ends_with("/sse"))
            || caller.is_at_agent()
            || self.shows_a2a(request, caller);
        if is_agent {
            return Some(TaskSign::Agent);
        }
        self.is_json.then_some(TaskSign::Possible)
    }

    /// Returns whether the head of a request says that it is A2A, or names a task that is known.
    pub(crate) fn shows_a2a<B>(&self, request: &Request<B>, caller: &CallerTasks) -> bool {
        let is_known = |handle: Handle| {
            matches!(handle, Handle::Task(id)
                if id.len() >= UNIQUE_ID_BYTES && caller.owner(Kind::Task, &id) != Owner::Unknown)
        };
        self.rest.is_some()
            || request.headers().contains_key("a2a-version")
            || request.uri().query().is_some_and(|query| query.contains("A2A-Version"))
            || Handle::in_url(request.uri().path(), None).any(is_known)
    }

    /// Returns `None` if a POST cannot have roots, and otherwise whether it is certainly MCP.
    ///
    /// A caller cannot avoid every sign: a server accepts a list of roots only with its session or
    /// version in a header, or, for HTTP+SSE, its session in the query.
    pub(crate) fn of_roots(&self, uri: &Uri, entry: &Entry) -> Option<bool> {
        if self.has_mcp_header || matches!(entry.target, Target::Command { .. }) {
            return Some(true);
        }
        let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().to_ascii_lowercase();
        let path = plain(uri.path());
        let has_session = uri.query().is_some_and(|query| plain(query).contains("session"));
        let endpoint = match &entry.target {
            Target::Url { url } if path == "/" => url.split('?').next().unwrap_or(url),
            _ => path.as_str(),
        };
        let is_named =
            (self.is_at_mcp && path == "/") || endpoint.trim_end_matches('/').ends_with("/mcp");
        if self.declares_json && (is_named || (has_session && path.contains("/message"))) {
            return Some(true);
        }
        (has_session || is_named || (self.accepts_json && self.accepts_events)).then_some(false)
    }
}

/// Returns whether a path is `/package.Service/Method`, which no route of the REST binding is.
fn is_grpc_path(path: &str) -> bool {
    let Some((service, method)) = path.rsplit_once('/') else { return false };
    service.rsplit('/').next().is_some_and(|name| name.trim_matches('.').contains('.'))
        && method.starts_with(|c: char| c.is_ascii_uppercase())
        && method.chars().all(|c| c.is_ascii_alphanumeric())
}
