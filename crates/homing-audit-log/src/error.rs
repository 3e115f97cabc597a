//! Errors from opening and appending to a log.

use std::io;
use std::path::{Path, PathBuf};

use homing_core::audit::EntryError;
use homing_core::audit::review::Fault;

use crate::limits::AUTHORS_MAX;

/// An error from opening or appending to a log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The files cannot be read or written.
    #[error("cannot access the audit log in {dir}: {source}")]
    Io {
        /// The log's directory.
        dir: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The log is corrupt.
    #[error("the audit log was damaged: {file}: {what}")]
    Damaged {
        /// The corrupt file.
        file: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// Another process has the log open for writing.
    #[error("another process is writing to the audit log in {dir}")]
    Locked {
        /// The log's directory.
        dir: PathBuf,
    },
    /// The directory holds the log of another identity.
    #[error("the audit log in {dir} belongs to a different identity")]
    Foreign {
        /// The log's directory.
        dir: PathBuf,
    },
    /// The log was begun after a theft of which the key knows nothing.
    #[error(
        "the audit log in {dir} was begun after a theft, but this key has the stolen secrets; \
         replace it with `homing key issue --stolen`"
    )]
    StolenKey {
        /// The log's directory.
        dir: PathBuf,
    },
    /// An entry is invalid.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// An entry does not extend its author's chain.
    #[error(transparent)]
    Chain(#[from] Fault),
    /// Too many authors.
    #[error("a log has at most {AUTHORS_MAX} authors")]
    Authors,
    /// Too many entries in one call.
    #[error("cannot append {got} entries at once; the limit is {max}")]
    TooMany {
        /// The number of entries passed.
        got: usize,
        /// The maximum per call.
        max: usize,
    },
    /// The log has reached its limit on disk.
    #[error("the audit log has reached its limit of {max} bytes")]
    Full {
        /// The limit that was reached.
        max: u64,
    },
    /// The witnesses know a longer history of this log: it was restored from an old copy.
    #[error("{why}")]
    Refused {
        /// The witness and the size it has seen.
        why: String,
    },
    /// The log accepts only facts until its witnesses respond.
    #[error("the audit log is waiting for its witnesses")]
    Held,
    /// The log closed before the write succeeded.
    #[error("the audit log has stopped: {why}")]
    Failed {
        /// The first failure.
        why: String,
    },
}

pub(crate) fn io_error(dir: &Path) -> impl FnOnce(io::Error) -> LogError + '_ {
    move |source| LogError::Io { dir: dir.to_path_buf(), source }
}
