//! Writes a stored folder to a destination, whole or not at all.
//!
//! The next version is built beside the destination, which is only read until the two are swapped.
//!
//! | in the destination | not in the next version | in the next version |
//! |---|---|---|
//! | written by a fetch | removed, unless it has been edited | replaced |
//! | anything else | kept | refused, unless it is equal or the fetch is forced |

use std::collections::BTreeMap;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bao_tree::blake3;
use homing_api::{ApiError, Code};
use homing_base::ContentId;
use minicbor::bytes::ByteVec;

use super::manifest::{Body, Entry, Manifest, inside, parent, shown};
use super::placed::{Placed, PlacedFile};
use super::staging::Staging;
use crate::content::durable;
use crate::content::store::shelves::{FileStamp, Shelf, Shelves, id_of};
use crate::content::store::{failed, unreadable};

/// What a directory contains, by path. Links are not followed.
type Listing = BTreeMap<ByteVec, Metadata>;

/// A directory that a folder is about to replace or become.
#[derive(Debug)]
pub struct Destination {
    path: PathBuf,
    is_forced: bool,
    staging: Staging,
}

impl Destination {
    /// Checks and reserves an absolute path. `is_forced` lets the folder replace the user's files.
    ///
    /// # Errors
    /// `usage` if no folder can go there; `permission_denied` if this process cannot write there.
    pub fn open(path: &Path, is_forced: bool) -> Result<Self, ApiError> {
        let refuse = |why: &str| ApiError::new(Code::Usage, unwritten(path)).why(why);
        if !path.is_absolute() {
            return Err(refuse("the path is not absolute"));
        }
        // A link to a directory stays a link, and the directory is replaced.
        let real = path.canonicalize().or_else(|error| match (path.parent(), path.file_name()) {
            (Some(dir), Some(name)) if !path.is_symlink() => Ok(dir.canonicalize()?.join(name)),
            _ => Err(error),
        });
        let real = real.map_err(|e| {
            ApiError::new(Code::PermissionDenied, unwritten(path)).why(e.to_string())
        })?;
        if let Ok(found) = real.metadata() {
            if !found.is_dir() {
                return Err(refuse("it is a file, and the content is a folder"));
            }
            let outer = real.parent().and_then(|dir| dir.metadata().ok());
            if outer.is_none_or(|outer| outer.dev() != found.dev()) {
                return Err(refuse("it is a mount point, which cannot be replaced in one step")
                    .hint(format!(
                        "name a directory inside it, such as {}",
                        path.join("latest").display()
                    )));
            }
        }
        let staging = Staging::open(&real).map_err(|e| match e.kind() {
            ErrorKind::PermissionDenied => explain(path, &e).hint(
                "a folder is built beside its destination, so name one whose parent you can write",
            ),
            _ => explain(path, &e),
        })?;
        Ok(Self { path: real, is_forced, staging })
    }

    /// Returns whether a directory has this version of a folder, as a fetch has left it.
    #[must_use]
    pub fn holds(shelves: &Shelves, path: &Path, cid: ContentId) -> bool {
        let Ok(real) = path.canonicalize() else { return false };
        let is_in_place = |(path, file): (&ByteVec, &Option<PlacedFile>)| {
            let found = inside(&real, path).symlink_metadata();
            found.is_ok_and(|found| is_untouched(file.as_ref(), &found))
        };
        Placed::load(shelves, &real)
            .is_some_and(|it| it.cid == cid && it.entries.iter().all(is_in_place))
    }

    /// Lists the files in a directory that the last fetch has not put there, quoted for a message.
    #[must_use]
    pub fn extra_files(shelves: &Shelves, path: &Path) -> Vec<String> {
        let real = path.canonicalize().unwrap_or_default();
        let Some(placed) = Placed::load(shelves, &real) else { return Vec::new() };
        let all = list(&real).unwrap_or_default().into_iter();
        let extra =
            all.filter(|(path, found)| !found.is_dir() && !placed.entries.contains_key(path));
        extra.map(|(path, _)| shown(&path)).collect()
    }

    /// Returns where a download can put copies of large files, named by their CIDs.
    pub(crate) fn mirror(&self) -> PathBuf {
        self.staging.blobs()
    }

    /// Writes a folder whose contents are all stored and verified.
    ///
    /// # Errors
    /// `already_exists` if a file of the user's is in the way; `disk_full`; `permission_denied`.
    pub fn write(self, shelves: &Shelves, cid: ContentId) -> Result<(), ApiError> {
        if Self::holds(shelves, &self.path, cid) {
            return Ok(());
        }
        let store = shelves.dir(Shelf::Top).canonicalize();
        if store.is_ok_and(|it| it.starts_with(&self.path) || self.path.starts_with(it)) {
            return Err(ApiError::new(Code::Usage, unwritten(&self.path))
                .why("it overlaps the agent's own directory")
                .hint("name a directory for this folder alone"));
        }
        let manifest = Manifest::load(shelves, cid).map_err(|e| unreadable(&e))?;
        let manifest =
            manifest.ok_or_else(|| ApiError::new(Code::Usage, format!("{cid} is not a folder")))?;
        self.replace(shelves, cid, &manifest).map_err(|e| explain(&self.path, &e))
    }

