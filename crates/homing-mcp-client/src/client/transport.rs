//! The HTTP transports of MCP: Streamable HTTP with sessions (2025-03-26 to 2025-11-25) and without
//! (2026-07-28), and the deprecated HTTP+SSE (2024-11-05).
//!
//! ```text
//! message                    ──► POST; the response is JSON or an event stream
//! no endpoint for initialize ──► GET for HTTP+SSE: the URL for POSTs, then the server's messages
//! handshake complete         ──► GET: the server's own notifications and requests
//! event stream ends          ──► GET with Last-Event-ID
//! session lost, host leaving ──► the message goes back to its sender
//! ```
//! OAuth is not supported, because peer trust controls access.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use homing_api::{ApiError, Code};
use homing_mcp::handshake::Handshake;
use homing_mcp::headers::{LAST_EVENT_ID, SESSION_ID, VERSION};
use homing_mcp::message::{Frame, Message, Part};
use homing_mcp::methods::Effect;
use homing_mcp::moves::router::Outgoing;
use homing_mcp::wire::{HEADER_MISMATCH, LIST_TOOLS};
use hyper::{HeaderMap, Method, StatusCode};
use serde_json::json;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::events::{self, EventStream};
use super::headers;
use super::http_session::{Feed, HttpSession, Terms};
use super::limits::{
    HANDSHAKE_TIMEOUT, OUTAGE, PAGES_MAX, RESUME, RESUME_DELAY, RESUME_FAILURES_MAX,
    SUBSCRIPTION_DELAY,
};
use super::reply::{Reply, resolve};
use super::route::{Event, Fault, Input, Inputs, Route};

/// The tasks of a transport. One that fails ends it.
type Tasks = JoinSet<Result<(), ApiError>>;

struct Transport {
    route: Arc<dyn Route>,
    session: Arc<HttpSession>,
    /// Why the server takes no new work.
    departure: OnceLock<ApiError>,
}

/// Forwards messages until the inputs end, and then [releases](HttpSession::release) the session.
pub fn run(
    route: Arc<dyn Route>,
    session: Arc<HttpSession>,
    mut inputs: Inputs,
) -> BoxFuture<'static, ()> {
    let transport = Arc::new(Transport {
        route: route.clone(),
        session: session.clone(),
        departure: OnceLock::new(),
    });
    Box::pin(async move {
        let mut tasks = Tasks::new();
        let result = transport.forward(&mut inputs, &mut tasks).await;
        tasks.shutdown().await;
        session.release().await;
        route.report(Event::Ended(result, inputs)).await;
    })
}

impl Transport {
    async fn forward(
        self: Arc<Self>,
        inputs: &mut Inputs,
        tasks: &mut Tasks,
    ) -> Result<(), ApiError> {
        let mut requests = BTreeMap::<String, AbortHandle>::new();
        tasks.spawn(self.clone().listen());

        loop {
            let outgoing = tokio::select! { biased;
                Some(ended) = tasks.join_next() => {
                    ended.unwrap_or(Ok(()))?;
                    requests.retain(|_, task| !task.is_finished());
                    continue;
                }
                input = inputs.recv() => match input {
                    Some(Input::Message(outgoing)) => outgoing,
                    Some(Input::End) => continue,
                    None => return Ok(()),
                },
            };

            let message = &outgoing.message;
            if let Some(why) = self.departure.get()
                && outgoing.is_movable
            {
                self.leave(Some(outgoing.message), why.clone()).await;
            } else if Handshake::begins(&message.seen) {
                // This runs in the loop itself, because later messages need its session.
                self.initialize(outgoing, tasks).await?;
            } else if let Some(id) = message.request_id().map(str::to_owned) {
                // Each request has a task of its own, so that a slow one holds up no other.
                requests.insert(id, tasks.spawn(self.clone().serve_request(outgoing)));
            } else {
                // This closes the request's stream, which is how a stateless request is cancelled.
                if let Some(task) = message.seen.cancels.as_ref().and_then(|id| requests.remove(id))
                {
                    task.abort();
                }

                // Notifications and replies are sent in order.
                let result = self.notify(&outgoing).await;
                if outgoing.message.response_id().is_some() && self.is_outage(&result) {
                    tasks.spawn(self.clone().repeat_reply(outgoing));
                } else {
                    self.report(outgoing.message, result.map(|()| None)).await?;
                }
            }
        }
    }

