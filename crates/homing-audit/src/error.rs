//! Errors from opening and appending to a log.

use std::io;
use std::path::{Path, PathBuf};

use homing_core::audit::EntryError;
use homing_core::audit::review::Fault;

use crate::limits::AUTHORS_MAX;

/// Why the log does not take something, or cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The files cannot be read or written.
    #[error("cannot access the audit log in {dir}: {source}")]
    Io {
        /// Where the log is.
        dir: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// The log's bytes were changed.
    #[error("the audit log was damaged: {file}: {what}")]
    Damaged {
        /// Which file.
        file: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// Another process writes to this log.
    #[error("another process is writing to the audit log in {dir}")]
    Locked {
        /// Where the log is.
        dir: PathBuf,
    },
    /// The directory holds the log of another identity.
    #[error("the audit log in {dir} belongs to a different identity")]
    Foreign {
        /// Where the log is.
        dir: PathBuf,
    },
    /// An entry does not hold.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// An entry does not continue the log.
    #[error(transparent)]
    Chain(#[from] Fault),
    /// Too many authors.
    #[error("a log has at most {AUTHORS_MAX} authors")]
    Authors,
    /// Too many entries in one call.
    #[error("cannot append {got} entries at once; the limit is {max}")]
    TooMany {
        /// Entries given.
        got: usize,
        /// Entries allowed.
        max: usize,
    },
    /// The log has reached its limit on disk.
    #[error("the audit log has reached its limit of {max} bytes")]
    Full {
        /// The limit.
        max: u64,
    },
    /// The witnesses know a longer history of this log: it was restored from an old copy.
    #[error("{why}")]
    Refused {
        /// Which witness knows what.
        why: String,
    },
    /// The log waits for its witnesses' answer, and takes facts only.
    #[error("the audit log is waiting for its witnesses")]
    Held,
    /// A write failed before; the log has to be opened again.
    #[error("the audit log has stopped: {why}")]
    Failed {
        /// The first failure.
        why: String,
    },
}

/// The directory of the log, for messages.
pub(crate) fn io_error(dir: &Path) -> impl FnOnce(io::Error) -> LogError + '_ {
    move |source| LogError::Io { dir: dir.to_path_buf(), source }
}
