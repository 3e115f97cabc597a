//! Runs a request together with all that its server sends meanwhile.

use std::sync::Arc;

use futures_util::{FutureExt, StreamExt};
use homing_mcp::message::{Message, Part};
use homing_mcp::wire::INVALID_PARAMS;
use serde_json::Value;

use super::forward::Exchange;
use super::questions::{KEY, STATE_PREFIX, Step, Work, unanswered};
use super::state::Entry;
use super::values::member;
use crate::calls::CALLS;
use crate::client::session::RawObject;
use crate::progress::{self, Reporter};
use crate::server::{Request, Response, rpc_error};

impl Entry {
    /// Runs a request whose server may ask the assistant something.
    ///
    /// Until the response comes, the server's progress, logs and questions go to `reporter`. A
    /// *question* is a request from the server, which waits for the assistant's answer.
    pub(super) async fn converse(
        self: &Arc<Self>,
        request: &Request,
        reporter: &Reporter<Message>,
    ) -> Response {
        let mut work = self.begin_or_resume(request).await?;

        // A client with a session takes everything. A stateless one takes logs only if this request
        // asks for them, and unrelated questions only during a call that its model or user sees.
        let meta = request.meta();
        let is_stateless = request.is_stateless();
        let takes_logs = !is_stateless || meta.contains_key("io.modelcontextprotocol/logLevel");
        let takes_questions = !is_stateless || CALLS.contains(&request.method.as_str());

        let mut has_asked = false;
        loop {
            // A stray question belongs to no request, so any open one carries it. Once the entry is
            // closed, no answer can come, so a request that has passed on a question gives up.
            let step = tokio::select! { biased;
                step = work.next() => step.expect("work ends with its response"),
                question = self.questions.next_stray(), if takes_questions => Step::Message(question),
                () = self.until_closed(), if has_asked => return Err(unanswered()),
            };
            let mut message = match step {
                Step::Message(message) => message,
                Step::Done(response) => return response,
            };

            // A stateless client takes a question only as a result, and answers it by repeating the
            // request. The work is kept until then.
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

    /// Starts the work for a request, or resumes the work whose question the request answers.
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

        // The state is ours, so a stateless client is repeating its request. The server is still
        // waiting, and gets an error if the client has brought no answer.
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