    async fn initialize(
        self: &Arc<Self>,
        outgoing: Outgoing,
        tasks: &mut Tasks,
    ) -> Result<(), ApiError> {
        let reply = match self.find_endpoint(&outgoing, tasks).await {
            Ok(Some(reply)) => reply,
            Ok(None) => return self.clone().serve_request(outgoing).await,
            Err(failure) => return self.report(outgoing.message, Err(failure)).await,
        };
        let (done, negotiated) = tokio::sync::oneshot::channel::<()>();
        let this = self.clone();
        tasks.spawn(async move {
            let result = this.negotiate(&outgoing.message, reply).await;
            drop(done);
            this.report(outgoing.message, result.map(Some).map_err(Fault::from)).await
        });
        // A script may send more messages without waiting, and they need the session too.
        timeout(HANDSHAKE_TIMEOUT, negotiated).await.ok();
        Ok(())
    }

    /// Posts the first message of a session. Returns no reply if the server uses HTTP+SSE.
    async fn find_endpoint(
        &self,
        outgoing: &Outgoing,
        tasks: &mut Tasks,
    ) -> Result<Option<Reply>, Fault> {
        if self.session.sse_endpoint.get().is_some() {
            return Ok(None);
        }
        let mut first = None;
        for path in self.session.paths() {
            let reply = self.post_at(path, outgoing, &HeaderMap::new()).await?;
            if !reply.is_wrong_endpoint() {
                return Ok(Some(reply));
            }
            first.get_or_insert(reply);
            let mut events = match self.open_sse(path).await {
                Ok(Some(events)) => events,
                Ok(None) | Err(Fault::Other(_)) => continue,
                Err(unread) => return Err(unread),
            };
            let route = self.route.clone();
            tasks.spawn(async move {
                route.forward(&mut events, None).await;
                Err(route.broken(&"the server closed its event stream"))
            });
            return Ok(None);
        }
        Ok(first)
    }

    /// Opens a session of HTTP+SSE, which lasts as long as the stream that is returned.
    async fn open_sse(&self, path: &str) -> Result<Option<EventStream>, Fault> {
        let reply = self.route.send(Method::GET, path, HeaderMap::new(), None).await?;
        let Some(mut stream) = reply.events.map(EventStream::new) else { return Ok(None) };
        let first = timeout(HANDSHAKE_TIMEOUT, stream.next()).await;
        let Ok(Some(events::Event::Endpoint(url))) = first else { return Ok(None) };
        let Some(endpoint) = resolve(&reply.path, &url) else { return Ok(None) };
        self.session.sse_endpoint.get_or_init(|| endpoint);
        Ok(Some(stream))
    }

    /// Reads the reply to `initialize`, and takes the session that it opens.
    async fn negotiate(&self, initialize: &Message, reply: Reply) -> Result<Message, ApiError> {
        let mut headers = HeaderMap::new();
        headers.extend(reply.headers.get(SESSION_ID).map(|id| (SESSION_ID, id.clone())));
        let response = self.read_response(initialize, reply, &headers).await?;
        if let Some(Ok(version)) = response.text(Part::Negotiated).as_deref().map(str::parse) {
            headers.insert(VERSION, version);
        }
        *self.session.feed.lock() = Feed::default();
        self.session.terms.send_replace(Terms { headers, is_initialized: false });
        Ok(response)
    }

