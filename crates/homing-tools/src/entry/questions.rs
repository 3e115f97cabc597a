//! Carries servers' questions to the assistant, also from one generation of MCP to the other.
//!
//! In a session, a question is a request of the server's while the call waits. Without one, the call
//! returns `input_required`, and the client repeats it with the answers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use homing_mcp::message::{Message, Part};
use homing_mcp::wire::{INVALID_PARAMS, INVALID_REQUEST};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::Entry;
use super::daemon::OnMessage;
use super::forward::Exchange;
use super::values::{is_for_client, member, message_of, object, part, random_id};
use crate::calls::CALLS;
use crate::client::session::{RawObject, raw};
use crate::limits::QUESTIONS_MAX;
use crate::progress::{self, Reporter};
use crate::server::{Request, Response, rpc_error};

/// How the entry's own `requestState` begins.
const STATE_PREFIX: &str = "homing-question-";
/// The key of the one question in its `inputRequests`.
const KEY: &str = "question";

pub(super) struct Questions {
    /// Those that came outside any request. Whichever stream is open to the assistant takes them.
    strays: (mpsc::Sender<Message>, tokio::sync::Mutex<mpsc::Receiver<Message>>),
    /// Who waits for the answers to stateless servers, by the question's ID.
    asked: Mutex<BTreeMap<String, oneshot::Sender<Message>>>,
    /// The calls that a stateless client has yet to repeat, by the question's ID, oldest first.
    suspended: Mutex<VecDeque<(String, Work)>>,
}

type Work = BoxStream<'static, Step>;

enum Step {
    Message(Message),
    Done(Response),
}

impl Questions {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUESTIONS_MAX);
        let strays = (sender, tokio::sync::Mutex::new(receiver));
        Self { strays, asked: Mutex::default(), suspended: Mutex::default() }
    }

    pub(super) fn queue(&self, question: Message) {
        self.strays.0.try_send(question).ok();
    }

    pub(super) async fn next_stray(&self) -> Message {
        self.strays.1.lock().await.recv().await.expect("`self` owns the sender")
    }

    /// Cancels the calls that wait for an answer.
    pub(super) fn clear(&self) {
        self.asked.lock().clear();
        self.suspended.lock().clear();
    }

    /// Puts one of a stateless server's `inputRequests` to a client that has a session.
    pub(super) async fn ask(&self, mut question: RawObject, send: OnMessage<'_>) -> Response {
        let id = raw(&random_id());
        question.extend([("jsonrpc".to_owned(), raw(&"2.0")), ("id".to_owned(), id.clone())]);
        let question = message_of(&raw(&question));
        if !is_for_client(&question) {
            return Ok(object(&json!({ "roots": [] })));
        }
        let (sender, answer) = oneshot::channel();
        self.asked.lock().retain(|_, waiter| !waiter.is_closed());
        self.asked.lock().insert(id.get().to_owned(), sender);
        send(question);
        let answer = answer.await.ok().and_then(|it| part(&it.line, "result"));
        answer.ok_or_else(unanswered)
    }

    /// Delivers the answer to [`Self::ask`], and returns any other.
    pub(super) fn deliver(&self, response: Message) -> Option<Message> {
        let Some(waiter) = self.asked.lock().remove(response.response_id()?) else {
            return Some(response);
        };
        waiter.send(response).ok();
        None
    }

    fn suspend(&self, question: &Message, work: Work) -> RawObject {
        let id = question.request_id().unwrap_or_default().to_owned();
        let state = format!("{STATE_PREFIX}{id}");
        let mut suspended = self.suspended.lock();
        if suspended.len() >= QUESTIONS_MAX {
            suspended.pop_front();
        }
        suspended.push_back((id, work));
        let mut asked: RawObject = serde_json::from_str(&question.line).unwrap_or_default();
        asked.retain(|key, _| key == "method" || key == "params");
        let mut result = object(&json!({ "resultType": "input_required", "requestState": state }));
        result.insert("inputRequests".to_owned(), raw(&BTreeMap::from([(KEY, asked)])));
        result
    }

    fn resume(&self, id: &str) -> Option<Work> {
        let mut suspended = self.suspended.lock();
        let at = suspended.iter().position(|it| it.0 == id)?;
        Some(suspended.remove(at)?.1)
    }
}

impl Entry {
    /// Runs a request whose server may ask the assistant something.
    pub(super) async fn converse(
        self: &Arc<Self>,
        request: &Request,
        reporter: &Reporter<Message>,
    ) -> Response {
        let mut work = self.begin_or_resume(request).await?;
        let meta = request.meta();
        let is_stateless = request.is_stateless();
        let takes_logs = !is_stateless || meta.contains_key("io.modelcontextprotocol/logLevel");
        let takes_questions = !is_stateless || CALLS.contains(&request.method.as_str());
        let mut has_asked = false;
        loop {
            let step = tokio::select! { biased;
                step = work.next() => step.expect("work ends with its response"),
                question = self.questions.next_stray(), if takes_questions => Step::Message(question),
                () = self.until_closed(), if has_asked => return Err(unanswered()),
            };
            let mut message = match step {
                Step::Message(message) => message,
                Step::Done(response) => return response,
            };
            has_asked |= message.request_id().is_some();
            if has_asked && is_stateless {
                return Ok(self.questions.suspend(&message, work));
            }
            if message.has(Part::Progress) {
                // A repeated request has a token of its own.
                let Some(token) = meta.get("progressToken") else { continue };
                message.replace(Part::Progress, token.get());
            }
            if takes_logs || !message.is_log() {
                reporter.pass(message, |it| it);
            }
        }
    }

    async fn begin_or_resume(self: &Arc<Self>, request: &Request) -> Result<Work, Value> {
        let state: String = member(&request.params, "requestState").unwrap_or_default();
        let Some(id) = state.strip_prefix(STATE_PREFIX) else {
            let (entry, request) = (self.clone(), request.clone());
            return Ok(progress::stream(|reporter| {
                async move {
                    let on_message = &|message: Message| reporter.pass(message, Step::Message);
                    let exchange = Exchange { entry: &entry, request: &request, on_message };
                    Step::Done(exchange.run().await)
                }
                .boxed()
            }));
        };
        let ended = || rpc_error(INVALID_PARAMS, "the call that asked this question has ended");
        let work = self.questions.resume(id).ok_or_else(ended)?;
        let answers: RawObject = member(&request.params, "inputResponses").unwrap_or_default();
        let response = match answers.get(KEY) {
            Some(answer) => Message::response(id, answer.get()),
            None => Message::error_response(id, &unanswered()),
        };
        self.daemon.answer(response).await;
        Ok(work)
    }
}

fn unanswered() -> Value {
    rpc_error(INVALID_REQUEST, "the client has not answered the server's question")
}
