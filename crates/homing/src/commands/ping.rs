//! `homing ping`: measures round trips to a trusted peer and shows their path.
//!
//! Exits with 0 if any ping was answered and 7 if none was. Fails immediately if the peer is known
//! to be offline.

use std::time::Duration;

use clap::Args;
use homing_api::peers::{Path, PathKind, PeerSummary, Pong};
use homing_api::{ApiError, Code, HOMING};
use homing_os::spelling::is_tag;
use homing_types::time::parse_duration;
use serde::Serialize;
use tokio::time::Instant;

use super::{OK, Outcome, replica};
use crate::output;
use crate::render::words;
use crate::session::Session;

/// Measure the round-trip time to a trusted peer
#[derive(Debug, Args)]
#[command(after_help = help_text!("ping"))]
pub(crate) struct PingArgs {
    /// Name, address or node ID, or tag:TAG to choose a member with that tag for each ping
    peer: String,
    /// Number of pings to send
    #[arg(long, short, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Time between pings
    #[arg(long, short, default_value = "1s", value_parser = parse_duration)]
    interval: Duration,
    /// Stop at the first reply over a direct path, or after --count pings
    #[arg(long)]
    until_direct: bool,
}

/// The result of one ping.
#[derive(Debug, Default, Serialize)]
struct Attempt {
    seq: u32,
    rtt_ms: Option<f64>,
    path: Option<PathKind>,
    remote: Option<String>,
    reason: Option<String>,
    error: Option<Code>,
    /// The member that answered for a tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<PeerSummary>,
}

/// `homing.ping_attempt/v1`: a line of `-o jsonl`.
#[derive(Debug, Serialize)]
struct Line<'a> {
    schema: &'static str,
    #[serde(flatten)]
    attempt: &'a Attempt,
}

/// The `homing.ping/v1` result.
#[derive(Debug, Serialize)]
struct Report {
    schema: &'static str,
    peer: PeerSummary,
    sent: u32,
    received: u32,
    loss_percent: f64,
    min_ms: f64,
    avg_ms: f64,
    max_ms: f64,
    direct_after_ms: Option<f64>,
    /// The path of the latest reply.
    path: Option<Path>,
    attempts: Vec<Attempt>,
}

struct Run<'a> {
    session: &'a Session,
    started: Instant,
    peer: Option<PeerSummary>,
    attempts: Vec<Attempt>,
    direct_after: Option<Duration>,
    last_error: Option<ApiError>,
    /// The path of the latest reply.
    path: Option<Path>,
}

pub(crate) async fn run(session: &Session, args: &PingArgs) -> Outcome {
    let mut run = Run {
        session,
        started: Instant::now(),
        peer: None,
        attempts: Vec::new(),
        direct_after: None,
        last_error: None,
        path: None,
    };
    // `biased` installs the signal handler before the first ping is sent.
    let interrupted = tokio::select! { biased;
        Ok(()) = tokio::signal::ctrl_c() => true,
        sent = run.send_all(args) => sent.map(|()| false)?,
    };
    if interrupted && run.peer.is_none() {
        return Err(ApiError::new(Code::Interrupted, "interrupted before the first reply")
            .why(format!("{} sent, 0 received", run.attempts.len().max(1))));
    }
    run.finish(args).map(|code| if interrupted { Code::Interrupted.exit() } else { code })
}

