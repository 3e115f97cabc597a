//! Sends one message to an agent, and follows its task until it settles.

use std::time::Duration;

use homing_api::peers::PeerSummary;
use homing_api::sse::SseDecoder;
use homing_api::{ApiError, Code, HOMING};
use homing_mcp::observe::TaskState;
use homing_os::clock::awake_since_boot;
use homing_os::spelling::is_tag;
use homing_registry::cards::Dialect;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::time::sleep;

use super::agent::Agent;
use super::dialect::{Interface, Question};
use super::limits::{OUTAGE_MAX, TASK_POLL_PAUSE};
use super::reply::{Reply, is_failure, is_settled};
use crate::client::reply::media_type;
use crate::tunnel::{BODY_BYTES_MAX, Tunnel};

/// Learns what happens during a call. `()` ignores it.
pub trait Observer {
    /// Reports which member was chosen for a tag.
    fn on_member(&mut self, _tag: &str, _member: &PeerSummary) {}
    /// Reports a part of a streamed answer.
    fn on_event(&mut self, _call: &Call, _event: &Reply) {}
    /// Reports that the stream has broken, so that the task is polled.
    fn on_lost_stream(&mut self, _task: &str) {}
}

impl Observer for () {}

/// How a call has ended.
pub struct Ending {
    /// The answer. If it was streamed, this may be only the last event that had a state.
    pub reply: Reply,
    /// Whether the observer has received the answer as events.
    pub is_streamed: bool,
}

impl Ending {
    /// Returns whether the task has ended without success.
    pub fn has_failed(&self) -> bool {
        self.reply.state().as_deref().is_some_and(is_failure)
    }
}

/// One call to an agent.
pub struct Call {
    agent: Agent,
    interface: Interface,
    has_streaming: bool,
    /// Has no text once that is sent, and the task's ID as soon as it is known.
    question: Question,
}

impl Call {
    /// Finds the agent and its card, which determines the protocol.
    ///
    /// # Errors
    /// If the agent is unreachable, or has no card with a supported interface.
    pub async fn prepare(
        tunnel: Tunnel,
        question: Question,
        observer: &mut impl Observer,
    ) -> Result<Self, ApiError> {
        if is_tag(&tunnel.peer) && (question.task.is_some() || question.context.is_some()) {
            let message = format!("--task and --context need one member, not {}", tunnel.peer);
            return Err(ApiError::new(Code::Usage, message)
                .why("only the member that began a task or conversation knows it")
                .hint("replace the tag with the node ID that the first call printed"));
        }
        let agent = Agent::find(tunnel, question.task.is_some(), observer).await?;
        let card = agent.card().await?;
        let has_streaming =
            card.fields().get("capabilities").is_some_and(|c| c["streaming"] == true);
        Ok(Self { agent, interface: Interface::choose(&card)?, has_streaming, question })
    }

    /// Returns whether the answer can be followed as it arrives.
    pub fn can_stream(&self) -> bool {
        self.has_streaming || self.question.text.is_none()
    }

    /// Returns the member that answers for a tag. Follow-ups must go to it.
    pub fn member(&self) -> Option<&PeerSummary> {
        self.agent.member.as_ref()
    }

