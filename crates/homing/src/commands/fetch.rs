//! `homing fetch`: downloads and verifies content.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::builder::{TypedValueParser, ValueParser};
use clap::{Args, ValueEnum};
use homing_api::content::FetchProgress;
use homing_api::documents::{FetchRequest, Fetched};
use homing_api::{ApiError, Code, words};
use homing_content::content::Shelves;
use homing_content::content::folder::{Destination, FileDestination, Overwrite, finish_updates};
use homing_types::ContentId;

use super::Outcome;
use super::progress::{Progress, cancelled};
use super::sidecar::{blocking, has_same_files, has_same_mounts, not_shared, shared_home};
use crate::args::OutputTarget;
use crate::output::{self, Format};
use crate::session::Session;
use crate::signals;

/// Download a file or folder from trusted peers, resuming if interrupted
#[derive(Debug, Args)]
#[command(after_help = help_text!("fetch"))]
pub(crate) struct FetchArgs {
    /// A CID, or a reference: NAME, AGENT/NAME, k51…
    what: String,
    /// Try this peer first: name, address or node ID
    #[arg(long, value_name = "PEER")]
    from: Vec<String>,
    /// Write the file or folder here instead of only storing it (for JSON, use --json)
    #[arg(id = "output", long, short = 'o', visible_alias = "to", value_name = "PATH", value_parser = file())]
    output: Option<OutputTarget>,
    /// Also replace files that you have edited, or that no fetch has put there
    #[arg(long, requires = "output")]
    force: bool,
    /// Leave exactly this version of a folder, and remove every other file in its destination but secrets
    #[arg(long, requires = "output")]
    exact: bool,
    /// Refuse content larger than this: 500MB, 2GiB, or bytes
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_size: Option<u64>,
}

fn file() -> ValueParser {
    let path = clap::builder::PathBufValueParser::new();
    path.map(OutputTarget::File).into()
}

/// Parses `500MB`, `2GiB` or a number of bytes.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit: u64 = match &text[digits.len()..] {
        "" | "B" => 1,
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "TiB" => 1 << 40,
        other => {
            return Err(format!(
                "unknown unit {other:?}; use B, kB, MB, GB, TB, KiB, MiB, GiB, TiB"
            ));
        }
    };
    let number: u64 = digits.parse().map_err(|_| format!("{digits:?} is not a whole number"))?;
    number.checked_mul(unit).ok_or_else(|| "the size is too large".to_owned())
}

pub(crate) async fn run(session: &Session, args: &FetchArgs) -> Outcome {
    let target = match &args.output {
        Some(OutputTarget::File(path)) => Some(target_path(path)?),
        _ => None,
    };

    // Other commands take a format after -o, so a file with such a name is probably a mistake.
    if let Some(OutputTarget::File(path)) = &args.output
        && let Some(word) = path.to_str().filter(|word| Format::from_str(word, false).is_ok())
    {
        output::inform(&format!("warning: this writes to ./{word}; for JSON output, use --json"));
    }

    let request = FetchRequest {
        what: args.what.clone(),
        from: args.from.clone(),
        max_size_bytes: args.max_size,
        force: args.force,
        exact: args.exact,
        ..FetchRequest::default()
    };
    let fetch = Fetch { session, request, is_raw: false };
    let fetched = match &target {
        Some(path) => fetch.deliver(path).await?,
        None => fetch.store().await?,
    };

    for peer in &fetched.blamed {
        output::inform(&format!("warning: {} sent invalid data and was skipped", peer.label()));
    }
    for note in &fetched.notes {
        output::inform(&format!("note: {note}"));
    }
    if fetched.unconfirmed {
        super::reference::note_unconfirmed(&args.what);
    }
    if fetched.files.is_some() && target.is_none() {
        output::inform(
            "note: this is a folder, and the path is its manifest; to use it, add -o DIRECTORY",
        );
    }

    session.finish(&fetched, || vec![fetched.path.clone()], || text(&fetched))
}

