//! The Streamable HTTP transport: MCP 2025-03-26 to 2025-11-25 (sessions) and 2026-07-28 (stateless).
//!
//! ```text
//! message            ──► POST; the response is JSON or an event stream
//! handshake complete ──► GET: the server's own notifications and requests
//! session lost       ──► replay the handshake, resend the message, reopen the GET stream
//! event stream ends  ──► GET with Last-Event-ID
//! end of input       ──► wait for pending requests, then DELETE
//! ```
//! A request is resent only if the server rejected it unprocessed. OAuth is not supported, because peer
//! trust controls access.

use std::sync::{Arc, OnceLock};

use homing_api::{ApiError, Code};
use homing_node::mcp::headers::{SESSION_ID, VERSION, stateless_version};
use hyper::header::HeaderName;
use hyper::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::headers::{self, ToolHeaders};
use super::http::{self, EventStream, Reply};
use super::http_sse::SseSession;
use super::limits::{
    HANDSHAKE_TIMEOUT, RESUME_DELAY, RESUME_DELAY_MAX, RESUME_FAILURES_MAX, RETRY_DELAY_MAX,
    TOOL_PAGES_MAX,
};
use super::remote::{Remote, is_fatal};
use super::wire::{CANCELLED, Frame, HEADER_MISMATCH, INITIALIZE, INITIALIZED, Message};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// The paths tried without `--path`: the exposed URL itself, then the defaults of the SDKs.
const DEFAULT_PATHS: [&str; 3] = ["/", "/mcp", "/sse"];

pub(super) struct Streamable {
    remote: Arc<Remote>,
    candidate_paths: Vec<String>,
    /// The candidate that turned out to be the MCP endpoint.
    path: OnceLock<String>,
    session: watch::Sender<McpSession>,
    /// Held during a renewal, so that parallel requests share one new session.
    renewal: Mutex<()>,
    tools: Mutex<ToolHeaders>,
}

#[derive(Clone, Default)]
struct McpSession {
    /// The session ID and protocol version, as far as they were negotiated.
    headers: HeaderMap,
    /// Counts handshakes, because a restarted server may issue the same ID again.
    generation: u64,
    initialized: bool,
}

impl Streamable {
    pub(super) fn new(remote: Arc<Remote>, path: Option<String>) -> Arc<Self> {
        Arc::new(Self {
            remote,
            candidate_paths: path
                .map_or_else(|| DEFAULT_PATHS.map(String::from).into(), |p| vec![p]),
            path: OnceLock::new(),
            session: watch::Sender::new(McpSession::default()),
            renewal: Mutex::new(()),
            tools: Mutex::default(),
        })
    }

    /// Forwards messages until the client's input ends or the peer denies access.
    pub(super) async fn run(self: &Arc<Self>) -> Result<(), ApiError> {
        let client = &self.remote.client;
        let (mut tasks, mut input_ended) = (JoinSet::new(), false);
        tasks.spawn(self.clone().listen());
        loop {
            let message = tokio::select! { biased;
                Some(Ok(result)) = tasks.join_next() => {
                    result?;
                    continue;
                }
                message = client.next(), if !input_ended => message,
                () = client.idle(), if input_ended => return Ok(()),
            };
            let Some(message) = message else {
                input_ended = true;
                continue;
            };
            let Some(id) = message.request_id().cloned() else {
                // Notifications and responses are sent in order.
                if let Err(error) = self.notify(&message).await {
                    self.report(&message, Err(error)).await?;
                }
                continue;
            };
            if message.method() != Some(INITIALIZE) {
                tasks.spawn(self.clone().serve_request(message, id));
                continue;
            }
            let reply = self.post(&message, &McpSession::default()).await;
            if reply.as_ref().is_ok_and(Reply::is_wrong_endpoint) {
                for path in &self.candidate_paths {
                    if let Ok(session) = SseSession::open(&self.remote, path).await {
                        return session.run(&self.remote, message).await;
                    }
                }
            }
            tasks.spawn(self.clone().serve_initialize(message, reply));
            // A script may send more messages without waiting, and they need the session too.
            timeout(HANDSHAKE_TIMEOUT, client.settled(&id)).await.ok();
        }
    }

    /// Asks the server to release the session.
    pub(super) async fn close(&self) {
        let headers = self.session().headers;
        if headers.contains_key(SESSION_ID) {
            http::send(&self.remote, Method::DELETE, self.path(), headers, "").await.ok();
        }
    }

    async fn serve_initialize(
        self: Arc<Self>,
        request: Message,
        reply: Result<Reply, ApiError>,
    ) -> Result<(), ApiError> {
        let negotiation = async {
            let (session, response) = self.negotiate(&request, reply?).await?;
            self.session.send_replace(session);
            Ok(response)
        };
        self.report(&request, negotiation.await).await
    }

