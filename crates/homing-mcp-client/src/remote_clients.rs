//! The MCP clients in other programs, which reach their sessions through the local API.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use futures_util::stream::BoxStream;
use futures_util::{FutureExt, future};
use homing_api::tool_clients::{
    ToolAnswer, ToolClientRequest, ToolMessage, ToolRequest, ToolResponse,
};
use homing_api::{ApiError, Code};
use homing_mcp::message::{Frame, Message, Part};
use parking_lot::Mutex;

use crate::calls::Calls;
use crate::client::session::{News, Question};
use crate::entry::values::{is_for_client, json_of, random_id};
use crate::limits::QUESTIONS_MAX;
use crate::progress::{self, Reporter};
use crate::sessions::Sessions;

/// The clients whose event streams are open.
pub struct RemoteClients {
    calls: Calls,
    open: Mutex<BTreeMap<String, Weak<RemoteClient>>>,
}

struct RemoteClient {
    sessions: Arc<Sessions>,
    questions: Arc<Questions>,
}

/// The questions that wait for a client's answer, oldest first.
struct Questions {
    client: String,
    open: Mutex<VecDeque<OpenQuestion>>,
}

struct OpenQuestion {
    /// The ID that the client has seen, as JSON text. Servers' own IDs would collide.
    id: String,
    server: String,
    question: Question,
}

impl RemoteClients {
    /// Creates an empty table.
    #[must_use]
    pub fn new(calls: &Calls) -> Self {
        Self { calls: calls.clone(), open: Mutex::default() }
    }

    /// Adds a client, and returns the messages that belong to none of its requests. Dropping them
    /// ends its sessions.
    pub fn open(&self, mut request: ToolClientRequest) -> BoxStream<'static, ToolMessage> {
        request.capabilities.shift_remove("roots");
        let id = random_id();
        progress::stream(|reporter| {
            let questions = Arc::new(Questions { client: id.clone(), open: Mutex::default() });
            reporter.report(questions.event());
            let asked = questions.clone();
            let listener =
                move |server: &str, news: News| asked.pass(server, news, &reporter, |it| it);
            let sessions = self.calls.client(&id, request.capabilities, Arc::new(listener));
            let client = Arc::new(RemoteClient { sessions, questions });
            let mut open = self.open.lock();
            open.retain(|_, client| client.strong_count() > 0);
            open.insert(id, Arc::downgrade(&client));
            async move {
                let _held = client;
                future::pending::<ToolMessage>().await
            }
            .boxed()
        })
    }

    /// Sends a request at most once, and reports what its server sends meanwhile as an `event`.
    ///
    /// # Errors
    /// `not_found` for an unknown client, or why the server cannot be reached.
    pub async fn request<T: Send>(
        &self,
        request: &ToolRequest,
        reporter: &Reporter<T>,
        event: fn(ToolMessage) -> T,
    ) -> Result<ToolResponse, ApiError> {
        let ToolRequest { server, method, .. } = request;
        let client = self.find(&request.client)?;
        let params = serde_json::from_str(request.params.get())
            .map_err(|_| ApiError::new(Code::Usage, "the parameters must be a JSON object"))?;
        let on_news = |news: News| client.questions.pass(server, news, reporter, event);
        let done = self.calls.request(&client.sessions, server, method, &params, &on_news).await?;
        let response = ToolResponse {
            member: done.member,
            has_state: done.has_state,
            refusal: done.refusal,
            message: json_of(done.value),
            ..Default::default()
        };
        Ok(response)
    }

    /// Passes an answer on, and returns whether its question was still open.
    ///
    /// # Errors
    /// `not_found` for an unknown client, and `usage` for a message that is not a response.
    pub fn answer(&self, answer: &ToolAnswer) -> Result<bool, ApiError> {
        let client = self.find(&answer.client)?;
        let response = Frame::parse(answer.message.get().as_bytes()).messages.pop();
        let response = response
            .filter(|it| it.response_id().is_some())
            .ok_or_else(|| ApiError::new(Code::Usage, "the message must be a JSON-RPC response"))?;
        let open = client.questions.take(|it| Some(it.id.as_str()) == response.response_id());
        let Some(open) = open else { return Ok(false) };
        open.question.answer(response);
        Ok(true)
    }

    fn find(&self, id: &str) -> Result<Arc<RemoteClient>, ApiError> {
        self.open.lock().get(id).and_then(Weak::upgrade).ok_or_else(|| {
            ApiError::new(Code::NotFound, "the client has ended, and its sessions with it")
                .hint("open another, and keep its event stream open")
        })
    }
}

impl Questions {
    fn event(&self) -> ToolMessage {
        let mut event = ToolMessage::default();
        event.client.clone_from(&self.client);
        event
    }

    fn pass<T>(
        &self,
        server: &str,
        news: News,
        reporter: &Reporter<T>,
        event: fn(ToolMessage) -> T,
    ) {
        let message = match news {
            News::Question(question) => self.add(server, question),
            News::Notification(message) => match &message.seen.cancels {
                Some(id) => self.withdraw(server, id),
                None => Some(message),
            },
        };
        let Some(message) = message else { return };
        reporter.pass(message, |message| {
            let mut passed = self.event();
            passed.server = Some(server.to_owned());
            passed.message = Some(json_of(message));
            event(passed)
        });
    }

    fn add(&self, server: &str, question: Question) -> Option<Message> {
        let mut message = Some(question.message.clone()).filter(is_for_client)?;
        let id = format!("\"{}\"", random_id());
        message.replace(Part::Id, &id);
        let mut open = self.open.lock();
        if open.len() >= QUESTIONS_MAX {
            open.pop_front();
        }
        open.push_back(OpenQuestion { id, server: server.to_owned(), question });
        Some(message)
    }

    fn withdraw(&self, server: &str, id: &str) -> Option<Message> {
        let open =
            self.take(|it| it.server == server && it.question.message.request_id() == Some(id))?;
        open.question.forget();
        Some(Message::cancellation(&open.id))
    }

    fn take(&self, is_wanted: impl Fn(&OpenQuestion) -> bool) -> Option<OpenQuestion> {
        let mut open = self.open.lock();
        let at = open.iter().position(is_wanted)?;
        open.remove(at)
    }
}
