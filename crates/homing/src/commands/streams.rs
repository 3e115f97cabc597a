//! `homing connect`: connects standard input and output to a peer's service.
//!
//! The command ends when both directions have ended. With `--resume` it holds a session that
//! survives broken streams ([`crate::pipes::resume`]).

use std::io::IsTerminal;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use homing_api::client::SocketStream;
use homing_api::places::PeerService;
use homing_api::{ApiError, Client, Code};
use homing_core::session::{PREAMBLE, limits};
use homing_mcp_client::tunnel::is_outage;
use homing_streams::forward::expect_bytes;
use homing_types::Service;
use tokio::time::Instant;

use super::{OK, Outcome, replica};
use crate::output;
use crate::pipes::carry::carry;
use crate::pipes::dial::{Dialer, Preamble, is_transient};
use crate::pipes::end::End;
use crate::pipes::stdio::{HANGUP_GRACE, Stdio, proxy_hangup};
use crate::pipes::{ByteCounts, resume};
use crate::session::Session;

/// The delay between `--retry` attempts.
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// How long `--retry` waits for a missing service, since the peer may have just restarted.
const UNSERVED_MAX: Duration = Duration::from_secs(30);

/// Connect stdin and stdout to a peer's service
#[derive(Debug, Args)]
#[command(after_help = help_text!("connect"))]
pub(crate) struct ConnectArgs {
    /// Name, address or node ID, or tag:TAG for any member with that tag; then a port or a service
    #[arg(value_name = "PEER/SERVICE")]
    peer: String,
    /// The service, if it is not given after a slash
    service: Option<Service>,
    /// Keep trying until --timeout, and reconnect while input is still open. Data is not resent;
    /// use --resume for that
    #[arg(long)]
    retry: bool,
    /// Continue without data loss after a daemon restart or an outage of up to --timeout [default:
    /// 10m]; the peer must use `homing listen --resume`
    #[arg(long, conflicts_with = "retry")]
    resume: bool,
}

/// The greeting of a listener that supports sessions.
pub(crate) const SESSIONS: Preamble = Preamble {
    bytes: PREAMBLE,
    missing: "the other side does not support --resume",
    hint: "add --resume to `listen` there, or connect without --resume",
};

pub(crate) async fn connect(session: &Session, args: &ConnectArgs) -> Outcome {
    let to = &PeerService::of(&args.peer, args.service.as_ref(), None)?;
    let client = session.client()?;
    let mut transfer = pin!(async {
        match args.resume {
            true => resumable(session, client, to).await,
            false => plain(session, client, to, args).await,
        }
    });
    tokio::select! {
        biased;
        () = proxy_hangup() => {}
        outcome = &mut transfer => return outcome,
    }
    let outcome = tokio::time::timeout(HANGUP_GRACE, transfer).await;
    Ok(outcome.ok().and_then(Result::ok).unwrap_or(Code::Interrupted.exit()))
}

async fn plain(
    session: &Session,
    client: &Client,
    to: &PeerService,
    args: &ConnectArgs,
) -> Outcome {
    let (mut stdio, started) = (Stdio::new(), Instant::now());
    let (mut unserved, mut last_message, mut interrupted) = (None, String::new(), false);
    loop {
        let (carried, result) = match open(session, client, to).await {
            Ok(stream) => carry(client, stream, &mut stdio, None).await,
            Err(error) => (ByteCounts::default(), Err(error)),
        };
        let error = match result {
            // --retry does not resend, so a script must not take a clean end after a break for a
            // complete transfer.
            Ok(()) if interrupted && !std::io::stdin().is_terminal() => return Err(possible_loss()),
            Ok(()) => return Ok(OK),
            Err(error) => error,
        };

        interrupted |= carried != ByteCounts::default();
        unserved = match error.code {
            Code::NoSuchService => unserved.or(Some(Instant::now())),
            _ => None,
        };
        let permanent = match unserved {
            Some(since) => since.elapsed() >= UNSERVED_MAX,
            None => !is_outage(&error),
        };
        let late = session.timeout.is_some_and(|t| started.elapsed() >= t);
        if !args.retry || permanent || late || !stdio.can_reconnect(interrupted) {
            return Err(error);
        }

        if last_message != error.message {
            output::inform(&format!("{error}; trying again"));
            last_message = error.message;
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}

async fn resumable(session: &Session, client: &Client, to: &PeerService) -> Outcome {
    let dialler = Dialer { client: client.clone(), to: to.clone(), preamble: Some(SESSIONS) };
    let timeout = session.timeout.unwrap_or(limits::DETACHED_MAX);
    let first = dialler.until(Instant::now() + session.answer_timeout(), is_transient).await?;
    replica::announce(client, &to.peer, first.id).await;
    resume::open(dialler, first, End::stdio(), timeout).await.1?;
    Ok(OK)
}

async fn open(
    session: &Session,
    client: &Client,
    to: &PeerService,
) -> Result<SocketStream, ApiError> {
    let timeout = session.answer_timeout();
    let stream = client.connect_socket(&to.peer, to.service.as_str(), timeout).await?;
    expect_bytes(stream.protocol)?;
    replica::announce(client, &to.peer, stream.id).await;
    Ok(stream)
}

fn possible_loss() -> ApiError {
    ApiError::new(Code::StreamBroken, "data may have been lost when the stream broke")
        .why("--retry reconnected, but it does not resend data")
        .hint("use --resume on both sides to deliver every byte")
}
