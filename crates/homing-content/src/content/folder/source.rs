//! Lists what is about to be published, and notices if it changes meanwhile.
//!
//! A link to a file is followed, because that file would be missing on another host. A link to a
//! directory outside the folder is left out, because its owner cannot see how much that would add.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use homing_api::ApiError;
use homing_home::outgoing::{Excludes, Omission, Secret, at_place, is_often_private};
use homing_types::ContentId;

use super::manifest::{Blob, Body, Entry, Totals, inside, masked, shown, umask_of};
use super::staging::STAGING;
use super::survey::{identity, is_lost_and_found};
use super::update::MARKER;
use crate::content::local::{being_written, is_steady, open, refusal};
use crate::content::store::shelves::FileStamp;

/// A folder's entries in the manifest's order, or a single file with an empty path.
pub(crate) struct Source<'a> {
    pub(super) root: &'a str,
    pub(super) exclude: &'a [String],
    /// The patterns that have matched something.
    pub(super) matched: BTreeSet<String>,
    /// What is left out although no pattern says so, each with the reason.
    pub(super) withheld: Vec<(Vec<u8>, &'static str)>,
    /// The directories that must not leave, whose contents are not listed.
    pub(super) private_places: Vec<(Vec<u8>, Secret)>,
    pub(super) listed: Vec<Listed>,
    pub(super) totals: Totals,
}

/// A file or directory, as it was when the folder was listed.
pub(super) struct Listed {
    pub path: Vec<u8>,
    /// `None` for a directory.
    pub stamp: Option<FileStamp>,
    pub is_executable: bool,
    pub umask: Option<u8>,
    pub is_link: bool,
}

impl<'a> Source<'a> {
    pub(crate) fn list(root: &'a str, exclude: &'a [String]) -> Result<Self, ApiError> {
        let source = Self {
            root,
            exclude,
            matched: BTreeSet::new(),
            withheld: Vec::new(),
            private_places: Vec::new(),
            listed: Vec::new(),
            totals: Totals::default(),
        };
        let excludes = Excludes::parse(exclude, Path::new(root))?;
        let real_root = Path::new(root).canonicalize().map_err(|e| refusal(root, e))?;
        let mut lister = Lister { source, real_root, excludes, ancestors: Vec::new() };
        lister.visit(Vec::new()).map_err(|why| refusal(root, why))?;
        Ok(lister.source)
    }

    pub(crate) fn size(&self) -> u64 {
        self.listed.iter().filter_map(|item| Some(item.stamp?.size)).sum()
    }

    /// Lists it again, since half of one checkpoint and half of the next would be neither.
    pub(crate) fn check_unchanged(&self) -> Result<(), ApiError> {
        let again = Self::list(self.root, self.exclude)?.listed;
        let is_same = |before: &Listed, now: &Listed| {
            let is_steady = match (before.stamp, now.stamp) {
                (Some(earlier), Some(later)) => {
                    is_steady(&inside(Path::new(self.root), &now.path), earlier, later)
                }
                (earlier, later) => earlier == later,
            };
            is_steady && before.path == now.path && before.is_executable == now.is_executable
        };
        match self.listed.iter().zip(&again).find(|(before, now)| !is_same(before, now)) {
            None if again.len() == self.listed.len() => Ok(()),
            Some((item, _)) if !item.path.is_empty() => {
                Err(being_written(self.root, &shown(&item.path)))
            }
            _ => Err(being_written(self.root, "it")),
        }
    }

    /// Copies what was listed to a new path, which must be in a private directory.
    pub(crate) fn copy_to(&self, to: &Path, on_created: impl Fn(&Path)) -> io::Result<()> {
        let root = Path::new(self.root);
        if root.is_dir() {
            std::fs::create_dir(to)?;
            on_created(to);
        }
        for item in &self.listed {
            let path = inside(to, &item.path);
            if let Some(stamp) = item.stamp {
                let mut copy = File::create_new(&path)?;
                io::copy(&mut open(&inside(root, &item.path))?.0.take(stamp.size), &mut copy)?;
            } else {
                std::fs::create_dir(&path)?;
            }
            let mode = if item.is_executable || item.stamp.is_none() { 0o755 } else { 0o644 };
            std::fs::set_permissions(&path, Permissions::from_mode(masked(mode, item.umask)))?;
            on_created(&path);
        }
        Ok(())
    }
}