    async fn serve_request(self: Arc<Self>, request: Message, id: Value) -> Result<(), ApiError> {
        tokio::select! {
            result = self.call_with_headers(&request) => self.report(&request, result).await,
            // Dropping the call closes its stream, which is how a stateless request is cancelled.
            () = self.remote.client.settled(&id) => Ok(()),
        }
    }

    /// Passes the result of `message` to the client, and returns an error only if it is fatal.
    async fn report(
        &self,
        message: &Message,
        result: Result<Message, ApiError>,
    ) -> Result<(), ApiError> {
        match result {
            Ok(response) => self.remote.client.deliver(response).await,
            Err(error) if is_fatal(&error) => return Err(error),
            Err(error) => self.remote.client.fail(message, &error).await,
        }
        Ok(())
    }

    async fn notify(&self, message: &Message) -> Result<(), ApiError> {
        let session = self.session();
        let reply = match message.method() {
            Some(CANCELLED) if session.headers.is_empty() => return Ok(()),
            // Responses and cancellations have no meaning in a new session.
            None | Some(CANCELLED) => self.post(message, &session).await?,
            Some(_) => self.post_in_session(message).await?.0,
        };
        if message.method() == Some(INITIALIZED) {
            self.session.send_modify(|session| session.initialized = true);
        }
        if reply.status.is_success() { Ok(()) } else { Err(reply.unexpected()) }
    }

    /// Sends a request; after a header mismatch, reloads the tool's annotations and retries once.
    async fn call_with_headers(&self, request: &Message) -> Result<Message, ApiError> {
        let response = self.call(request).await?;
        let mismatch = response.value["error"]["code"] == HEADER_MISMATCH
            && request.method() == Some("tools/call")
            && stateless_version(request).is_some();
        if !mismatch {
            return Ok(response);
        }
        let mut params = json!({ "_meta": request.params()["_meta"] });
        for _ in 0..TOOL_PAGES_MAX {
            let id = format!("homing-tools-{}", request.value["id"]);
            let list =
                json!({ "jsonrpc": "2.0", "id": id, "method": "tools/list", "params": params });
            let page = self.call(&Message::new(list)).await?.value;
            let mut tools = page["result"]["tools"].as_array().into_iter().flatten();
            if tools.any(|tool| tool["name"] == request.params()["name"]) {
                return self.call(request).await;
            }
            let Some(cursor) = page["result"]["nextCursor"].as_str() else { break };
            params["cursor"] = cursor.into();
        }
        Ok(response)
    }

    async fn call(&self, request: &Message) -> Result<Message, ApiError> {
        let (reply, session) = self.post_in_session(request).await?;
        let response = self.read_response(request, reply, &session).await?;
        if request.method() == Some("tools/list") && stateless_version(request).is_some() {
            return Ok(self.tools.lock().await.learn(response));
        }
        Ok(response)
    }

    /// Posts a message in the current session, or in a new one if the server has lost it.
    async fn post_in_session(&self, message: &Message) -> Result<(Reply, McpSession), ApiError> {
        let mut session = self.session();
        if stateless_version(message).is_some() {
            let tools = self.tools.lock().await;
            session.headers = headers::of_stateless(message, &tools).into_iter().collect();
        }
        let reply = self.post(message, &session).await?;
        if !session.headers.contains_key(SESSION_ID) || !reply.is_session_lost() {
            return Ok((reply, session));
        }
        self.renew(&session).await?;
        let session = self.session();
        Ok((self.post(message, &session).await?, session))
    }

    /// Replaces the session `lost`, unless another task has already done so.
    async fn renew(&self, lost: &McpSession) -> Result<(), ApiError> {
        let _renewal = self.renewal.lock().await;
        let handshake = self.remote.client.handshake();
        let is_current = self.session().generation == lost.generation;
        let Some(initialize) = handshake.initialize.filter(|_| is_current) else { return Ok(()) };
        let reply = self.post(&initialize, &McpSession::default()).await?;
        let (mut session, response) = self.negotiate(&initialize, reply).await?;
        if let Some(why) = response.value["error"]["message"].as_str() {
            let message = "the server lost the session and refused to open a new one";
            return Err(ApiError::new(Code::StreamBroken, message).why(why));
        }
        if let Some(initialized) = handshake.initialized {
            self.post(&initialized, &session).await?;
            session.initialized = true;
        }
        self.session.send_replace(session);
        Ok(())
    }

    /// Reads the reply to `initialize` and returns the session that it opens.
    async fn negotiate(
        &self,
        initialize: &Message,
        reply: Reply,
    ) -> Result<(McpSession, Message), ApiError> {
        let generation = self.session().generation + 1;
        let mut session = McpSession { generation, ..McpSession::default() };
        if let Some(id) = reply.headers.get(SESSION_ID) {
            session.headers.insert(SESSION_ID, id.clone());
        }
        let response = self.read_response(initialize, reply, &session).await?;
        if let Some(Ok(version)) =
            response.value["result"]["protocolVersion"].as_str().map(str::parse)
        {
            session.headers.insert(VERSION, version);
        }
        Ok((session, response))
    }