fn text(fetched: &Fetched) -> String {
    let from: Vec<_> = fetched.from.iter().map(|peer| peer.label()).collect();
    let origin = if from.is_empty() {
        "already stored".to_owned()
    } else {
        format!("{} bytes from {}", fetched.fetched_bytes, from.join(", "))
    };
    let files = fetched.files.map_or_default(|files| words::count(files, "file") + ", ");
    format!("{}  {files}{} bytes, ✓ verified, {origin}\n", fetched.path, fetched.size_bytes)
}

/// Answers a raw request in place of a daemon that has other mounts, and returns whether it has.
pub(super) async fn stand_in(session: &Session, body: &[u8]) -> Result<bool, ApiError> {
    let request: FetchRequest = serde_json::from_slice(body).unwrap_or_default();
    let Some(path) = request.folder_to.clone() else { return Ok(false) };
    if !path.starts_with('/') || has_same_mounts(session, &path).await? {
        return Ok(false);
    }
    let fetch = Fetch { session, request, is_raw: true };
    session.out.line(&fetch.deliver(Path::new(&path)).await?);
    Ok(true)
}

struct Fetch<'a> {
    session: &'a Session,
    request: FetchRequest,
    /// Whether to act like the local API: progress is JSON, and a single file stays in the store.
    is_raw: bool,
}

impl Fetch<'_> {
    /// Gets the content to `path`. The daemon writes a folder while that arrives, if it can.
    async fn deliver(&self, path: &Path) -> Result<Fetched, ApiError> {
        let home = shared_home(self.session).await?;
        let folder_to = self.path_for_daemon(path, home.is_some()).await?;
        let mut fetched = if folder_to.is_some() {
            match self.download(&FetchRequest { folder_to, ..self.request.clone() }).await {
                Ok(fetched) if fetched.files.is_some() => return Ok(fetched),
                // A daemon in a sandbox cannot write everywhere.
                Err(error) if error.code == Code::PermissionDenied => self.store().await?,
                ended => ended?,
            }
        } else {
            self.store().await?
        };
        if self.is_raw && fetched.files.is_none() {
            return Ok(fetched);
        }
        let shelves = Shelves::at(home.ok_or_else(|| not_shared(path))?.0.join("content"));
        let mut written = self.write(&shelves, &fetched, path).await;
        if written.as_ref().is_err_and(|error| error.code == Code::ContentInvalid) {
            fetched = self.store().await?;
            written = self.write(&shelves, &fetched, path).await;
        }
        Ok(Fetched { path: path.to_string_lossy().into_owned(), notes: written?, ..fetched })
    }

    /// Returns the path if the daemon is to write a folder there.
    async fn path_for_daemon(
        &self,
        path: &Path,
        has_home: bool,
    ) -> Result<Option<String>, ApiError> {
        let Some(text) = path.to_str() else { return Ok(None) };
        let is_for_daemon = if has_home {
            // The files must belong to the user who runs this command.
            let socket = self.session.client()?.socket().metadata();
            socket.is_ok_and(|it| it.uid() == nix::unistd::geteuid().as_raw())
                && has_same_mounts(self.session, text).await?
        } else {
            has_same_files(self.session, text).await?
        };
        Ok(is_for_daemon.then(|| text.to_owned()))
    }

    /// Has the daemon download the content into its store.
    async fn store(&self) -> Result<Fetched, ApiError> {
        let plain =
            FetchRequest { folder_to: None, force: false, exact: false, ..self.request.clone() };
        self.download(&plain).await
    }

    /// Shows progress until the download completes, times out or is interrupted.
    async fn download(&self, request: &FetchRequest) -> Result<Fetched, ApiError> {
        let client = self.session.client()?;
        let mut progress = Progress::new();
        let show = |now: FetchProgress| {
            if self.is_raw {
                self.session.out.line(&now);
            } else {
                progress.show(now.received_bytes, now.size_bytes);
            }
        };
        let code = tokio::select! {
            code = cancelled(self.session.timeout) => code,
            ended = client.download_content(request, show) => return ended,
        };
        Err(ApiError::new(code, "the download is incomplete")
            .why(format!("stopped at {}", progress.text.as_deref().unwrap_or("the start")))
            .hint("run the same command again to resume"))
    }

    /// Writes stored content in this process, and returns notes on what was there.
    async fn write(
        &self,
        shelves: &Shelves,
        fetched: &Fetched,
        path: &Path,
    ) -> Result<Vec<String>, ApiError> {
        let (shelves, to) = (shelves.clone(), path.to_owned());
        let Fetched { cid, files, .. } = *fetched;
        let overwrite = Overwrite::of(&self.request);
        let lineage = fetched.lineage.clone();
        let mut terminate = signals::terminate()?;
        let writing = blocking(move || match files {
            Some(_) => Destination::open(&to, overwrite)?.following(&lineage).write(&shelves, cid),
            None => write_file(&shelves, cid, &lineage, &to, overwrite).map(|()| Vec::new()),
        });
        tokio::select! {
            written = writing => written,
            _ = terminate.recv() => {
                finish_updates();
                std::process::exit(signals::TERMINATED.into())
            }
            code = cancelled(None) => {
                Err(ApiError::new(code, format!("{} may be unchanged", path.display()))
                    .why("interrupted; the verified download is stored")
                    .hint("run the same command again"))
            }
        }
    }
}

