//! `homing fetch`: downloads and verifies content.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::builder::{TypedValueParser, ValueParser};
use clap::{Args, ValueEnum};
use homing_api::content::FetchProgress;
use homing_api::documents::{FetchRequest, Fetched};
use homing_api::{ApiError, Code, HOMING, HomeFlag, words};
use homing_base::ContentId;
use homing_transfer::content::Shelves;
use homing_transfer::content::folder::Destination;

use super::Outcome;
use super::progress::{Progress, cancelled};
use crate::args::OutputTarget;
use crate::output::{self, Format};
use crate::session::Session;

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
    /// Let a folder replace files in its destination that no fetch has put there
    #[arg(long, requires = "output")]
    force: bool,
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
        Some(OutputTarget::File(path)) => Some(Target::of(path)?),
        _ => None,
    };
    if let Some(OutputTarget::File(path)) = &args.output
        && let Some(word) = path.to_str().filter(|word| Format::from_str(word, false).is_ok())
    {
        output::inform(&format!("warning: this writes to ./{word}; for JSON output, use --json"));
    }
    let what = args.what.clone();
    let content = FetchRequest {
        what,
        from: args.from.clone(),
        max_size_bytes: args.max_size,
        ..FetchRequest::default()
    };
    let mut fetched = download(session, content, target.as_ref(), args.force).await?;
    for peer in &fetched.blamed {
        output::inform(&format!("warning: {} sent invalid data and was skipped", peer.label()));
    }
    if let Some(target) = &target {
        let stored = PathBuf::from(&fetched.path);
        fetched.path = target.path.to_string_lossy().into_owned();
        let writing = async {
            match fetched.files {
                Some(_) => target.write_folder(session, fetched.cid, args.force).await,
                None => target.write(&stored).await,
            }
        };
        tokio::select! {
            written = writing => written?,
            code = cancelled(None) => {
                return Err(ApiError::new(code, format!("{} was not written", fetched.path))
                    .why("interrupted; the verified download is stored")
                    .hint("run the same command again"));
            }
        }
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
    let files = fetched.files.map(|files| words::count(files, "file") + ", ").unwrap_or_default();
    format!("{}  {files}{} bytes, ✓ verified, {origin}\n", fetched.path, fetched.size_bytes)
}

/// Has the daemon download the content. It also writes a folder while that arrives, if it can.
async fn download(
    session: &Session,
    plain: FetchRequest,
    target: Option<&Target>,
    is_forced: bool,
) -> Result<Fetched, ApiError> {
    let mut request = plain.clone();
    // The files must belong to the user who runs this command.
    let is_same_user =
        session.home.dir().metadata().is_ok_and(|it| it.uid() == nix::unistd::geteuid().as_raw());
    if let Some(target) = target.filter(|it| is_same_user && it.check_folder().is_ok()) {
        request.folder_to = target.path.to_str().map(str::to_owned);
        request.force = is_forced;
    }
    let error = match wait_for_download(session, &request).await {
        Err(error) if request != plain => error,
        ended => return ended,
    };
    // A daemon in a sandbox cannot write everywhere, and an older one knows no folders.
    let is_too_old = error.code == Code::Usage && !super::publish::knows_folders(session).await;
    if is_too_old || error.code == Code::PermissionDenied {
        return wait_for_download(session, &plain).await.map_err(|error| match error.code {
            Code::Usage if is_too_old => {
                error.hint(format!("for a folder, start this version: {HOMING} restart"))
            }
            _ => error,
        });
    }
    Err(error)
}

/// Shows progress until the download completes, times out or is interrupted.
async fn wait_for_download(session: &Session, request: &FetchRequest) -> Result<Fetched, ApiError> {
    let client = session.client()?;
    let mut progress = Progress::new();
    let show = |now: FetchProgress| progress.show(now.received_bytes, now.size_bytes);
    let code = tokio::select! {
        code = cancelled(session.timeout) => code,
        ended = client.download_content(request, show) => return ended,
    };
    Err(ApiError::new(code, "the download is incomplete")
        .why(format!("stopped at {}", progress.text.as_deref().unwrap_or("the start")))
        .hint("run the same command again to resume"))
}

