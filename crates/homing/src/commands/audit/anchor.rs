//! `homing audit anchor`, and what `homing down` says about updates that stay behind.

use std::time::Duration;

use clap::Subcommand;
use homing_anchor::AnchorError;
use homing_api::agent::Origin;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_audit::anchoring::{AnchoringError, Goal, Lineage, Progress, backlog, unsent_updates};
use homing_audit::audit::error::read_error;
use homing_home::config::keys::Key;
use homing_home::config::{AnchorConfig, AnchorKind};
use homing_types::time::parse_duration;
use homing_types::{Wall, with_causes};
use serde::Serialize;
use serde_json::Value;
use tokio::time::timeout;

use super::deploy;
use crate::commands::config::{plain, resolved};
use crate::commands::last_start::is_redacted;
use crate::commands::start::Flags;
use crate::commands::{Outcome, key};
use crate::output;
use crate::render::{fields, words};
use crate::session::Session;

const NOT_ANCHORED: &str = "the audit log could not be anchored";
const NOTHING_LOST: &str = "nothing was lost, so it is safe to retry; see docs/guides/anchoring.md";
/// How long a command that can do without the daemon waits for it.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub(crate) enum AnchorCommand {
    /// Show how much of the log is anchored and how much is pending
    #[command(after_help = help_text!("audit-anchor-status"))]
    Status,
    /// Anchor pending entries now, ignoring audit.anchor.interval
    #[command(after_help = help_text!("audit-anchor-now"))]
    Now {
        /// Wait up to this long for the anchors to become final; exit with 6 on timeout
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        wait: Option<Duration>,
    },
    /// Deploy the anchor contract and print its address
    #[command(after_help = help_text!("audit-anchor-deploy"))]
    Deploy,
}

pub(super) async fn run(session: &Session, command: &AnchorCommand) -> Outcome {
    let config = configured(session, command).await?;
    let held = match command {
        AnchorCommand::Deploy => return deploy::run(session, &config).await,
        AnchorCommand::Now { wait } => now(session, &config, *wait).await?,
        AnchorCommand::Status => {
            warn_of_obstacles(session).await;
            None
        }
    };
    let view = StatusView::read(session, &config, held)?;
    session.finish(&view, || vec![view.anchored.to_string()], || view.text())
}

/// Repeats what the running daemon says about anchoring, since the journals keep no errors.
async fn warn_of_obstacles(session: &Session) {
    let Ok(client) = session.client() else { return };
    let Ok(Ok(info)) = timeout(DAEMON_TIMEOUT, client.info()).await else { return };
    for item in info.health.iter().filter(|item| item.code.starts_with("anchor_")) {
        output::inform(&format!("warning: {}\n  {}", item.title, item.text));
    }
}

/// Returns the anchor of this shell's settings, or else the one that the daemon was started with.
async fn configured(session: &Session, command: &AnchorCommand) -> Result<AnchorConfig, ApiError> {
    if let Some(anchor) = resolved(session, &Vec::new())?.anchor {
        return Ok(anchor);
    }
    let Some(anchor) = resolved(session, &daemons_settings(session).await)?.anchor else {
        let text = "the audit log is not anchored: audit.anchor.kind is not set";
        return Err(ApiError::new(Code::ConfigInvalid, text)
            .hint(format!("{HOMING} config set audit.anchor.kind evm")));
    };
    if anchor.url.is_none() && !matches!(command, AnchorCommand::Status) {
        return Err(ApiError::new(
            Code::ConfigInvalid,
            "audit.anchor.url is not set in this shell",
        )
        .why("the daemon was started with the anchor's settings, and does not reveal that one")
        .hint("set HOMING_AUDIT_ANCHOR_URL, then run the command again"));
    }
    Ok(anchor)
}

/// Lists the anchor's settings that the running daemon has from flags and variables, and reveals.
async fn daemons_settings(session: &Session) -> Flags {
    let Ok(client) = session.client() else { return Vec::new() };
    let Ok(Ok(config)) = timeout(DAEMON_TIMEOUT, client.config()).await else { return Vec::new() };
    let given = config.values.iter().filter(|it| {
        it.key.starts_with("audit.anchor.")
            && matches!(it.origin, Origin::Env | Origin::Flag)
            && !is_redacted(it)
    });
    given.filter_map(|it| Some((Key::find(&it.key)?.name, plain(&it.value)))).collect()
}

