//! `homing drain`, and the wait for running requests that `down` and `restart` share.

use std::time::Duration;

use clap::Args;
use homing_api::drain::{DrainRequest, DrainStatus, GRACE_MAX, Work};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Client, HOMING, words};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Outcome;
use super::launch::SLOW_START;
use super::progress::Progress;
use crate::output;
use crate::session::Session;

/// How often the number of running requests is read.
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);
/// The pieces of work that are listed. `--json` and the log have more.
const LISTED_MAX: usize = 10;

// The flag that limits the wait. A doc comment would replace the help of its commands.
#[derive(Clone, Copy, Debug, Default, Args, Serialize, Deserialize)]
pub(crate) struct Grace {
    /// How long running requests may take to finish, 0 to 10m [default: drain.grace, 25s]
    #[arg(long, value_name = "DURATION", value_parser = parse_grace)]
    grace: Option<Duration>,
}

impl Grace {
    /// Shortens the default period, because the daemon should be gone when `--timeout` ends.
    pub(super) async fn within_timeout(self, session: &Session) -> Result<Self, ApiError> {
        let timeout = session.timeout.filter(|timeout| !timeout.is_zero() && self.grace.is_none());
        let Some(timeout) = timeout else { return Ok(self) };
        let status = session.client()?.drain_status().await?;
        Ok(Self { grace: Some(timeout.min(Duration::from_millis(status.grace_ms))) })
    }
}

/// Take no new streams and let running requests finish
#[derive(Debug, Args)]
#[command(
    about = "Take no new streams and let running requests finish",
    after_help = help_text!("drain")
)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    wait: Grace,
    /// Take new streams again
    #[arg(long, conflicts_with = "grace")]
    cancel: bool,
}

fn parse_grace(text: &str) -> Result<Duration, String> {
    let grace = homing_types::time::parse_duration(text).map_err(|error| error.to_string())?;
    (grace <= GRACE_MAX).then_some(grace).ok_or_else(|| "must be at most 10m".to_owned())
}

pub(crate) async fn run(session: &Session, args: &DrainArgs) -> Outcome {
    let request =
        if args.cancel { DrainRequest::cancellation() } else { DrainRequest::new(args.wait.grace) };
    let client = session.client()?;
    let status = with_progress(client, client.drain(&request)).await?;
    session.finish(&status, Vec::new, || describe(&status, args.cancel))
}

fn describe(status: &DrainStatus, is_cancel: bool) -> String {
    let undo = format!("to serve again: {HOMING} drain --cancel");
    match (is_cancel, status.draining) {
        (true, true) => "still draining: a newer instance of this identity has taken over\n".into(),
        (true, false) if status.changed => "✓ taking new streams again\n".into(),
        (true, false) => "unchanged: this agent is not draining\n".into(),
        (false, false) => "the drain was cancelled; this agent takes new streams\n".into(),
        _ if status.cut > 0 => format!("the daemon stopped; {}\n", describe_cut(status)),
        _ if status.running > 0 => format!(
            "the grace period is over, and {} still running{}\n\
             to wait longer: {HOMING} drain; to cut them: {HOMING} down --grace 0\n",
            words::count_as(status.running, "request is", "requests are"),
            list(status)
        ),
        _ if status.unattended > 0 => format!(
            "drained, but a stop would cut unfinished work that nobody is attending to{}\n{undo}\n",
            list(status)
        ),
        _ => format!("✓ drained: no request is running, and new streams are refused\n{undo}\n"),
    }
}

/// Says what a stop has cut.
pub(super) fn describe_cut(status: &DrainStatus) -> String {
    let count = if status.work.iter().any(|work| work.task.is_some() || work.unattended) {
        words::count_as(status.cut, "unfinished call was", "unfinished calls were")
    } else {
        words::count_as(status.cut, "running request was", "running requests were")
    };
    format!("{count} cut{}", list(status))
}

