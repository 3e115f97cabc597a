//! `a2a call`: sends one message to a peer's agent and prints the reply.
//!
//! The card determines the protocol. A running task is polled until it settles or `--timeout`
//! expires. A failed task is printed too, with exit code 1.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use homing_api::peers::PeerSummary;
use homing_api::sse::SseDecoder;
use homing_api::{ApiError, Code, HOMING};
use homing_base::Service;
use homing_mcp::observe::TaskState;
use homing_node::spelling::is_tag;
use homing_registry::cards::{Card, Dialect, WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD};
use homing_tools::client::reply::media_type;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::agent::Agent;
use super::dialect::{Interface, Question};
use super::reply::{Kind, Reply, is_failure, is_settled};
use super::transcript::Transcript;
use crate::commands::tunnel::{BODY_BYTES_MAX, Tunnel};
use crate::commands::{OK, Outcome, card};
use crate::output;
use crate::session::{Session, read_stdin};

/// The default timeout; long, because models can take minutes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval at which a running task is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long polling continues while the agent is unreachable.
const OUTAGE_MAX: Duration = Duration::from_secs(15);
/// The largest message read from standard input.
const TEXT_BYTES_MAX: u64 = 1_024 * 1_024;

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    /// The peer's name, address or node ID, or tag:TAG for any member with that tag
    peer: String,
    /// The message to send, or - to read it from standard input
    #[arg(required_unless_present = "task")]
    text: Option<String>,
    /// The service under which the agent is exposed
    #[arg(long, default_value = super::SERVICE)]
    service: Service,
    /// Print the reply as it arrives; with --json, one event per line
    #[arg(long)]
    stream: bool,
    /// Continue the conversation with this context ID
    #[arg(long, value_name = "ID", requires = "text")]
    context: Option<String>,
    /// Continue this task; without TEXT, wait for it and print its result
    #[arg(long, value_name = "ID")]
    task: Option<String>,
}

/// The output `homing.a2a_answer/v1`.
#[derive(Debug, Serialize)]
struct Answer<'a> {
    schema: &'static str,
    peer: &'a str,
    /// The member that answered for a tag. Follow-ups must go to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<&'a PeerSummary>,
    binding: &'static str,
    protocol: &'static str,
    kind: Kind,
    state: Option<String>,
    task_id: Option<&'a str>,
    context_id: Option<&'a str>,
    text: String,
    result: &'a Value,
}

/// `homing.a2a_event/v1`: one line of `--stream --json`.
#[derive(Debug, Serialize)]
struct Event<'a> {
    schema: &'static str,
    kind: Kind,
    state: Option<String>,
    text: String,
    event: &'a Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<&'a PeerSummary>,
}

/// One call to an agent.
struct Call<'s> {
    session: &'s Session,
    agent: Agent<'s>,
    interface: Interface,
    /// The task's ID, as soon as it is known.
    task: Option<String>,
}

pub(super) async fn run(session: &Session, args: &CallArgs) -> Outcome {
    let tunnel = Tunnel::new(session, &args.peer, &args.service)?;
    let question = args.text.as_deref().map(text).transpose()?.map(|text| Question {
        id: message_id(),
        text,
        context: args.context.clone(),
        task: args.task.clone(),
    });
    check_peer(args)?;
    let agent = Agent::find(session, tunnel, args.task.is_some()).await?;
    let card = find_card(session, &agent).await?;
    let streams = card.fields().get("capabilities").is_some_and(|c| c["streaming"] == true);
    if args.stream && !streams && question.is_some() {
        output::inform("note: the agent does not support streaming; waiting for the full reply");
    }
    let interface = Interface::choose(&card)?;
    let task = args.task.clone();
    let mut call = Call { session, agent, interface, task };
    let mut transcript = Transcript::default();
    let stream = args.stream && (streams || question.is_none());
    let outcome = tokio::select! {
        outcome = call.run(question, stream, &mut transcript) => outcome,
        () = sleep(session.timeout.unwrap_or(ANSWER_TIMEOUT)) => {
            let message = format!("{} did not finish in time", args.peer);
            Err(ApiError::new(Code::Timeout, message).hint("add --timeout 30m to wait longer"))
        }
        _ = tokio::signal::ctrl_c() => Err(ApiError::new(Code::Interrupted, "interrupted")),
    };
    transcript.finish();
    outcome.map_err(|error| call.with_task(error))
}