    async fn serve_request(self: Arc<Self>, outgoing: Outgoing) -> Result<(), ApiError> {
        let result = match self.session.sse_endpoint.get() {
            Some(endpoint) => self.call_sse(endpoint, &outgoing).await,
            None => self.call_with_headers(&outgoing).await.map(Some),
        };
        if result.is_err() && outgoing.message.seen.effect() == Effect::Listens {
            sleep(SUBSCRIPTION_DELAY).await;
        }
        self.report(outgoing.message, result).await
    }

    /// Posts a request of HTTP+SSE. Its response comes on the stream, unless it is turned away.
    async fn call_sse(
        &self,
        endpoint: &str,
        outgoing: &Outgoing,
    ) -> Result<Option<Message>, Fault> {
        let reply = self.post_at(endpoint, outgoing, &HeaderMap::new()).await?;
        match outgoing.message.request_id().zip(reply.rpc_error()) {
            Some((id, error)) => Ok(Some(Message::error_response(id, &error))),
            None => self.accepted(&reply).map(|()| None),
        }
    }

    /// Reports what became of `message`, and returns an error only if it is fatal.
    async fn report(
        &self,
        message: Message,
        result: Result<Option<Message>, Fault>,
    ) -> Result<(), ApiError> {
        match result {
            Ok(Some(response)) => self.route.report(Event::Output(response, None)).await,
            Ok(None) => {}
            Err(Fault::Unread(error)) => self.leave(Some(message), error).await,
            Err(Fault::Other(error)) if self.route.is_fatal(&error) => return Err(error),
            Err(Fault::Other(error)) => match message.request_id() {
                Some(id) => self.route.report(Event::Failure(id.to_owned(), error)).await,
                None => {
                    let warning = format!("a message was not delivered: {error}");
                    self.route.report(Event::Warning(warning)).await;
                }
            },
        }
        Ok(())
    }

    async fn leave(&self, unread: Option<Message>, why: ApiError) {
        self.departure.get_or_init(|| why.clone());
        self.route.report(Event::Left(unread, why)).await;
    }

    /// Sends a notification or a reply.
    async fn notify(&self, outgoing: &Outgoing) -> Result<(), Fault> {
        let seen = &outgoing.message.seen;
        if let Some(endpoint) = self.session.sse_endpoint.get() {
            return self.accepted(&self.post_at(endpoint, outgoing, &HeaderMap::new()).await?);
        }
        if seen.cancels.is_some() && self.session.headers().is_empty() {
            return Ok(());
        }
        let reply = self.post(outgoing, &self.headers(&outgoing.message)).await?;
        if seen.effect() == Effect::Opens {
            self.session.terms.send_modify(|terms| terms.is_initialized = true);
        }
        self.accepted(&reply)
    }

    /// Waits out an outage with a reply, which no other server could take.
    async fn repeat_reply(self: Arc<Self>, outgoing: Outgoing) -> Result<(), ApiError> {
        let mut result = Ok(());
        for _ in 0..RESUME_FAILURES_MAX {
            sleep(RESUME_DELAY).await;
            result = self.notify(&outgoing).await;
            if !self.is_outage(&result) {
                break;
            }
        }
        self.report(outgoing.message, result.map(|()| None)).await
    }

    fn is_outage(&self, result: &Result<(), Fault>) -> bool {
        matches!(result, Err(Fault::Unread(error)) if self.route.retries(error))
    }

    /// Sends a request; after a header mismatch, reloads the tool's annotations and retries once.
    async fn call_with_headers(&self, outgoing: &Outgoing) -> Result<Message, Fault> {
        let response = self.call(outgoing).await?;
        let seen = &outgoing.message.seen;
        let is_mismatch = response.seen.error_code == Some(HEADER_MISMATCH);
        if !is_mismatch || !seen.is_tool_call() || seen.version.is_none() {
            return Ok(response);
        }
        let request = outgoing.message.to_value();
        let mut params = json!({ "_meta": request["params"]["_meta"] });
        for _ in 0..PAGES_MAX {
            let id = format!("homing-tools-{}", request["id"]);
            let list =
                json!({ "jsonrpc": "2.0", "id": id, "method": LIST_TOOLS, "params": params });
            let list = Outgoing { message: Message::new(&list), is_movable: outgoing.is_movable };
            let page = self.call(&list).await?.to_value();
            let mut tools = page["result"]["tools"].as_array().into_iter().flatten();
            if tools.any(|tool| tool["name"] == request["params"]["name"]) {
                return self.call(outgoing).await;
            }
            let Some(cursor) = page["result"]["nextCursor"].as_str() else { break };
            params["cursor"] = cursor.into();
        }
        Ok(response)
    }

