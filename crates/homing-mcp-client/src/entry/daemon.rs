//! One assistant's client at the daemon, which is opened again after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use homing_api::client::EventStream;
use homing_api::tool_clients::{
    ToolAnswer, ToolClientRequest, ToolMessage, ToolRequest, ToolResponse,
};
use homing_api::tools::{ToolList, ToolQuery};
use homing_api::{ApiError, Client, Code};
use homing_mcp::message::Message;
use homing_mcp::wire::PING;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::task::JoinHandle;

use super::values::{json_of, message_of};
use crate::client::session::{RawObject, raw};
use crate::limits::REPORT_DELAY;
use crate::{calls, names};

/// Takes a server's name, and a message that belongs to no request.
type Listener = Arc<dyn Fn(&str, Message) + Send + Sync>;
pub(super) type OnMessage<'a> = &'a (dyn Fn(Message) + Send + Sync);

pub(super) struct Daemon {
    pub(super) api: Client,
    /// What the assistant can do.
    pub(super) capabilities: Mutex<Map<String, Value>>,
    listener: Listener,
    opening: tokio::sync::Mutex<()>,
    connection: Mutex<Option<Connection>>,
    sessions: Mutex<Sessions>,
}

/// Dropping it ends the sessions, and so does the death of this process.
struct Connection {
    id: String,
    reader: JoinHandle<()>,
}

/// Which sessions have state. A daemon that has restarted cannot know what was lost.
#[derive(Default)]
struct Sessions {
    /// The member's server, by each name under which it has been called.
    open: BTreeMap<String, String>,
    /// The same for earlier connections, until the assistant has been told.
    lost: BTreeMap<String, String>,
    /// The servers of which it has been told, if it is not known which ones it had used.
    told: Option<BTreeSet<String>>,
}

impl Daemon {
    pub(super) fn new(api: Client, listener: Listener) -> Self {
        Self {
            api,
            listener,
            capabilities: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            connection: Mutex::default(),
            sessions: Mutex::default(),
        }
    }

    /// Returns the client's ID, and opens the client first if necessary.
    pub(super) async fn client(&self) -> Result<String, ApiError> {
        let _turn = self.opening.lock().await;
        if let Some(id) = self.current() {
            return Ok(id);
        }
        self.disconnect();
        let mut request = ToolClientRequest::default();
        request.capabilities.clone_from(&self.capabilities.lock());
        let (id, events) = self.api.open_tool_client(&request).await?;
        let reader = homing_os::task::spawn(read(events, self.listener.clone()));
        *self.connection.lock() = Some(Connection { id: id.clone(), reader });
        Ok(id)
    }

    fn current(&self) -> Option<String> {
        self.connection
            .lock()
            .as_ref()
            .filter(|it| !it.reader.is_finished())
            .map(|it| it.id.clone())
    }

    pub(super) fn disconnect(&self) {
        self.connection.lock().take();
        let sessions = &mut *self.sessions.lock();
        sessions.lost.append(&mut sessions.open);
    }

    /// Notes that the assistant may have had a session with any server.
    pub(super) fn assume_losses(&self) {
        self.sessions.lock().told = Some(BTreeSet::new());
    }

    /// Lists tools with their definitions, as this assistant's sessions have them.
    pub(super) async fn tools(&self, mut query: ToolQuery) -> Result<ToolList, ApiError> {
        query.client = Some(self.client().await?);
        query.definitions = true;
        self.api.tools(&query).await
    }

    /// Sends a request at most once, unless the loss of its session has to be reported first.
    pub(super) async fn request(
        &self,
        server: &str,
        method: &str,
        params: &RawObject,
        on_message: OnMessage<'_>,
    ) -> Result<ToolResponse, ApiError> {
        let mut request = ToolRequest { client: self.client().await?, ..Default::default() };
        server.clone_into(&mut request.server);
        let is_call = calls::CALLS.contains(&method);
        if self.sessions.lock().is_in_doubt(server) {
            self.report_loss(request.clone(), is_call).await?;
        }
        (request.method, request.params) = (method.to_owned(), raw(params));
        let pass =
            |news: ToolMessage| news.message.as_deref().map(message_of).map_or((), on_message);
        let response = self.api.send_tool_request(&request, pass).await?;
        if is_call && response.has_state {
            self.sessions.lock().open.insert(server.to_owned(), answerer(server, &response));
        }
        Ok(response)
    }

    /// Fails if the session ended with an earlier connection. Only the failure of a call is seen.
    async fn report_loss(&self, mut ping: ToolRequest, is_call: bool) -> Result<(), ApiError> {
        // Only the daemon knows which member a name means.
        (ping.method, ping.params) = (PING.to_owned(), raw(&Map::new()));
        let pong = match self.api.send_tool_request(&ping, drop).await {
            // The daemon has a later loss to report, and waits for a call to do so.
            Err(error) if error.code == Code::StreamBroken => return Ok(()),
            pong => pong?,
        };
        let Some(lost) = self.sessions.lock().loss(&ping.server, &pong) else { return Ok(()) };
        if is_call {
            // Calls that were sent together with this one fail too.
            tokio::time::sleep(REPORT_DELAY).await;
            self.sessions.lock().on_reported(&lost);
        }
        Err(calls::lost(&lost))
    }

    /// Passes on the answer to a question. After a restart, nobody waits for it.
    pub(super) async fn answer(&self, response: Message) {
        let Some(client) = self.current() else { return };
        let mut answer = ToolAnswer::default();
        (answer.client, answer.message) = (client, json_of(response));
        self.api.answer_tool_question(&answer).await.ok();
    }
}

impl Sessions {
    fn is_in_doubt(&self, server: &str) -> bool {
        (self.told.is_some() || !self.lost.is_empty()) && !self.open.contains_key(server)
    }

    fn loss(&self, server: &str, pong: &ToolResponse) -> Option<String> {
        let reached = answerer(server, pong);
        let is_lost = self.lost.values().any(|lost| *lost == reached)
            || (pong.has_state && self.told.as_ref().is_some_and(|it| !it.contains(&reached)));
        self.lost.get(server).cloned().or(is_lost.then_some(reached))
    }

    fn on_reported(&mut self, server: &str) {
        self.lost.retain(|_, lost| lost != server);
        if let Some(told) = &mut self.told {
            told.insert(server.to_owned());
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

async fn read(mut events: EventStream, listener: Listener) {
    while let Ok(Some(event)) = events.recv().await {
        if let Ok(ToolMessage { server: Some(server), message: Some(json), .. }) =
            serde_json::from_str(&event.data)
        {
            listener(&server, message_of(&json));
        }
    }
}

/// Returns the one name of the server that has answered for `server`.
pub(super) fn answerer(server: &str, response: &ToolResponse) -> String {
    let service = names::parse(server).ok().and_then(|(_, service)| service);
    names::of(&response.member, &service.unwrap_or_else(names::default_service))
}
