//! Store errors: which ones are temporary, and how they are reported to the user.

use std::path::PathBuf;

use homing_api::{ApiError, Code};
use homing_core::io::StorageFault;
use homing_os::disk::Disk;
use homing_types::NodeId;
use rusqlite::{ErrorCode, ffi};

use super::schema::SCHEMA_VERSION;

/// A failure to open or write the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// SQLite reported an error.
    #[error("cannot use the database {path}")]
    Sqlite {
        /// The database file.
        path: PathBuf,
        /// SQLite's error.
        #[source]
        source: rusqlite::Error,
    },
    /// This user may not write one of the database's files.
    #[error("{path} is not writable")]
    ReadOnly {
        /// The database, its write-ahead log or its shared-memory file.
        path: PathBuf,
    },
    /// A newer version of this program wrote the database.
    #[error("the database {path} has schema {found}; this version supports up to {SCHEMA_VERSION}")]
    Newer {
        /// The database file.
        path: PathBuf,
        /// The schema version in the file.
        found: i64,
    },
    /// The database belongs to another identity.
    #[error("the database {path} belongs to {owner}, but the identity is {identity}")]
    Foreign {
        /// The database file.
        path: PathBuf,
        /// The identity recorded in the database.
        owner: NodeId,
        /// The identity that tried to open it.
        identity: NodeId,
    },
    /// The writer thread could not be started.
    #[error("cannot start the database writer")]
    Thread {
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
    /// The store was closed.
    #[error("the database is closed")]
    Closed,
}

/// Builds the error that SQLite returns for a damaged file.
pub(super) fn damaged(detail: &str) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(detail.to_owned()))
}

impl StoreError {
    /// Reports damage that another component has found in a database.
    pub fn damaged(path: PathBuf, detail: &str) -> Self {
        Self::Sqlite { path, source: damaged(detail) }
    }

    /// Returns the cause if a later attempt may succeed.
    pub fn fault(&self) -> Option<StorageFault> {
        let Self::Sqlite { path, source } = self else { return None };
        // The file is shorter than its own pages say.
        if source.sqlite_error()?.extended_code.get() == ffi::SQLITE_IOERR_SHORT_READ {
            return None;
        }
        let reported = match source.sqlite_error_code()? {
            ErrorCode::DiskFull => return Some(StorageFault::Full),
            ErrorCode::DatabaseBusy
            | ErrorCode::DatabaseLocked
            | ErrorCode::FileLockingProtocolFailed => return Some(StorageFault::Busy),
            ErrorCode::ReadOnly | ErrorCode::PermissionDenied | ErrorCode::CannotOpen => {
                StorageFault::ReadOnly
            }
            ErrorCode::SystemIoFailure => StorageFault::Io,
            _ => return None,
        };
        // SQLite reports some failures on a full or read-only disk as generic errors.
        Some(match Disk::of(path) {
            Some(disk) if disk.read_only => StorageFault::ReadOnly,
            Some(disk) if disk.is_full() => StorageFault::Full,
            _ => reported,
        })
    }
}

/// Returns the error code for a fault, and the step that clears it.
pub fn remedy(fault: StorageFault) -> (Code, &'static str) {
    match fault {
        StorageFault::Full => (Code::DiskFull, "free some disk space"),
        StorageFault::Busy => (Code::Timeout, "wait for that program to finish or stop it"),
        StorageFault::ReadOnly => (Code::PermissionDenied, "make the home writable for this user"),
        StorageFault::Io => (Code::Internal, "check the disk and this user's quota"),
    }
}

/// Builds the error for a command whose change could not be saved.
pub fn unsaved(fault: StorageFault, applied: bool) -> ApiError {
    let (code, step) = remedy(fault);
    if applied {
        return ApiError::new(code, format!("the change is not saved yet: {fault}"))
            .why("it is in effect on this agent, but will be lost if the daemon stops now")
            .hint(format!("{step}; the daemon then saves the change automatically"));
    }
    ApiError::new(code, format!("cannot save the change: {fault}"))
        .why("nothing was changed or sent")
        .hint(format!("{step}, then run the command again"))
}

impl From<&StoreError> for ApiError {
    fn from(error: &StoreError) -> Self {
        let problem = |code| ApiError::new(code, error.to_string());
        if let Some(fault) = error.fault() {
            let (code, step) = remedy(fault);
            return problem(code).why(fault.to_string()).hint(format!("{step}, then try again"));
        }

        match error {
            StoreError::Sqlite { path, source } => {
                let loss = if path.ends_with("registry.db") {
                    "agents must then register again"
                } else {
                    "peers restore trust, but messages, aliases and references are lost"
                };
                problem(Code::Internal).why(format!("it is damaged: {source}")).hint(format!(
                    "stop the daemon and restore the file from a backup, or move {}* aside: {loss}",
                    path.display()
                ))
            }
            StoreError::ReadOnly { path } if Disk::of(path).is_some_and(|disk| disk.read_only) => {
                problem(Code::PermissionDenied)
                    .why("its file system is mounted read-only")
                    .hint("remount it read-write, or copy the home to a writable disk")
            }
            StoreError::ReadOnly { path } => problem(Code::PermissionDenied)
                .why("it is read-only or belongs to another user")
                .hint(format!(
                    "make sure you own it, then: chmod 600 {}",
                    homing_api::hint::shell_path(path)
                )),
            StoreError::Newer { path, .. } => problem(Code::VersionIncompatible)
                .why("a newer version of Homing has upgraded it")
                .hint(super::backup::rollback_hint(path, SCHEMA_VERSION)),
            StoreError::Foreign { owner, .. } => problem(Code::IdentityInvalid)
                .why("the key was swapped, or the database was copied from another agent")
                .hint(format!(
                    "restore the identity.json of {}, or move homing.db away to start over",
                    owner.fmt_short()
                )),
            StoreError::Thread { source } => {
                problem(Code::Internal).why(source.to_string()).hint("raise the process limit")
            }
            StoreError::Closed => problem(Code::Internal),
        }
    }
}
