//! The dispatcher under Homing's own MCP servers: the entry and `mcp serve`.
//!
//! It speaks both generations of MCP, and passes JSON on as text, so that numbers keep their digits.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use homing_api::{ApiError, Code};
use homing_mcp::message::Message;
use homing_mcp::methods::{Access, Method};
use homing_mcp::wire::{
    DISCOVER, INITIALIZE, INVALID_PARAMS, LATEST_SESSION_VERSION, METHOD_NOT_FOUND, PING,
    SESSION_VERSIONS, STATELESS_VERSION, UNSUPPORTED_VERSION,
};
use parking_lot::Mutex;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::client::session::{RawObject, program, raw, text_of};
pub use crate::entry::values::{CallParams, object, structured};
use crate::entry::values::{member, part};
use crate::limits::REQUESTS_MAX;
use crate::progress::{self, Reporter};

/// The members of a result, or a JSON-RPC error.
pub type Response = Result<BTreeMap<String, Box<RawValue>>, Value>;

/// What one client is served.
#[async_trait]
pub trait Server: Send + Sync + 'static {
    /// Returns an object with the `capabilities` and the `instructions`.
    async fn greet(&self, request: &Request) -> Value;

    /// Answers a request other than a greeting or a ping.
    async fn answer(self: Arc<Self>, request: &Request, reporter: &Reporter<Message>) -> Response;

    /// Takes the client's response to a question.
    async fn on_response(&self, _response: Message) {}

    /// Returns the messages that belong to no request, for a client that has a session.
    fn news(self: Arc<Self>) -> BoxStream<'static, Message> {
        stream::empty().boxed()
    }

    /// Ends whatever waits for the client, which will send nothing more.
    fn close(&self) {}
}

/// A client's request.
#[derive(Clone)]
pub struct Request {
    /// Its method.
    pub method: String,
    /// Its ID, as JSON text.
    pub(crate) id: String,
    pub(crate) params: RawObject,
    /// The protocol version, which only a stateless request has.
    version: Option<String>,
}

impl Request {
    /// Reads the parameters of `tools/call`.
    ///
    /// # Errors
    /// The JSON-RPC error for a call that names no tool.
    pub fn call_params(&self) -> Result<CallParams<'_>, Value> {
        CallParams::of(&self.params)
            .ok_or_else(|| rpc_error(INVALID_PARAMS, "`name` must be the name of a tool"))
    }

    /// Answers for a server that lacks the method. Clients ask for lists that were never offered.
    ///
    /// # Errors
    /// The JSON-RPC error for any method but a list.
    pub fn decline(&self) -> Response {
        match Method::named(&self.method).map(|method| method.access) {
            Some(Access::List(key)) => Ok(object(&json!({ key: [] }))),
            _ => Err(rpc_error(METHOD_NOT_FOUND, "unknown method")),
        }
    }

    pub(crate) fn is_stateless(&self) -> bool {
        self.version.is_some()
    }

    pub(crate) fn meta(&self) -> RawObject {
        member(&self.params, "_meta").unwrap_or_default()
    }
}

/// Runs the requests of one client.
pub struct Dispatcher {
    server: Arc<dyn Server>,
    /// What cancels each running request, by its ID.
    running: Mutex<BTreeMap<String, watch::Sender<bool>>>,
}

impl Dispatcher {
    /// Creates a dispatcher with no running request.
    #[must_use]
    pub fn new(server: Arc<dyn Server>) -> Self {
        Self { server, running: Mutex::default() }
    }

    /// Returns what the client is sent because of a message. Dropping the stream cancels a request.
    pub fn handle(&self, message: Message) -> BoxStream<'static, Message> {
        let server = self.server.clone();
        if message.response_id().is_some() {
            let passing = stream::once(async move { server.on_response(message).await });
            return passing.filter_map(|()| async { None }).boxed();
        }

        // A request that has ended has dropped its receiver, and no longer counts towards the
        // limit.
        let mut running = self.running.lock();
        running.retain(|_, cancel| !cancel.is_closed());
        let Some(id) = message.request_id().map(str::to_owned) else {
            if let Some(cancel) = message.seen.cancels.and_then(|id| running.remove(&id)) {
                cancel.send_replace(true);
            }
            return stream::empty().boxed();
        };

        if running.len() >= REQUESTS_MAX {
            let error = ApiError::new(Code::LimitReached, "too many requests at once");
            return stream::iter([Message::failure(&id, &error)]).boxed();
        }

        let mut cancelled = running.entry(id.clone()).or_default().subscribe();
        let request = Request {
            id,
            params: part(&message.line, "params").unwrap_or_default(),
            method: message.seen.method.clone().unwrap_or_default(),
            version: message.seen.version.clone(),
        };
        let messages = progress::stream(|reporter| {
            async move {
                match result(server, &request, &reporter).await {
                    Ok(result) => Message::response(&request.id, &finish(result, &request)),
                    Err(error) => Message::error_response(&request.id, &error),
                }
            }
            .boxed()
        });
        messages.take_until(async move { cancelled.changed().await }).boxed()
    }
}

async fn result(
    server: Arc<dyn Server>,
    request: &Request,
    reporter: &Reporter<Message>,
) -> Response {
    if let Some(version) = request.version.as_ref().filter(|it| *it != STATELESS_VERSION) {
        let mut error = rpc_error(UNSUPPORTED_VERSION, "unsupported protocol version");
        error["data"] = json!({ "supported": [STATELESS_VERSION], "requested": version });
        return Err(error);
    }
    match request.method.as_str() {
        INITIALIZE => {
            let wanted: String = member(&request.params, "protocolVersion").unwrap_or_default();
            let version = SESSION_VERSIONS.into_iter().find(|known| wanted == *known);
            let mut greeting = server.greet(request).await;
            greeting["protocolVersion"] = version.unwrap_or(LATEST_SESSION_VERSION).into();
            greeting["serverInfo"] = program();
            Ok(object(&greeting))
        }
        DISCOVER => {
            let mut greeting = server.greet(request).await;
            greeting["supportedVersions"] = json!([STATELESS_VERSION]);
            greeting["_meta"] = json!({ "io.modelcontextprotocol/serverInfo": program() });
            Ok(object(&greeting))
        }
        PING => Ok(RawObject::new()),
        _ => server.answer(request, reporter).await,
    }
}

/// Fits a result to the client's generation of MCP, which need not be that of a peer's server.
fn finish(mut result: RawObject, request: &Request) -> String {
    if request.is_stateless() {
        result.entry("resultType".to_owned()).or_insert_with(|| raw(&"complete"));
        let method = request.method.as_str();
        if method.ends_with("/list") || [DISCOVER, "resources/read"].contains(&method) {
            result.entry("ttlMs".to_owned()).or_insert_with(|| raw(&0));
            result.entry("cacheScope".to_owned()).or_insert_with(|| raw(&"private"));
        }
        return text_of(&result);
    }
    result.remove("resultType");
    if let Some(value) = result.get_mut("structuredContent").filter(|it| !it.get().starts_with('{'))
    {
        *value = raw(&BTreeMap::from([("result", &*value)]));
    }
    text_of(&result)
}

/// Builds a JSON-RPC error.
#[must_use]
pub fn rpc_error(code: i64, message: &str) -> Value {
    json!({ "code": code, "message": message })
}
