//! `homing audit anchor`, and the anchor checks of `homing verify`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use homing_anchor::{AnchorError, Evidence, Journal, JournalStats, Point, VerifiedAnchor};
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_base::time::parse_duration;
use homing_base::{Wall, with_causes};
use homing_core::audit::bundle::{Anchor, Verified};
use homing_core::audit::{Checkpoint, Fact, ProofBundle};
use homing_node::anchoring::{self, Anchoring, AnchoringError, journal_path, update_of};
use homing_node::clock;
use homing_node::config::{self, AnchorConfig, AnchorKind};
use serde::Serialize;

use super::{broken, deploy, read_error, reader};
use crate::commands::Outcome;
use crate::commands::config::resolved;
use crate::render::{fields, words};
use crate::session::Session;

const NOT_ANCHORED: &str = "the audit log could not be anchored";
const NOTHING_LOST: &str = "nothing was lost, so it is safe to retry; see docs/guides/anchoring.md";
/// The bounds of the polling interval of `now --wait`, which grows to save provider quota.
const POLL_MIN: Duration = Duration::from_millis(200);
const POLL_MAX: Duration = Duration::from_secs(30);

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

/// Options for verifying the anchors in a proof.
#[derive(Debug, Args)]
pub(super) struct AuditorArgs {
    /// Check that the anchors' blocks are on this RPC node's chain
    #[arg(long, value_name = "URL", requires = "contract")]
    rpc: Option<String>,
    /// The expected address of the anchor contract
    #[arg(long, value_name = "ADDRESS", value_parser = config::contract)]
    contract: Option<[u8; 20]>,
    /// Trusted certificates of time-stamp authorities or their issuers (PEM or DER)
    #[arg(long, value_name = "FILE")]
    tsa_ca: Option<PathBuf>,
}

impl AuditorArgs {
    /// Returns the option, if any, that only an anchor on a chain can satisfy.
    fn chain_option(&self) -> Option<&'static str> {
        self.rpc.as_ref().map(|_| "--rpc").or(self.contract.map(|_| "--contract"))
    }

    /// Returns the option, if any, that only a time stamp can satisfy.
    fn authority_option(&self) -> Option<&'static str> {
        self.tsa_ca.as_ref().map(|_| "--tsa-ca")
    }

    /// Fails if any of these options is given, because an attestation bundle has no anchors.
    pub(super) fn refuse_for_attestation(&self) -> Result<(), ApiError> {
        let Some(option) = self.chain_option().or(self.authority_option()) else { return Ok(()) };
        let message = format!("{option} cannot be used with an attestation bundle");
        Err(ApiError::new(Code::Usage, message)
            .why("only proofs from the audit log contain anchors")
            .hint(format!("omit {option}")))
    }

    /// Refuses the checks that a history cannot satisfy, so that none is skipped silently.
    pub(super) fn refuse_for_history<W>(&self, witnesses: &[W]) -> Result<(), ApiError> {
        let witness = (!witnesses.is_empty()).then_some("--witness");
        let option = self.chain_option().or(self.authority_option()).or(witness);
        let Some(option) = option else { return Ok(()) };
        Err(ApiError::new(Code::Usage, format!("{option} cannot be used with a history"))
            .why("only the proof of a single entry contains anchors and cosignatures")
            .hint(format!("omit {option}")))
    }
}

pub(super) async fn run(session: &Session, command: &AnchorCommand) -> Outcome {
    let config = configured(session)?;
    let held = match command {
        AnchorCommand::Deploy => return deploy::run(session, &config).await,
        AnchorCommand::Now { wait } => now(session, &config, *wait).await?,
        AnchorCommand::Status => None,
    };
    let view = StatusView::read(session, &config, held)?;
    session.finish(&view, || vec![view.anchored.to_string()], || view.text())
}

fn configured(session: &Session) -> Result<AnchorConfig, ApiError> {
    let config = resolved(session, &Vec::new())?;
    config.anchor.ok_or_else(|| {
        let text = "the audit log is not anchored: audit.anchor.kind is not set";
        ApiError::new(Code::ConfigInvalid, text)
            .hint(format!("{HOMING} config set audit.anchor.kind evm"))
    })
}

