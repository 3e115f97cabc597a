//! Transfers the data of file messages (`spec/12-messages.md`).
//!
//! ```text
//! sender                                        receiver
//!   outbox: path, size, time of change, SHA-256   inbox: the offer (name, size, SHA-256)
//!   service "files"  ◄── id (16) ‖ offset (8) ──   inbox/.partial/FROM-ID keeps what has arrived
//!                    ── 0, bytes from offset ──►   SHA-256 over all of it, then inbox/NAME, 0600
//! ```
//! The receiver pulls the data and resumes from its current offset after any interruption. The
//! sender reads the original file and refuses if it has changed. Offers and receipts are handled by
//! [`homing_core::messages`].

mod fetch;
mod inbox_dir;
mod serve;

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use homing_api::{ApiError, Code};
use homing_core::io::{FileOffer, FileSource};
use homing_core::messages::limits::FILE_NAME_BYTES_MAX;
use homing_home::config::MessagesConfig;
use homing_home::outgoing::{SecretFiles, Secrets};
use homing_os::boxed;
use homing_streams::dialer::Dialer;
use homing_types::cbor;
use nix::fcntl::OFlag;
use sha2::{Digest, Sha256};

use crate::message_state::MessageState;

pub use inbox_dir::current_path;

/// The I/O buffer size.
const CHUNK_BYTES: usize = 256 * 1_024;
/// The length of a request: a message ID and a big-endian offset.
const REQUEST_BYTES: usize = 24;
/// How long a transfer may be idle.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Files served at once; further streams wait in the listener's backlog.
const SERVED_MAX: usize = 8;
/// The maximum number of concurrent uploads to one peer.
const SERVED_PER_PEER: usize = 2;
/// The maximum number of concurrent downloads, each from a different peer.
const FETCHED_MAX: usize = 4;
/// How long a download is retried; longer than any message's lifetime.
const GIVE_UP: Duration = Duration::from_secs(31 * 24 * 3_600);
/// The largest file size that a receiver can be configured to accept.
const OFFERED_BYTES_MAX: u64 = 1 << 50;

/// The bytes follow.
const ANSWER_BYTES: u8 = 0;
/// No file with that ID was offered to this peer.
const ANSWER_UNKNOWN: u8 = 1;
/// The file has changed since it was offered.
const ANSWER_CHANGED: u8 = 2;

/// Serves the files that this agent offered and downloads those offered to it.
#[derive(Clone)]
pub struct Files {
    /// Opens the streams over which files are downloaded.
    pub dialer: Dialer,
    /// Signals new offers and records the progress of downloads.
    pub message_state: Arc<MessageState>,
    /// The path of the agent's home directory.
    pub home: std::path::PathBuf,
    /// The settings that govern messages and their files.
    pub config: MessagesConfig,
}

/// Hashes a file and returns its encoded offer and source. Dropping the future stops the read.
///
/// # Errors
/// `usage` if the path is not a readable regular file, holds a secret or changes while being read.
#[boxed]
pub async fn offer(
    path: &str,
    secret_files: SecretFiles,
) -> Result<(Vec<u8>, FileSource), ApiError> {
    let path = path.to_owned();
    let wanted = Arc::new(());
    let still = Arc::downgrade(&wanted);
    let look = move || inspect(&path, &secret_files.read().for_one_peer(), &still);
    let inspected = tokio::task::spawn_blocking(look).await;
    drop(wanted);
    inspected.map_err(|e| {
        ApiError::new(Code::Internal, "the file could not be read").why(e.to_string())
    })?
}

fn inspect(
    text: &str,
    secrets: &Secrets,
    wanted: &Weak<()>,
) -> Result<(Vec<u8>, FileSource), ApiError> {
    let refuse =
        |why: String| Err(ApiError::new(Code::Usage, format!("{text} cannot be sent")).why(why));
    let path = Path::new(text);
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
        return refuse("its name is not valid UTF-8".into());
    };
    if !path.is_absolute() || name.len() > FILE_NAME_BYTES_MAX {
        return refuse("the path must be absolute and the name at most 255 bytes".into());
    }

    let inspected = (|| {
        // Do not block on a FIFO that has no writer.
        let mut options = OpenOptions::new();
        let file = options.read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path)?;
        let before = file.metadata()?;
        if !before.is_file() {
            return Err(io::Error::other("it is not a file"));
        }
        if before.len() > OFFERED_BYTES_MAX {
            return Err(io::Error::other("it exceeds the size limit of 1 PiB"));
        }

        let secret = secrets.in_file(&path.canonicalize()?, &file)?;
        let sha256 =
            hash(&mut CancellableReader { file: &file, wanted }, before.len())?.finalize().into();
        Ok::<_, io::Error>((secret, before, sha256, file.metadata()?))
    })();

    let (before, sha256, after) = match inspected {
        Ok((None, before, sha256, after)) => (before, sha256, after),
        Ok((Some(secret), ..)) => return Err(secret.refusal(text, "sent")),
        Err(error) => return refuse(error.to_string()),
    };

    // The hash of a file that changed meanwhile would fail only at the receiver, after the whole
    // transfer.
    let modified_ns = modified_ns(&after);
    if (before.len(), self::modified_ns(&before)) != (after.len(), modified_ns) {
        return refuse("it changed while it was being read".into());
    }

    let offer = FileOffer { name: name.to_owned(), size: after.len(), sha256 };
    Ok((cbor::encode(&offer), FileSource { path: text.to_owned(), modified_ns }))
}

/// A reader that fails once the request has been cancelled.
struct CancellableReader<'a> {
    file: &'a std::fs::File,
    wanted: &'a Weak<()>,
}

impl io::Read for CancellableReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.wanted.strong_count() == 0 {
            return Err(io::Error::other("the request was cancelled"));
        }
        self.file.read(buffer)
    }
}

/// Returns the modification time in Unix nanoseconds, or 0 if it is unavailable.
fn modified_ns(metadata: &std::fs::Metadata) -> i64 {
    let since = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| i64::try_from(since.as_nanos()).ok()).unwrap_or(0)
}

/// Hashes up to `bytes` bytes from the current position.
fn hash(file: &mut impl io::Read, bytes: u64) -> io::Result<Sha256> {
    use io::Read;
    let mut sha256 = Sha256::new();
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut file = file.take(bytes);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(sha256),
            n => sha256.update(&buffer[..n]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_files_are_offered() {
        let wanted = Arc::new(());
        let still = Arc::downgrade(&wanted);
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
        for path in ["/dev/zero", pipe.to_str().unwrap(), dir.path().to_str().unwrap()] {
            let error = inspect(path, &Secrets::default(), &still).unwrap_err();
            assert_eq!(error.code, Code::Usage);
            assert_eq!(error.why.as_deref(), Some("it is not a file"), "{path}");
        }
        let file = dir.path().join("file");
        std::fs::write(&file, b"content").unwrap();
        assert!(inspect(file.to_str().unwrap(), &Secrets::default(), &still).is_ok());
        drop(wanted);
        let why = inspect(file.to_str().unwrap(), &Secrets::default(), &still).unwrap_err().why;
        assert_eq!(why.as_deref(), Some("the request was cancelled"));
    }
}
