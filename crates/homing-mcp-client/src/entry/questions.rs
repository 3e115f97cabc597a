//! Carries servers' questions to the assistant, also from one generation of MCP to the other.
//!
//! In a session, a question is a request of the server's while the call waits. Without one, the call
//! returns `input_required`, and the client repeats it with the answers.

use std::collections::{BTreeMap, VecDeque};

use futures_util::stream::BoxStream;
use homing_mcp::message::Message;
use homing_mcp::wire::INVALID_REQUEST;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::daemon::OnMessage;
use super::values::{is_for_client, message_of, object, part, random_id};
use crate::client::session::{RawObject, raw};
use crate::limits::QUESTIONS_MAX;
use crate::server::{Response, rpc_error};

/// How the entry's own `requestState` begins.
pub(super) const STATE_PREFIX: &str = "homing-question-";
/// The key of the one question in its `inputRequests`.
pub(super) const KEY: &str = "question";

pub(super) struct Questions {
    /// Those that came outside any request. Whichever stream is open to the assistant takes them.
    strays: (mpsc::Sender<Message>, tokio::sync::Mutex<mpsc::Receiver<Message>>),
    /// Who waits for the answers to stateless servers, by the question's ID.
    asked: Mutex<BTreeMap<String, oneshot::Sender<Message>>>,
    /// The calls that a stateless client has yet to repeat, by the question's ID, oldest first.
    suspended: Mutex<VecDeque<(String, Work)>>,
}

pub(super) type Work = BoxStream<'static, Step>;

pub(super) enum Step {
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

    pub(super) fn suspend(&self, question: &Message, work: Work) -> RawObject {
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

    pub(super) fn resume(&self, id: &str) -> Option<Work> {
        let mut suspended = self.suspended.lock();
        let at = suspended.iter().position(|it| it.0 == id)?;
        Some(suspended.remove(at)?.1)
    }
}

pub(super) fn unanswered() -> Value {
    rpc_error(INVALID_REQUEST, "the client has not answered the server's question")
}
