//! `homing content`: files that this agent keeps under their CID and serves to trusted peers.

use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Subcommand;
use homing_api::documents::{AddContentRequest, AddedContent, RemoveContentRequest};
use homing_api::{ApiError, Code};
use homing_types::ContentId;

use super::plan::PlanFlags;
use super::sidecar::SharedPath;
use super::{OK, Outcome};
use crate::output::inform;
use crate::render::{Table, words};
use crate::session::Session;

/// Store files and folders by hash and serve them to trusted peers
#[derive(Debug, Subcommand)]
#[command(after_help = help_text!("content"))]
pub(crate) enum ContentCommand {
    /// Store a copy of a file or folder so that trusted peers can fetch it by CID
    #[command(after_help = help_text!("content-add"))]
    Add {
        /// The file or folder to store
        file: PathBuf,
        /// Leave this name, path or pattern out of the folder, such as '*.log'; '!NAME' includes what is
        /// left out by default; repeatable
        #[arg(long, value_name = "PATTERN")]
        exclude: Vec<String>,
    },
    /// List stored content
    #[command(after_help = help_text!("content-list"))]
    List,
    /// Remove stored content
    #[command(after_help = help_text!("content-rm"))]
    Rm {
        /// The content to remove
        #[arg(required = true, value_name = "CID", value_parser = content_id)]
        cids: Vec<ContentId>,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

pub(crate) async fn run(session: &Session, command: ContentCommand) -> Outcome {
    match command {
        ContentCommand::Add { file, exclude } => add(session, &file, exclude).await,
        ContentCommand::List => list(session).await,
        ContentCommand::Rm { cids, plan } => remove(session, &cids, &plan).await,
    }
}

async fn add(session: &Session, file: &Path, exclude: Vec<String>) -> Outcome {
    let shared = SharedPath::of(session, file, exclude).await?;
    let added = store(session, &shared.path, &shared.exclude).await?;
    let unchanged = if added.changed { "" } else { ", unchanged" };
    let text = || format!("{}  {} bytes{unchanged}\n", added.cid, added.size_bytes);
    session.finish(&added, || vec![added.cid.to_string()], text)
}

/// Stores a file or folder for good, and passes on the daemon's warnings.
pub(super) async fn store(
    session: &Session,
    path: &str,
    exclude: &[String],
) -> Result<AddedContent, ApiError> {
    let request = AddContentRequest { path: path.to_owned(), exclude: exclude.to_vec() };
    let added = session.client()?.add_content(&request).await?;
    warn(&added.warnings);
    Ok(added)
}

pub(super) fn warn(warnings: &[String]) {
    for warning in warnings {
        inform(&format!("warning: {warning}"));
    }
}

async fn list(session: &Session) -> Outcome {
    let list = session.client()?.content().await?;
    let names = || list.items.iter().map(|item| item.cid.to_string()).collect();
    session.finish(&list, names, || {
        let table = Table::of(&list.items)
            .column("CID", |item| item.cid)
            .column("BYTES", |item| item.size_bytes)
            .column("STATE", |item| if item.whole { "complete" } else { "partial" })
            .column("AGE", |item| words::age(item.since))
            .optional(&["AGE", "BYTES"]);
        format!("{}{} of {} bytes\n", table.render(), list.used_bytes, list.max_bytes)
    })
}

async fn remove(session: &Session, cids: &[ContentId], plan: &PlanFlags) -> Outcome {
    let client = session.client()?;
    for &cid in cids {
        let remove =
            async |apply| client.remove_content(&RemoveContentRequest { cid, apply }).await;
        let Some(done) = plan.carry_out(session, remove).await? else { continue };
        let outcome = if done.changed { "removed" } else { "is not stored, unchanged" };
        session.out.result(&done, || vec![cid.to_string()], || format!("{cid} {outcome}\n"));
    }
    Ok(OK)
}

/// Parses a CID, also in the form `/ipfs/CID` in which a reference shows it.
fn content_id(text: &str) -> Result<ContentId, <ContentId as FromStr>::Err> {
    text.strip_prefix("/ipfs/").unwrap_or(text).trim_end_matches('/').parse()
}

/// Returns the absolute path, because the daemon has a different working directory.
pub(crate) fn absolute_path(path: &Path) -> Result<String, ApiError> {
    let shown = path.display();
    let whole = std::fs::canonicalize(path).map_err(|e| {
        ApiError::new(Code::Usage, format!("{shown} cannot be read")).why(e.to_string())
    })?;
    whole.into_os_string().into_string().map_err(|_| {
        ApiError::new(Code::Usage, format!("{shown} is not a valid UTF-8 path")).hint("rename it")
    })
}