struct Lister<'a> {
    source: Source<'a>,
    real_root: PathBuf,
    excludes: Excludes,
    ancestors: Vec<(u64, u64)>,
}

impl Lister<'_> {
    /// Lists an entry and everything below it, in the manifest's order.
    fn visit(&mut self, path: Vec<u8>) -> Result<(), String> {
        let local = inside(Path::new(self.source.root), &path);
        let name = || if path.is_empty() { "it".to_owned() } else { shown(&path) };
        if !path.is_empty() && (local.ends_with(STAGING) || is_lost_and_found(&local)) {
            return Ok(());
        }
        if local.ends_with(MARKER) {
            return Err(format!("{} says that a fetch has not finished; run that again", name()));
        }
        if self.omits(&path) {
            return Ok(());
        }
        let failed = |error: io::Error| format!("{}: {error}", name());
        let mut metadata = local.symlink_metadata().map_err(failed)?;
        let is_link = metadata.is_symlink();
        if is_link {
            metadata = local.metadata().map_err(|_| {
                format!("{} is a link that leads nowhere; restore its file, or remove it", name())
            })?;
            if self.omits_link(&path, &local.canonicalize().map_err(failed)?, metadata.is_dir()) {
                return Ok(());
            }
        }

        if metadata.is_dir()
            && let Some(secret) = at_place(&local.canonicalize().map_err(failed)?)
        {
            self.source.private_places.push((path, secret));
            return Ok(());
        }
        if self.ancestors.contains(&identity(&metadata)) {
            return Err(format!("{} is a link to a directory that contains it", name()));
        }
        if !metadata.is_file() && !metadata.is_dir() {
            return Err(format!("{} is neither a file nor a directory", name()));
        }
        if !path.is_empty() || metadata.is_file() {
            self.note(&path, &metadata, is_link)?;
        }
        if metadata.is_file() {
            return Ok(());
        }
        let children = std::fs::read_dir(&local).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()
        });
        let mut children = children.map_err(failed)?;
        children.sort_unstable();
        self.ancestors.push(identity(&metadata));
        let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
        for child in children {
            self.visit([&path, separator, child.as_bytes()].concat())?;
        }
        self.ancestors.pop();
        Ok(())
    }

    fn omits(&mut self, path: &[u8]) -> bool {
        let below = Path::new(OsStr::from_bytes(path));
        self.source.matched.extend(self.excludes.matching(below).cloned());
        let omission = self.excludes.omission(below);
        if omission == Some(Omission::Private) {
            self.source.withheld.push((path.to_vec(), "usually private"));
        }
        omission.is_some()
    }

    /// Judges a link by its resolved target. The folder itself may be a link.
    fn omits_link(&mut self, path: &[u8], target: &Path, is_dir: bool) -> bool {
        if path.is_empty() || self.excludes.asks_for(Path::new(OsStr::from_bytes(path))) {
            return false;
        }
        // The folder may itself lie in a directory with a private name.
        let mut own_parts = target.ancestors().take_while(|it| !self.real_root.starts_with(it));
        let reason = if is_dir && !target.starts_with(&self.real_root) {
            "a link to a directory outside"
        } else if own_parts.any(is_often_private) {
            "a link to what is usually private"
        } else {
            return false;
        };
        self.source.withheld.push((path.to_vec(), reason));
        true
    }

    fn note(&mut self, path: &[u8], metadata: &Metadata, is_link: bool) -> Result<(), String> {
        let stamp = metadata.is_file().then(|| FileStamp::of(metadata));
        let is_executable = metadata.is_file() && metadata.mode() & 0o100 != 0;
        let umask = umask_of(metadata.mode());
        // The limits are checked before any file is read, when only its size is known.
        let sized = |it: FileStamp| Body::Stored(Blob { cid: ContentId([0; 32]), size: it.size });
        let body = stamp.map_or(Body::Directory, sized);
        if !path.is_empty() {
            self.source.totals.add(&Entry { path: path.into(), is_executable, body, umask })?;
        }
        self.source.listed.push(Listed {
            path: path.to_vec(),
            stamp,
            is_executable,
            umask,
            is_link,
        });
        Ok(())
    }
}
