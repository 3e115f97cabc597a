//! `a2a call`: sends one message to a peer's agent and prints the reply.
//!
//! The card determines the protocol. A running task is polled until it settles or `--timeout`
//! expires. A failed task is printed too, with exit code 1.

use clap::Args;
use homing_api::peers::PeerSummary;
use homing_api::places::PeerService;
use homing_api::{ApiError, Code, HOMING};
use homing_mcp_client::a2a::limits::ANSWER_TIMEOUT;
use homing_mcp_client::a2a::reply::{Kind, Reply, is_settled};
use homing_mcp_client::a2a::{Call, Observer, Question};
use homing_mcp_client::tunnel::Tunnel;
use homing_types::Service;
use serde::Serialize;
use serde_json::Value;
use tokio::time::sleep;

use super::transcript::Transcript;
use crate::commands::{OK, Outcome, replica};
use crate::output;
use crate::session::{Session, read_stdin};

/// The largest message read from standard input.
const TEXT_BYTES_MAX: u64 = 1_024 * 1_024;

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    /// The peer's name, address or node ID, or tag:TAG for any member with that tag
    #[arg(value_name = "PEER[/SERVICE]")]
    peer: String,
    /// The message to send, or - to read it from standard input
    #[arg(required_unless_present = "task")]
    text: Option<String>,
    /// The service under which the agent is exposed [default: a2a]
    #[arg(long)]
    service: Option<Service>,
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

pub(super) async fn run(session: &Session, args: &CallArgs) -> Outcome {
    let to = PeerService::of(&args.peer, args.service.as_ref(), Some(super::SERVICE))?;
    let tunnel = Tunnel::new(session.client()?, &to.peer, &to.service, session.answer_timeout());
    let question = Question {
        text: args.text.as_deref().map(text).transpose()?,
        context: args.context.clone(),
        task: args.task.clone(),
    };

    let is_follow_up = question.text.is_some() && question.task.is_some();
    let mut printer = Printer { session, transcript: Transcript::new(is_follow_up) };
    let mut call = Call::prepare(tunnel, question, &mut printer).await.map_err(|error| {
        if error.code != Code::NoSuchService {
            return error;
        }
        error.hint(format!("choose an agent with --service, or there: {HOMING} a2a expose URL"))
    })?;

    let stream = args.stream && call.can_stream();
    if args.stream && !stream {
        output::inform("note: the agent does not support streaming; waiting for the full reply");
    }

    let ending = tokio::select! {
        ending = call.run(stream, &mut printer) => ending,
        () = sleep(session.timeout.unwrap_or(ANSWER_TIMEOUT)) => {
            let message = format!("{} did not finish in time", args.peer);
            Err(ApiError::new(Code::Timeout, message).hint("add --timeout 30m to wait longer"))
        }
        _ = tokio::signal::ctrl_c() => Err(ApiError::new(Code::Interrupted, "interrupted")),
    };
    printer.transcript.finish();
    // The task may outlive this command, so an error names it.
    let ending = ending.map_err(|error| call.with_task(error))?;

    if !ending.is_streamed {
        print(session, &to.peer, &call, &ending.reply);
    }
    if !session.out.format.is_json() {
        explain_state(&call, &ending.reply);
    }
    Ok(if ending.has_failed() { Code::AgentFailed.exit() } else { OK })
}

struct Printer<'s> {
    session: &'s Session,
    transcript: Transcript,
}

impl Observer for Printer<'_> {
    fn on_member(&mut self, tag: &str, member: &PeerSummary) {
        self.session.out.advise(&replica::note(tag, member));
    }

    fn on_event(&mut self, call: &Call, reply: &Reply) {
        if self.session.out.format.is_json() {
            let (kind, state, text) = (reply.kind, reply.state(), reply.text());
            let (schema, event) = ("homing.a2a_event/v1", &reply.body);
            let member = call.member();
            return self.session.out.line(&Event { schema, kind, state, text, event, member });
        }
        self.transcript.print(reply);
    }

    fn on_lost_stream(&mut self, task: &str) {
        let task = task.escape_debug();
        output::inform(&format!("note: the stream ended early; polling task {task}"));
    }
}

fn print(session: &Session, peer: &str, call: &Call, reply: &Reply) {
    let answer = Answer {
        schema: "homing.a2a_answer/v1",
        peer,
        member: call.member(),
        binding: call.binding(),
        protocol: call.version(),
        kind: reply.kind,
        state: reply.state(),
        task_id: reply.task_id(),
        context_id: reply.context_id(),
        text: reply.text(),
        result: &reply.body,
    };
    let names = || reply.task_id().map(str::to_owned).into_iter().collect();
    session.out.result(&answer, names, || format!("{}\n", answer.text.trim_suffix('\n')));
    if let Some(remark) = reply.remark().filter(|_| !session.out.format.is_json()) {
        output::inform(&remark);
    }
}

fn explain_state(call: &Call, reply: &Reply) {
    match reply.state().filter(|state| is_settled(state)).as_deref() {
        None | Some("completed") => {}
        Some("input_required") => {
            output::inform(&format!("the agent needs more input: {} TEXT", call.resume_command()));
        }
        Some(state) => output::inform(&format!("task state: {state}")),
    }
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
