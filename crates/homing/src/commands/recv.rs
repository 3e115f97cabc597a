//! `homing recv`: prints each message and then acknowledges it, so that a crash cannot lose one.

use clap::Args;
use homing_api::client::EventStream;
use homing_api::documents::{InboxList, InboxMessage};
use homing_api::messages::MessageRef;
use homing_api::{ApiError, Code, HOMING};
use tokio::time::{Instant, timeout_at};

use super::{OK, Outcome};
use crate::output::{self, Format};
use crate::session::{Session, daemon_stopped};

/// Read messages from trusted peers
#[derive(Debug, Args)]
#[command(after_help = help_text!("recv"))]
pub(crate) struct RecvArgs {
    /// Keep waiting for new messages
    #[arg(long, short)]
    follow: bool,
    /// Read only from this peer: name, address or node ID
    #[arg(long, value_name = "PEER")]
    from: Option<String>,
    /// Leave the messages in the inbox (implied by -o name)
    #[arg(long)]
    peek: bool,
    /// Stop after this many messages
    #[arg(long, short, value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
}

pub(crate) async fn run(session: &Session, args: &RecvArgs) -> Outcome {
    let client = session.client()?;
    if args.follow {
        let events = client.follow_inbox(args.from.as_deref()).await?;
        return follow(session, events, args.count, args.peek).await;
    }
    let InboxList { messages: unread, fetching, .. } = client.inbox(args.from.as_deref()).await?;
    if fetching > 0 {
        output::inform(&format!(
            "files not downloaded yet: {fetching}; to wait for them: {HOMING} recv -f"
        ));
        super::send::mention_condition(session, "file_waiting").await;
    }
    let count = args.count.map_or(usize::MAX, |count| count as usize);
    for message in unread.iter().take(count) {
        deliver(session, message, args.peek).await?;
    }
    Ok(OK)
}

/// Prints messages until `--count` or `--timeout` is reached or the daemon stops.
pub(crate) async fn follow(
    session: &Session,
    mut events: EventStream,
    count: Option<u32>,
    peek: bool,
) -> Outcome {
    let deadline = session.timeout.map(|timeout| Instant::now() + timeout);
    let mut seen = 0;
    while count.is_none_or(|count| seen < count) {
        let next = match deadline {
            None => events.recv().await,
            Some(deadline) => timeout_at(deadline, events.recv())
                .await
                .map_err(|_| ApiError::new(Code::Timeout, "timed out waiting for a message"))?,
        };
        let Some(event) = next? else {
            return Err(daemon_stopped());
        };
        if event.event != "message" {
            output::inform("waiting for messages");
            continue;
        }
        let message: InboxMessage = serde_json::from_str(&event.data).map_err(|e| {
            ApiError::new(Code::Internal, format!("the daemon sent an invalid message: {e}"))
        })?;
        deliver(session, &message, peek).await?;
        seen += u32::from(message.missed.is_none());
    }
    Ok(OK)
}

/// Returns whether the output includes bodies; otherwise messages must stay in the inbox.
fn shows_bodies(session: &Session) -> bool {
    session.out.format != Format::Name
}

/// Prints a message, and marks it as read if its body was shown and `peek` is not set.
async fn deliver(session: &Session, message: &InboxMessage, peek: bool) -> Result<(), ApiError> {
    show(session, message);
    if !peek && shows_bodies(session) {
        let read = MessageRef { from: message.from.node_id, id: message.id };
        session.client()?.acknowledge(vec![read]).await?;
    }
    Ok(())
}

/// Prints a message, indenting any continuation lines.
fn show(session: &Session, message: &InboxMessage) {
    if session.out.format.is_json() {
        return session.out.line(message);
    }
    if let (Some(missed), Some(topic)) = (message.missed, &message.topic) {
        let (events, from) = (crate::render::words::count(missed, "event"), message.from.label());
        return output::inform(&format!("warning: missed {events} of {topic} from {from}"));
    }
    if !shows_bodies(session) {
        return output::print(&format!("{}\n", message.id));
    }
    let body = match (&message.text, &message.json, &message.file) {
        (Some(text), ..) => indented(text.trim_end_matches('\n')),
        (_, Some(json), _) => json.to_string(),
        (_, _, Some(file)) => indented(&format!("{} ({} bytes)", file.path, file.size_bytes)),
        _ => String::new(),
    };
    let topic = message.topic.as_ref().map_or_default(|topic| format!(" {topic}"));
    let from = message.from.label();
    output::print(&format!("{}  {from}{topic}  {body}\n", message.received));
}

/// Keeps the lines of a peer's text from imitating further messages.
fn indented(text: &str) -> String {
    text.replace('\n', "\n    ")
}