fn check_peer(args: &CallArgs) -> Result<(), ApiError> {
    if is_tag(&args.peer) && (args.task.is_some() || args.context.is_some()) {
        let message = format!("--task and --context need one member, not {}", args.peer);
        return Err(ApiError::new(Code::Usage, message)
            .why("only the member that began a task or conversation knows it")
            .hint("replace the tag with the node ID that the first call printed"));
    }
    Ok(())
}

/// Returns the card in the peer's record or, failing that, the one that the service itself serves.
///
/// A record holds only one card, so the order is reversed for a non-default service.
async fn find_card(session: &Session, agent: &Agent<'_>) -> Result<Card, ApiError> {
    let tunnel = &agent.tunnel;
    if tunnel.service != super::SERVICE
        && let Some(Ok(card)) = served_card(agent).await?.as_deref().map(Card::parse)
    {
        return Ok(card);
    }
    let bytes = match card::of_trusted_peer(session, &tunnel.peer).await {
        Err(error) if error.code == Code::NotFound => {
            let hint = format!("on {}: homing a2a expose URL", tunnel.peer);
            served_card(agent).await?.ok_or(error.hint(hint))?
        }
        found => found?,
    };
    Card::parse(&bytes).map_err(|e| {
        ApiError::new(Code::AgentFailed, format!("{} returned an invalid agent card", tunnel.peer))
            .why(e.to_string())
    })
}

async fn served_card(agent: &Agent<'_>) -> Result<Option<Vec<u8>>, ApiError> {
    for path in [WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD] {
        let request = Request::builder().uri(path).body(Full::default());
        let response = agent.send(request.expect("a valid path")).await?;
        if response.status().is_success() {
            return Ok(Some(agent.tunnel.whole(response).await?.to_vec()));
        }
    }
    Ok(None)
}