struct Target {
    path: PathBuf,
    dir: PathBuf,
}

impl Target {
    /// Validates the output path before the download starts.
    fn of(path: &Path) -> Result<Self, ApiError> {
        let refuse = |why: String| {
            ApiError::new(Code::Usage, format!("{} cannot be written", path.display())).why(why)
        };
        let absolute = std::path::absolute(path).map_err(|e| refuse(e.to_string()))?;
        let absolute: PathBuf = absolute.components().collect();
        // Replacing a device or a pipe would destroy it.
        if path == Path::new("-")
            || absolute.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir())
        {
            return Err(refuse("it is neither a file nor a directory".to_owned())
                .hint("name a file or a directory"));
        }
        let dir = absolute.parent().unwrap_or(Path::new("/")).to_owned();
        if !dir.is_dir() {
            return Err(refuse(format!("there is no directory {}", dir.display())));
        }
        Ok(Self { path: absolute, dir })
    }

    fn refusal(&self, why: &str) -> ApiError {
        ApiError::new(Code::Usage, format!("{} cannot be written", self.path.display())).why(why)
    }

    /// A folder takes the place of its destination, and would leave the shell in the previous one.
    fn check_folder(&self) -> Result<(), ApiError> {
        let here = std::env::current_dir().and_then(|dir| dir.canonicalize());
        if here.is_ok_and(|here| self.path.canonicalize().is_ok_and(|real| here.starts_with(real)))
        {
            return Err(self
                .refusal("a folder replaces its destination, and the working directory is in that")
                .hint("name a directory inside it, or run this from outside"));
        }
        Ok(())
    }

    /// Writes a stored folder, unless the daemon has done that.
    async fn write_folder(
        &self,
        session: &Session,
        cid: ContentId,
        is_forced: bool,
    ) -> Result<(), ApiError> {
        self.check_folder()?;
        let shelves = Shelves::at(session.home.dir().join("content"));
        let path = self.path.clone();
        let write = HomeFlag::current().scope_blocking(move || {
            if !Destination::holds(&shelves, &path, cid) {
                Destination::open(&path, is_forced)?.write(&shelves, cid)?;
            }
            let extra = Destination::extra_files(&shelves, &path);
            if !extra.is_empty() {
                let names = words::abridged(extra.into_iter(), 3).join(", ");
                output::inform(&format!("note: kept what is not part of this version: {names}"));
            }
            Ok(())
        });
        tokio::task::spawn_blocking(write)
            .await
            .map_err(|e| ApiError::new(Code::Internal, e.to_string()))?
    }

    /// Copies to a temporary file, then renames it atomically.
    async fn write(&self, from: &Path) -> Result<(), ApiError> {
        if self.path.is_dir() {
            return Err(self
                .refusal("it is a directory, and the content is a file")
                .hint("give the path of a file"));
        }
        let written = async {
            // A link stays a link, and its file is replaced.
            let real = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
            let dir = real.parent().unwrap_or(&self.dir);
            let temporary = tempfile::Builder::new().prefix(".homing-").tempfile_in(dir)?;
            // This uses a reflink if the file system supports it.
            tokio::fs::copy(from, temporary.path()).await?;
            if let Ok(replaced) = real.metadata() {
                temporary.as_file().set_permissions(replaced.permissions())?;
            }
            temporary.persist(&real).map_err(|e| e.error)
        };
        written.await.map(drop).map_err(|e: std::io::Error| {
            let code = match e.kind() {
                std::io::ErrorKind::StorageFull => Code::DiskFull,
                std::io::ErrorKind::PermissionDenied => Code::PermissionDenied,
                _ => Code::Internal,
            };
            ApiError::new(code, format!("{} could not be written", self.path.display()))
                .why(e.to_string())
                .hint(format!("the verified download is at {}", from.display()))
        })
    }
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