    async fn call(&self, outgoing: &Outgoing) -> Result<Message, Fault> {
        let request = &outgoing.message;
        let headers = self.headers(request);
        let reply = self.post(outgoing, &headers).await?;
        let response = self.read_response(request, reply, &headers).await?;
        if !request.lists_tools() || request.seen.version.is_none() {
            return Ok(response);
        }
        let mut warnings = Vec::new();
        let response = self.route.tool_headers().lock().learn(response, |name, why| {
            warnings.push(format!("skipped the tool {name:?}: x-mcp-header {why}"));
        });
        for warning in warnings {
            self.route.report(Event::Warning(warning)).await;
        }
        Ok(response)
    }

    fn headers(&self, message: &Message) -> HeaderMap {
        if message.seen.version.is_none() {
            return self.session.headers();
        }
        headers::of_stateless(message, &self.route.tool_headers().lock()).into_iter().collect()
    }

    /// Returns the response to `request`, delivering any other messages that come with it.
    async fn read_response(
        &self,
        request: &Message,
        mut reply: Reply,
        headers: &HeaderMap,
    ) -> Result<Message, ApiError> {
        let id = request.request_id();
        if let Some(body) = reply.events.take() {
            let mut events = EventStream::new(body);
            loop {
                match self.route.forward(&mut events, id).await {
                    Some(response) => return Ok(response),
                    None => self.resume(&mut events, headers.clone()).await?,
                }
            }
        }
        let frame = Frame::parse(&reply.body);
        let response = if frame.messages.iter().any(|message| message.response_id() == id) {
            self.route.receive(frame, id).await
        } else {
            // The server rejected the request before reading its ID.
            id.zip(reply.rpc_error()).map(|(id, error)| Message::error_response(id, &error))
        };
        response.ok_or_else(|| self.route.unexpected(&reply))
    }

    /// Reopens a response stream. A server may close it any number of times to make the client poll.
    async fn resume(
        &self,
        events: &mut EventStream,
        mut headers: HeaderMap,
    ) -> Result<(), ApiError> {
        let ended = self.route.broken(&"the event stream ended before the response");
        let Some(last_id) = events.last_id() else { return Err(ended) };
        let mut delay = events.resume_delay();
        headers.insert(LAST_EVENT_ID, last_id);
        for _ in 0..RESUME_FAILURES_MAX {
            sleep(delay).await;
            match self.get(headers.clone()).await {
                Ok(Reply { events: Some(body), .. }) => {
                    events.resume(body);
                    return Ok(());
                }
                Ok(reply) if !matches!(reply.status.as_u16(), 408 | 409 | 429 | 500..) => break,
                Err(Fault::Unread(error) | Fault::Other(error)) if error.code.denies_access() => {
                    return Err(error);
                }
                _ => delay = delay.max(RESUME_DELAY),
            }
        }
        Err(ended)
    }

    /// Keeps the server's own event stream open after each handshake.
    async fn listen(self: Arc<Self>) -> Result<(), ApiError> {
        let mut changes = self.session.terms.subscribe();
        loop {
            let terms = changes.borrow_and_update().clone();
            tokio::select! {
                Some(why) = self.listen_with(&terms.headers), if terms.is_initialized => {
                    self.leave(None, why).await;
                    return Ok(());
                }
                _ = changes.changed() => {}
            }
        }
    }

