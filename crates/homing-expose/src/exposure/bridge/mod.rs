//! Serves an MCP server on stdio as Streamable HTTP, at `/` and `/mcp`.
//!
//! ```text
//! POST initialize           ──► a new process, and the Mcp-Session-Id that names it
//! POST with Mcp-Session-Id  ──► that process; the response is an event stream, or JSON
//! GET, DELETE               ──► the server's own messages; the end of the session
//! POST, stateless           ──► one process for all such requests of the peer
//! ```
//! After the Streamable HTTP transports of MCP 2025-03-26 to 2026-07-28. Messages pass unchanged, so
//! client and server negotiate the version. Not here: which streams are HTTP ([`super::command`]).

mod limits;
mod request;
mod response;
mod routes;
mod session;
mod work;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use data_encoding::HEXLOWER;
use homing_control::agent::AgentHandle;
use homing_mcp::handshake::Handshake;
use homing_mcp::headers::SESSION_ID;
use homing_mcp::message::{Message, NO_ID, Part};
use homing_os::random::random_seed;
use homing_types::NodeId;
use hyper::{HeaderMap, Method, Request, StatusCode};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tracing::{debug, warn};

use self::limits::KEEP_ALIVE_PERIOD;
use self::request::Post;
use self::response::{EVENT_STREAM, Rejection, Response};
use self::session::{Key, Session};
use super::origin::has_foreign_origin;
use super::process::{Caller, CommandLine};
use super::roots::FilteredBody;

pub(super) use self::session::reserve_slot;

static NEXT_BRIDGE: AtomicU64 = AtomicU64::new(0);

/// The HTTP side of an exposed command. Dropping it ends its sessions.
pub(super) struct Bridge {
    pub(super) command: CommandLine,
    id: u64,
    agent: AgentHandle,
    has_answered: AtomicBool,
    /// Held while a stateless process is looked up or started, so that a peer gets only one.
    starting: Mutex<()>,
}

impl Bridge {
    pub(super) fn new(command: CommandLine, agent: AgentHandle) -> Self {
        Self {
            command,
            id: NEXT_BRIDGE.fetch_add(1, Ordering::Relaxed),
            agent,
            has_answered: AtomicBool::new(false),
            starting: Mutex::new(()),
        }
    }

    /// Returns whether the service has the default name of MCP servers.
    pub(super) fn is_expected(&self) -> bool {
        self.command.service.as_str() == "mcp"
    }

    /// Returns whether the command has answered an MCP request with a result.
    pub(super) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    pub(super) async fn answer(
        &self,
        request: Request<FilteredBody>,
        caller: Caller<'_>,
    ) -> Response {
        self.dispatch(request, caller).await.unwrap_or_else(|e| e.into_response(NO_ID))
    }