    fn replace(&self, shelves: &Shelves, cid: ContentId, manifest: &Manifest) -> io::Result<()> {
        let next = self.staging.next();
        let mut build = Build {
            destination: self,
            shelves,
            present: list(&self.path)?,
            previous: Placed::load(shelves, &self.path),
            placed: Placed::new(cid, &next.metadata()?),
            unsynced: vec![next.clone()],
            unsynced_bytes: 0,
            next,
        };
        let seen: BTreeMap<_, _> =
            build.present.iter().map(|(path, found)| (path.clone(), found.ino())).collect();
        manifest.walk_stored(shelves, |entry| build.add(&entry))?;
        build.carry_over()?;
        if let Ok(found) = self.path.metadata() {
            adopt_access(&build.next, &found)?;
        }
        durable::sync(&build.unsynced, build.unsynced_bytes)?;
        build.placed.save_around(shelves, &self.path, || self.staging.swap())?;
        // The user may have added or replaced a file while the next version was being built.
        for (path, found) in list(&build.next)? {
            let to = inside(&self.path, &path);
            let is_late = !found.is_dir() && seen.get(&path) != Some(&found.ino());
            let is_free = !build.placed.entries.contains_key(&path);
            if is_late && is_free && has_real_parents(&self.path, &path) {
                std::fs::create_dir_all(to.parent().expect("it is in the destination"))?;
                std::fs::rename(inside(&build.next, &path), to)?;
            }
        }
        Ok(())
    }
}

/// The next version while it is being built.
struct Build<'a> {
    destination: &'a Destination,
    shelves: &'a Shelves,
    next: PathBuf,
    /// What the destination contains, without the paths that have been dealt with.
    present: Listing,
    previous: Option<Placed>,
    placed: Placed,
    unsynced: Vec<PathBuf>,
    unsynced_bytes: u64,
}

impl Build<'_> {
    fn add(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let path = ByteVec::from(entry.path.to_vec());
        let found = self.present.remove(&path);
        let file = match entry.body {
            Body::Directory => None,
            Body::Inline(bytes) => Some((id_of(bytes), bytes.len() as u64)),
            Body::Stored(blob) => Some((blob.cid, blob.size)),
        };
        if let Some(found) = &found {
            self.check_replaceable(&path, found, file)?;
        }
        let to = inside(&self.next, &path);
        let Some((cid, size)) = file else {
            std::fs::create_dir(&to)?;
            if let Some(found) = found.filter(Metadata::is_dir) {
                adopt_access(&to, &found)?;
            }
            self.unsynced.push(to);
            self.placed.entries.insert(path, None);
            return Ok(());
        };
        let is_same = |found: &Metadata| {
            let earlier = self.recorded(&path).flatten().filter(|earlier| earlier.cid == cid);
            earlier.is_some_and(|it| is_untouched(Some(&it), found))
                && (found.mode() & 0o100 != 0) == entry.is_executable
        };
        let from = inside(&self.destination.path, &path);
        let stamp = match found.filter(is_same) {
            Some(found) if std::fs::hard_link(from, &to).is_ok() => FileStamp::of(&found),
            _ => {
                let written = self.create(entry, cid, size, &to)?;
                self.unsynced.push(to);
                self.unsynced_bytes += size;
                written
            }
        };
        self.placed.entries.insert(path, Some(PlacedFile { cid, stamp }));
        Ok(())
    }

    fn create(
        &self,
        entry: &Entry<'_>,
        cid: ContentId,
        size: u64,
        to: &Path,
    ) -> io::Result<FileStamp> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(if entry.is_executable { 0o777 } else { 0o666 });
        // Creating it first refuses two names that this file system takes for the same.
        let mut file = options.open(to)?;
        let written = if let Body::Inline(bytes) = entry.body {
            file.write_all(bytes)?;
            file.metadata()?
        } else if std::fs::rename(self.destination.mirror().join(cid.to_string()), to).is_ok() {
            std::fs::set_permissions(to, file.metadata()?.permissions())?;
            to.metadata()?
        } else {
            // This shares the blocks if the file system can. A link would let an edit damage the store.
            io::copy(&mut self.shelves.open(cid)?, &mut file)?;
            file.metadata()?
        };
        if written.len() != size {
            let why = format!("the manifest has the wrong size for {}", shown(entry.path));
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        Ok(FileStamp::of(&written))
    }

    /// Returns what the last fetch has put at a path: `Some(None)` is a directory.
    fn recorded(&self, path: &ByteVec) -> Option<Option<PlacedFile>> {
        self.previous.as_ref()?.entries.get(path).copied()
    }

    fn check_replaceable(
        &self,
        path: &ByteVec,
        found: &Metadata,
        file: Option<(ContentId, u64)>,
    ) -> io::Result<()> {
        // What a directory contains is judged on its own.
        if found.is_dir() || self.destination.is_forced || self.recorded(path).is_some() {
            return Ok(());
        }
        let local = inside(&self.destination.path, path);
        match file {
            Some((cid, size)) if found.is_file() && found.len() == size && hash(&local)? == cid => {
                Ok(())
            }
            _ => Err(in_the_way(path)),
        }
    }

    /// Links the user's files into the next version.
    fn carry_over(&mut self) -> io::Result<()> {
        for (path, found) in &self.present {
            if self.recorded(path).is_some_and(|earlier| is_untouched(earlier.as_ref(), found)) {
                continue;
            }
            let mut ancestors = std::iter::successors(parent(path), |dir| parent(dir));
            let is_file = |dir: &[u8]| {
                self.placed.entries.get(&ByteVec::from(dir.to_vec())).is_some_and(Option::is_some)
            };
            if ancestors.any(is_file) {
                if self.destination.is_forced {
                    continue;
                }
                return Err(in_the_way(path));
            }
            let to = inside(&self.next, path);
            let dir = to.parent().expect("it is in the next version");
            std::fs::create_dir_all(dir)?;
            if found.is_dir() {
                std::fs::create_dir(&to)?;
                adopt_access(&to, found)?;
            } else {
                std::fs::hard_link(inside(&self.destination.path, path), &to).map_err(|e| {
                    io::Error::new(e.kind(), format!("{} cannot be kept: {e}", shown(path)))
                })?;
            }
            if self.unsynced.last().is_none_or(|last| last != dir) {
                self.unsynced.push(dir.to_owned());
            }
        }
        Ok(())
    }
}