/// Names the work, each piece on a new line.
fn list(status: &DrainStatus) -> String {
    let mut lines: Vec<_> = status.work.iter().take(LISTED_MAX).map(describe_work).collect();
    let more = (status.cut + status.running + status.unattended).saturating_sub(lines.len() as u64);
    if more > 0 && !lines.is_empty() {
        lines.push(format!("and {more} more"));
    }
    lines.iter().flat_map(|line| ["\n  ", line]).collect()
}

fn describe_work(work: &Work) -> String {
    let peer = work.peer_name.clone().or_else(|| work.peer.map(|peer| peer.fmt_short()));
    let origin = match peer.zip(work.service.as_ref()) {
        Some((peer, service)) if work.outgoing => format!("to {service} at {peer}"),
        Some((peer, service)) => format!("from {peer} to {service}"),
        None => "from a local program, through the gateway".to_owned(),
    };
    let tool = work.tool.as_ref().map(|tool| format!("tool {tool}"));
    let parts = [
        Some(work.kind.clone()),
        work.task.clone(),
        Some(origin),
        tool.or_else(|| work.method.clone()).map(|call| format!("({call})")),
    ];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" ");
    // A caller chooses the tool's name, and must not be able to add lines.
    let text = text.replace(char::is_control, " ");
    if work.unattended { text + ", unattended" } else { text }
}

/// Warns that a stop has cut work, if it has.
pub(super) fn warn_if_cut(status: &DrainStatus) {
    if status.cut > 0 {
        // A longer grace period does nothing for unattended work, which is listed last.
        let was_awaited = status.work.first().is_none_or(|work| !work.unattended);
        let hint = if was_awaited { "\nto wait longer, use --grace" } else { "" };
        output::inform(&format!("warning: {}{hint}", describe_cut(status)));
    }
    if status.idle > 0 {
        let count = words::count_as(status.idle, "idle connection was", "idle connections were");
        let names: String = idle_connections(status).iter().flat_map(|it| ["\n  ", it]).collect();
        output::inform(&format!("warning: {count} closed{names}"));
    }
}

/// Names the connections without a running request that a stop closes.
pub(super) fn idle_connections(status: &DrainStatus) -> Vec<String> {
    let mut names: Vec<_> =
        status.idle_connections.iter().take(LISTED_MAX).map(describe_work).collect();
    let more = status.idle.saturating_sub(names.len() as u64);
    names.extend((more > 0).then(|| format!("and {more} more")));
    names
}

/// Warns that a stop has left messages in the outbox, if it has.
pub(super) fn warn_if_undelivered(status: &DrainStatus) {
    if status.undelivered > 0 {
        let count = words::count_as(status.undelivered, "message stays", "messages stay");
        let names = status.undelivered_to.iter().map(PeerSummary::label);
        let names = words::abridged(names, LISTED_MAX).join(", ");
        output::inform(&format!(
            "warning: {count} undelivered in the outbox, for {names}\n  \
             only this home has the outbox; delivery continues after: {HOMING} up"
        ));
    }
}

/// Has the daemon drain and stop, and returns what it has cut.
pub(super) async fn stop(session: &Session, grace: Grace) -> Result<DrainStatus, ApiError> {
    let grace = grace.within_timeout(session).await?;
    with_progress(session.client()?, request_stop(session, grace)).await
}

/// Works like [`stop`] without showing progress.
pub(super) async fn request_stop(session: &Session, grace: Grace) -> Result<DrainStatus, ApiError> {
    session.client()?.drain(&DrainRequest::and_stop(grace.grace)).await
}

/// Shows what the daemon is waiting for until `work` is done.
pub(super) async fn with_progress<T>(client: &Client, work: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let mut progress = Progress::prompt();
    let mut work = std::pin::pin!(work);
    loop {
        let next = async {
            tokio::time::sleep(PROGRESS_PERIOD).await;
            client.drain_status().await.map(|status| status.running)
        };
        let running = tokio::select! {
            result = &mut work => return result,
            running = next => running,
        };
        match running {
            Ok(running @ 1..) => {
                let requests = words::count(running, "running request");
                progress.show_text(format!("waiting for {requests}"));
            }
            Err(_) if started.elapsed() > SLOW_START => {
                progress.show_text("waiting for the daemon".to_owned());
            }
            _ => {}
        }
    }
}
