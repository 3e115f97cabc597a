//! `homing send` and `homing outbox`: send messages and track their delivery.

use std::time::Duration;

use clap::{Args, Subcommand};
use homing_api::documents::SendRequest;
use homing_api::exact_json::ExactJson;
use homing_api::messages::{DELIVERY_POLL, DeliveryState, OutboxMessage};
use homing_api::{ApiError, Client, Code, HOMING};
use homing_types::MessageId;
use homing_types::time::parse_duration;

use super::progress::{Progress, cancelled};
use super::sidecar::SharedPath;
use super::{OK, Outcome};
use crate::output;
use crate::render::{Table, words};
use crate::session::{Session, read_stdin};

/// The maximum body size; larger data must be sent as a file.
const BODY_BYTES_MAX: usize = 32 * 1_024;

/// Send a message or file to a trusted peer, even if it is offline
#[derive(Debug, Args)]
#[command(after_help = help_text!("send"))]
pub(crate) struct SendArgs {
    /// Name, address or node ID, or tag:TAG for one member with that tag
    peer: String,
    /// The text, or - for standard input
    #[arg(conflicts_with_all = ["json_body", "file"], required_unless_present_any = ["json_body", "file"])]
    text: Option<String>,
    /// A JSON value, or - for standard input
    #[arg(long, value_name = "JSON", conflicts_with = "file")]
    json_body: Option<String>,
    /// Send this file; leave it unchanged until the peer has downloaded it
    #[arg(long, value_name = "FILE")]
    file: Option<std::path::PathBuf>,
    /// Stop trying to deliver after this long [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    expires: Option<Duration>,
    /// Wait until the peer confirms delivery
    #[arg(long, short)]
    wait: bool,
}

/// List or cancel undelivered messages
#[derive(Debug, Args)]
#[command(subcommand_required = false, after_help = help_text!("outbox"))]
pub(crate) struct OutboxArgs {
    #[command(subcommand)]
    command: Option<OutboxCommand>,
}

#[derive(Debug, Subcommand)]
enum OutboxCommand {
    /// Cancel a message; one that is already in transit may still arrive
    #[command(after_help = help_text!("outbox-cancel"))]
    Cancel {
        /// The message ID
        id: MessageId,
    },
}

pub(crate) async fn send(session: &Session, args: &SendArgs) -> Outcome {
    let file = match &args.file {
        Some(path) => Some(SharedPath::for_message(session, path).await?),
        None => None,
    };

    if args
        .text
        .as_ref()
        .is_some_and(|it| it.contains(['/', '.']) && std::path::Path::new(it).is_file())
    {
        output::inform("note: this sends the file's name as text; to send the file, use --file");
    }

    let request = SendRequest {
        peer: args.peer.clone(),
        text: args.text.as_deref().map(body).transpose()?,
        json: args.json_body.as_deref().map(json_body).transpose()?,
        file: file.as_ref().map(|it| it.path.clone()),
        lifetime_ms: args.expires.map(|d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)),
    };

    let client = session.client()?;
    let sent = client.send_message(&request).await?;
    let message = match args.wait {
        true => wait_for_delivery(session, client, sent.id).await?,
        false => client.outbox_message(sent.id).await?,
    };

    let name = || vec![message.id.to_string()];
    session.out.result(&message, name, || {
        format!("{} {} {}\n", message.id, state(&message), message.to.label())
    });
    match message.state {
        DeliveryState::Failed => Err(failed(&message)),
        _ => Ok(OK),
    }
}

fn failed(message: &OutboxMessage) -> ApiError {
    let why = message.why.as_deref().unwrap_or("unknown");
    let code = match why {
        "expired" => Code::Timeout,
        "too_large" => Code::LimitReached,
        _ => Code::StreamBroken,
    };
    ApiError::new(code, format!("delivery to {} failed", message.to.label()))
        .why(explanation(message))
        .hint("fix the cause, then send it again")
}

/// Waits for a final delivery state, showing file progress on stderr.
async fn wait_for_delivery(
    session: &Session,
    client: &Client,
    id: MessageId,
) -> Result<OutboxMessage, ApiError> {
    let mut cancelled = std::pin::pin!(cancelled(session.timeout));
    let mut progress = Progress::new();
    let mut message = client.outbox_message(id).await?;
    let mut explained = false;
    let mut pause = Duration::ZERO;

    while !message.state.is_final() {
        if message.why.as_deref() == Some("scope_denied")
            && !std::mem::replace(&mut explained, true)
        {
            check_evidence(session, &message).await?;
        }
        if message.fetched_bytes > 0 {
            progress.show(message.fetched_bytes, message.size_bytes);
        }

        pause = DELIVERY_POLL.after(pause);
        let poll = async {
            tokio::time::sleep(pause).await;
            client.outbox_message(id).await
        };
        tokio::select! {
            latest = poll => message = latest?,
            code = &mut cancelled => {
                let to = message.to.label();
                return Err(ApiError::new(code, format!("{to} has not confirmed delivery yet"))
                    .why(explanation(&message))
                    .hint(format!("delivery continues; to stop it: {HOMING} outbox cancel {id}")));
            }
        }
    }
    Ok(message)
}

