//! The collateral cache, which the daemon and the command line share without a lock.
//!
//! ```text
//! HOME/collateral/items/SHA256      one item
//! HOME/collateral/queries/SHA256    one query for a refresh, in JSON
//! ```
//! Files are named after their contents and renamed into place. Any other file is ignored.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use super::{Collateral, Item, Kind, Query};
use crate::limits::{CACHE_ITEMS_MAX, ITEM_BYTES_MAX, ITEM_VERSIONS_MAX, QUERIES_MAX};
use crate::{Evidence, Platform, VerifyError};

/// An error using the [`Cache`].
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    /// A file could not be read or written.
    #[error("cannot access the collateral cache in {}", path.display())]
    Io {
        /// The directory that contains the file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The required collateral cannot be determined from the evidence.
    #[error(transparent)]
    Evidence(#[from] VerifyError),
}

/// The collateral stored in an agent's home.
#[derive(Clone, Debug)]
pub struct Cache {
    items: Directory,
    queries: Directory,
}

impl Cache {
    /// Creates a handle to a home's cache without accessing the disk.
    #[must_use]
    pub fn in_home(home: &Path) -> Self {
        let directory = |name| Directory(home.join("collateral").join(name));
        Self { items: directory("items"), queries: directory("queries") }
    }

    /// Reads all items, including expired ones.
    pub fn load(&self) -> Result<Collateral, CacheError> {
        Ok(self.items.read()?.into_iter().filter_map(|bytes| Item::parse(bytes).ok()).collect())
    }

    /// Adds items, and removes those that exceed the cache's limits.
    pub fn store(&self, collateral: &Collateral) -> Result<(), CacheError> {
        collateral.items().try_for_each(|item| self.items.write(item.bytes()))?;
        let all = self.load()?;
        let mut items: Vec<_> = all.items().collect();
        items.sort_by_key(|item| Reverse(item.valid_from));
        let mut versions = BTreeMap::new();
        // Unrelated certificates can share a subject.
        let (mut kept, superseded): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| {
            let count = versions.entry((item.kind, item.subject.clone())).or_insert(0);
            *count += 1;
            item.kind == Kind::Certificate || *count <= ITEM_VERSIONS_MAX
        });
        kept.sort_by_key(|item| Reverse(item.valid_until));
        kept.iter()
            .skip(CACHE_ITEMS_MAX)
            .chain(&superseded)
            .try_for_each(|item| self.items.remove(item.bytes()))
    }

    /// Removes all items and saved refresh queries.
    pub fn clear(&self) -> Result<(), CacheError> {
        for directory in [&self.items, &self.queries] {
            directory.read()?.iter().try_for_each(|bytes| directory.remove(bytes))?;
        }
        Ok(())
    }

    /// Records which collateral `evidence` needs, so that later refreshes fetch it.
    pub fn remember(&self, platform: Platform, evidence: &Evidence) -> Result<(), CacheError> {
        for query in Query::for_evidence(platform, evidence, &self.load()?)? {
            self.queries.write(&serde_json::to_vec(&query).expect("a query is plain data"))?;
        }
        for bytes in self.queries.read()?.iter().skip(QUERIES_MAX) {
            self.queries.remove(bytes)?;
        }
        Ok(())
    }

    pub(super) fn queries(&self) -> Result<Vec<Query>, CacheError> {
        let files = self.queries.read()?;
        Ok(files.iter().filter_map(|json| serde_json::from_slice(json).ok()).collect())
    }
}

/// A directory of content-addressed files.
#[derive(Clone, Debug)]
struct Directory(PathBuf);

impl Directory {
    /// Returns the contents of all intact files, the most recently written first.
    fn read(&self) -> Result<Vec<Vec<u8>>, CacheError> {
        let mut files = Vec::new();
        for entry in self.optional(fs::read_dir(&self.0))?.into_iter().flatten() {
            let path = entry.map_err(|source| self.error(source))?.path();
            let read = || {
                let (file, mut bytes) = (File::open(&path)?, Vec::new());
                (&file).take(ITEM_BYTES_MAX as u64).read_to_end(&mut bytes)?;
                Ok((Reverse(file.metadata()?.modified()?), bytes))
            };
            if path.is_file() {
                files.extend(
                    self.optional(read())?.filter(|(_, bytes)| self.path_of(bytes) == path),
                );
            }
        }
        files.sort();
        Ok(files.into_iter().map(|(_, bytes)| bytes).collect())
    }

    fn write(&self, bytes: &[u8]) -> Result<(), CacheError> {
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let mut file = tempfile::NamedTempFile::new_in(&self.0)?;
            file.write_all(bytes)?;
            file.as_file().sync_all()?;
            file.persist(self.path_of(bytes))?;
            File::open(&self.0)?.sync_all()
        };
        write().map_err(|source| self.error(source))
    }

    fn remove(&self, bytes: &[u8]) -> Result<(), CacheError> {
        self.optional(fs::remove_file(self.path_of(bytes))).map(drop)
    }

    fn path_of(&self, bytes: &[u8]) -> PathBuf {
        self.0.join(HEXLOWER.encode(&Sha256::digest(bytes)))
    }

    /// Tolerates a missing file, which another process may have just removed.
    fn optional<T>(&self, result: io::Result<T>) -> Result<Option<T>, CacheError> {
        match result {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(|source| self.error(source)),
        }
    }

    fn error(&self, source: io::Error) -> CacheError {
        CacheError::Io { path: self.0.clone(), source }
    }
}
