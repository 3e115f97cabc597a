//! A session with one server, whichever generation of MCP and of its transport that speaks.
//!
//! ```text
//! initialize ──► a result            a session (up to 2025-11-25)
//!            └─► a JSON-RPC error    stateless requests (2026-07-28)
//! ```
//! The handshake comes first, because older servers may exit or hang on anything else. A session
//! that is lost stays lost: only its owner knows whether another will do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use homing_api::tools::ToolProgress;
use homing_api::{ApiError, Code};
use homing_gateway::hop::STICKY;
use homing_mcp::message::{Message, Part};
use homing_mcp::moves::router::Outgoing;
use homing_mcp::wire::{
    DISCOVER, INITIALIZE, INITIALIZED, LATEST_SESSION_VERSION, LISTEN, STATELESS_VERSION,
};
use hyper::HeaderMap;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::http_session::HttpSession;
use super::limits::{ASIDE_TIMEOUT, INPUT_QUEUE_MAX};
use super::link::Link;
use super::route::Input;
use super::switchboard::{Delivery, SUBSCRIPTION, Switchboard};
use super::transport;
use crate::entry::values::{member, part};

pub(crate) use super::switchboard::{News, Owner, Question};

/// A JSON object whose values stay as they were written.
pub(crate) type RawObject = BTreeMap<String, Box<RawValue>>;
pub(crate) type OnProgress<'a> = &'a (dyn Fn(ToolProgress) + Send + Sync);
pub(crate) type OnNews<'a> = &'a (dyn Fn(News) + Send + Sync);

pub(crate) fn raw(value: &impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("JSON values serialise")
}

/// Works like [`raw`], which would read the text once more.
pub(crate) fn text_of(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("JSON values serialise")
}

/// Why a request has no result.
pub(crate) enum Failure {
    /// The server has not acted on it, and needs a new session.
    SessionLost(ApiError),
    /// The response is a JSON-RPC error with this code.
    Refused(i64, ApiError),
    Other(ApiError),
}

impl Failure {
    /// Returns whether the next call should begin afresh: another server may have taken the name.
    pub(crate) fn ends_session(&self) -> bool {
        match self {
            Self::SessionLost(_) => true,
            Self::Refused(..) => false,
            Self::Other(error) => error.code == Code::AgentFailed,
        }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        let (Failure::SessionLost(error) | Failure::Refused(_, error) | Failure::Other(error)) =
            failure;
        error
    }
}

/// Dropping a session ends it at its server.
pub(crate) struct Session {
    pub(super) board: Arc<Switchboard>,
    inputs: mpsc::Sender<Input>,
    /// Closes when the session is dropped.
    _alive: oneshot::Sender<()>,
    greeting: Value,
    pub(super) is_stateless: bool,
    has_state: bool,
    pub(super) next_id: AtomicU64,
}

/// Withdraws a request if its caller leaves before the response.
struct Cancellation<'a> {
    session: &'a Session,
    id: &'a str,
    method: &'a str,
}

impl Session {
    /// Opens a session for a client that can answer no questions.
    pub(crate) async fn open(link: Link) -> Result<Self, ApiError> {
        Self::open_for(link, Owner::default()).await
    }

    pub(crate) async fn open_for(link: Link, owner: Owner) -> Result<Self, ApiError> {
        let (inputs, queue) = mpsc::channel(INPUT_QUEUE_MAX);
        let (alive, dropped) = oneshot::channel();
        let board = Switchboard::new(link, owner, &inputs);
        let http = HttpSession::new(board.clone(), None);
        let mut running = transport::run(board.clone(), http.clone(), queue);
        let mut session = Self {
            board: board.clone(),
            inputs,
            _alive: alive,
            greeting: Value::Null,
            is_stateless: false,
            has_state: false,
            next_id: AtomicU64::new(0),
        };

        session.board.link.agent.spawn(async move {
            tokio::select! {
                () = &mut running => return,
                _ = dropped => {}
            }
            // Cancellations and the DELETE still go out. An unanswered handshake is cut off.
            if board.headers.get().is_some() {
                timeout(ASIDE_TIMEOUT, running).await.ok();
            }
        });

        // Whether the server keeps state shows only in its answer to the handshake.
        session.greet(&http).await?;
        session.has_state = !session.is_stateless && http.has_state();
        Ok(session)
    }