impl Call<'_> {
    /// Sends the question, if any, and follows the task until it settles.
    async fn run(
        &mut self,
        question: Option<Question>,
        stream: bool,
        transcript: &mut Transcript,
    ) -> Outcome {
        let request = match &question {
            Some(question) => self.interface.message_request(question, stream),
            None => self.interface.task_request(self.task.as_deref().unwrap_or_default()),
        };
        let response = match self.task {
            Some(_) => self.agent.send(request).await?,
            None => self.agent.begin(request).await?,
        };
        if media_type(&response) != "text/event-stream" {
            let mut reply = self.read(response).await?;
            self.task = reply.task_id().map(str::to_owned);
            // Without a message there is no stream, so each change of the task is an event.
            let follows = stream && question.is_none();
            let mut printed = None;
            let mut on_update = |reply: &Reply| {
                if follows && printed.as_ref() != Some(&reply.body) {
                    self.print_event(reply, transcript);
                    printed = Some(reply.body.clone());
                }
            };
            on_update(&reply);
            if let Some(task) = self.task.as_ref().filter(|_| is_running(&reply)) {
                reply = self.poll(task, on_update).await?;
            }
            if !follows {
                self.print(&reply);
            }
            return Ok(exit(reply.state().as_deref()));
        }
        let mut seen = false;
        match (self.follow(response, transcript, &mut seen).await, &self.task) {
            // A task outlives its stream (A2A 1.0 §3.5).
            (Err(error), Some(task)) if seen && error.code == Code::StreamBroken => {
                output::inform(&format!(
                    "note: the stream ended early; polling task {}",
                    task.escape_debug()
                ));
                let reply = self.poll(task, |_| {}).await?;
                self.print_event(&reply, transcript);
                Ok(exit(reply.state().as_deref()))
            }
            (outcome, _) => outcome,
        }
    }

    /// Polls a task until it settles, tolerating brief outages.
    async fn poll(&self, task: &str, mut on_update: impl FnMut(&Reply)) -> Result<Reply, ApiError> {
        let mut last_reply = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let response = self.agent.send(self.interface.task_request(task)).await;
            let unavailable =
                response.as_ref().is_ok_and(|r| matches!(r.status().as_u16(), 429 | 502..=504));
            match async { self.read(response?).await }.await.inspect(&mut on_update) {
                Ok(reply) if is_running(&reply) => last_reply = Instant::now(),
                Err(error)
                    if (unavailable || error.retryable) && last_reply.elapsed() < OUTAGE_MAX => {}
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

    /// Prints events until the stream ends; sets `seen` once the agent has sent one.
    async fn follow(
        &mut self,
        response: Response<Incoming>,
        transcript: &mut Transcript,
        seen: &mut bool,
    ) -> Outcome {
        let (mut body, mut events) = (response.into_body(), SseDecoder::with_limit(BODY_BYTES_MAX));
        let mut state: Option<String> = None;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| self.agent.tunnel.broken(&e))?;
            let Some(bytes) = frame.data_ref() else { continue };
            events.push(bytes).map_err(|e| self.agent.tunnel.broken(&e))?;
            while let Some(event) = events.poll_event() {
                let reply = Reply::read(self.interface.binding, event.data.as_bytes())?;
                (state, *seen) = (reply.state().or(state), true);
                self.task = reply.task_id().map(str::to_owned).or(self.task.take());
                self.print_event(&reply, transcript);
                if state.as_deref().and_then(TaskState::named).is_some_and(TaskState::is_final) {
                    return Ok(exit(state.as_deref()));
                }
            }
        }
        if *seen && state.as_deref().is_none_or(is_settled) {
            return Ok(OK);
        }
        Err(self.agent.tunnel.broken(&"the stream ended before the reply was complete"))
    }

    fn print_event(&self, reply: &Reply, transcript: &mut Transcript) {
        if self.session.out.format.is_json() {
            let (kind, state, text) = (reply.kind, reply.state(), reply.text());
            let (schema, event) = ("homing.a2a_event/v1", &reply.body);
            let member = self.agent.member.as_ref();
            return self.session.out.line(&Event { schema, kind, state, text, event, member });
        }
        transcript.print(reply);
        self.explain_state(reply);
    }

    fn print(&self, reply: &Reply) {
        let answer = Answer {
            schema: "homing.a2a_answer/v1",
            peer: &self.agent.asked.peer,
            member: self.agent.member.as_ref(),
            binding: self.interface.binding.as_str(),
            protocol: match self.interface.dialect {
                Dialect::V1 => "1.0",
                Dialect::V03 => "0.3",
            },
            kind: reply.kind,
            state: reply.state(),
            task_id: reply.task_id(),
            context_id: reply.context_id(),
            text: reply.text(),
            result: &reply.body,
        };
        let names = || reply.task_id().map(str::to_owned).into_iter().collect();
        self.session.out.result(&answer, names, || format!("{}\n", answer.text));
        if !self.session.out.format.is_json() {
            self.explain_state(reply);
        }
    }

    fn explain_state(&self, reply: &Reply) {
        match reply.state().filter(|state| is_settled(state)).as_deref() {
            None | Some("completed") => {}
            Some("input_required") => {
                output::inform(&format!(
                    "the agent needs more input: {} TEXT",
                    self.resume_command()
                ));
            }
            Some(state) => output::inform(&format!("task state: {state}")),
        }
    }

    /// Adds the task's ID to an error, so that the task is not lost.
    fn with_task(&self, mut error: ApiError) -> ApiError {
        let Some(task) = &self.task else {
            if error.code != Code::StreamBroken {
                return error;
            }
            return error.hint(
                "the task may have begun; with --stream, a call learns its ID and outlasts a break",
            );
        };
        error.message += &format!(" (task {})", task.escape_debug());
        if error.retryable || error.code == Code::Interrupted {
            return error.hint(self.resume_command());
        }
        error
    }

    fn resume_command(&self) -> String {
        // The ID comes from the peer, and the user will paste it into a shell.
        let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_.:/=+".contains(c);
        let task = self.task.as_deref().filter(|task| task.chars().all(is_safe)).unwrap_or("ID");
        let Tunnel { peer, service, .. } = &self.agent.tunnel;
        let flag =
            if service == super::SERVICE { String::new() } else { format!(" --service {service}") };
        format!("{HOMING} a2a call {peer}{flag} --task {task}")
    }
}

fn is_running(reply: &Reply) -> bool {
    reply.state().is_some_and(|state| !is_settled(&state))
}

fn exit(state: Option<&str>) -> u8 {
    if state.is_some_and(is_failure) { Code::AgentFailed.exit() } else { OK }
}

fn text(given: &str) -> Result<String, ApiError> {
    if given != "-" {
        return Ok(given.to_owned());
    }
    let bytes = read_stdin(TEXT_BYTES_MAX + 1)?;
    if bytes.len() as u64 > TEXT_BYTES_MAX {
        return Err(ApiError::new(Code::LimitReached, "the message is larger than 1 MiB"));
    }
    crate::json::decode("standard input", &bytes)
}

/// Returns an ID that is unique for this sender, as A2A requires.
fn message_id() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("homing-{:x}-{:x}", now.as_nanos(), std::process::id())
}
