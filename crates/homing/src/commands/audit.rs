//! `homing audit` and `homing verify`, which read files directly and need no daemon.

mod anchor;
mod auditor;
mod consistency;
mod deploy;
mod input;
pub(super) mod logs;
mod places;
mod verify;
mod versions;
mod view;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_audit::anchoring::add_anchors;
use homing_audit::audit::error::{broken, io_code, read_error};
use homing_audit_log::{Reader, ReviewError, Source, export, review};
use homing_core::audit::Fact;
use homing_core::audit::entry::{Entry, UnverifiedEntry};

use super::{OK, Outcome};
use crate::output::{self, Format};
use crate::session::Session;
pub(crate) use anchor::Unsent;
use logs::Selection;
pub(crate) use verify::{Expectations, VerifyArgs, verify};
use view::EntryView;

/// How often `-f` looks for new entries.
const FOLLOW: Duration = Duration::from_millis(200);
/// How long a proof waits for the daemon to collect cosignatures.
const COSIGNING_WAIT: Duration = Duration::from_secs(10);

/// Inspect, verify and prove this agent's signed audit log
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("audit"))]
pub(crate) enum AuditCommand {
    /// List the entries of all hosts, oldest first
    #[command(after_help = help_text!("audit-log"))]
    Log(LogArgs),
    /// Verify all entries, signatures and tiles of a log
    #[command(after_help = help_text!("audit-verify"))]
    Verify {
        /// An exported log [default: this agent's log]
        dir: Option<PathBuf>,
        /// An earlier checkpoint that the log must extend; may be repeated
        #[arg(long, value_name = "FILE")]
        seen: Vec<PathBuf>,
    },
    /// Show every place where an agent has lived, or list the entries about a subject
    #[command(after_help = help_text!("audit-history"))]
    History {
        /// A node ID, IPNS name, key purpose or role, or a prefix of one; peer and reference names
        /// work while the daemon is running
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
        #[command(flatten)]
        owner: OwnerArgs,
        /// Also write a proof of all places, which `homing verify` checks offline
        #[arg(long, value_name = "FILE", conflicts_with = "subject")]
        bundle: Option<PathBuf>,
    },
    /// Create a proof of one entry that can be verified offline
    #[command(after_help = help_text!("audit-prove"))]
    Prove {
        /// The entry's number, as `homing audit log` shows it
        id: u64,
        #[command(flatten)]
        owner: OwnerArgs,
        /// The output file [default: standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Prove or check that the log extends an earlier checkpoint
    #[command(after_help = help_text!("audit-consistency"))]
    Consistency(consistency::ConsistencyArgs),
    /// Anchor the log on a blockchain or with a time-stamp authority
    #[command(arg_required_else_help = true, after_help = help_text!("audit-anchor"))]
    Anchor {
        #[command(subcommand)]
        command: anchor::AnchorCommand,
    },
    /// Export the log as static files (C2SP tlog-tiles)
    #[command(after_help = help_text!("audit-export"))]
    Export {
        /// The directory to write to
        dir: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct OwnerArgs {
    /// Read another agent's logs, on its log keeper or where its fleet's key is
    #[arg(long, value_name = "PEER")]
    of: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// Show only entries about this subject (see `homing audit history --help`)
    #[arg(long, value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Show only entries of this kind
    #[arg(long, value_name = "KIND", value_parser = clap::builder::PossibleValuesParser::new(Fact::KINDS))]
    kind: Option<String>,
    /// Show only entries newer than this, such as 30m, 7d or 2026-11-21 (UTC)
    #[arg(long, value_name = "TIME", value_parser = Stamp::parse_since)]
    since: Option<Stamp>,
    /// Keep printing new entries as they are logged
    #[arg(long, short, conflicts_with = "of")]
    follow: bool,
    #[command(flatten)]
    owner: OwnerArgs,
}

pub(crate) async fn run(session: &Session, command: AuditCommand) -> Outcome {
    match command {
        AuditCommand::Log(args) => log(session, &args).await,
        AuditCommand::Verify { dir, seen } => verify_log(session, dir.as_deref(), &seen),
        AuditCommand::History { subject: Some(subject), owner, .. } => {
            history(session, owner.of.as_deref(), &subject).await
        }
        AuditCommand::History { subject: None, owner, bundle } => {
            places::run(session, owner.of.as_deref(), bundle.as_deref()).await
        }
        AuditCommand::Anchor { command } => anchor::run(session, &command).await,
        AuditCommand::Prove { id, owner, to } => {
            prove(session, owner.of.as_deref(), id, to.as_deref()).await
        }
        AuditCommand::Consistency(args) => consistency::run(session, &args),
        AuditCommand::Export { dir } => export_log(session, &dir),
    }
}

fn reader(session: &Session) -> Result<Reader, ApiError> {
    Reader::open(&session.home.audit()).map_err(|error| read_error(&error))
}

/// Lists all entries about a subject, and fails if there are none.
async fn history(session: &Session, of: Option<&str>, subject: &str) -> Outcome {
    let mut selection = Selection::open(session, of, Some(subject)).await?;
    let mut found = Vec::new();
    scan(&mut selection, &mut 0, |_| true, |view| found.push(view))?;
    if found.is_empty() {
        let why = if subject.contains('/') {
            "for the reference of another agent, pass only its name, and the agent with --of"
        } else {
            "peer and reference names need a running daemon; node IDs and IPNS names always work"
        };
        let of = of.map_or_default(|agent| format!(" --of {agent}"));
        return Err(ApiError::new(Code::NotFound, format!("no entries found for {subject}"))
            .why(selection.problems.first().map_or(why, String::as_str))
            .hint(format!("see every subject in full: {HOMING} audit log{of} --json")));
    }
    view::list(session, found, selection.problems)
}

async fn log(session: &Session, args: &LogArgs) -> Outcome {
    let of = args.owner.of.as_deref();
    let mut selection = Selection::open(session, of, args.subject.as_deref()).await?;
    let first = args.since.map_or(Ok(0), |since| selection.logs.count_before(since.0));
    let mut next = first.map_err(|error| read_error(&error))?;
    let wanted = |entry: &Entry| {
        args.kind.as_ref().is_none_or(|kind| entry.fact.kind() == kind)
            && args.since.is_none_or(|since| entry.time >= since.0)
    };
    let mut found = Vec::new();
    if !args.follow {
        scan(&mut selection, &mut next, wanted, |view| found.push(view))?;
        return view::list(session, found, selection.problems);
    }
    loop {
        scan(&mut selection, &mut next, wanted, |view| print_entry(session, &view))?;
        tokio::time::sleep(FOLLOW).await;
        selection.logs.refresh().map_err(|error| read_error(&error))?;
    }
}

/// Passes the `wanted` entries from `next` on to `take`, and advances `next` to the end.
fn scan(
    selection: &mut Selection,
    next: &mut u64,
    wanted: impl Fn(&Entry) -> bool,
    mut take: impl FnMut(EntryView),
) -> Result<(), ApiError> {
    while *next < selection.logs.size() {
        let (first, block) = selection.logs.block_with(*next).map_err(|e| read_error(&e))?;
        for bytes in block.iter().skip((*next - first) as usize) {
            let index = *next;
            let damaged = |error| broken(format!("entry {index}: {error}"));
            let entry = UnverifiedEntry::parse(bytes).map_err(damaged)?;
            *next += 1;

            // A signature costs far more than the filter, so only what is shown is checked.
            let claimed = entry.claimed();
            if wanted(claimed) && selection.holds(&claimed.fact.subject(&claimed.author)) {
                take(EntryView::of(index, &entry.verify().map_err(damaged)?));
            }
        }
    }
    Ok(())
}

fn print_entry(session: &Session, view: &EntryView) {
    if session.out.format.is_json() {
        session.out.line(view);
    } else if session.out.format == Format::Name {
        output::print(&format!("{}\n", view.index));
    } else {
        output::show(&format!("{}\n", view.line()));
    }
}

fn verify_log(session: &Session, dir: Option<&Path>, seen: &[PathBuf]) -> Outcome {
    let own = session.home.audit();
    let dir = dir.unwrap_or(&own);
    let seen = seen.iter().map(|file| input::checkpoint(file)).collect::<Result<Vec<_>, _>>()?;
    let mut source = Source::at(dir).map_err(|error| read_error(&error))?;
    let shows = !session.out.format.is_json();
    let begun = std::time::Instant::now();
    let mut shown = begun;
    let reviewed = review(&mut source, &seen, |progress| {
        if shows && shown.elapsed() > Duration::from_secs(1) {
            shown = std::time::Instant::now();
            output::inform(&format!("{} of {} entries", progress.entries, progress.of));
        }
    });
    let reviewed = reviewed.map_err(|error| match error {
        ReviewError::Read(error) => read_error(&error),
        ReviewError::Seen(_) => ApiError::new(Code::Usage, error.to_string())
            .hint("pass a checkpoint of the same log to --seen"),
        other => broken(other.to_string()),
    })?;
    view::review(session, &reviewed, dir, begun.elapsed())
}

async fn prove(session: &Session, of: Option<&str>, id: u64, to: Option<&Path>) -> Outcome {
    let mut logs = Selection::open(session, of, None).await?.logs;
    let is_present = of.is_none() && id >= logs.first_of_last();
    if is_present && let Ok(client) = session.client() {
        // The daemon answers once the witnesses have had their turn to cosign a new entry.
        let _ = tokio::time::timeout(COSIGNING_WAIT, client.audit_proof(id, None)).await;
        logs.refresh().map_err(|error| read_error(&error))?;
    }

    let (reader, index) = logs.locate(id).map_err(|error| read_error(&error))?;
    let mut bundle = reader.prove(index).map_err(|error| read_error(&error))?;
    let added = add_anchors(&reader.dir().with_file_name(""), reader, index, &mut bundle);
    added.map_err(|error| anchor::failed(&error))?;

    let json = serde_json::to_string_pretty(&bundle).expect("our types serialise") + "\n";
    match to {
        None if session.out.format == Format::Jsonl => session.out.line(&bundle),
        None => output::print(&json),
        Some(path) => {
            save(path, &json)?;
            view::proof(session, id, path, &bundle);
            output::inform(&format!("check it: {HOMING} verify {}", shell_path(path)));
            if is_present && bundle.witnesses.is_empty() {
                session.out.advise(&format!(
                    "note: no peer has cosigned it; in a fleet, name a member that will: \
                     {HOMING} config set audit.witnesses NAME"
                ));
            }
        }
    }
    Ok(OK)
}

pub(super) fn save(path: &Path, proof: &str) -> Result<(), ApiError> {
    std::fs::write(path, proof).map_err(|error| {
        let text = format!("cannot write {}: {error}", path.display());
        ApiError::new(io_code(&error, Code::PermissionDenied), text)
    })
}

fn export_log(session: &Session, dir: &Path) -> Outcome {
    let mut reader = reader(session)?;
    let exported = export(&mut reader, dir).map_err(|error| read_error(&error))?;
    view::export(session, &exported, dir, reader.key())
}
