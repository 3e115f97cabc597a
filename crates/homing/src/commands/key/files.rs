//! Writes keys and backups so that a crash leaves either the old file or the whole new one.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_home::backup::Backup;
use homing_home::identity_file;
use homing_types::{IdentityKey, identity};
use tempfile::NamedTempFile;
use zeroize::Zeroizing;

use crate::output;
use crate::session::Session;

/// Creates a private file, which must not exist.
pub(super) fn create(path: &Path, bytes: &[u8]) -> Result<(), ApiError> {
    let write = || {
        draft(path, bytes)?.persist_noclobber(path)?;
        sync(path)
    };
    write().map_err(|error| unwritable(path, &error))
}

/// Writes `key` in place of the file that `path` leads to, which keeps its owner.
pub(super) fn replace_key(path: &Path, key: &IdentityKey) -> Result<(), ApiError> {
    let bytes = super::root::read_backup(path);
    if bytes.is_ok_and(|bytes| Backup::decode(&bytes).is_some()) {
        let message = format!("{} is a backup that may hold other keys", path.display());
        let file = shell_path(path);
        return Err(ApiError::new(Code::AlreadyExists, message).hint(format!(
            "move it away: mv -i {file} {file}.backup; then unpack it: {HOMING} key restore \
             {file}.backup"
        )));
    }
    let write = || {
        let path = path.canonicalize()?;
        let new = draft(&path, Zeroizing::new(identity::to_json(key)).as_bytes())?;
        let old = path.metadata()?;
        // After `sudo`, the agent's account must still be able to read its key.
        if nix::unistd::geteuid().is_root() {
            fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
            if identity_file::load(&path).is_ok() {
                new.as_file().set_permissions(old.permissions())?;
            }
        }
        new.persist(&path)?;
        sync(&path)
    };
    write().map_err(|error| unwritable(path, &error))
}

/// Writes a private temporary file beside `path`, which is removed when dropped.
pub(super) fn draft(path: &Path, bytes: &[u8]) -> io::Result<NamedTempFile> {
    let mut file =
        tempfile::Builder::new().prefix(".key.").suffix(".tmp").tempfile_in(dir_of(path))?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Gives a draft its final name, durably. Unless it `replaces` a file, the name must be free.
pub(super) fn publish(draft: NamedTempFile, path: &Path, replaces: bool) -> io::Result<()> {
    let result = if replaces { draft.persist(path) } else { draft.persist_noclobber(path) };
    match result {
        // FAT and some network mounts can only rename.
        Err(failed) if !replaces && path.symlink_metadata().is_err() => {
            failed.file.persist(path)?;
        }
        result => drop(result?),
    }
    sync(path)
}

/// Makes a file and its name durable.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()?;
    File::open(dir_of(path))?.sync_all()
}

fn dir_of(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns whether `path` stands for standard input or output.
pub(super) fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

/// Fails unless standard output can take a secret in place of the command's result.
pub(super) fn expect_pipe(session: &Session) -> Result<(), ApiError> {
    if io::stdout().is_terminal() || !session.out.format.is_text() {
        return Err(ApiError::new(Code::Usage, "a secret is only printed into a pipe, as it is")
            .hint("give a file instead of -, or pipe the output and omit --json"));
    }
    Ok(())
}

/// Prints a secret. Unlike [`output::print`], this fails if the reader has gone.
pub(super) fn pipe(secret: &str, summary: &str) -> Result<(), ApiError> {
    let mut stdout = io::stdout();
    let written = stdout.write_all(secret.as_bytes()).and_then(|()| stdout.flush());
    written.map_err(|error| unwritable(Path::new("standard output"), &error))?;
    output::inform(summary.trim_end());
    Ok(())
}

/// Refuses a place for a root that would be lost or stolen together with the agent's directory.
pub(super) fn expect_outside(session: &Session, path: &Path) -> Result<(), ApiError> {
    let (Ok(path), Ok(dir)) = (std::path::absolute(path), session.home.dir().canonicalize()) else {
        return Ok(());
    };
    let existing = path.ancestors().find_map(|part| part.canonicalize().ok());
    if existing.is_some_and(|existing| existing.starts_with(dir)) {
        return Err(ApiError::new(Code::Usage, "the backup would be in the agent's own directory")
            .hint("choose a place that survives the loss of that directory"));
    }
    Ok(())
}

pub(super) fn unwritable(path: &Path, error: &io::Error) -> ApiError {
    use io::ErrorKind as K;
    let (code, hint) = match error.kind() {
        K::AlreadyExists => (Code::AlreadyExists, "it is never overwritten; choose another file"),
        K::StorageFull | K::QuotaExceeded => (Code::DiskFull, "free some space, then retry"),
        K::NotFound | K::NotADirectory => (Code::NotFound, "check that its directory exists"),
        _ => (
            Code::PermissionDenied,
            "choose a writable place; for a mounted secret, write a copy and update the secret's source",
        ),
    };
    ApiError::new(code, format!("cannot write {}", path.display()))
        .why(error.to_string())
        .hint(hint)
}
