//! The entries about a reference that its keeper stores, as one bundle for each reference.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use homing_core::audit::tiles::{push_entry, split_bundle};
use homing_core::audit::{SignedEntry, UnverifiedEntry};
use homing_types::{Certificate, Generation, NodeId, ReferenceName};

use crate::limits::{VERSIONS_BYTES_MAX, VERSIONS_KEPT_MAX};
use crate::reader::{ReadError, at};
use crate::versions::LoggedVersion;
use crate::wal;
use crate::writer::disk_usage;

/// The directory `audit-versions` of a home. It is created by the first entry.
pub struct KeptVersions {
    dir: PathBuf,
    /// The bytes in use, once they have been measured.
    used: Option<u64>,
}

impl KeptVersions {
    /// Refers to the entries in a home.
    #[must_use]
    pub fn new(home: &Path) -> Self {
        Self { dir: home.join("audit-versions"), used: None }
    }

    /// Reads the versions of a reference, oldest first.
    #[must_use]
    pub fn read(&self, owner: NodeId, name: &ReferenceName) -> Vec<LoggedVersion> {
        let bytes = std::fs::read(self.path(owner, name)).unwrap_or_default();
        split_bundle(&bytes).0.into_iter().filter_map(LoggedVersion::parse).collect()
    }

    /// Adds entries of the owner durably. Those of a later epoch displace what a thief has signed.
    ///
    /// # Errors
    /// [`ReadError::Io`], also at the limit for all references.
    pub fn add(
        &mut self,
        owner: NodeId,
        name: &ReferenceName,
        new: &[SignedEntry],
    ) -> Result<(), ReadError> {
        let mut stored = self.read(owner, name);
        let first = stored.first().and_then(|it| UnverifiedEntry::parse(&it.bytes).ok());
        let held = first.and_then(|entry| entry.verify().ok()).map(|entry| epoch_of(&entry));
        let latest = new.iter().map(epoch_of).chain(held).max();
        let before: usize = stored.iter().map(|it| it.bytes.len() + 2).sum();
        stored.retain(|_| held == latest);
        let new = new.iter().filter(|entry| Some(epoch_of(entry)) == latest);
        let all = new.filter_map(|entry| LoggedVersion::parse(entry.bytes())).chain(stored);
        let all: BTreeMap<_, _> = all.map(|it| (it.update.sequence, it.bytes)).collect();
        let mut bundle = Vec::new();
        for entry in all.values().skip(all.len().saturating_sub(VERSIONS_KEPT_MAX)) {
            push_entry(&mut bundle, entry);
        }
        let used = *self.used.get_or_insert_with(|| disk_usage(&self.dir));
        let (used, path) = (used.saturating_sub(before as u64), self.path(owner, name));
        if used + bundle.len() as u64 > VERSIONS_BYTES_MAX {
            return Err(at(&path)(std::io::ErrorKind::QuotaExceeded.into()));
        }
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        made.and_then(|()| wal::replace(&path, &bundle)).map_err(at(&path))?;
        self.used = Some(used + bundle.len() as u64);
        Ok(())
    }

    /// Deletes the versions of a reference.
    pub fn remove(&mut self, owner: NodeId, name: &ReferenceName) {
        let path = self.path(owner, name);
        let bytes = std::fs::metadata(&path).map_or(0, |it| it.len());
        if std::fs::remove_file(path).is_ok() {
            self.used = self.used.map(|used| used.saturating_sub(bytes));
        }
    }

    fn path(&self, owner: NodeId, name: &ReferenceName) -> PathBuf {
        self.dir.join(name.point(&owner).to_string())
    }
}

fn epoch_of(entry: &SignedEntry) -> Generation {
    entry.certificate().map_or_default(Certificate::epoch)
}
