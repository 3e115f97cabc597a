//! Compares a version with its destination, stages what differs, and lists the steps that follow.
//!
//! | in the destination | not in the next version | in the next version |
//! |---|---|---|
//! | written by a fetch of this reference | removed, unless edited | replaced, but refused if edited |
//! | written for another reference | kept | refused, unless it is equal or all of its files are there |
//! | anything else | kept | refused, unless it is equal |
//!
//! [`Overwrite`] lifts these limits. Nothing here changes the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use homing_api::documents::FetchRequest;
use homing_api::words;
use homing_home::outgoing::{Secrets, at_place, is_often_private};
use homing_types::ContentId;
use minicbor::bytes::ByteVec;

use super::manifest::{Blob, Body, Entry, inside, masked, parent, shown};
use super::placed::{Lineage, Placed, PlacedFile, is_untouched};
use super::staging::Staging;
use super::survey::{Survey, is_lost_and_found, is_reserved};
use super::update::Step;
use crate::content::copy::{adopt_access, hash};
use crate::content::store::shelves::{FileStamp, Shelves, id_of};

/// What a fetch may replace or remove in its destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overwrite {
    /// Only what a fetch of the same reference has put there.
    Fetched,
    /// Also what is in the way of the version's files.
    Conflicts,
    /// Everything but secrets, so that exactly the version is left.
    All,
}

impl Overwrite {
    /// Reads a request's options.
    #[must_use]
    pub fn of(request: &FetchRequest) -> Self {
        match (request.exact, request.force) {
            (true, _) => Self::All,
            (false, true) => Self::Conflicts,
            (false, false) => Self::Fetched,
        }
    }
}