/// Fails if the peer rejected our attestation. A receipt omits that cause, so this opens a stream.
async fn check_evidence(session: &Session, message: &OutboxMessage) -> Result<(), ApiError> {
    let (peer, id) = (message.to.node_id.to_string(), message.id);
    let service = homing_types::Service::MESSAGE;
    match session.client()?.connect(&peer, service, session.answer_timeout()).await {
        Err(error) if error.code == Code::AttestationRejected => {
            Err(error.hint(format!("delivery continues; to stop it: {HOMING} outbox cancel {id}")))
        }
        _ => Ok(()),
    }
}

/// Explains why a message has not been delivered.
fn explanation(message: &OutboxMessage) -> String {
    let reason = message.why.as_deref().unwrap_or(message.state.as_str());
    let peer = message.to.node_id.fmt_short();

    let text = match reason {
        "waiting" => "the peer is offline or no longer trusted",
        "offline" => "the peer is not connected; the message is sent once it is",
        "trust_expired" => &format!("trust has expired; to renew it: {HOMING} handshake {peer}"),
        "revoked" => &format!("this agent has ended the trust; see: {HOMING} trust show {peer}"),
        "not_a_member" => "the peer or this agent is no longer a member of the fleet",
        "policy_denied" | "scope_denied" if message.topic.is_some() => {
            "the peer may no longer subscribe here, or it refuses this agent's events"
        }
        "policy_denied" => "the fleet's policy does not allow messages to the peer",
        "attestation_pending" => {
            &format!("the peer has no current evidence: {HOMING} attest status")
        }
        "attestation_rejected" => {
            &format!("the peer's evidence was rejected: {HOMING} attest status")
        }
        "key_unchecked" => "no relay has confirmed yet that the peer's key is still in force",
        "retired" => "the peer's owner has retired its address, so the message cannot arrive",
        "superseded" => "a newer instance of this agent has taken over, so this one sends nothing",
        "draining" => "the peer is about to stop; the message waits for its successor",
        "sending" => "the peer has not sent a receipt",
        "fetching" if message.fetched_bytes == 0 => {
            "not started; large files wait until the peer runs homing recv"
        }
        "fetching" => &format!("{} of {} bytes sent", message.fetched_bytes, message.size_bytes),
        "disk_full" => "the peer has too little disk space, or cannot write to it",
        "inbox_full" => "the peer's inbox is full, or it cannot write to its disk",
        "not_subscribed" => "the peer has lost its home; its events wait until it subscribes again",
        "not_trusted" => &format!("trust is not mutual; see: {HOMING} trust show {peer}"),
        "scope_denied" => "the peer does not accept messages from this agent, or needs attestation",
        "too_large" => "the file exceeds the peer's messages.file_bytes_max",
        "file_changed" => "the file was modified, moved or made unreadable",
        "file_corrupt" => "the received data did not match the checksum",
        "gave_up" => "the peer abandoned the download",
        "expired" => "the peer did not confirm delivery in time",
        _ => return reason.to_owned(),
    };

    format!("{reason}: {text}")
}

pub(crate) async fn outbox(session: &Session, args: &OutboxArgs) -> Outcome {
    let client = session.client()?;
    if let Some(OutboxCommand::Cancel { id }) = &args.command {
        let done = client.cancel_message(*id).await?;
        return session.finish(&done, || vec![id.to_string()], || format!("{id} cancelled\n"));
    }
    let list = client.outbox().await?;
    let names = || list.messages.iter().map(|m| m.id.to_string()).collect();
    session.out.result(&list, names, || {
        Table::of(list.messages.iter().chain(&list.failed))
            .column("ID", |m| m.id)
            .column("TO", |m| m.to.label())
            .list("KIND", |m| m.kind.map(homing_api::messages::BodyKind::as_str))
            .column("BYTES", |m| m.size_bytes)
            .column("STATE", |m| m.state.as_str())
            .list("AGE", |m| m.created.map(words::age))
            .optional(&["BYTES", "KIND", "AGE"])
            .notes(|m| [explanation(m)])
            .render_or("the outbox is empty\n")
    });
    if !list.failed.is_empty() {
        output::inform(&format!("to forget a failed message: {HOMING} outbox cancel ID"));
    }
    Ok(OK)
}

/// Prints the health condition `code` to stderr if it is active.
pub(super) async fn mention_condition(session: &Session, code: &str) {
    if let Ok(client) = session.client()
        && let Ok(info) = client.info().await
        && let Some(item) = info.health.iter().find(|item| item.code == code)
    {
        output::inform(&format!("note: {}\n  {}", item.title, item.text));
    }
}

/// Formats the delivery state with its reason.
fn state(message: &OutboxMessage) -> String {
    // The first message to an idle peer always waits a moment for the link and its checks.
    let is_usual = |why: &str| matches!(why, "offline" | "key_unchecked");
    match message.why.as_deref().filter(|why| !is_usual(why)) {
        Some(why) => format!("{}: {why}", message.state.as_str()),
        None => message.state.as_str().to_owned(),
    }
}

/// Returns the text, or reads standard input for `-`.
fn body(text: &str) -> Result<String, ApiError> {
    if text != "-" {
        return Ok(text.to_owned());
    }
    // UTF-16 takes up to twice the space, so input truncated here still exceeds the limit.
    let input = read_stdin(2 * BODY_BYTES_MAX as u64 + 4)?;
    String::from_utf8(input)
        .or_else(|e| crate::json::decode("standard input", e.as_bytes()))
        .map_err(|e| e.hint("save binary data in a file, and send that with --file"))
}

fn json_body(text: &str) -> Result<ExactJson, ApiError> {
    crate::json::parse_exact("the body", body(text)?.as_bytes())
}