/// Sends pending entries and, with `wait`, waits for finality. Returns the reason for any hold.
async fn now(
    session: &Session,
    config: &AnchorConfig,
    wait: Option<Duration>,
) -> Result<Option<String>, ApiError> {
    let key = key::own(session).await.ok();
    let mut lineage = Lineage::open(config, &session.home, key).map_err(|error| failed(&error))?;
    let goal = if wait.is_some() { Goal::Final } else { Goal::Attempted };
    let progress = lineage.flush(goal, wait.unwrap_or(Duration::MAX)).await;
    let Progress { is_done, held } = progress.map_err(|error| failed(&error))?;
    let held = held.map(|hold| hold.to_string());
    if is_done {
        return Ok(held);
    }
    let not_final = "the transaction is not final yet; see audit.anchor.confirmations";
    Err(ApiError::new(Code::Timeout, "timed out waiting for the anchor")
        .why(held.unwrap_or_else(|| not_final.into()))
        .hint(format!("{HOMING} audit anchor now --wait 30m")))
}

/// The updates that a stopped daemon has not given to the chain.
pub(crate) struct Unsent(Result<u64, AnchoringError>);

impl Unsent {
    /// Asks the running daemon whether it anchors each update. Its flags may not be saved.
    pub(crate) async fn is_possible(session: &Session) -> bool {
        let Ok(client) = session.client() else { return false };
        let Ok(Ok(config)) = timeout(DAEMON_TIMEOUT, client.config()).await else {
            let settings = resolved(session, &Vec::new()).ok().filter(|it| it.audit.enabled);
            let anchor = settings.and_then(|settings| settings.anchor);
            return anchor.is_some_and(|it| it.updates && it.kind == AnchorKind::Evm);
        };
        let has = |key: &str, value: Value| {
            config.values.iter().any(|entry| entry.key == key && entry.value == value)
        };
        has("audit.anchor.kind", "evm".into())
            && has("audit.anchor.mode", "update".into())
            && !has("audit.enabled", false.into())
    }

    pub(crate) fn read(session: &Session, is_possible: bool) -> Self {
        Self(if is_possible { unsent_updates(&session.home) } else { Ok(0) })
    }

    /// Returns their number, unless the journal cannot be read.
    pub(crate) fn count(&self) -> Option<u64> {
        self.0.as_ref().ok().copied()
    }

    pub(crate) fn warn(&self) {
        let what = match &self.0 {
            Ok(0) => return,
            Ok(count) => {
                let count = words::count(count, "update");
                format!("{count} not sent to the chain, or not yet found there")
            }
            Err(error) => format!("updates may be missing from the chain: {}", with_causes(error)),
        };
        output::inform(&format!(
            "warning: {what}\n  the next start sends them, or a successor that gets this log from \
             a log keeper; to try now: {HOMING} audit anchor now"
        ));
    }
}

/// Converts an anchoring error into a user-facing error with a hint.
pub(super) fn failed(error: &AnchoringError) -> ApiError {
    let settings = format!("{HOMING} config list; see docs/guides/anchoring.md");
    let (code, text, hint) = match error {
        AnchoringError::Unset(_)
        | AnchoringError::Both
        | AnchoringError::File { .. }
        | AnchoringError::Anchor(AnchorError::Setting(_)) => {
            (Code::ConfigInvalid, NOT_ANCHORED, settings.as_str())
        }
        AnchoringError::Log(error) => return read_error(error),
        AnchoringError::Journal(error) | AnchoringError::Anchor(AnchorError::Journal(error))
            if matches!(error, homing_anchor::JournalError::DiskFull { .. }) =>
        {
            (Code::DiskFull, NOT_ANCHORED, "free some disk space, then run the command again")
        }
        AnchoringError::Anchor(error) => classify(error),
        _ => (Code::Internal, NOT_ANCHORED, NOTHING_LOST),
    };
    ApiError::new(code, text).why(with_causes(error)).hint(hint)
}

