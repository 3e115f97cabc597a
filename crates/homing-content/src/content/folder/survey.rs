//! Finds out what a destination contains, and where its volumes are.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use minicbor::bytes::ByteVec;

use super::manifest::inside;
use super::staging::{STAGING, Staging, is_mount_point};
use super::update::MARKER;

/// What is in a directory. Links are not followed.
#[derive(Default)]
pub(super) struct Survey {
    pub entries: BTreeMap<ByteVec, Metadata>,
    /// The directories in it that are mount points.
    pub volumes: BTreeSet<ByteVec>,
}

impl Survey {
    /// Lists a directory, and discards what crashed fetches have staged in it.
    pub(super) fn of(root: &Path, own: &Staging) -> io::Result<Self> {
        let mut survey = Self::default();
        let mut open = vec![Vec::new()];
        while let Some(dir) = open.pop() {
            let entries = match std::fs::read_dir(inside(root, &dir)) {
                Err(e) if e.kind() == ErrorKind::NotFound => continue,
                // Another user's directory matters only if it has to change.
                Err(e) if e.kind() == ErrorKind::PermissionDenied && !dir.is_empty() => continue,
                entries => entries?,
            };

            let separator: &[u8] = if dir.is_empty() { b"" } else { b"/" };
            for entry in entries {
                let entry = entry?;
                let path = [&dir, separator, entry.file_name().as_bytes()].concat();

                // Taking a staging directory and dropping it discards what is in it.
                if entry.file_name() == STAGING && !own.is_at(&entry.path()) {
                    drop(Staging::within(&inside(root, &dir))?);
                }

                if is_reserved(&path) {
                    continue;
                }
                let Ok(found) = entry.metadata() else { continue };

                if found.is_dir() && !is_lost_and_found(&entry.path()) {
                    survey
                        .volumes
                        .extend(is_mount_point(&entry.path()).then(|| ByteVec::from(path.clone())));
                    open.push(path.clone());
                }
                survey.entries.insert(path.into(), found);
            }
        }

        Ok(survey)
    }

    /// Returns the path under which a file or directory is listed.
    pub(super) fn path_of(&self, wanted: &Metadata) -> Option<&ByteVec> {
        self.entries.iter().find(|(_, it)| identity(it) == identity(wanted)).map(|(path, _)| path)
    }
}

/// Returns whether a path in a folder is one that a fetch uses for itself.
pub(super) fn is_reserved(path: &[u8]) -> bool {
    path == MARKER.as_bytes()
        || path.rsplit(|byte| *byte == b'/').next() == Some(STAGING.as_bytes())
}

/// Returns whether a directory belongs to its volume's file system, which lets only root into it.
pub(super) fn is_lost_and_found(path: &Path) -> bool {
    path.ends_with("lost+found") && path.parent().is_some_and(is_mount_point)
}

pub(super) fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}
