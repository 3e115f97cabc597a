//! Reads and replaces another program's configuration file.
//!
//! The version that Homing first found stays in `FILE.before-homing` for good. The version before
//! each later change goes to `FILE.before-homing.last`.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code};
use tempfile::NamedTempFile;

use crate::commands::card::write_error;

/// Larger files are not edited.
const FILE_BYTES_MAX: u64 = 64 * 1_024 * 1_024;
/// As many links as Linux follows.
const LINKS_MAX: usize = 40;
const FIRST_BACKUP: &str = ".before-homing";
const LATER_BACKUP: &str = ".before-homing.last";
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A file as it was read. A missing one has an empty text.
pub(super) struct ConfigFile {
    /// The end of its symbolic links, so that a rename does not replace them.
    path: PathBuf,
    bytes: Option<Vec<u8>>,
    pub(super) text: String,
}

impl ConfigFile {
    pub(super) fn read(file: &Path) -> Result<Self, ApiError> {
        let bytes = read(file)?;
        let text = homing_types::text::decode(bytes.as_deref().unwrap_or_default());
        let text = text.map_err(|e| not_editable(file, &e.to_string()))?.into_owned();
        Ok(Self { path: behind_links(file), bytes, text })
    }

    /// Returns the texts of its backups.
    pub(super) fn earlier_texts(&self) -> Vec<String> {
        let backups = [FIRST_BACKUP, LATER_BACKUP].map(|suffix| Self::read(&self.beside(suffix)));
        backups.into_iter().flatten().filter(|it| it.bytes.is_some()).map(|it| it.text).collect()
    }

    /// Replaces the file in one step, and returns the path of the backup.
    pub(super) fn replace(&self, text: &str) -> Result<Option<PathBuf>, ApiError> {
        let Self { path, bytes, .. } = self;
        let old = path.metadata().ok();
        if old.as_ref().is_some_and(|old| old.permissions().readonly()) {
            return Err(not_editable(path, "it is read-only"));
        }
        let failed = |error: io::Error| write_error(path, &error);
        let mut backup = None;
        if let Some(bytes) = bytes {
            let is_first = self.beside(FIRST_BACKUP).symlink_metadata().is_err();
            let to = self.beside(if is_first { FIRST_BACKUP } else { LATER_BACKUP });
            let copy = draft(path, bytes, old.as_ref()).map_err(failed)?;
            copy.persist(&to).map_err(|e| write_error(&to, &e.error))?;
            backup = Some(to);
        }
        let is_marked = bytes.as_ref().is_some_and(|it| it.starts_with(BYTE_ORDER_MARK.as_bytes()));
        let text = [if is_marked { BYTE_ORDER_MARK } else { "" }, text].concat();
        let new = draft(path, text.as_bytes(), old.as_ref()).map_err(failed)?;
        // A running client writes its file too, and takes no lock of ours.
        if read(path)? != *bytes {
            return Err(not_editable(path, "another program has just changed it")
                .hint("repeat the command"));
        }
        new.persist(path).map_err(|e| failed(e.error))?;
        Ok(backup)
    }

    fn beside(&self, suffix: &str) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(suffix);
        name.into()
    }
}

/// Creates the folder of a file, or of the file that it links to.
pub(super) fn create_folder(file: &Path) -> Result<(), ApiError> {
    std::fs::create_dir_all(folder(&behind_links(file))).map_err(|e| write_error(file, &e))
}

/// Makes other installations into the file's folder wait, if its file system has locks.
pub(super) fn lock(file: &Path) -> Option<File> {
    File::open(folder(&behind_links(file))).ok().filter(|folder| folder.lock().is_ok())
}

/// Follows links even if the last one leads to no file yet.
fn behind_links(file: &Path) -> PathBuf {
    let mut path = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    for _ in 0..LINKS_MAX {
        let Ok(target) = path.read_link() else { break };
        path = folder(&path).join(target);
    }
    path
}

fn folder(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

fn read(file: &Path) -> Result<Option<Vec<u8>>, ApiError> {
    match file.metadata() {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Ok(found) if !found.is_file() => Err(not_editable(file, "it is not a regular file")),
        Ok(found) if found.len() > FILE_BYTES_MAX => {
            Err(not_editable(file, "it is larger than 64 MiB"))
        }
        _ => std::fs::read(file).map(Some).map_err(|e| write_error(file, &e)),
    }
}

/// Writes a temporary file with the owner and mode of the `old` one. Without one it is private,
/// because such files often come to hold API keys.
fn draft(beside: &Path, bytes: &[u8], old: Option<&Metadata>) -> io::Result<NamedTempFile> {
    let mut draft = NamedTempFile::new_in(folder(beside))?;
    draft.write_all(bytes)?;
    if let Some(old) = old {
        // Under sudo, the file would become root's. Other users cannot give a file away.
        fchown(draft.as_file(), Some(old.uid()), Some(old.gid())).ok();
        draft.as_file().set_permissions(old.permissions())?;
    }
    draft.as_file().sync_all()?;
    Ok(draft)
}

pub(super) fn not_editable(file: &Path, why: &str) -> ApiError {
    ApiError::new(Code::ConfigInvalid, format!("cannot edit {}", file.display()))
        .why(why)
        .hint("fix the file, or run without --write and paste the entry yourself")
}
