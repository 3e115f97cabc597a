//! Where the store's files are. Reading them needs no daemon.

use std::fs::{DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use bao_tree::blake3;
use homing_types::ContentId;
use minicbor::{Decode, Encode};
use tempfile::NamedTempFile;

use crate::content::tree::Tree;

/// The name prefix of a file that is being copied.
const INCOMING: &str = "incoming-";

/// One of the store's two directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shelf {
    /// What users have asked for: files, and the manifests of folders.
    Top,
    /// What those folders consist of. It stays only while one of them needs it.
    Inner,
}

/// The paths of a content store.
#[derive(Clone, Debug)]
pub struct Shelves {
    dir: PathBuf,
}

/// What changes when a file is written or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct FileStamp {
    #[n(0)]
    inode: u64,
    #[n(1)]
    pub size: u64,
    #[n(2)]
    modified: (i64, i64),
}

impl FileStamp {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        Self { inode: metadata.ino(), size: metadata.len(), modified }
    }

    /// Returns whether this is the same file as `earlier`, and no shorter.
    pub(crate) fn extends(self, earlier: Self) -> bool {
        self.inode == earlier.inode && self.size >= earlier.size
    }
}

impl Shelves {
    /// Takes the `content` directory of a home.
    #[must_use]
    pub fn at(dir: PathBuf) -> Self {
        Self { dir }
    }

    pub(crate) fn dir(&self, shelf: Shelf) -> PathBuf {
        match shelf {
            Shelf::Top => self.dir.clone(),
            Shelf::Inner => self.dir.join(".files"),
        }
    }

    pub(crate) fn partial_dir(&self, shelf: Shelf) -> PathBuf {
        self.dir(shelf).join(".partial")
    }

    pub(crate) fn path(&self, shelf: Shelf, cid: ContentId) -> PathBuf {
        self.dir(shelf).join(cid.to_string())
    }

    pub(crate) fn partial_path(&self, shelf: Shelf, cid: ContentId) -> PathBuf {
        self.partial_dir(shelf).join(cid.to_string())
    }

    pub(crate) fn prepare(&self, shelf: Shelf) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.partial_dir(shelf))
    }

    /// Creates a file that is removed after a crash.
    pub(super) fn incoming(&self, suffix: &str) -> io::Result<NamedTempFile> {
        let dir = self.partial_dir(Shelf::Inner);
        tempfile::Builder::new().prefix(INCOMING).suffix(suffix).tempfile_in(dir)
    }

    /// Finds complete content on either shelf.
    pub(crate) fn locate(&self, cid: ContentId) -> Option<(Shelf, FileStamp)> {
        [Shelf::Top, Shelf::Inner].into_iter().find_map(|shelf| {
            let metadata = std::fs::metadata(self.path(shelf, cid)).ok()?;
            Some((shelf, FileStamp::of(&metadata)))
        })
    }

    /// Opens the data of complete content.
    pub(crate) fn open(&self, cid: ContentId) -> io::Result<File> {
        match File::open(self.path(Shelf::Top, cid)) {
            Err(e) if e.kind() == ErrorKind::NotFound => File::open(self.path(Shelf::Inner, cid)),
            opened => opened,
        }
    }

    /// Opens complete content with its hash tree, if it is stored.
    pub(crate) fn whole(&self, cid: ContentId) -> io::Result<Option<Tree>> {
        for shelf in [Shelf::Top, Shelf::Inner] {
            let path = self.path(shelf, cid);
            match File::open(&path).and_then(|data| Ok((data, File::open(pairs_of(&path))?))) {
                Ok((data, pairs)) => {
                    let size = data.metadata()?.len();
                    return Ok(Some(Tree::new(cid, size, data, pairs)));
                }
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                Err(e) => return Err(e),
            }
        }
        Ok(None)
    }

    /// Reads and verifies content of at most `bytes_max`.
    pub(crate) fn read(&self, cid: ContentId, bytes_max: u64) -> io::Result<Vec<u8>> {
        let file = self.open(cid)?;
        let mut bytes = Vec::with_capacity(file.metadata()?.len().min(bytes_max) as usize + 1);
        file.take(bytes_max).read_to_end(&mut bytes)?;
        if id_of(&bytes) != cid {
            let why = format!("{cid} is damaged, or longer than {bytes_max} bytes");
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        Ok(bytes)
    }
}

/// Removes the copies that a crash has interrupted.
pub(super) fn remove_leftovers(shelves: &Shelves) {
    for shelf in [Shelf::Top, Shelf::Inner] {
        for entry in std::fs::read_dir(shelves.partial_dir(shelf)).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(INCOMING) {
                let _ = std::fs::remove_file(entry.path());
            }
        }
    }
}

pub(crate) fn id_of(bytes: &[u8]) -> ContentId {
    ContentId(*blake3::hash(bytes).as_bytes())
}

/// Returns the path of a file's hash tree.
pub(crate) fn pairs_of(path: &Path) -> PathBuf {
    path.with_extension("tree")
}

/// Lists the content in a directory, without the hash trees.
pub(crate) fn listing(dir: &Path) -> impl Iterator<Item = (ContentId, std::fs::DirEntry)> + use<> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let name = entry.file_name();
        let cid = name.to_str().filter(|name| !name.contains('.'))?.parse().ok()?;
        Some((cid, entry))
    })
}

/// Moves a file and its hash tree. The tree goes first, because the data marks it as complete.
pub(crate) fn move_with_tree(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(pairs_of(from), pairs_of(to))?;
    std::fs::rename(from, to)
}

/// Removes a file and its hash tree, and returns whether the file existed.
pub(crate) fn remove_with_tree(path: &Path) -> io::Result<bool> {
    let existed = remove_file(path)?;
    remove_file(&pairs_of(path))?;
    Ok(existed)
}

fn remove_file(path: &Path) -> io::Result<bool> {
    match std::fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}