/// The next version while it is being staged.
pub(super) struct Plan<'a> {
    root: &'a Path,
    shelves: &'a Shelves,
    overwrite: Overwrite,
    /// What the destination contains, without what the version keeps or replaces in one step.
    present: Survey,
    /// The versions that this one follows, the latest first.
    previous: Vec<Placed>,
    /// What has been fetched there for other references.
    others: Vec<Placed>,
    /// Their files that this version would replace.
    contested: Vec<ByteVec>,
    pub placed: Placed,
    /// The staging directory of each volume, by its path. The destination's own has the empty one.
    stagings: BTreeMap<ByteVec, Staging>,
    /// The directories that are staged whole, and arrive with their contents.
    fresh: BTreeSet<ByteVec>,
    /// What has to go before an entry can take its place.
    obstacles: BTreeSet<ByteVec>,
    moves: Vec<Step>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(
        (root, overwrite): (&'a Path, Overwrite),
        shelves: &'a Shelves,
        (cid, lineage): (ContentId, &Lineage),
        staging: Staging,
        present: Survey,
    ) -> io::Result<Self> {
        let next = staging.next();
        let is_new = !root.exists();
        let mut placed = Placed::new(cid, &if is_new { next.metadata() } else { root.metadata() }?);
        let [previous, others] = placed.succeed(lineage, Placed::load(shelves, root)?);
        Ok(Self {
            root,
            shelves,
            overwrite,
            present,
            previous,
            others,
            contested: Vec::new(),
            placed,
            stagings: BTreeMap::from([(key(b""), staging)]),
            fresh: is_new.then(|| key(b"")).into_iter().collect(),
            obstacles: BTreeSet::new(),
            moves: is_new
                .then(|| Step::Move { from: next, to: root.to_owned() })
                .into_iter()
                .collect(),
        })
    }

    /// Stages the next entry of the version, unless the destination has it.
    pub(super) fn add(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        let path = key(entry.path);
        if is_reserved(&path) {
            let why =
                format!("the folder has {}, which is left from an interrupted fetch", shown(&path));
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }

        let blob = match entry.body {
            Body::Directory => None,
            Body::Inline(bytes) => Some(Blob { cid: id_of(bytes), size: bytes.len() as u64 }),
            Body::Stored(blob) => Some(blob),
        };

        let found = self.take_present(&path, blob.is_none())?;
        let file = match blob {
            Some(blob) => {
                Some(PlacedFile { cid: blob.cid, stamp: self.add_file(entry, blob, found)? })
            }
            None if found.is_some() => None,
            None => {
                DirBuilder::new().mode(masked(0o777, entry.umask)).create(self.stage(&path, 0)?)?;
                self.fresh.insert(path.clone());
                None
            }
        };

        self.placed.entries.insert(path, file);
        Ok(())
    }

    /// Returns what is at a path if it is of the same kind, and otherwise notes it as an obstacle.
    fn take_present(&mut self, path: &ByteVec, is_dir: bool) -> io::Result<Option<Metadata>> {
        if self.obstacles.contains(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let obstacle = match self.present.entries.get(path) {
            _ if self.has_fresh_parent(path) => return Ok(None),
            Some(found) if found.is_dir() == is_dir => {
                return Ok(self.present.entries.remove(path));
            }
            Some(_) => path,
            // A file system that ignores case has it under another name.
            None => match inside(self.root, path).symlink_metadata() {
                Ok(found) => self.present.path_of(&found).ok_or(ErrorKind::AlreadyExists)?,
                Err(_) => return Ok(None),
            },
        };
        self.obstacles.insert(obstacle.clone());
        Ok(None)
    }

    fn add_file(
        &mut self,
        entry: &Entry<'_>,
        blob: Blob,
        found: Option<Metadata>,
    ) -> io::Result<FileStamp> {
        let path = key(entry.path);
        let local = inside(self.root, &path);

        if let Some(found) = &found {
            let is_equal = self.is_equal(&path, found, blob);
            let has_mode = (found.mode() & 0o100 != 0) == entry.is_executable
                && masked(found.mode(), entry.umask) == found.mode();
            if is_equal && has_mode {
                return Ok(FileStamp::of(found));
            }

            if !is_equal && self.overwrite == Overwrite::Fetched {
                self.check_unedited(&path, found)?;
                if !self.may_replace(&path) {
                    self.contested.push(path.clone());
                }
            }
            self.staging_of(&path)?.hold(&local, found);
        }

        let to = self.stage(&path, blob.size)?;
        let file = self.create(entry, blob, &to)?;

        if let Some(found) = found.filter(Metadata::is_file) {
            let mode = next_mode(found.mode(), entry.is_executable);
            adopt_access(&file, &found, masked(mode, entry.umask))?;
        }

        let written = file.metadata()?;
        if written.len() != blob.size {
            let why = format!("the manifest has the wrong size for {}", shown(&path));
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        Ok(FileStamp::of(&written))
    }

    /// A record can show that a file differs. Only its bytes can show that it does not.
    fn is_equal(&self, path: &ByteVec, found: &Metadata, blob: Blob) -> bool {
        let earlier = self.recorded(path).flatten().filter(|it| is_untouched(Some(it), found));
        found.is_file()
            && found.len() == blob.size
            && earlier.is_none_or(|earlier| earlier.cid == blob.cid)
            && File::open(inside(self.root, path)).and_then(|it| hash(&it)).ok() == Some(blob.cid)
    }

    fn create(&self, entry: &Entry<'_>, blob: Blob, to: &Path) -> io::Result<File> {
        let mut options = OpenOptions::new();
        let mode = if entry.is_executable { 0o777 } else { 0o666 };
        options.write(true).create_new(true).mode(masked(mode, entry.umask));
        // Creating it first refuses two names that this file system takes for the same.
        let mut file = options.open(to)?;
        let mirrored = || self.stagings[&key(b"")].blobs().join(blob.cid.to_string());
        if let Body::Inline(bytes) = entry.body {
            file.write_all(bytes)?;
        } else if std::fs::rename(mirrored(), to).is_ok() {
            std::fs::set_permissions(to, file.metadata()?.permissions())?;
            return File::open(to);
        } else {
            self.shelves.copy(blob.cid, &file)?;
        }
        Ok(file)
    }

    /// Returns where an entry is to be built, and plans its move from there.
    fn stage(&mut self, path: &[u8], size: u64) -> io::Result<PathBuf> {
        let from = self.staging_of(path)?.reserve(path, size);
        if !self.has_fresh_parent(path) {
            std::fs::create_dir_all(from.parent().expect("it is in a staging directory"))?;
            self.moves.push(Step::Move { from: from.clone(), to: inside(self.root, path) });
        }
        Ok(from)
    }

    /// A file cannot be moved from one volume to another, so each has its own staging directory.
    fn staging_of(&mut self, path: &[u8]) -> io::Result<&mut Staging> {
        let volume = ancestors(path).find(|dir| self.present.volumes.contains(dir));
        let volume = volume.unwrap_or_else(|| key(b""));
        if !self.stagings.contains_key(&volume) {
            self.stagings.insert(volume.clone(), Staging::within(&inside(self.root, &volume))?);
        }
        Ok(self.stagings.get_mut(&volume).expect("it has been inserted"))
    }

    fn has_fresh_parent(&self, path: &[u8]) -> bool {
        self.fresh.contains(&key(parent(path).unwrap_or_default()))
    }

    /// Returns what the last fetch of this reference has put at a path: `Some(None)` is a directory.
    fn recorded(&self, path: &ByteVec) -> Option<Option<PlacedFile>> {
        self.previous.iter().find_map(|it| it.entries.get(path).copied())
    }

    /// Fails unless a path has what some fetch has put there. A file that was only touched has.
    fn check_unedited(&self, path: &ByteVec, found: &Metadata) -> io::Result<()> {
        let records = self.previous.iter().chain(&self.others);
        let written: Vec<_> = records.filter_map(|placed| placed.entries.get(path)).collect();
        if written.is_empty() {
            return Err(in_the_way(path));
        }
        if found.is_dir() && written.iter().any(|file| file.is_none()) {
            return Ok(());
        }

        // An edit can keep a file's size and time, so only its bytes can show that there was none.
        let cid =
            found.is_file().then(|| hash(&File::open(inside(self.root, path))?)).transpose()?;
        if written.iter().any(|file| file.is_some_and(|file| Some(file.cid) == cid)) {
            return Ok(());
        }
        let why = format!(
            "the folder would replace {}, which was edited or damaged after it was fetched",
            shown(path)
        );
        Err(io::Error::new(ErrorKind::DirectoryNotEmpty, why))
    }

    /// Returns whether a fetch has put something at a path, and may have done so for this reference.
    fn may_replace(&self, path: &ByteVec) -> bool {
        let may_be_ours = |it: &&Placed| it.names.is_none() || self.placed.names.is_none();
        let unsure = self.others.iter().filter(may_be_ours);
        self.previous.iter().chain(unsure).any(|it| it.entries.contains_key(path))
    }

    /// Makes the staged files durable, and returns the steps with notes on the other files.
    pub(super) fn finish(&mut self) -> io::Result<(Vec<Step>, Vec<String>)> {
        self.check_exact()?;
        self.check_contested()?;

        let (mut steps, mut last) = (Vec::new(), Vec::new());
        let (mut kept, mut removed) = (Vec::new(), Vec::new());
        // In this order, a directory follows its contents.
        for (path, found) in self.present.entries.iter().rev() {
            let is_obstacle = self.obstacles.contains(path)
                || ancestors(path).any(|dir| self.obstacles.contains(&dir));
            if is_obstacle {
                self.check_obstacle(path, found)?;
            } else if !self.is_obsolete(path, found) {
                kept.extend((!found.is_dir()).then_some(path));
                continue;
            }

            removed.extend((!found.is_dir()).then_some(path));
            // The others go last, so that a directory is never empty on the way.
            let list = if is_obstacle { &mut steps } else { &mut last };
            list.push(Step::removal(inside(self.root, path), found));
        }

        // An obstacle has to go before an entry can move into its place.
        steps.append(&mut self.moves);
        steps.append(&mut last);

        for staging in self.stagings.values() {
            staging.sync()?;
        }

        if self.overwrite != Overwrite::All {
            self.placed.keep_beside(std::mem::take(&mut self.others));
        }
        Ok((steps, note("kept", &kept).into_iter().chain(note("removed", &removed)).collect()))
    }

    /// Lets a version replace another reference's files only if it has all of them, as the next run's
    /// checkpoint does. Otherwise the folder would be left with a part of that reference.
    fn check_contested(&self) -> io::Result<()> {
        let is_left_in_part = |other: &&Placed| {
            let mut files = other.entries.iter().filter(|(_, file)| file.is_some());
            files.any(|(path, _)| !self.placed.entries.contains_key(path))
        };
        let partial: Vec<_> = self.others.iter().filter(is_left_in_part).collect();
        let is_theirs = |path: &&ByteVec| partial.iter().any(|it| it.entries.contains_key(*path));
        self.contested.iter().find(is_theirs).map_or(Ok(()), |path| Err(in_the_way(path)))
    }

    /// Stops a slip such as `-o . --exact` from removing what no job has written.
    fn check_exact(&self) -> io::Result<()> {
        if self.overwrite != Overwrite::All {
            return Ok(());
        }
        let home = || std::env::home_dir()?.canonicalize().ok();
        let git = key(b".git");
        let why = if home().is_some_and(|home| home.starts_with(self.root)) {
            "--exact would empty your home directory"
        } else if self.present.entries.contains_key(&git) && self.recorded(&git).is_none() {
            "--exact would remove a Git repository that is not part of this version"
        } else {
            return Ok(());
        };
        Err(io::Error::new(ErrorKind::InvalidInput, why))
    }

    fn check_obstacle(&self, path: &ByteVec, found: &Metadata) -> io::Result<()> {
        if self.present.volumes.contains(path) {
            let why = format!("a file would replace the mount point {}", shown(path));
            return Err(io::Error::new(ErrorKind::ResourceBusy, why));
        }
        // What a directory contains is judged on its own.
        let is_replaced = self.obstacles.contains(path);
        if (is_replaced && found.is_dir())
            || self.overwrite > Overwrite::Fetched
            || self.is_obsolete(path, found)
        {
            return Ok(());
        }
        if is_replaced && self.may_replace(path) {
            return self.check_unedited(path, found);
        }
        Err(in_the_way(path))
    }

    /// Decides whether something that the version lacks is removed.
    fn is_obsolete(&self, path: &ByteVec, found: &Metadata) -> bool {
        if self.present.volumes.contains(path) || is_lost_and_found(&inside(self.root, path)) {
            return false;
        }
        // A volume that the version knows nothing of, such as a data set, is not the job's output.
        let is_foreign = |dir: ByteVec| {
            self.present.volumes.contains(&dir) && !self.placed.entries.contains_key(&dir)
        };
        let is_shared = self.others.iter().any(|it| it.entries.contains_key(path));
        let is_as_fetched = || {
            self.recorded(path).is_some_and(|it| is_untouched(it.as_ref(), found))
                && self.check_unedited(path, found).is_ok()
        };
        (!is_shared && is_as_fetched())
            || (self.overwrite == Overwrite::All
                && !ancestors(path).any(is_foreign)
                && !self.is_private(path, found))
    }

    /// Returns whether `publish` would leave something out, or refuse it. A version then lacks it for
    /// that reason alone, and it may be the only copy of a key.
    fn is_private(&self, path: &ByteVec, found: &Metadata) -> bool {
        let is_private_place = |part: ByteVec| {
            let local = inside(self.root, &part);
            // What the version has under such a name was published on purpose.
            !self.placed.entries.contains_key(&part)
                && (is_often_private(&local) || at_place(&local).is_some())
        };
        let has_secret = || Secrets::default().in_file_at(&inside(self.root, path));
        ancestors(path).chain([path.clone()]).any(is_private_place)
            || (found.is_file() && has_secret().is_ok_and(|secret| secret.is_some()))
    }
}

/// Returns the mode of a file that replaces one with `mode`. Only who could read that may run it.
fn next_mode(mode: u32, is_executable: bool) -> u32 {
    match (is_executable, mode & 0o100 != 0) {
        (false, _) => mode & 0o666,
        (true, true) => mode,
        (true, false) => mode | 0o100 | ((mode & 0o044) >> 2),
    }
}

fn note(verb: &str, paths: &[&ByteVec]) -> Option<String> {
    let names = words::abridged(paths.iter().rev().map(|path| shown(path)), 3).join(", ");
    (!paths.is_empty()).then(|| format!("{verb} what is not part of this version: {names}"))
}

fn key(path: &[u8]) -> ByteVec {
    path.to_vec().into()
}

/// Lists the directories that lead to a path, the nearest first.
fn ancestors(path: &[u8]) -> impl Iterator<Item = ByteVec> {
    std::iter::successors(parent(path), |dir| parent(dir)).map(key)
}

fn in_the_way(path: &[u8]) -> io::Error {
    let path = shown(path);
    let why = format!("the folder would replace {path}, which no fetch of it has put there");
    io::Error::new(ErrorKind::DirectoryNotEmpty, why)
}