    /// Returns the binding in use, as cards spell it.
    pub fn binding(&self) -> &'static str {
        self.interface.binding.as_str()
    }

    /// Returns the version of A2A in use.
    pub fn version(&self) -> &'static str {
        match self.interface.dialect {
            Dialect::V1 => "1.0",
            Dialect::V03 => "0.3",
        }
    }

    /// Sends the text, unless it has been sent, and follows the task for as long as it runs. With
    /// `stream`, the observer gets each event.
    ///
    /// A blocking request names its task only at the end, so a timeout or a break would lose the
    /// work. A new task is therefore streamed if the agent can do that, and otherwise polled. Streams
    /// come first because they also report an agent's exceptions, and need no task store.
    ///
    /// # Errors
    /// If the agent rejects the request or stays unreachable. A failed task is not an error.
    pub async fn run(
        &mut self,
        stream: bool,
        observer: &mut impl Observer,
    ) -> Result<Ending, ApiError> {
        let request = match &self.question {
            Question { text: None, task: Some(task), .. } => self.interface.task_request(task),
            question => {
                let is_new = question.task.is_none();
                self.interface.message_request(question, stream || (is_new && self.has_streaming))
            }
        };

        let has_message = self.question.text.take().is_some();
        let response = match self.question.task {
            Some(_) => self.agent.send(request).await?,
            None => self.agent.begin(request, observer).await?,
        };

        if media_type(&response) == "text/event-stream" {
            let reply = if stream {
                self.follow(response, None, observer).await?
            } else {
                self.follow(response, Some(BODY_BYTES_MAX), &mut ()).await?
            };
            return Ok(Ending { reply, is_streamed: stream });
        }

        let mut reply = self.read(response).await?;
        self.question.task = reply.task_id().map(str::to_owned);

        // Only a message starts a stream. Otherwise, report each change of the task as an event.
        let is_streamed = stream && !has_message;
        let mut reported = None;
        let mut on_update = |reply: &Reply| {
            if is_streamed && reported.as_ref() != Some(&reply.body) {
                observer.on_event(self, reply);
                reported = Some(reply.body.clone());
            }
        };

        on_update(&reply);
        if let Some(task) = &self.question.task
            && is_running(&reply)
        {
            reply = self.poll(task, on_update).await?;
        }

        Ok(Ending { reply, is_streamed })
    }

    /// Polls a task until it settles, tolerating brief outages.
    async fn poll(&self, task: &str, mut on_update: impl FnMut(&Reply)) -> Result<Reply, ApiError> {
        let mut last_reply = awake_since_boot();
        let mut pause = Duration::ZERO;
        loop {
            pause = TASK_POLL_PAUSE.after(pause);
            sleep(pause).await;
            let response = self.agent.send(self.interface.task_request(task)).await;
            let unavailable =
                response.as_ref().is_ok_and(|r| matches!(r.status().as_u16(), 429 | 502..=504));
            match async { self.read(response?).await }.await.inspect(&mut on_update) {
                Ok(reply) if is_running(&reply) => last_reply = awake_since_boot(),
                Err(error)
                    if (unavailable || error.retryable)
                        && awake_since_boot().since(last_reply) < OUTAGE_MAX => {}
                result => return result,
            }
        }
    }

    async fn read(&self, response: Response<Incoming>) -> Result<Reply, ApiError> {
        let status = response.status();
        let body = self.agent.tunnel.whole(response).await?;
        Reply::read(self.interface.binding, &body).map_err(|error| {
            if status.is_success() {
                return error;
            }
            // The peer's daemon describes an unreachable agent in a problem document.
            let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
            let why = problem["detail"].as_str().map(str::to_owned).or(error.why);
            ApiError::new(Code::AgentFailed, format!("the request failed with HTTP {status}"))
                .why(why.unwrap_or_default())
        })
    }

    /// Follows a stream, and then its task, which outlives it (A2A 1.0 §3.5). With `room` for that
    /// many bytes of artifacts and messages, it returns the whole answer.
    async fn follow(
        &mut self,
        response: Response<Incoming>,
        room: Option<usize>,
        observer: &mut impl Observer,
    ) -> Result<Reply, ApiError> {
        let mut last = None;
        let error = match self.read_events(response, room, observer, &mut last).await {
            Ok(()) => match last.take_if(|reply| !is_running(reply)) {
                Some(reply) => return Ok(reply),
                None => self.agent.tunnel.broken(&"the stream ended before the reply was complete"),
            },
            Err(error) => error,
        };
        match &self.question.task {
            Some(task) if last.is_some() && error.code == Code::StreamBroken => {
                observer.on_lost_stream(task);
                let reply = self.poll(task, |_| {}).await?;
                observer.on_event(self, &reply);
                Ok(reply)
            }
            _ => Err(error),
        }
    }

    /// Reports events until the stream or the task ends. With `room`, `last` is the sum of all events,
    /// and otherwise the last that had a state.
    async fn read_events(
        &mut self,
        response: Response<Incoming>,
        mut room: Option<usize>,
        observer: &mut impl Observer,
        last: &mut Option<Reply>,
    ) -> Result<(), ApiError> {
        let (mut body, mut events) = (response.into_body(), SseDecoder::with_limit(BODY_BYTES_MAX));
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| self.agent.tunnel.broken(&e))?;
            let Some(bytes) = frame.data_ref() else { continue };
            events.push(bytes).map_err(|_| self.agent.tunnel.too_large())?;

            while let Some(event) = events.poll_event() {
                let reply = Reply::read(self.interface.binding, event.data.as_bytes())?;
                self.question.task =
                    reply.task_id().map(str::to_owned).or(self.question.task.take());
                observer.on_event(self, &reply);

                let state = reply.state();
                if let Some(room) = &mut room {
                    let kept = ["artifact", "status", "parts"].map(|key| reply.body.get(key));
                    let added = kept.iter().flatten().map(|it| it.to_string().len()).sum();
                    *room = room.checked_sub(added).ok_or_else(|| self.agent.tunnel.too_large())?;
                    last.get_or_insert_default().apply(reply);
                } else if state.is_some() || last.is_none() {
                    *last = Some(reply);
                }

                // A stream may stay open while its task waits for a sign-in.
                let state = state.as_deref().and_then(TaskState::named);
                let is_waiting = room.is_some() && state == Some(TaskState::Waiting);
                if is_waiting || state.is_some_and(TaskState::is_final) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Adds the task's ID to an error, so that the task is not lost.
    pub fn with_task(&self, mut error: ApiError) -> ApiError {
        let Some(task) = &self.question.task else {
            if error.code != Code::StreamBroken {
                return error;
            }
            return error.hint("the task may have begun, but the agent had not named it yet");
        };
        error.message += &format!(" (task {})", task.escape_debug());
        if error.retryable || error.code == Code::Interrupted {
            return error.hint(self.resume_command());
        }
        error
    }

    /// Returns the command that continues the task.
    pub fn resume_command(&self) -> String {
        // The ID comes from the peer, and the user will paste it into a shell.
        let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_.:/=+".contains(c);
        let task =
            self.question.task.as_deref().filter(|task| task.chars().all(is_safe)).unwrap_or("ID");
        let Tunnel { peer, service, .. } = &self.agent.tunnel;
        let flag =
            if service == super::SERVICE { String::new() } else { format!(" --service {service}") };
        format!("{HOMING} a2a call {peer}{flag} --task {task}")
    }
}

fn is_running(reply: &Reply) -> bool {
    reply.state().is_some_and(|state| !is_settled(&state))
}