    async fn greet(&mut self, http: &HttpSession) -> Result<(), ApiError> {
        let params = RawObject::from([
            ("protocolVersion".into(), raw(&LATEST_SESSION_VERSION)),
            ("capabilities".into(), raw(&self.board.owner.capabilities)),
            ("clientInfo".into(), raw(&program())),
        ]);
        let outcome = self.ask(INITIALIZE, params).await;
        let (response, headers) = match outcome {
            // A server that refuses the handshake may speak only the stateless generation.
            Err(Failure::Refused(_, error)) if error.code == Code::AgentFailed => {
                self.is_stateless = true;
                self.ask(DISCOVER, RawObject::new()).await.map_err(|_| error)?
            }
            // A server of both generations that keeps no session can ask only in the later one.
            Ok(first) if !http.has_state() && !self.board.owner.capabilities.is_empty() => {
                self.is_stateless = true;
                let second = self.ask(DISCOVER, RawObject::new()).await.ok();
                let second =
                    second.filter(|it| it.0.to_value()["result"]["supportedVersions"].is_array());
                self.is_stateless = second.is_some();
                second.unwrap_or(first)
            }
            outcome => outcome?,
        };

        self.greeting = response.to_value()["result"].take();
        self.board.headers.get_or_init(|| headers);
        if !self.is_stateless {
            self.notify(Message::new(&json!({ "jsonrpc": "2.0", "method": INITIALIZED })));
        }
        self.subscribe();
        Ok(())
    }

    /// Asks a stateless server for the changes of its lists, unless that request still runs.
    fn subscribe(&self) {
        if !self.is_stateless || self.board.owner.on_news.is_none() {
            return;
        }
        let mut filter = Map::new();
        for list in ["tools", "prompts", "resources"] {
            if self.greeting["capabilities"][list]["listChanged"] == true {
                filter.insert(format!("{list}ListChanged"), true.into());
            }
        }
        if !filter.is_empty() && !self.board.is_subscribed.swap(true, Ordering::Relaxed) {
            let params = RawObject::from([("notifications".into(), raw(&filter))]);
            self.board.outbox.send(self.compose(SUBSCRIPTION, LISTEN, &params));
        }
    }

    /// Returns the result of the handshake, with the server's instructions and capabilities.
    pub(crate) fn greeting(&self) -> &Value {
        &self.greeting
    }

    /// Returns the HTTP headers that came with the greeting.
    pub(crate) fn headers(&self) -> &HeaderMap {
        self.board.headers.get().expect("an open session has been greeted")
    }

    pub(crate) fn is_sticky(&self) -> bool {
        self.headers().contains_key(STICKY)
    }

    /// Returns whether the server can tell this session from others.
    pub(crate) fn has_state(&self) -> bool {
        self.has_state
    }

    /// Returns why the session takes no more requests, if it does not.
    pub(crate) fn loss(&self) -> Option<ApiError> {
        self.board.loss.get().cloned()
    }

    pub(crate) fn notify(&self, notification: Message) {
        self.board.outbox.send(notification);
    }

    /// Returns the response to a request, be it a result or an error. Dropping the future cancels it.
    pub(crate) async fn request(
        &self,
        method: &str,
        params: RawObject,
        on_news: OnNews<'_>,
    ) -> Result<Message, Failure> {
        Ok(self.exchange(method, &params, on_news).await?.0)
    }

