//! Checks of a database's files: permissions, format and integrity.

use std::fs::Permissions;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use homing_types::{NodeId, Now};
use nix::unistd::{AccessFlags, access};
use rusqlite::{Connection, OpenFlags};

use super::error::{StoreError, damaged};
use super::{load, schema};

/// The start of every SQLite database (file format, §1.3).
const MAGIC: &[u8] = b"SQLite format 3\0";
/// A higher schema version is damage rather than the work of a later release.
const SCHEMA_VERSION_PLAUSIBLE_MAX: i64 = 10_000;
/// A table that every version of the agent's database has.
const AGENT_TABLE: &str = "meta";
/// A table that every version of the registry's database has.
const REGISTRY_TABLE: &str = "entities";

/// Verifies the store at `path` without changing it, and returns the number of unreadable rows.
/// A daemon may be using it. The owner is compared with `identity` if one is given.
///
/// # Errors
/// If the database is damaged, not writable, too new, or belongs to another identity.
pub fn verify(path: &Path, identity: Option<NodeId>, now: Now) -> Result<usize, StoreError> {
    let failed = |source| StoreError::Sqlite { path: path.into(), source };
    check_header(path).map_err(failed)?;
    require_writable(path)?;
    let connection = open_read_only(path).map_err(failed)?;
    check_agent_database(&connection).map_err(failed)?;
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

/// Checks that the registry's file is its database, and returns the schema version. This is quick,
/// whatever the size of the file, and must not run in a process that has the database open.
///
/// # Errors
/// If the file is damaged, not writable, or another database.
pub fn verify_registry(path: &Path) -> Result<i64, StoreError> {
    let failed = |source| StoreError::Sqlite { path: path.into(), source };
    check_header(path).map_err(failed)?;
    require_writable(path)?;
    let connection = open_read_only(path).map_err(failed)?;
    check_kind(&connection, REGISTRY_TABLE).map_err(failed)
}

pub(super) fn check_agent_database(connection: &Connection) -> rusqlite::Result<()> {
    check_pages(connection)?;
    check_kind(connection, AGENT_TABLE).map(drop)
}

/// Finds the damage that SQLite reports as a missing permission or a failing disk.
///
/// Closing a file drops the locks of this process, so it must not have the database open.
pub(super) fn check_header(path: &Path) -> rusqlite::Result<()> {
    let Ok(metadata) = path.metadata() else { return Ok(()) };
    if !metadata.is_file() {
        return Err(damaged("it is not a regular file"));
    }
    let mut header = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(100).read_to_end(&mut header));
    // Bytes 18 and 19 are the versions of the file format.
    let is_valid = || {
        header.len() == 100
            && header.starts_with(MAGIC)
            && header[18..20].iter().all(|version| matches!(version, 1 | 2))
    };
    match read {
        Ok(1..) if !is_valid() => Err(damaged("it does not begin with an SQLite header")),
        _ => Ok(()),
    }
}

/// Refuses a database that has tables but not `table`, and returns the schema version.
fn check_kind(connection: &Connection, table: &str) -> rusqlite::Result<i64> {
    let sql = "SELECT count(*) = 0, coalesce(max(name = ?1), 0) FROM sqlite_schema";
    let (is_empty, has_table): (bool, bool) =
        connection.query_row(sql, [table], |row| Ok((row.get(0)?, row.get(1)?)))?;
    match (schema::version(connection)?, has_table) {
        (0, _) if is_empty => Ok(0),
        (_, false) => {
            Err(damaged(&format!("it has no table {table}, so it may be the wrong file")))
        }
        (version @ 1..=SCHEMA_VERSION_PLAUSIBLE_MAX, true) => Ok(version),
        (version, true) => Err(damaged(&format!("its schema version is {version}"))),
    }
}

fn check_pages(connection: &Connection) -> rusqlite::Result<()> {
    let result: String = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if result == "ok" { Ok(()) } else { Err(damaged(result.lines().last().unwrap_or_default())) }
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

/// Moves what a database's write-ahead log holds into the database, so that the file alone is
/// complete. If that fails the log stays, and the next start reads it.
pub fn checkpoint(path: &Path) {
    if sidecar(path, "-wal").metadata().is_ok_and(|log| log.len() > 0) {
        let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_WRITE);
        let _ = connection.and_then(|c| c.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)"));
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

pub(super) fn sidecar(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
