//! The local MCP client on standard input and output, shared by all transports.
//!
//! One task reads and one writes, so cancelling a caller never leaves half a line behind.

use std::sync::Arc;

use homing_api::ApiError;
use serde_json::Value;
use tokio::io::BufReader;
use tokio::sync::{Mutex, mpsc, watch};

use super::limits::QUEUE_MAX;
use super::requests::Requests;
use super::wire::{self, Frame, INITIALIZE, INITIALIZED, Message};
use crate::output;

#[derive(Debug)]
pub(super) struct LocalClient {
    state: watch::Sender<State>,
    /// The message that has been looked at but not taken, and those after it.
    input: Mutex<(Option<Message>, mpsc::Receiver<Message>)>,
    /// Queues our own error responses to the server; weak, so that the queue ends with the input.
    replies: mpsc::WeakSender<Message>,
    /// Lines for standard output; `None` stops the writer.
    output: mpsc::Sender<Option<Vec<String>>>,
}

#[derive(Debug, Default)]
struct State {
    requests: Requests,
    handshake: Handshake,
}

/// The client's opening messages, kept for replay to a restarted server.
#[derive(Clone, Debug, Default)]
pub(super) struct Handshake {
    pub(super) initialize: Option<Message>,
    pub(super) initialized: Option<Message>,
}

impl LocalClient {
    pub(super) fn start() -> Arc<Self> {
        let (messages, input) = mpsc::channel(QUEUE_MAX);
        let (output, lines) = mpsc::channel(QUEUE_MAX);
        let state = watch::Sender::new(State::default());
        let replies = messages.downgrade();
        let client = Arc::new(Self { state, input: Mutex::new((None, input)), replies, output });
        tokio::spawn(client.clone().read_stdin(messages));
        tokio::spawn(write_stdout(lines));
        client
    }

    async fn read_stdin(self: Arc<Self>, messages: mpsc::Sender<Message>) {
        let mut stdin = BufReader::new(tokio::io::stdin());
        while let Ok(Some(frame)) = wire::read_frame(&mut stdin).await {
            let mut forward = Vec::new();
            self.update(|requests| forward = requests.on_input(frame)).await;
            for message in forward {
                messages.send(message).await.expect("`self` owns the receiver");
            }
        }
    }

    /// Applies a change and queues the resulting output in one step.
    async fn update(&self, change: impl FnOnce(&mut Requests)) {
        let Ok(permit) = self.output.reserve().await else { return };
        self.state.send_modify(|state| {
            change(&mut state.requests);
            let lines = state.requests.take_output();
            if !lines.is_empty() {
                permit.send(Some(lines));
            }
        });
    }

    /// Waits for the next message without taking it, and returns whether it is a request.
    pub(super) async fn next_is_request(&self) -> bool {
        let (first, rest) = &mut *self.input.lock().await;
        if first.is_none() {
            *first = rest.recv().await;
        }
        first.as_ref().is_some_and(|message| message.request_id().is_some())
    }

    /// Returns the next message for the server, or `None` at the end of input.
    pub(super) async fn next(&self) -> Option<Message> {
        let (first, rest) = &mut *self.input.lock().await;
        let message = match first.take() {
            Some(message) => message,
            None => rest.recv().await?,
        };
        self.state.send_modify(|State { requests, handshake }| {
            if let Some(id) = message.request_id() {
                requests.on_sent(id);
            }
            match message.method() {
                Some(INITIALIZE) => {
                    *handshake = Handshake { initialize: Some(message.clone()), initialized: None };
                }
                Some(INITIALIZED) => handshake.initialized = Some(message.clone()),
                _ => {}
            }
        });
        Some(message)
    }

    pub(super) async fn deliver(&self, message: Message) {
        self.update(|requests| requests.on_output(message)).await;
    }

    /// Delivers a frame from the server, except for the response to `awaited`, which is returned.
    ///
    /// A defective message becomes an error response to whichever side is waiting.
    pub(super) async fn receive(&self, frame: Frame, awaited: Option<&Value>) -> Option<Message> {
        if let Some(defect) = &frame.defect {
            let why = defect.why.as_ref().unwrap_or(&defect.message);
            output::inform(&format!("warning: dropped output of the MCP server: {why}"));
        }
        let mut response = None;
        for mut message in frame.messages.into_iter().filter(|m| m.value.is_object()) {
            if let Some(defect) = &frame.defect {
                if let (Some(id), Some(replies)) = (message.request_id(), self.replies.upgrade()) {
                    replies.try_send(Message::failure(id, defect)).ok();
                }
                let Some(id) = message.response_id() else { continue };
                message = Message::failure(id, defect);
            }
            if awaited.is_some() && message.response_id() == awaited {
                response = Some(message);
            } else {
                self.forget_refused_handshake(&message);
                self.deliver(message).await;
            }
        }
        response
    }

    /// Keeps a refused `initialize` from being replayed. A restarted server could accept it, and
    /// would then reject the protocol version that the client went on to use.
    fn forget_refused_handshake(&self, response: &Message) {
        let Some(id) = response.response_id() else { return };
        self.state.send_if_modified(|State { requests, handshake }| {
            let opening = handshake.initialize.as_ref().and_then(Message::request_id);
            if opening == Some(id) && requests.is_pending(id) && response.value["error"].is_object()
            {
                *handshake = Handshake::default();
            }
            false
        });
    }

    /// Reports a failed `message`, as an error response if it is a request or else on stderr.
    pub(super) async fn fail(&self, message: &Message, error: &ApiError) {
        match message.request_id() {
            Some(id) if self.is_pending(id) => self.deliver(Message::failure(id, error)).await,
            Some(_) => {}
            None => output::inform(&format!("warning: a message was not delivered: {error}")),
        }
    }

    /// Fails every request that may have reached the server, other than `except`.
    pub(super) async fn fail_sent(&self, error: &ApiError, except: Option<&Value>) {
        self.update(|requests| requests.fail_sent(error, except)).await;
    }

    pub(super) fn handshake(&self) -> Handshake {
        self.state.borrow().handshake.clone()
    }

    pub(super) fn is_pending(&self, id: &Value) -> bool {
        self.state.borrow().requests.is_pending(id)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.borrow().requests.is_idle()
    }

    pub(super) fn input_ended(&self) -> bool {
        self.replies.strong_count() == 0
    }

    /// Waits until a request has been answered or cancelled.
    pub(super) async fn settled(&self, id: &Value) {
        drop(self.state.subscribe().wait_for(|state| !state.requests.is_pending(id)).await);
    }

    /// Waits until no response is due.
    pub(super) async fn idle(&self) {
        drop(self.state.subscribe().wait_for(|state| state.requests.is_idle()).await);
    }

    /// Waits until the server has answered what it was sent.
    pub(super) async fn answered(&self) {
        drop(self.state.subscribe().wait_for(|state| state.requests.is_answered()).await);
    }

    /// Waits until standard output can no longer be written.
    pub(super) async fn gone(&self) {
        self.output.closed().await;
    }

    /// Writes the remaining output and stops the writer.
    pub(super) async fn finish(&self) {
        self.output.send(None).await.ok();
        self.gone().await;
    }
}

async fn write_stdout(mut queue: mpsc::Receiver<Option<Vec<String>>>) -> Result<(), ApiError> {
    let mut stdout = tokio::io::stdout();
    while let Some(Some(lines)) = queue.recv().await {
        for line in lines {
            wire::write_line(&mut stdout, line).await?;
        }
    }
    Ok(())
}