    /// Works like [`Self::request`], and also returns the headers of the HTTP reply.
    pub(crate) async fn exchange(
        &self,
        method: &str,
        params: &RawObject,
        on_news: OnNews<'_>,
    ) -> Result<(Message, HeaderMap), Failure> {
        if let Some(why) = self.loss() {
            return Err(Failure::SessionLost(why));
        }
        self.subscribe();
        let ended = || self.board.link.broken(&"the session has ended");
        let room = self.inputs.reserve().await.map_err(|_| Failure::SessionLost(ended()))?;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed).to_string();
        let mut message = self.compose(&id, method, params);
        let mut deliveries = self.board.register(&id, &mut message);
        let _cancellation = Cancellation { session: self, id: &id, method };
        room.send(Input::Message(Outgoing { message, is_movable: true }));
        loop {
            tokio::select! { biased;
                Some(delivery) = deliveries.recv() => match delivery {
                    Delivery::News(news) => on_news(news),
                    Delivery::Outcome(outcome) => return outcome,
                },
                () = self.inputs.closed() => return Err(ended().into()),
            }
        }
    }

    /// Sends a request of our own, for which an error response is a failure.
    pub(super) async fn ask(
        &self,
        method: &str,
        params: RawObject,
    ) -> Result<(Message, HeaderMap), Failure> {
        let answer = self.exchange(method, &params, &|news| self.board.tell_owner(news)).await?;
        self.check(&answer.0)?;
        Ok(answer)
    }

    /// Returns the result in a response, as the server has written it.
    pub(crate) fn result(&self, response: &Message) -> Result<Box<RawValue>, Failure> {
        self.check_result(response)?;
        part(&response.line, "result").ok_or_else(|| self.malformed())
    }

    /// Fails like [`Self::result`], but does not read the result, which may be large.
    pub(crate) fn check_result(&self, response: &Message) -> Result<(), Failure> {
        self.check(response)?;
        if response.has_object_result() { Ok(()) } else { Err(self.malformed()) }
    }

    fn malformed(&self) -> Failure {
        self.board.link.failure(&Value::Null, "its result is not a JSON object").into()
    }

    fn check(&self, response: &Message) -> Result<(), Failure> {
        let code = response.seen.error_code;
        if response.has(Part::Result) && code.is_none() {
            return Ok(());
        }
        let error = self.board.link.rpc_failure(&response.to_value()["error"]);
        Err(Failure::Refused(code.unwrap_or_default(), error))
    }

    fn compose(&self, id: &str, method: &str, params: &RawObject) -> Message {
        // The caller's values for these describe its own connection.
        let mut meta: RawObject = member(params, "_meta").unwrap_or_default();
        for (name, value) in [
            ("protocolVersion", raw(&STATELESS_VERSION)),
            ("clientCapabilities", raw(&self.board.owner.capabilities)),
            ("clientInfo", raw(&program())),
        ] {
            let key = format!("io.modelcontextprotocol/{name}");
            if self.is_stateless {
                meta.insert(key, value);
            } else {
                meta.remove(&key);
            }
        }

        // The other parameters may be large, so they are borrowed.
        let meta = (!meta.is_empty()).then(|| raw(&meta));
        let mut params: BTreeMap<&str, &RawValue> =
            params.iter().map(|(key, value)| (key.as_str(), &**value)).collect();
        params.remove("_meta");
        params.extend(meta.as_deref().map(|meta| ("_meta", meta)));
        Message::request(id, method, &text_of(&params))
    }
}

impl Drop for Cancellation<'_> {
    fn drop(&mut self) {
        // MCP forbids cancelling the handshake.
        if self.session.board.withdraw(self.id) && self.method != INITIALIZE {
            self.session.notify(Message::cancellation(self.id));
        }
    }
}

/// Returns how Homing introduces itself in MCP.
pub(crate) fn program() -> Value {
    json!({ "name": "homing", "version": env!("CARGO_PKG_VERSION") })
}