fn classify(error: &AnchorError) -> (Code, &'static str, &'static str) {
    match error {
        AnchorError::Away { .. } => (Code::PeerOffline, NOT_ANCHORED, NOTHING_LOST),
        AnchorError::Refused { .. } | AnchorError::Reverted { .. } => {
            (Code::AgentFailed, NOT_ANCHORED, "fix the cause above and retry; nothing was lost")
        }
        AnchorError::Unconfirmed { .. } => (
            Code::Timeout,
            "the deployment is not confirmed yet",
            "look the transaction up; if it succeeds, set audit.anchor.contract to that address",
        ),
        AnchorError::Unfunded { .. } => {
            (Code::AgentFailed, NOT_ANCHORED, "fund that account, then run the command again")
        }
        AnchorError::Evidence(homing_anchor::EvidenceError::Unsupported(_)) => (
            Code::ConfigInvalid,
            NOT_ANCHORED,
            "set audit.anchor.url to a different time-stamp authority",
        ),
        AnchorError::Fee { .. } | AnchorError::Gas { .. } => {
            (Code::LimitReached, NOT_ANCHORED, "retry later, or raise the limit named above")
        }
        AnchorError::Fork { .. } | AnchorError::Behind { .. } => (
            Code::AuditChainBroken,
            "a different history of this log is anchored",
            "keep the files as evidence; see docs/guides/audit.md",
        ),
        AnchorError::Evidence(_) => {
            (Code::AuditChainBroken, "the anchor's evidence failed verification", NOTHING_LOST)
        }
        _ => (Code::Internal, NOT_ANCHORED, NOTHING_LOST),
    }
}

#[derive(Debug, Serialize)]
struct StatusView {
    schema: &'static str,
    kind: &'static str,
    mode: &'static str,
    anchored: u64,
    waiting: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting_since: Option<Stamp>,
    confirmed: u64,
    sent: u64,
    removed: u64,
    reverted: u64,
    duplicates: u64,
    /// The most that a transaction may offer for a unit of gas.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_fee_gwei: Option<u64>,
    /// The reason why `now` did not send pending entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<String>,
}

impl StatusView {
    fn read(
        session: &Session,
        config: &AnchorConfig,
        held: Option<String>,
    ) -> Result<Self, ApiError> {
        let updates = config.updates && config.kind == AnchorKind::Evm;
        let waiting = backlog(config, &session.home).map_err(|error| failed(&error))?;
        Ok(Self {
            schema: "homing.audit_anchor/v1",
            kind: if config.kind == AnchorKind::Evm { "evm" } else { "rfc3161" },
            mode: if updates { "update" } else { "checkpoint" },
            anchored: waiting.anchored,
            waiting: waiting.entries,
            waiting_since: waiting.since_ms.map(|ms| Stamp::from(Wall(ms))),
            confirmed: waiting.marks,
            sent: waiting.sent,
            removed: waiting.removed,
            reverted: waiting.reverted,
            duplicates: waiting.duplicates,
            max_fee_gwei: (config.kind == AnchorKind::Evm).then_some(config.max_fee_gwei),
            held,
        })
    }

    fn text(&self) -> String {
        let what = if self.mode == "update" { "update" } else { "entry" };
        let held = self.held.as_ref().map_or_default(|why| format!("; held: {why}"));
        let since = self.waiting_since.map_or_default(|since| format!(", since {since}"));
        let limit = self.max_fee_gwei.map_or_default(|it| format!(", at most {it} gwei for gas"));
        fields(&[
            ("anchor", format!("{}, {} mode{limit}", self.kind, self.mode)),
            ("anchored", words::count(self.anchored, what)),
            ("waiting", format!("{}{since}{held}", words::count(self.waiting, what))),
            ("anchors", format!("{} confirmed, {} sent", self.confirmed, self.sent)),
            (
                "problems",
                format!(
                    "{} lost to reorgs, {} reverted, {} duplicated",
                    self.removed, self.reverted, self.duplicates
                ),
            ),
        ])
    }
}