/// Sends pending entries and, with `wait`, waits for finality. Returns the reason for any hold.
async fn now(
    session: &Session,
    config: &AnchorConfig,
    wait: Option<Duration>,
) -> Result<Option<String>, ApiError> {
    let mut reader = reader(session)?;
    let origin = reader.key().name.clone();
    let config = AnchorConfig { interval: Duration::ZERO, ..config.clone() };
    let opened = Anchoring::open(&config, session.home.dir(), &origin);
    let mut anchoring = opened.map_err(|error| failed(&error))?;
    let began = std::time::Instant::now();
    let mut last_sent = began;
    loop {
        let now_ms = clock::wall().0;
        reader.refresh().map_err(|error| read_error(&error))?;
        anchoring.feed(&mut reader, now_ms).map_err(|error| failed(&error))?;
        let round = anchoring.round(now_ms).await.map_err(|error| failed(&error))?;
        let waiting = anchoring.waiting().map_err(|error| failed(&error))?.entries;
        let continues = round.again.is_zero() || (round.sent == 0 && round.confirmed > 0);
        let held = round.held.filter(|_| waiting > 0).map(|hold| hold.to_string());
        if waiting == 0 || (wait.is_none() && !continues) {
            return Ok(held);
        }
        let left = wait.map_or(Duration::MAX, |wait| wait.saturating_sub(began.elapsed()));
        if left.is_zero() {
            let not_final = "the transaction is not final yet; see audit.anchor.confirmations";
            return Err(ApiError::new(Code::Timeout, "timed out waiting for the anchor")
                .why(held.unwrap_or_else(|| not_final.into()))
                .hint(format!("{HOMING} audit anchor now --wait 30m")));
        }
        if round.sent > 0 || continues {
            last_sent = std::time::Instant::now();
        }
        tokio::time::sleep((last_sent.elapsed() / 2).clamp(POLL_MIN, POLL_MAX).min(left)).await;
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
        let origin = reader(session)?.key().name.clone();
        let path = journal_path(session.home.dir(), config.kind);
        let updates = config.updates && config.kind == AnchorKind::Evm;
        let waiting = match path.exists() {
            false => JournalStats::default(),
            true => Journal::open(&path, &origin)
                .and_then(|journal| journal.waiting(!updates))
                .map_err(|error| failed(&error.into()))?,
        };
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
            held,
        })
    }

    fn text(&self) -> String {
        let what = if self.mode == "update" { "update" } else { "entry" };
        let held = self.held.as_ref().map(|why| format!("; held: {why}")).unwrap_or_default();
        let since = self.waiting_since.map(|since| format!(", since {since}")).unwrap_or_default();
        fields(&[
            ("anchor", format!("{}, {} mode", self.kind, self.mode)),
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

/// A verified anchor.
#[derive(Debug, Serialize)]
pub(super) struct AnchorView {
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    time: Stamp,
    by: String,
    /// A description of which checks were made.
    checked: String,
}

impl AnchorView {
    pub(super) fn text(&self) -> String {
        format!("{} by {}, {}", self.time, self.by, self.checked)
    }
}

/// Verifies every anchor offline, and also on chain if an RPC node is given.
pub(super) async fn check(
    args: &AuditorArgs,
    bundle: &ProofBundle,
    verified: &Verified,
) -> Result<Vec<AnchorView>, ApiError> {
    let authorities = match &args.tsa_ca {
        Some(file) => anchoring::read_authorities(file)
            .map_err(|e| ApiError::new(Code::Usage, with_causes(&e)))?,
        None => Vec::new(),
    };
    let (mut unused_chain, mut unused_authority) = (args.chain_option(), args.authority_option());
    let mut views = Vec::new();
    for (anchor, head) in bundle.anchors.iter().zip(&verified.anchored) {
        let wrong = |error: homing_anchor::EvidenceError| {
            let text = format!("the {} anchor: {error}", anchor.kind);
            match error {
                homing_anchor::EvidenceError::Unsupported(_) => {
                    broken(text).hint("check the token with `openssl ts -verify`")
                }
                _ => broken(text),
            }
        };
        let verified_anchor = confirm(anchor, head, verified, &authorities).map_err(wrong)?;
        match verified_anchor {
            VerifiedAnchor::Chain { .. } => unused_chain = None,
            _ => unused_authority = None,
        }
        views.push(view(args, anchor, head, verified_anchor).await?);
    }
    if let Some(option) = unused_chain.or(unused_authority) {
        let message = format!("this proof contains no anchor that {option} can check");
        return Err(ApiError::new(Code::NotFound, message)
            .why("--rpc and --contract check a chain, and --tsa-ca checks a time stamp")
            .hint("ask the log's owner to run `homing audit anchor now` and send a new proof"));
    }
    Ok(views)
}

fn confirm(
    anchor: &Anchor,
    head: &Checkpoint,
    verified: &Verified,
    authorities: &[Vec<u8>],
) -> Result<VerifiedAnchor, homing_anchor::EvidenceError> {
    let evidence = Evidence::from_body(&anchor.kind, &anchor.body)?;
    let number = anchor.body.get("update").and_then(|number| number.parse().ok());
    match (number, &verified.entry.fact) {
        (Some(number), Fact::Reference(update)) => {
            evidence.confirm_update(&head.origin, number, &update_of(update))
        }
        _ => {
            let point = Point { size: head.size, root: head.root.0 };
            evidence.confirm_point(&head.origin, &point, authorities)
        }
    }
}

async fn view(
    args: &AuditorArgs,
    anchor: &Anchor,
    head: &Checkpoint,
    verified_anchor: VerifiedAnchor,
) -> Result<AnchorView, ApiError> {
    let (time_ms, by, checked) = match &verified_anchor {
        VerifiedAnchor::Chain { chain_id, contract, owner, block, block_hash, time_ms, .. } => {
            let hex = |bytes: &[u8]| data_encoding::HEXLOWER.encode(bytes);
            let by = format!(
                "account 0x{} through contract 0x{} in block {block} (0x{}) of chain {chain_id}",
                hex(owner),
                hex(contract),
                hex(block_hash)
            );
            (*time_ms, by, on_chain(args, &verified_anchor).await?)
        }
        VerifiedAnchor::Authority { name, trusted, time_ms, .. } => {
            let checked = match trusted {
                true => "signed by an authority that you trust",
                false => "signature valid; pass --tsa-ca to verify the authority too",
            };
            (*time_ms, name.clone(), checked.to_owned())
        }
        _ => return Err(broken("unknown anchor type".into())),
    };
    let time = Stamp::from(Wall(time_ms));
    Ok(AnchorView { kind: anchor.kind.clone(), size: head.size, time, by, checked })
}

/// Describes the block's status, querying the chain if `--rpc` is given.
async fn on_chain(
    args: &AuditorArgs,
    verified_anchor: &VerifiedAnchor,
) -> Result<String, ApiError> {
    if let (Some(expected), VerifiedAnchor::Chain { contract, .. }) =
        (args.contract, verified_anchor)
        && expected != *contract
    {
        return Err(broken("the anchor's contract does not match --contract".into()));
    }
    match (&args.rpc, args.contract) {
        (Some(rpc), Some(contract)) => query_chain(rpc, contract, verified_anchor).await,
        _ => Ok(
            "receipt checked against the block; pass --rpc to check that the block is on the chain"
                .into(),
        ),
    }
}

#[cfg(feature = "evm")]
async fn query_chain(
    rpc: &str,
    contract: [u8; 20],
    verified_anchor: &VerifiedAnchor,
) -> Result<String, ApiError> {
    use homing_anchor::evm::block_status;
    let block_status =
        block_status(rpc, verified_anchor, contract).await.map_err(|error| match error {
            AnchorError::Evidence(error) => broken(error.to_string()),
            other => failed(&other.into()),
        })?;
    let depth = block_status.depth;
    let state = if block_status.is_final { "final" } else { "not final yet" };
    Ok(format!("on its chain, {state}, {depth} blocks deep"))
}

#[cfg(not(feature = "evm"))]
async fn query_chain(_: &str, _: [u8; 20], _: &VerifiedAnchor) -> Result<String, ApiError> {
    Err(failed(&AnchorError::Evidence(homing_anchor::EvidenceError::NotBuilt).into()))
}
