//! `homing publish`: gives a reference its next version.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use homing_api::content::{PublishContent, PublishProgress};
use homing_api::references::Reference;
use homing_api::{ApiError, Code, HOMING, words};
use homing_content::content::Shelves;
use homing_content::content::folder::check_volumes;
use homing_types::reference::content_path;
use serde::Serialize;

use super::Outcome;
use super::progress::Progress;
use super::sidecar::{SharedPath, shared_home};
use crate::options::whole_seconds;
use crate::output;
use crate::session::Session;

/// Publish a file, folder or value under a signed name
#[derive(Debug, Args)]
#[command(after_help = help_text!("publish"))]
pub(crate) struct PublishArgs {
    /// The reference name: segments of a-z, 0-9 and . _ - separated by /
    name: String,
    /// A CID, an IPNS name, or a path that begins with /
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Store a copy of this file or folder and point the reference to it
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Leave this name, path or pattern out of the folder, such as '*.log'; '!NAME' includes what is
    /// left out by default; repeatable
    #[arg(long, value_name = "PATTERN", conflicts_with = "value")]
    exclude: Vec<String>,
    /// Have these agents or tags keep copies, for this and later versions
    #[arg(long, value_name = "PEER", value_delimiter = ',')]
    keepers: Option<Vec<String>>,
    /// How many members of each tag must have a copy [default: 2, or 1 if no other can]
    #[arg(long, value_name = "N")]
    copies: Option<u32>,
    /// Fail if the reference has no keepers to wait for
    #[arg(long)]
    wait: bool,
    /// Publish at once, before the keepers have their copies on disk
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Let a folder without files, or without one of its volumes, replace the present version
    #[arg(long, short)]
    yes: bool,
    /// End the reference this long after its owner last ran [default: forever]
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    lifetime: Option<Duration>,
    /// How long readers may cache the record [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = whole_seconds)]
    ttl: Option<Duration>,
    /// Publish on the owner's behalf, using a file from homing ref delegate
    #[arg(long, value_name = "FILE", conflicts_with_all = ["keepers", "copies", "wait"])]
    delegation: Option<PathBuf>,
}

/// The JSON result: the reference, and what its new version contains.
#[derive(Serialize)]
struct Publication<'a> {
    #[serde(flatten)]
    reference: &'a Reference,
    #[serde(skip_serializing_if = "Option::is_none")]
    files: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(crate) async fn run(session: &Session, args: PublishArgs) -> Outcome {
    if let Some(value) = &args.value {
        check_value(&args.name, value)?;
    }
    let file = match &args.file {
        Some(path) => Some(SharedPath::of(session, path, args.exclude.clone()).await?),
        None => None,
    };

    let request = PublishContent {
        name: args.name,
        path: file.as_ref().map(|it| it.path.clone()),
        exclude: file.as_ref().map_or_default(|it| it.exclude.clone()),
        value: args.value,
        lifetime_s: args.lifetime.map(|it| it.as_secs()),
        ttl_s: args.ttl.map(|it| it.as_secs()),
        keepers: args.keepers,
        copies: args.copies,
        wait: args.wait,
        no_wait: args.no_wait,
        force: args.yes,
    };

    // The daemon cannot check the volumes behind a copy, and knows nothing of a delegate's reference.
    if let Some(original) = &args.file
        && (file.as_ref().is_some_and(SharedPath::is_copy) || args.delegation.is_some())
        && let Some((home, _)) = shared_home(session).await?
    {
        let path = Some(super::content::absolute_path(original)?);
        let local = PublishContent { path, exclude: args.exclude, ..request.clone() };
        check_volumes(&Shelves::at(home.join("content")), &local)?;
    }

    if let Some(file) = &args.delegation {
        let value = stored_value(session, &request).await?;
        let times = (args.lifetime.filter(|it| !it.is_zero()), args.ttl);
        return super::delegation::publish(session, file, &request.name, &value, times).await;
    }

    let mut progress = Progress::new();
    let (mut files, mut warnings) = (None, Vec::new());
    let show = |now: PublishProgress| {
        if files.is_none() && now.files.is_some() {
            (files, warnings) = (now.files, now.warnings.clone());
            progress = Progress::new();
            super::content::warn(&warnings);
        }
        show_progress(&mut progress, now);
    };
    let published = session.client()?.publish_content(&request, show).await;
    // Dropping the progress clears its line, before the result or the error is printed.
    drop(progress);
    let reference = published?;

    let names = || vec![reference.ipns.clone().unwrap_or_default()];
    let text = || super::reference::describe(&reference, files);
    session.finish(&Publication { reference: &reference, files, warnings }, names, text)
}

/// Returns whether a path is a directory without any file, as where a volume is not mounted.
fn is_empty(path: &Path) -> bool {
    std::fs::read_dir(path).is_ok_and(|entries| {
        entries.flatten().all(|entry| !entry.path().is_symlink() && is_empty(&entry.path()))
    })
}

/// Parses a lifetime. The API writes `forever` as zero.
fn lifetime(text: &str) -> Result<Duration, String> {
    if text == "forever" {
        return Ok(Duration::ZERO);
    }
    let lifetime = Some(whole_seconds(text)?).filter(|it| !it.is_zero());
    lifetime.ok_or_else(|| "must be between 30 seconds and 366 days, or `forever`".to_owned())
}

/// Refuses a local path, which readers would get as text.
fn check_value(name: &str, value: &str) -> Result<(), ApiError> {
    let is_content = content_path(value).is_ok_and(|path| {
        ["/ipfs/", "/ipns/", "/ipld/"].iter().any(|start| path.starts_with(start))
    });
    if is_content {
        return Ok(());
    }
    if Path::new(value).exists() {
        let path = homing_api::hint::shell_quote(value);
        return Err(ApiError::new(Code::Usage, format!("{value} is a local path, and not a CID"))
            .why("readers would get the text of the path, and nothing that is there")
            .hint(format!("publish what is there: {HOMING} publish {name} --file {path}")));
    }
    if value.starts_with('/') {
        output::inform(
            "warning: this publishes the path as text, and IPFS tools only resolve paths under \
             /ipfs, /ipns and /ipld; for a file or folder, use --file",
        );
    }
    Ok(())
}

fn show_progress(progress: &mut Progress, now: PublishProgress) {
    match now.waiting_for {
        Some(cause) => {
            // Nothing else changes during a wait, so a log would otherwise stay empty.
            *progress = Progress::prompt();
            progress.show_text(format!("waiting for a keeper: {cause}"));
        }
        None if now.copied_bytes > 0 => {
            progress.show_text(format!("{} sent to keepers", words::bytes(now.copied_bytes)));
        }
        None => progress.show(now.stored_bytes, now.size_bytes),
    }
}

/// Stores the request's file for good, if it has one, and returns the value to publish.
async fn stored_value(session: &Session, request: &PublishContent) -> Result<String, ApiError> {
    let Some(path) = &request.path else { return Ok(request.value.clone().unwrap_or_default()) };
    if is_empty(Path::new(path)) && !request.force {
        return Err(PublishContent::empty_folder(&request.name, path));
    }
    let cid = super::content::store(session, path, &request.exclude).await?.cid;
    Ok(if Path::new(path).is_dir() { format!("/ipfs/{cid}/") } else { cid.to_string() })
}
