//! The copy of the database that is kept before a migration, so that an update can be rolled back.
//!
//! The copy of schema N is `homing.db.vN`. It only gets that name once it is complete.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use homing_api::hint::shell_path;
use rusqlite::{Connection, ffi};

/// Copies the database at `path`, which has schema `version`.
pub(super) fn create(connection: &Connection, path: &Path, version: i64) -> rusqlite::Result<()> {
    let draft = path.with_added_extension("partial");
    let _ = std::fs::remove_file(&draft);
    crate::home::private_database(&draft).map_err(io_failure)?;
    let publish = || {
        File::open(&draft)?.sync_all()?;
        std::fs::rename(&draft, location(path, version))?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    connection
        .execute("VACUUM INTO CAST(?1 AS TEXT)", [draft.as_os_str().as_encoded_bytes()])
        .and_then(|_| publish().map_err(io_failure))
        .inspect_err(|_| _ = std::fs::remove_file(&draft))
}

/// Explains how to proceed with a database whose schema is newer than `supported`.
pub(super) fn rollback_hint(path: &Path, supported: i64) -> String {
    let mut backups = (1..=supported).rev().map(|version| location(path, version));
    let path = shell_path(path);
    let rollback = match backups.find(|backup| backup.exists()) {
        Some(backup) => format!(
            "discard the changes since the update: rm -f {path}-wal && cp -p {} {path}",
            shell_path(backup)
        ),
        None => format!("restore {path} from a backup made before the update"),
    };
    format!("install the newer version again, or {rollback}")
}

fn location(path: &Path, version: i64) -> PathBuf {
    path.with_added_extension(format!("v{version}"))
}

fn io_failure(error: io::Error) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_IOERR), Some(error.to_string()))
}