impl Run<'_> {
    async fn send_all(&mut self, args: &PingArgs) -> Result<(), ApiError> {
        for seq in 1..=args.count {
            self.once(seq, args).await?;
            if self.direct_after.is_some() && args.until_direct {
                break;
            }
            if seq < args.count {
                tokio::time::sleep_until(self.started + args.interval * seq).await;
            }
        }
        Ok(())
    }

    async fn once(&mut self, seq: u32, args: &PingArgs) -> Result<(), ApiError> {
        match self.session.client()?.ping(&args.peer, self.session.answer_timeout()).await {
            Ok(pong) => self.on_pong(seq, &args.peer, pong),
            Err(error) if error.code == Code::ScopeDenied && !is_tag(&args.peer) => {
                return Err(error.hint(format!(
                    "request access: {HOMING} handshake {} --allow ping",
                    args.peer
                )));
            }
            Err(error) if self.is_final(&error) => return Err(error),
            Err(error) => self.on_failure(seq, error),
        }
        Ok(())
    }

    /// Returns whether retrying is pointless. A peer that has already replied may come back.
    fn is_final(&self, error: &ApiError) -> bool {
        let away = matches!(error.code, Code::PeerOffline | Code::NoRoute);
        let silent = matches!(error.code, Code::Timeout | Code::RelayUnavailable);
        !(silent || away && self.peer.is_some())
    }

    fn on_pong(&mut self, seq: u32, asked: &str, pong: Pong) {
        let member = is_tag(asked).then(|| pong.peer.clone());
        if self.session.out.format.is_text() {
            if self.peer.is_none() && member.is_some() {
                output::show(&format!("PING {asked}\n"));
            } else if self.peer.is_none() {
                let peer = &pong.peer;
                output::show(&format!("PING {} ({})\n", peer.label(), peer.address.fmt_short()));
            }
            let from = member.as_ref().map(|member| format!(" from {}", replica::label(member)));
            let (from, time) = (from.unwrap_or_default(), words::millis(pong.rtt_ms));
            output::show(&format!("seq={seq}{from} {time} {}\n", via(&pong.path)));
        }

        if pong.path.kind == PathKind::Direct && self.direct_after.is_none() {
            self.direct_after = Some(self.started.elapsed());
        }
        self.path = Some(pong.path.clone());

        self.record(Attempt {
            seq,
            rtt_ms: Some(pong.rtt_ms),
            path: Some(pong.path.kind),
            remote: pong.path.remote,
            reason: pong.path.reason,
            error: None,
            member,
        });
        self.peer = Some(pong.peer);
    }

    fn on_failure(&mut self, seq: u32, error: ApiError) {
        if self.session.out.format.is_text() {
            output::show(&format!("seq={seq} no answer: {error}\n"));
        }
        self.record(Attempt { seq, error: Some(error.code), ..Attempt::default() });
        self.last_error = Some(error);
    }

    fn record(&mut self, attempt: Attempt) {
        if self.session.out.format == output::Format::Jsonl {
            let schema = "homing.ping_attempt/v1";
            self.session.out.line(&Line { schema, attempt: &attempt });
        }
        self.attempts.push(attempt);
    }

    fn finish(self, args: &PingArgs) -> Outcome {
        let times: Vec<f64> = self.attempts.iter().filter_map(|a| a.rtt_ms).collect();
        let Some(peer) = self.peer else { return Err(no_reply(args, self.last_error)) };
        let sent = u32::try_from(self.attempts.len()).unwrap_or(u32::MAX);
        let received = u32::try_from(times.len()).unwrap_or(u32::MAX);
        let report = Report {
            schema: "homing.ping/v1",
            peer,
            sent,
            received,
            loss_percent: f64::from(sent - received) * 100.0 / f64::from(sent),
            min_ms: times.iter().copied().fold(f64::INFINITY, f64::min),
            avg_ms: times.iter().sum::<f64>() / f64::from(received),
            max_ms: times.iter().copied().fold(0.0, f64::max),
            direct_after_ms: self.direct_after.map(|d| d.as_secs_f64() * 1_000.0),
            path: self.path,
            attempts: self.attempts,
        };
        if self.session.out.format != output::Format::Jsonl {
            let names = || vec![report.peer.node_id.to_string()];
            self.session.out.result(&report, names, || summary(&report));
        }
        Ok(OK)
    }
}

/// Formats the path of a reply, such as `via relay eu-1`.
pub(super) fn via(path: &Path) -> String {
    let via = if path.kind == PathKind::Relay { "via " } else { "" };
    format!("{via}{}", words::path(path))
}

fn summary(report: &Report) -> String {
    let direct = match report.direct_after_ms {
        Some(ms) => format!(" · direct after {:.1} s", ms / 1_000.0),
        None => {
            let why = report.path.as_ref().and_then(|path| path.reason_text.as_deref());
            format!(" · not direct{}", why.map_or_default(|w| format!(": {w}")))
        }
    };
    format!(
        "{} sent, {} received, {:.0}% loss · min/avg/max {:.1}/{:.1}/{:.1} ms{direct}\n",
        report.sent,
        report.received,
        report.loss_percent,
        report.min_ms,
        report.avg_ms,
        report.max_ms
    )
}

/// Builds the error for a run without replies, which always exits with 7.
fn no_reply(args: &PingArgs, last: Option<ApiError>) -> ApiError {
    let why = last.map_or_else(|| "no ping was answered".to_owned(), |e| e.message);
    ApiError::not_answering(&args.peer, why)
}
