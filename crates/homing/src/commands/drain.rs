//! `homing drain`, and the wait for running requests that `down` and `restart` share.

use std::time::Duration;

use clap::Args;
use homing_api::drain::{DrainRequest, DrainStatus, GRACE_MAX};
use homing_api::{ApiError, Code, HOMING, words};

use super::Outcome;
use super::progress::Progress;
use crate::output;
use crate::session::Session;

/// How often the number of running requests is read.
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);

// The flag that limits the wait. A doc comment would replace the help of its commands.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Grace {
    /// How long running requests may take to finish, 0 to 10m [default: drain.grace, 25s]
    #[arg(long, value_name = "DURATION", value_parser = parse_grace)]
    grace: Option<Duration>,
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
    let grace = homing_base::time::parse_duration(text).map_err(|error| error.to_string())?;
    (grace <= GRACE_MAX).then_some(grace).ok_or_else(|| "must be at most 10m".to_owned())
}

pub(crate) async fn run(session: &Session, args: &DrainArgs) -> Outcome {
    if drain_status(session).await?.is_none() {
        return Err(ApiError::new(Code::VersionIncompatible, "the running daemon cannot drain")
            .why("it is an earlier version")
            .hint(format!("{HOMING} restart")));
    }
    let request =
        if args.cancel { DrainRequest::cancellation() } else { DrainRequest::new(args.wait.grace) };
    let status = with_progress(session, &request).await?;
    session.finish(&status, Vec::new, || describe(&status, args.cancel))
}

fn describe(status: &DrainStatus, is_cancel: bool) -> String {
    let undo = format!("to serve again: {HOMING} drain --cancel");
    match (is_cancel, status.draining) {
        (true, true) => "still draining: a newer instance of this identity has taken over\n".into(),
        (true, false) if status.changed => "✓ taking new streams again\n".into(),
        (true, false) => "unchanged: this agent is not draining\n".into(),
        (false, false) => "the drain was cancelled; this agent takes new streams\n".into(),
        _ if status.cut > 0 => format!("the daemon stopped; {}\n", describe_cut(status.cut)),
        _ if status.running > 0 => format!(
            "the grace period is over, and {} still running\n\
             to wait longer: {HOMING} drain; to cut them: {HOMING} down --grace 0\n",
            words::count_as(status.running, "request is", "requests are")
        ),
        _ => format!("✓ drained: no request is running, and new streams are refused\n{undo}\n"),
    }
}

/// Says how many requests a stop has cut.
pub(super) fn describe_cut(cut: u64) -> String {
    format!("{} cut", words::count_as(cut, "running request was", "running requests were"))
}

/// Warns that a stop has cut requests, if it has.
pub(super) fn warn_if_cut(cut: u64) {
    if cut > 0 {
        output::inform(&format!("warning: {}; to wait longer, use --grace", describe_cut(cut)));
    }
}

/// Has the daemon drain and stop, and returns how many requests it has cut.
pub(super) async fn stop(session: &Session, Grace { grace }: Grace) -> Result<u64, ApiError> {
    let Some(status) = drain_status(session).await? else {
        return session.client()?.stop().await.map(|_| 0);
    };
    // The daemon should be gone when `--timeout` ends.
    let timeout = session.timeout.filter(|timeout| !timeout.is_zero());
    let limit = timeout.map(|timeout| timeout.min(Duration::from_millis(status.grace_ms)));
    Ok(with_progress(session, &DrainRequest::and_stop(grace.or(limit))).await?.cut)
}

/// Returns `None` for a daemon that is too old to know the operation.
async fn drain_status(session: &Session) -> Result<Option<DrainStatus>, ApiError> {
    match session.client()?.drain_status().await {
        Err(error) if matches!(error.code, Code::Usage | Code::NotFound) => Ok(None),
        status => status.map(Some),
    }
}

async fn with_progress(session: &Session, request: &DrainRequest) -> Result<DrainStatus, ApiError> {
    let (client, mut progress) = (session.client()?, Progress::prompt());
    let mut drained = std::pin::pin!(client.drain(request));
    loop {
        let next = async {
            tokio::time::sleep(PROGRESS_PERIOD).await;
            client.drain_status().await.map_or(0, |status| status.running)
        };
        let running = tokio::select! {
            status = &mut drained => return status,
            running = next => running,
        };
        if running > 0 {
            progress.show_text(format!("waiting for {}", words::count(running, "running request")));
        }
    }
}
