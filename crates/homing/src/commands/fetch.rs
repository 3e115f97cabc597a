//! `homing fetch`: downloads and verifies content.

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{TypedValueParser, ValueParser};
use homing_api::client::{FetchEvent, Fetching};
use homing_api::content::{FetchRequest, Fetched};
use homing_api::{ApiError, Code};

use super::Outcome;
use super::progress::{Progress, cancelled};
use crate::args::OutputTarget;
use crate::output;
use crate::session::Session;

/// Download content from trusted peers, resuming if interrupted
#[derive(Debug, Args)]
#[command(after_help = help_text!("fetch"))]
pub(crate) struct FetchArgs {
    /// A CID, or a reference: NAME, AGENT/NAME, k51…
    what: String,
    /// Try this peer first: name, address or node ID
    #[arg(long, value_name = "PEER")]
    from: Vec<String>,
    /// Copy the content to this file instead of printing its stored path (for JSON, use --json)
    #[arg(id = "output", long, short = 'o', value_name = "FILE", value_parser = file())]
    output: Option<OutputTarget>,
    /// Refuse content larger than this: 500MB, 2GiB, or bytes
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_size: Option<u64>,
}

fn file() -> ValueParser {
    let path = clap::builder::PathBufValueParser::new();
    path.map(OutputTarget::File).into()
}

/// Parses `500MB`, `2GiB` or a number of bytes.
fn size(text: &str) -> Result<u64, String> {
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
    let (what, from) = (args.what.clone(), args.from.clone());
    let request = FetchRequest { what, from, max_size_bytes: args.max_size };
    let fetching = session.client()?.fetch_content(&request).await?;
    let mut fetched = wait_for_download(session, fetching).await?;
    for peer in &fetched.blamed {
        output::inform(&format!("warning: {} sent invalid data and was skipped", peer.label()));
    }
    if let Some(target) = target {
        let from = PathBuf::from(&fetched.path);
        fetched.path = target.path.to_string_lossy().into_owned();
        tokio::select! {
            written = target.write(&from) => written?,
            code = cancelled(None) => {
                return Err(ApiError::new(code, format!("{} was not written", fetched.path))
                    .why(format!("interrupted; the verified download is at {}", from.display())));
            }
        }
    }
    session.finish(&fetched, || vec![fetched.path.clone()], || text(&fetched))
}

fn text(fetched: &Fetched) -> String {
    let from: Vec<_> = fetched.from.iter().map(|peer| peer.label()).collect();
    let origin = match from.is_empty() {
        true => "already stored".to_owned(),
        false => format!("{} bytes from {}", fetched.fetched_bytes, from.join(", ")),
    };
    format!("{}  {} bytes, ✓ verified, {origin}\n", fetched.path, fetched.size_bytes)
}

/// Shows progress until the download completes, times out or is interrupted.
async fn wait_for_download(session: &Session, mut fetching: Fetching) -> Result<Fetched, ApiError> {
    let mut cancelled = std::pin::pin!(cancelled(session.timeout));
    let mut progress = Progress::new();
    let code = loop {
        tokio::select! {
            code = &mut cancelled => break code,
            event = fetching.recv() => match event? {
                FetchEvent::Progress(now) => progress.show(now.received_bytes, now.size_bytes),
                FetchEvent::Done(fetched) => return Ok(*fetched),
            },
        }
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
        if absolute.is_dir() || absolute.file_name().is_none() {
            return Err(refuse("it is a directory".into()).hint("give the path of a file"));
        }
        let dir = absolute.parent().unwrap_or(Path::new("/")).to_owned();
        match dir.is_dir() {
            true => Ok(Self { path: absolute, dir }),
            false => Err(refuse(format!("there is no directory {}", dir.display()))),
        }
    }

    /// Copies to a temporary file, then renames it atomically.
    async fn write(&self, from: &Path) -> Result<(), ApiError> {
        let written = async {
            let temporary = tempfile::Builder::new().prefix(".homing-").tempfile_in(&self.dir)?;
            // This uses a reflink if the file system supports it.
            tokio::fs::copy(from, temporary.path()).await?;
            temporary.persist(&self.path).map_err(|e| e.error)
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