/// Validates the output path before the download starts, and makes it absolute.
fn target_path(path: &Path) -> Result<PathBuf, ApiError> {
    let absolute = std::path::absolute(path).map_err(|e| refusal(path, &e.to_string()))?;
    let absolute: PathBuf = absolute.components().collect();
    // Replacing a device or a pipe would destroy it.
    if path == Path::new("-") || absolute.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        return Err(refusal(path, "it is neither a file nor a directory")
            .hint("name a file or a directory"));
    }
    if let Some(dir) = absolute.parent().filter(|dir| !dir.is_dir()) {
        return Err(refusal(path, &format!("there is no directory {}", dir.display())));
    }
    Ok(absolute)
}

fn write_file(
    shelves: &Shelves,
    cid: ContentId,
    lineage: &[String],
    path: &Path,
    overwrite: Overwrite,
) -> Result<(), ApiError> {
    if path.is_dir() {
        return Err(refusal(path, "it is a directory, and the content is a file")
            .hint("give the path of a file"));
    }

    let destination = FileDestination { shelves, path };
    if overwrite == Overwrite::Fetched && !destination.is_replaceable(cid, lineage).unwrap_or(false)
    {
        return Err(ApiError::new(
            Code::AlreadyExists,
            format!("{} was not written", path.display()),
        )
        .why("the file that is there was edited, or no fetch has put it there")
        .hint("move that away, name another path, or add --force to replace it"));
    }

    shelves.export(cid, path).map_err(|error| {
        let elsewhere = "the download is stored, so another path needs no new one";
        let (code, hint) = match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (Code::DiskFull, elsewhere),
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                (Code::PermissionDenied, elsewhere)
            }
            ErrorKind::InvalidData => {
                (Code::ContentInvalid, "check the disk, and restart the daemon")
            }
            _ => (Code::Internal, elsewhere),
        };
        ApiError::new(code, format!("{} could not be written", path.display()))
            .why(error.to_string())
            .hint(hint)
    })?;
    // Without the record, as in a store that is mounted read-only, the next fetch goes by the versions.
    let _ = destination.note(cid);
    Ok(())
}

fn refusal(path: &Path, why: &str) -> ApiError {
    ApiError::new(Code::Usage, format!("{} cannot be written", path.display())).why(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_as_people_write_them() {
        for (text, bytes) in [("0", 0), ("17", 17), ("500MB", 500_000_000), ("2GiB", 2 << 30)] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["", "GiB", "2 GiB", "-1", "1.5GB", "2gib", "99999999999TiB"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
