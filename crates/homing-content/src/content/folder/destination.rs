//! Writes a stored folder to a destination.
//!
//! ```text
//! survey ──► plan: stage and verify what differs ──► update: move it in, remove what has to go
//! ```
//! The destination is only read until everything is staged and on disk.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code, HOMING};
use homing_types::ContentId;

use super::manifest::Manifest;
use super::placed::Lineage;
use super::plan::{Overwrite, Plan};
use super::staging::Staging;
use super::survey::Survey;
use super::update::{self, Step};
use crate::content::store::shelves::{Shelf, Shelves};
use crate::content::store::{failed, unreadable};

/// A directory that is about to get a version of a folder.
#[derive(Debug)]
pub struct Destination {
    path: PathBuf,
    overwrite: Overwrite,
    lineage: Lineage,
    staging: Staging,
}

impl Destination {
    /// Checks and reserves an absolute path.
    ///
    /// # Errors
    /// `usage` if no folder can go there; `permission_denied` if this process cannot write there.
    pub fn open(path: &Path, overwrite: Overwrite) -> Result<Self, ApiError> {
        let refuse = |why: &str| ApiError::new(Code::Usage, unwritten(path)).why(why);
        if !path.is_absolute() {
            return Err(refuse("the path is not absolute"));
        }
        // A link to a directory stays a link, and the directory is updated.
        let real = path.canonicalize().or_else(|error| match (path.parent(), path.file_name()) {
            (Some(dir), Some(name)) if !path.is_symlink() => Ok(dir.canonicalize()?.join(name)),
            _ => Err(error),
        });
        let real = real.map_err(|e| {
            ApiError::new(Code::PermissionDenied, unwritten(path)).why(e.to_string())
        })?;
        if real.metadata().is_ok_and(|found| !found.is_dir()) {
            return Err(refuse("it is a file, and the content is a folder"));
        }
        let staging = Staging::open(&real).map_err(|e| explain(path, &e))?;
        Ok(Self { path: real, overwrite, lineage: Lineage::default(), staging })
    }

    /// Says which reference the version belongs to, so that the files of others stay.
    #[must_use]
    pub fn following(self, lineage: &[String]) -> Self {
        Self { lineage: Lineage::of(lineage), ..self }
    }

    /// Returns where a download can put copies of large files, named by their CIDs.
    pub(crate) fn mirror(&self) -> PathBuf {
        self.staging.blobs()
    }

    /// Writes a stored folder, and returns notes on the files that are not part of it.
    ///
    /// # Errors
    /// `content_invalid` if the stored copy is damaged; `already_exists` if a file of the user's is
    /// in the way; `disk_full`; `permission_denied`.
    pub fn write(self, shelves: &Shelves, cid: ContentId) -> Result<Vec<String>, ApiError> {
        self.write_with(shelves, cid, update::apply)
    }

    /// Works like [`Self::write`], and leaves the steps to `apply`.
    pub(super) fn write_with(
        self,
        shelves: &Shelves,
        cid: ContentId,
        apply: impl FnOnce(&Path, ContentId, &[Step]) -> io::Result<()>,
    ) -> Result<Vec<String>, ApiError> {
        let manifest = Manifest::load(shelves, cid).map_err(|e| unreadable(&e))?;
        let manifest =
            manifest.ok_or_else(|| ApiError::new(Code::Usage, format!("{cid} is not a folder")))?;
        let present = self.survey(shelves)?;
        let Self { path, mut overwrite, lineage, staging } = self;
        // That fetch had the right to these paths, and its record may be lost with its host.
        if update::was_interrupted(&path, cid) {
            overwrite = overwrite.max(Overwrite::Conflicts);
        }
        let write = || -> io::Result<Vec<String>> {
            let mut plan =
                Plan::new((&path, overwrite), shelves, (cid, &lineage), staging, present)?;
            manifest.walk_stored(shelves, |entry| plan.add(&entry))?;
            let (steps, notes) = plan.finish()?;
            plan.placed.save_around(shelves, &path, || apply(&path, cid, &steps))?;
            Ok(notes)
        };
        write().map_err(|e| explain(&path, &e))
    }

    /// Lists the destination, unless it has the agent's store, under any path.
    fn survey(&self, shelves: &Shelves) -> Result<Survey, ApiError> {
        let overlap = || {
            ApiError::new(Code::Usage, unwritten(&self.path))
                .why("it overlaps the agent's own directory")
                .hint("name a directory for this folder alone")
        };
        let store = shelves.dir(Shelf::Top);
        if store
            .canonicalize()
            .is_ok_and(|it| it.starts_with(&self.path) || self.path.starts_with(it))
        {
            return Err(overlap());
        }
        let survey = Survey::of(&self.path, &self.staging).map_err(|e| explain(&self.path, &e))?;
        if store.metadata().is_ok_and(|it| survey.path_of(&it).is_some()) {
            return Err(overlap());
        }
        Ok(survey)
    }
}

fn unwritten(path: &Path) -> String {
    format!("{} cannot be written", path.display())
}

fn explain(path: &Path, error: &io::Error) -> ApiError {
    let refusal = |code| ApiError::new(code, unwritten(path)).why(error.to_string());
    match error.kind() {
        ErrorKind::DirectoryNotEmpty => refusal(Code::AlreadyExists)
            .hint("move that away, name another directory, or add --force to replace it"),
        ErrorKind::AlreadyExists => refusal(Code::AlreadyExists)
            .hint("two names in the folder may differ only in case; use a file system that tells them apart"),
        ErrorKind::ResourceBusy | ErrorKind::CrossesDevices => {
            refusal(Code::AlreadyExists).hint("try again, or name another directory")
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            refusal(Code::DiskFull).hint("free space there; it needs room for the old and the new files")
        }
        ErrorKind::PermissionDenied => {
            refusal(Code::PermissionDenied).hint("name a directory in which you own everything")
        }
        ErrorKind::InvalidInput if error.raw_os_error().is_none() => {
            refusal(Code::Usage).hint("name a directory for this folder alone")
        }
        ErrorKind::ReadOnlyFilesystem => refusal(Code::PermissionDenied).hint(format!(
            "name a writable directory; if only the daemon's mounts are read-only: {HOMING} fetch NAME -o DIR"
        )),
        _ => failed(&unwritten(path), error),
    }
}