    /// Forwards the server's own messages. Returns why the session must move, if it must.
    async fn listen_with(&self, headers: &HeaderMap) -> Option<ApiError> {
        let feed = &self.session.feed;
        let mut delay = RESUME_DELAY / 2;
        let mut stream: Option<EventStream> = None;

        // A server has one such stream for a session, and the next leg may need it.
        while self.departure.get().is_none() {
            let mut headers = headers.clone();
            headers.extend(feed.lock().last_id.clone().map(|id| (LAST_EVENT_ID, id)));

            match self.get(headers).await {
                Ok(Reply { events: Some(body), .. }) => {
                    let events = match &mut stream {
                        Some(events) => {
                            events.resume(body);
                            events
                        }
                        none => none.insert(EventStream::new(body)),
                    };

                    // If the leg closes meanwhile, this ID would repeat events.
                    *feed.lock() = Feed { has_worked: true, last_id: None };
                    self.route.forward(events, None).await;
                    feed.lock().last_id = events.last_id();
                    delay = events.resume_delay();
                }
                Ok(reply) if reply.status == StatusCode::METHOD_NOT_ALLOWED => break,
                // The leg before still has the stream.
                Ok(reply) if reply.status == StatusCode::CONFLICT => delay = RESUME_DELAY,
                // A server without a GET route also returns 404, so the stream must have worked before.
                Ok(reply) if reply.is_session_lost() && feed.lock().has_worked => {
                    return Some(self.lose_session(&reply));
                }
                Ok(reply) if !reply.status.is_server_error() => {
                    if reply.status == StatusCode::BAD_REQUEST {
                        // The event may have expired.
                        feed.lock().last_id = None;
                    }
                    delay = RESUME.after(delay);
                }
                Err(Fault::Unread(error)) if self.route.gives_up(&error) => {
                    // The next leg may fare no better.
                    sleep(RESUME_DELAY).await;
                    return Some(error);
                }
                Err(Fault::Other(error)) if error.code.denies_access() => {
                    delay = RESUME.after(delay)
                }
                _ => delay = OUTAGE.after(delay),
            }

            sleep(delay).await;
        }
        None
    }

    /// Posts a message, trying each candidate path until the endpoint is known.
    async fn post(&self, outgoing: &Outgoing, headers: &HeaderMap) -> Result<Reply, Fault> {
        let mut first = None;
        for path in self.session.paths() {
            let reply = self.post_at(path, outgoing, headers).await?;
            if !reply.is_wrong_endpoint() {
                return Ok(reply);
            }
            first.get_or_insert(reply);
        }
        Ok(first.expect("there is at least one path"))
    }

    async fn post_at(
        &self,
        path: &str,
        outgoing: &Outgoing,
        headers: &HeaderMap,
    ) -> Result<Reply, Fault> {
        let reply = self.route.send(Method::POST, path, headers.clone(), Some(outgoing)).await?;
        if headers.contains_key(SESSION_ID) && reply.is_session_lost() {
            return Err(Fault::Unread(self.lose_session(&reply)));
        }
        if reply.status.is_success() && !reply.is_wrong_endpoint() {
            self.session.path.get_or_init(|| reply.path.clone());
        }
        Ok(reply)
    }

    /// Fails unless the server has accepted a message that gets no response here.
    fn accepted(&self, reply: &Reply) -> Result<(), Fault> {
        if reply.status.is_success() { Ok(()) } else { Err(self.route.unexpected(reply).into()) }
    }

    fn lose_session(&self, reply: &Reply) -> ApiError {
        self.session.is_lost.store(true, Ordering::Relaxed);
        let error = ApiError::new(Code::AgentFailed, "the server has lost the session");
        error.why(format!("it returned HTTP {}", reply.status))
    }

    async fn get(&self, headers: HeaderMap) -> Result<Reply, Fault> {
        self.route.send(Method::GET, &self.session.paths()[0], headers, None).await
    }
}
