//! Hands what a session's transport reports to the request that it concerns, or to the owner.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use homing_api::{ApiError, Code};
use homing_mcp::handshake::is_acknowledgement;
use homing_mcp::headers::SESSION_ID;
use homing_mcp::message::{Message, NO_ID, Part};
use homing_mcp::moves::router::Outgoing;
use homing_mcp::wire::{METHOD_NOT_FOUND, PING};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{HeaderMap, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tokio::sync::mpsc;
use tracing::debug;

use super::headers::ToolHeaders;
use super::http_session::DEFAULT_PATHS;
use super::limits::NEWS_QUEUE_MAX;
use super::link::Link;
use super::reply::Reply;
use super::route::{Event, Exchange, Fault, Input, Route};
use super::session::Failure;

/// The ID of the request with which a session listens to a stateless server.
pub(super) const SUBSCRIPTION: &str = r#""homing-changes""#;

/// The client on whose behalf a session is opened.
#[derive(Clone, Default)]
pub(crate) struct Owner {
    pub(crate) capabilities: Map<String, Value>,
    /// Takes what belongs to no running request. It must not block.
    pub(crate) on_news: Option<Arc<dyn Fn(News) + Send + Sync>>,
}

/// A message that a server sends of its own accord.
pub(crate) enum News {
    Notification(Message),
    Question(Question),
}

/// A server's request. If it is dropped unanswered, the server gets an error instead of waiting.
pub(crate) struct Question {
    pub(crate) message: Message,
    outbox: Option<Outbox>,
}

/// The way to a transport, which does not keep it open.
#[derive(Clone)]
pub(super) struct Outbox(mpsc::WeakSender<Input>);

pub(super) enum Delivery {
    News(News),
    /// The response, and the headers of the HTTP reply to its request.
    Outcome(Result<(Message, HeaderMap), Failure>),
}

struct Pending {
    caller: mpsc::Sender<Delivery>,
    /// The progress token that the server has got, and the one that the caller has given.
    tokens: Option<(String, String)>,
    headers: HeaderMap,
}

pub(super) struct Switchboard {
    pub(super) link: Link,
    pub(super) owner: Owner,
    pub(super) outbox: Outbox,
    /// The headers of the reply to the handshake, once that has succeeded.
    pub(super) headers: OnceLock<HeaderMap>,
    pub(super) loss: OnceLock<ApiError>,
    pub(super) is_subscribed: AtomicBool,
    pending: Mutex<BTreeMap<String, Pending>>,
    tool_headers: Mutex<ToolHeaders>,
}

impl Switchboard {
    pub(super) fn new(link: Link, owner: Owner, inputs: &mpsc::Sender<Input>) -> Arc<Self> {
        Arc::new(Self {
            link,
            owner,
            outbox: Outbox(inputs.downgrade()),
            headers: OnceLock::new(),
            loss: OnceLock::new(),
            is_subscribed: AtomicBool::new(false),
            pending: Mutex::default(),
            tool_headers: Mutex::default(),
        })
    }

    /// Enters a request that is about to be sent, and returns what arrives for it.
    pub(super) fn register(&self, id: &str, request: &mut Message) -> mpsc::Receiver<Delivery> {
        let mut pending = self.pending.lock();
        let mut tokens = request.seen.progress_token.clone().map(|given| (given.clone(), given));
        // A token stays if it can, because a task reports progress after its request has ended.
        if let Some((sent, _)) = &mut tokens
            && pending.values().any(|other| other.given_for(sent).is_some())
        {
            *sent = format!(r#""homing-{id}""#);
            request.replace(Part::WantedProgress, sent);
        }
        let (caller, deliveries) = mpsc::channel(NEWS_QUEUE_MAX);
        pending.insert(id.to_owned(), Pending { caller, tokens, headers: HeaderMap::new() });
        deliveries
    }

    /// Forgets a request, and returns whether it was still running.
    pub(super) fn withdraw(&self, id: &str) -> bool {
        self.pending.lock().remove(id).is_some()
    }

    pub(super) fn tell_owner(&self, news: News) {
        if let Some(on_news) = &self.owner.on_news {
            on_news(news);
        }
    }

    async fn handle(&self, event: Event) {
        match event {
            Event::Output(message, request) => match message.response_id().map(str::to_owned) {
                Some(id) => self.settle(&id, Ok(message)).await,
                None => self.on_news(message, request).await,
            },
            Event::Reply(reply) => self.outbox.send(reply),
            Event::Left(unread, why) => self.on_loss(unread, &why).await,
            Event::Failure(id, error) => self.settle(&id, Err(error.into())).await,
            Event::Warning(reason) => debug!(%reason, "an MCP session goes on after a fault"),
            Event::Ended(Ok(()), _) => {}
            Event::Ended(Err(why), mut inputs) => {
                self.on_loss(None, &why).await;
                while let Ok(Input::Message(outgoing)) = inputs.try_recv() {
                    self.on_loss(Some(outgoing.message), &why).await;
                }
            }
        }
    }

    /// Requests that the server has read go on, since a draining host still answers them.
    async fn on_loss(&self, unread: Option<Message>, why: &ApiError) {
        self.loss.get_or_init(|| why.clone());
        if let Some(id) = unread.as_ref().and_then(Message::request_id) {
            self.settle(id, Err(Failure::SessionLost(why.clone()))).await;
        }
    }

    async fn settle(&self, id: &str, outcome: Result<Message, Failure>) {
        if id == SUBSCRIPTION {
            let code = outcome.ok().and_then(|response| response.seen.error_code);
            // A server that lacks the method is not asked again.
            return self.is_subscribed.store(code == Some(METHOD_NOT_FOUND), Ordering::Relaxed);
        }
        let pending = self.pending.lock().remove(id);
        if let Some(Pending { caller, headers, .. }) = pending {
            caller.send(Delivery::Outcome(outcome.map(|response| (response, headers)))).await.ok();
        }
    }

    async fn on_news(&self, mut message: Message, request: Option<String>) {
        let caller = self.caller_of(&mut message, request.as_deref());
        let seen = &message.seen;
        let is_ours = |id: &Option<String>| id.as_deref() == Some(SUBSCRIPTION);
        let news = match message.request_id() {
            Some(id) if seen.method.as_deref() == Some(PING) => {
                return self.outbox.send(Message::response(id, "{}"));
            }
            Some(_) => News::Question(Question { message, outbox: Some(self.outbox.clone()) }),
            None if is_ours(&seen.cancels) || (is_ours(&request) && is_acknowledgement(seen)) => {
                return;
            }
            None => News::Notification(message),
        };
        match caller {
            Some(caller) => drop(caller.send(Delivery::News(news)).await),
            None => self.tell_owner(news),
        }
    }

    /// Finds the running request that a message concerns, and restores its caller's progress token.
    fn caller_of(
        &self,
        message: &mut Message,
        request: Option<&str>,
    ) -> Option<mpsc::Sender<Delivery>> {
        let pending = self.pending.lock();
        let Some(token) =
            message.seen.progress_token.clone().filter(|_| message.has(Part::Progress))
        else {
            return Some(pending.get(request?)?.caller.clone());
        };
        let (found, given) = pending.values().find_map(|it| Some((it, it.given_for(&token)?)))?;
        message.replace(Part::Progress, given);
        Some(found.caller.clone())
    }
}

impl Route for Switchboard {
    fn exchange(&self, request: Request<Full<Bytes>>, _is_free: bool) -> Exchange<'_> {
        Box::pin(self.link.send(request).map_err(Fault::Other))
    }

    fn check(&self, posted: Option<&Message>, reply: &Reply) -> Result<(), Fault> {
        let request = posted.and_then(Message::request_id).filter(|id| *id != SUBSCRIPTION);
        if let Some(id) = request
            && let Some(pending) = self.pending.lock().get_mut(id)
        {
            pending.headers.clone_from(&reply.headers);
        }
        if reply.status.is_success() {
            return Ok(());
        }
        let lost = self.headers.get().filter(|_| reply.is_session_lost());
        match (self.link.problem(reply), lost) {
            (Some(problem), Some(_)) => Err(Fault::Unread(problem)),
            (Some(problem), None) => Err(Fault::Other(problem)),
            // Another kind of server has taken the place of one that needed no session ID.
            (None, Some(headers)) if request.is_some() && !headers.contains_key(SESSION_ID) => {
                Err(Fault::Unread(self.unexpected(reply)))
            }
            (None, _) => Ok(()),
        }
    }

    fn report(&self, event: Event) -> BoxFuture<'_, ()> {
        Box::pin(self.handle(event))
    }

    fn tool_headers(&self) -> &Mutex<ToolHeaders> {
        &self.tool_headers
    }

    fn broken(&self, why: &dyn Display) -> ApiError {
        self.link.broken(why)
    }

    fn unexpected(&self, reply: &Reply) -> ApiError {
        if self.headers.get().is_some() || !reply.is_wrong_endpoint() {
            let error = self.link.failure(&Value::Null, &reply.unexpected().message_with_cause());
            let wants_key = reply.status == StatusCode::UNAUTHORIZED;
            return if wants_key { error.hint(self.link.key_hint()) } else { error };
        }
        let paths = DEFAULT_PATHS.join(", ");
        let message = format!("{} has no MCP endpoint at {paths}", self.link.name());
        ApiError::new(Code::AgentFailed, message)
            .hint("on its host, give the endpoint's whole URL: homing mcp expose --url URL")
    }
}

impl Pending {
    fn given_for(&self, token: &str) -> Option<&str> {
        self.tokens.as_ref().filter(|(sent, _)| sent == token).map(|(_, given)| given.as_str())
    }
}

impl Outbox {
    /// Queues a message, unless the session has ended or its server has long stopped reading.
    pub(super) fn send(&self, message: Message) {
        if let Some(inputs) = self.0.upgrade() {
            inputs.try_send(Input::Message(Outgoing { message, is_movable: false })).ok();
        }
    }
}

impl Question {
    /// Sends a result or an error, under the server's own ID.
    pub(crate) fn answer(mut self, response: Message) {
        self.respond(response);
    }

    /// Sends nothing, for a question that the server has withdrawn.
    pub(crate) fn forget(mut self) {
        self.outbox = None;
    }

    fn respond(&mut self, mut response: Message) {
        if let Some((outbox, id)) = self.outbox.take().zip(self.message.request_id()) {
            response.replace(Part::Id, id);
            outbox.send(Message::of_line(response.line));
        }
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        let error = json!({ "code": METHOD_NOT_FOUND, "message": "the client cannot answer this" });
        self.respond(Message::error_response(NO_ID, &error));
    }
}