    /// Returns the response to `request`, delivering any other messages that come with it.
    async fn read_response(
        &self,
        request: &Message,
        mut reply: Reply,
        session: &McpSession,
    ) -> Result<Message, ApiError> {
        let id = &request.value["id"];
        if let Some(body) = reply.events.take() {
            let mut events = EventStream::new(body);
            loop {
                match events.forward(&self.remote, Some(id)).await {
                    Some(response) => return Ok(response),
                    None => self.resume(&mut events, session).await?,
                }
            }
        }
        let frame = Frame::parse(&reply.body);
        let response = if frame.messages.iter().any(|message| message.response_id() == Some(id)) {
            self.remote.client.receive(frame, Some(id)).await
        } else {
            // The server rejected the request before reading its ID.
            reply.rpc_error().map(|error| Message::error_response(id, &error))
        };
        response.ok_or_else(|| reply.unexpected())
    }

    /// Reopens a response stream. A server may close it any number of times to make the client poll.
    async fn resume(&self, events: &mut EventStream, session: &McpSession) -> Result<(), ApiError> {
        let ended = self.remote.tunnel.broken(&"the event stream ended before the response");
        let Some(last_id) = events.last_id() else { return Err(ended) };
        let (mut headers, mut delay) = (session.headers.clone(), events.resume_delay());
        headers.insert(LAST_EVENT_ID, last_id);
        for _ in 0..RESUME_FAILURES_MAX {
            sleep(delay).await;
            match self.get(headers.clone()).await {
                Ok(Reply { events: Some(body), .. }) => {
                    events.resume(body);
                    return Ok(());
                }
                Ok(reply) if !matches!(reply.status.as_u16(), 408 | 409 | 429 | 500..) => break,
                Err(error) if is_fatal(&error) => return Err(error),
                _ => delay = delay.max(RESUME_DELAY),
            }
        }
        Err(ended)
    }

    /// Keeps the server's own event stream open for each successive session.
    async fn listen(self: Arc<Self>) -> Result<(), ApiError> {
        let mut sessions = self.session.subscribe();
        loop {
            let session = sessions.borrow_and_update().clone();
            tokio::select! {
                Err(error) = self.listen_in(&session), if session.initialized => return Err(error),
                _ = sessions.changed() => {}
            }
        }
    }

    /// Forwards the server's own messages; returns `Ok` if it offers no stream for them.
    async fn listen_in(&self, session: &McpSession) -> Result<(), ApiError> {
        let (mut headers, mut delay) = (session.headers.clone(), RESUME_DELAY / 2);
        let mut stream: Option<EventStream> = None;
        loop {
            match self.get(headers.clone()).await {
                Ok(Reply { events: Some(body), .. }) => {
                    let events = match &mut stream {
                        Some(events) => {
                            events.resume(body);
                            events
                        }
                        none => none.insert(EventStream::new(body)),
                    };
                    events.forward(&self.remote, None).await;
                    headers.remove(LAST_EVENT_ID);
                    headers.extend(events.last_id().map(|id| (LAST_EVENT_ID, id)));
                    delay = events.resume_delay();
                }
                Ok(reply) if reply.status == StatusCode::METHOD_NOT_ALLOWED => return Ok(()),
                Ok(reply) if !reply.status.is_server_error() => {
                    // A server without a GET route also returns 404, so the stream must have worked before.
                    if stream.is_some() && reply.is_session_lost() {
                        self.renew(session).await.ok();
                    } else if reply.status == StatusCode::BAD_REQUEST {
                        // The event may have expired.
                        headers.remove(LAST_EVENT_ID);
                    }
                    delay = (delay * 2).min(RESUME_DELAY_MAX);
                }
                Err(error) if is_fatal(&error) && !error.retryable => return Err(error),
                _ => delay = (delay * 2).min(RETRY_DELAY_MAX),
            }
            sleep(delay).await;
        }
    }

    /// Posts a message, trying each candidate path until the endpoint is known.
    async fn post(&self, message: &Message, session: &McpSession) -> Result<Reply, ApiError> {
        let mut first = None;
        for path in self.path.get().map_or(&self.candidate_paths[..], std::slice::from_ref) {
            let headers = session.headers.clone();
            let reply =
                http::send(&self.remote, Method::POST, path, headers, &message.line).await?;
            if !reply.is_wrong_endpoint() {
                if reply.status.is_success() {
                    self.path.get_or_init(|| reply.path.clone());
                }
                return Ok(reply);
            }
            first.get_or_insert(reply);
        }
        Ok(first.expect("there is at least one path"))
    }

    async fn get(&self, headers: HeaderMap) -> Result<Reply, ApiError> {
        http::send(&self.remote, Method::GET, self.path(), headers, "").await
    }

    fn path(&self) -> &str {
        self.path.get().unwrap_or(&self.candidate_paths[0])
    }

    fn session(&self) -> McpSession {
        self.session.borrow().clone()
    }
}
