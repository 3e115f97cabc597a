//! Checks of the database's files: permissions before a start, and integrity for `homing doctor`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use homing_base::{NodeId, Now};
use nix::unistd::{AccessFlags, access};
use rusqlite::{Connection, OpenFlags, ffi};

use super::error::StoreError;
use super::{load, schema};

/// Verifies the store at `path` without changing it, and returns the number of unreadable rows.
/// A daemon may be using it. The owner is compared with `identity` if one is given.
///
/// # Errors
/// If the database is damaged, not writable, too new, or belongs to another identity.
pub fn verify(path: &Path, identity: Option<NodeId>, now: Now) -> Result<usize, StoreError> {
    let failed = |source| StoreError::Sqlite { path: path.into(), source };
    require_writable(path)?;
    let connection = open_read_only(path).map_err(failed)?;
    check_pages(&connection).map_err(failed)?;
    let found = schema::version(&connection).map_err(failed)?;
    if found > schema::SCHEMA_VERSION {
        return Err(StoreError::Newer { path: path.into(), found });
    }
    match (schema::owner(&connection).map_err(failed)?, identity) {
        (Some(owner), Some(identity)) if owner != identity => {
            Err(StoreError::Foreign { path: path.into(), owner, identity })
        }
        (Some(owner), _) if found == schema::SCHEMA_VERSION => {
            Ok(load::contents(&connection, owner, now).map_err(failed)?.damaged_rows)
        }
        _ => Ok(0),
    }
}

/// Verifies the page structure of any SQLite database without changing it.
///
/// # Errors
/// If the file is damaged or unreadable.
pub fn verify_pages(path: &Path) -> Result<(), StoreError> {
    let checked = open_read_only(path).and_then(|connection| check_pages(&connection));
    checked.map_err(|source| StoreError::Sqlite { path: path.into(), source })
}

fn check_pages(connection: &Connection) -> rusqlite::Result<()> {
    let result: String = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if result == "ok" {
        return Ok(());
    }
    let detail = result.lines().last().map(str::to_owned);
    Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), detail))
}

/// Opens a database for reading. A cleanly closed one is read without creating any file, which
/// also works on a full disk.
pub(super) fn open_read_only(path: &Path) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
    match url::Url::from_file_path(path) {
        Ok(url) if !sidecar(path, "-wal").exists() => {
            Connection::open_with_flags(format!("{url}?immutable=1"), flags)
        }
        _ => Connection::open_with_flags(path, flags),
    }
}

/// Refuses a read-only database, which SQLite would otherwise open without an error. Also repairs
/// the mode of sidecar files that SQLite created while the database was read-only.
pub(super) fn prepare_files(path: &Path) -> Result<(), StoreError> {
    require_writable(path)?;
    for file in ["-wal", "-shm"].map(|suffix| sidecar(path, suffix)) {
        if require_writable(&file).is_err() {
            let _ = std::fs::set_permissions(&file, Permissions::from_mode(0o600));
            require_writable(&file)?;
        }
    }
    Ok(())
}

fn require_writable(path: &Path) -> Result<(), StoreError> {
    match path.exists() && access(path, AccessFlags::W_OK).is_err() {
        true => Err(StoreError::ReadOnly { path: path.into() }),
        false => Ok(()),
    }
}

fn sidecar(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