    async fn dispatch(
        &self,
        request: Request<FilteredBody>,
        caller: Caller<'_>,
    ) -> Result<Response, Rejection> {
        if has_foreign_origin(&request) {
            return Err(Rejection::new(StatusCode::FORBIDDEN, "the origin is not allowed"));
        }

        let (head, body) = request.into_parts();
        let (headers, peer) = (&head.headers, caller.summary.node_id);
        if !["", "/mcp"].contains(&head.uri.path().trim_end_matches('/')) {
            return Err(Rejection::new(StatusCode::NOT_FOUND, "the MCP endpoint is at /"));
        }

        match head.method {
            Method::POST => {
                debug!("waiting for the request's body");
                let post = Post::read(headers, body).await?;
                self.close_if_outdated(headers, caller);
                let id = post.single().and_then(Message::request_id).unwrap_or(NO_ID).to_owned();
                Ok(self.post(headers, post, caller).await.unwrap_or_else(|e| e.into_response(&id)))
            }
            Method::GET if headers.contains_key(SESSION_ID) => {
                request::check_accept(headers, EVENT_STREAM)?;
                Ok(response::events(None, self.session(headers, peer)?.listen()?))
            }
            Method::DELETE => {
                self.session(headers, peer)?.close();
                Ok(response::empty(StatusCode::OK))
            }
            _ => {
                let why = "this is an MCP server (Streamable HTTP); begin with a POST";
                Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, why))
            }
        }
    }

    /// Ends a request's session if its process knows the caller by another name or other tags.
    fn close_if_outdated(&self, headers: &HeaderMap, caller: Caller<'_>) {
        let id = headers.get(SESSION_ID).and_then(|id| id.to_str().ok()).map(str::to_owned);
        let session = Session::find(&self.key(caller.summary.node_id, id));
        if let Some(session) = session.filter(|it| it.labels.are_outdated(caller)) {
            session.close();
        }
    }

    async fn post(
        &self,
        headers: &HeaderMap,
        post: Post,
        caller: Caller<'_>,
    ) -> Result<Response, Rejection> {
        if let Some(message) = post.single() {
            let by_header = request::other_version(headers).is_some();
            let by_body = message.seen.version.is_some();
            if Handshake::begins(&message.seen) && !(by_header && by_body) {
                return self.initialize(post, caller).await;
            }
            if !headers.contains_key(SESSION_ID) && (by_header || by_body) {
                if message.request_id().is_none() {
                    // A stateless client cancels by closing the response, and has nothing else to say.
                    return Ok(response::empty(StatusCode::ACCEPTED));
                }
                request::check_stateless(headers, message)?;
                return self.call_stateless(post, caller).await;
            }
        }
        call(&self.session(headers, caller.summary.node_id)?, post).await
    }

    async fn initialize(&self, post: Post, caller: Caller<'_>) -> Result<Response, Rejection> {
        let id = HEXLOWER.encode(&random_seed()[..16]);
        let session = self.start(Some(id.clone()), caller).await?;
        let posted = session.post(post.messages, false, post.memory).await;
        let mut outlet = posted.map_err(|error| {
            if session.routes().has_crashed { Rejection::down() } else { error.into() }
        })?;
        let Some(reply) = outlet.messages.recv().await else {
            return Ok(response::empty(StatusCode::ACCEPTED));
        };
        let is_result = self.note_reply(&reply);
        if !is_result && session.routes().has_crashed {
            return Err(Rejection::down());
        }
        let mut response = response::json(StatusCode::OK, reply);
        if is_result {
            response.headers_mut().insert(SESSION_ID, id.parse().expect("hex digits"));
        }
        Ok(response)
    }

    /// Waits briefly for the server's first message, because an error determines the HTTP status.
    async fn call_stateless(&self, post: Post, caller: Caller<'_>) -> Result<Response, Rejection> {
        // A peer must get only one stateless process, however many of its requests arrive at once.
        let starting = self.starting.lock().await;
        let session = match Session::find(&self.key(caller.summary.node_id, None)) {
            Some(session) => session,
            None => self.start(None, caller).await?,
        };
        drop(starting);

        // A call may have run before a crash, and older servers exit at a stateless greeting.
        let is_harmless = |it: &Message| it.is_greeting() || it.lists_tools();
        let may_be_down =
            post.messages.iter().all(is_harmless) && self.command.monitor.has_failed();

        let mut outlet = session.post(post.messages, post.accepts_events, post.memory).await?;
        let first = if post.accepts_events {
            timeout(KEEP_ALIVE_PERIOD, outlet.messages.recv()).await.ok().flatten()
        } else {
            outlet.messages.recv().await
        };

        Ok(match first {
            Some(reply) if reply.response_id().is_some() => {
                if !self.note_reply(&reply) && may_be_down && session.routes().has_crashed {
                    return Err(Rejection::down());
                }
                let code = reply.seen.error_code;
                response::json(code.map_or(StatusCode::OK, response::status_of), reply)
            }
            first => response::events(first, outlet),
        })
    }

    /// Returns whether a response is a result, which shows that the command is an MCP server.
    fn note_reply(&self, reply: &Message) -> bool {
        let is_result = reply.has(Part::Result);
        self.has_answered.fetch_or(is_result, Ordering::Relaxed);
        is_result
    }

    async fn start(
        &self,
        id: Option<String>,
        caller: Caller<'_>,
    ) -> Result<Arc<Session>, Rejection> {
        let peer = caller.summary.node_id;
        let slot = reserve_slot(&self.command.slots, peer).await.map_err(|error| {
            let service = &self.command.service;
            warn!(peer = %peer.fmt_short(), %service, %error, "cannot open an MCP session");
            Rejection::new(StatusCode::TOO_MANY_REQUESTS, error.to_string())
        })?;
        let process = self.command.spawn(caller, slot).map_err(|_| Rejection::down())?;
        Ok(Session::start(self.key(peer, id), caller.labels(), process, self.agent.clone()))
    }

    /// Returns the peer's session that the headers name.
    fn session(&self, headers: &HeaderMap, peer: NodeId) -> Result<Arc<Session>, Rejection> {
        let id = headers.get(SESSION_ID).ok_or_else(|| {
            Rejection::new(
                StatusCode::BAD_REQUEST,
                "Mcp-Session-Id is missing; send initialize first",
            )
        })?;
        let id = id.to_str().unwrap_or_default().to_owned();
        let session = Session::find(&self.key(peer, Some(id))).ok_or_else(|| {
            Rejection::new(
                StatusCode::NOT_FOUND,
                "the session is unknown or has ended; send initialize",
            )
        })?;
        let negotiated = session.routes().version.clone();
        match request::other_version(headers) {
            Some(version) if negotiated.as_deref() != Some(version) => {
                let why = format!("the session does not use protocol version {version:?}");
                Err(Rejection::new(StatusCode::BAD_REQUEST, why))
            }
            _ => Ok(session),
        }
    }

    fn key(&self, peer: NodeId, id: Option<String>) -> Key {
        Key { bridge: self.id, peer, id }
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        for session in Session::all(|key| key.bridge == self.id) {
            session.close();
        }
    }
}

/// Passes a POST to the process of its session.
async fn call(session: &Arc<Session>, post: Post) -> Result<Response, Rejection> {
    let has_requests = post.messages.iter().any(|message| message.request_id().is_some());
    let mut outlet = session.post(post.messages, post.accepts_events, post.memory).await?;
    if has_requests && post.accepts_events {
        return Ok(response::events(None, outlet));
    }
    let mut replies = Vec::new();
    while let Some(reply) = outlet.messages.recv().await {
        replies.push(reply);
    }
    if replies.is_empty() {
        return Ok(response::empty(StatusCode::ACCEPTED));
    }
    Ok(response::replies(StatusCode::OK, replies, post.is_batch))
}