/// Returns whether a path still has what a fetch has put there: that file, or else a directory.
fn is_untouched(placed: Option<&PlacedFile>, found: &Metadata) -> bool {
    placed.map_or(found.is_dir(), |file| found.is_file() && file.stamp == FileStamp::of(found))
}

/// Gives a new directory the owner and mode of the one that it replaces, and keeps it writable.
fn adopt_access(dir: &Path, replaced: &Metadata) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    // Only root may give a directory away.
    let _ = std::os::unix::fs::chown(dir, Some(replaced.uid()), Some(replaced.gid()));
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(replaced.mode() | 0o700))
}

/// Returns whether no link or file is among the directories that lead to a path.
fn has_real_parents(root: &Path, path: &[u8]) -> bool {
    let mut ancestors = std::iter::successors(parent(path), |dir| parent(dir));
    ancestors.all(|dir| inside(root, dir).symlink_metadata().ok().is_none_or(|it| it.is_dir()))
}

fn list(root: &Path) -> io::Result<Listing> {
    let mut listing = Listing::new();
    let Ok(top) = root.metadata() else { return Ok(listing) };
    let mut open = vec![Vec::new()];
    while let Some(dir) = open.pop() {
        let separator: &[u8] = if dir.is_empty() { b"" } else { b"/" };
        for entry in std::fs::read_dir(inside(root, &dir))? {
            let entry = entry?;
            let path = [&dir, separator, entry.file_name().as_bytes()].concat();
            let Ok(found) = entry.metadata() else { continue };
            // It would move with the previous version, and be emptied with it.
            if found.is_dir() && found.dev() != top.dev() {
                return Err(io::Error::new(
                    ErrorKind::ResourceBusy,
                    format!("{} is a mount point", shown(&path)),
                ));
            }
            open.extend(found.is_dir().then(|| path.clone()));
            listing.insert(path.into(), found);
        }
    }
    Ok(listing)
}

fn hash(path: &Path) -> io::Result<ContentId> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(File::open(path)?)?;
    Ok(ContentId(*hasher.finalize().as_bytes()))
}

fn in_the_way(path: &[u8]) -> io::Error {
    let why = format!("the folder would replace {}, which no fetch has put there", shown(path));
    io::Error::new(ErrorKind::DirectoryNotEmpty, why)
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
            refusal(Code::AlreadyExists).hint("try again, or name a new directory inside it")
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            refusal(Code::DiskFull).hint("free space there; it needs room for the old and the new files")
        }
        ErrorKind::PermissionDenied => {
            refusal(Code::PermissionDenied).hint("name a directory in which you own everything")
        }
        _ => failed(&unwritten(path), error),
    }
}
