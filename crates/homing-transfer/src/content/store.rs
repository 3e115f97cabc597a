//! The `content/` directory.
//!
//! ```text
//! content/            0700
//! ├── bafkr4i…        0600   complete, verified data
//! ├── bafkr4i….tree   0600   its hash tree
//! └── .partial/       0700   downloads in progress, counted against the quota at full size
//! ```
//! There is no separate index to get out of sync. Files are synced before they are renamed, so a
//! crash or power loss leaves only complete files and resumable downloads.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Weak;

use bao_tree::io::outboard::PreOrderOutboard;
use bao_tree::io::sync::CreateOutboard;
use homing_api::content::ContentItem;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_base::{ContentId, Wall};
use nix::fcntl::OFlag;
use parking_lot::Mutex;
use tempfile::NamedTempFile;

use super::limits::{CONTENT_BYTES_MAX, LISTED_MAX};
use super::tree::{Tree, geometry, groups};

/// The name prefix of an imported file whose CID is not known yet.
const INCOMING: &str = "incoming-";

#[derive(Debug)]
pub(crate) struct Store {
    dir: PathBuf,
    pub(super) max_bytes: u64,
    /// Makes the quota check and the allocation atomic.
    room: Mutex<()>,
}

pub(super) struct Partial {
    pub(super) tree: Tree,
    pub(super) missing: Vec<(u64, u64)>,
}

impl Store {
    /// Opens the store and removes imports that a crash interrupted.
    pub(crate) fn open(home: &Path, max_bytes: u64) -> Self {
        let store = Self { dir: home.join("content"), max_bytes, room: Mutex::default() };
        for entry in std::fs::read_dir(store.partial_dir()).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(INCOMING) {
                let _ = std::fs::remove_file(entry.path());
            }
        }
        store
    }

    pub(super) fn path(&self, cid: ContentId) -> PathBuf {
        self.dir.join(cid.to_string())
    }

    /// Opens complete content for reading, if it is stored.
    pub(super) fn whole(&self, cid: ContentId) -> io::Result<Option<Tree>> {
        let path = self.path(cid);
        let opened = File::open(&path).and_then(|data| Ok((data, File::open(pairs_of(&path))?)));
        match opened {
            Ok((data, pairs)) => {
                let size = data.metadata()?.len();
                Ok(Some(Tree::new(cid, size, data, pairs)))
            }
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Opens or creates a partial download after checking the quota and free space.
    pub(super) fn partial(&self, cid: ContentId, size: u64) -> Result<Partial, ApiError> {
        let path = self.partial_path(cid);
        let _room = self.room.lock();
        let before = std::fs::metadata(&path).map_or(0, |metadata| metadata.len());
        self.check_room(cid.fmt_short().as_str(), size, before)?;
        let opened = (|| {
            self.prepare()?;
            let (data, pairs) = (open_for_both(&path)?, open_for_both(&pairs_of(&path))?);
            let known = data.metadata()?.len() == size && before == size && size > 0;
            if !known {
                pairs.set_len(0)?;
            }
            data.set_len(size)?;
            let tree = Tree::new(cid, size, data, pairs);
            let missing = if known { tree.missing()? } else { vec![(0, groups(size))] };
            Ok(Partial { tree, missing })
        })();
        opened.map_err(|e| failed("cannot store the content", &e))
    }

    /// Moves a complete, verified download to its final name.
    pub(super) fn commit(&self, cid: ContentId, tree: &Tree) -> Result<(), ApiError> {
        let (from, to) = (self.partial_path(cid), self.path(cid));
        let settled = (|| {
            tree.data.sync_all()?;
            tree.pairs.data.sync_all()?;
            std::fs::rename(pairs_of(&from), pairs_of(&to))?;
            std::fs::rename(&from, &to)?;
            File::open(&self.dir)?.sync_all()
        })();
        settled.map_err(|e| failed("cannot store the content", &e))
    }

    /// Turns corrupt content into a partial download, so that its intact groups are reused.
    pub(super) fn demote(&self, cid: ContentId) -> io::Result<()> {
        let (from, to) = (self.path(cid), self.partial_path(cid));
        self.prepare()?;
        std::fs::rename(&from, &to)?;
        std::fs::rename(pairs_of(&from), pairs_of(&to))
    }

    /// Imports a file and returns its CID, its size and whether it is new.
    pub(super) fn add(
        &self,
        text: &str,
        wanted: &Weak<()>,
    ) -> Result<(ContentId, u64, bool), ApiError> {
        let (file, size) = source(text)?;
        let failed = |e: io::Error| failed("cannot store the content", &e);
        self.prepare().map_err(failed)?;
        let incoming = || tempfile::Builder::new().prefix(INCOMING).tempfile_in(self.partial_dir());
        let (data, pairs) = (incoming().map_err(failed)?, incoming().map_err(failed)?);
        {
            let _room = self.room.lock();
            self.check_room(text, size, 0)?;
            data.as_file().set_len(size).map_err(failed)?;
        }
        let cid = copy(&file, size, &data, &pairs, wanted).map_err(|e| match e.kind() {
            ErrorKind::UnexpectedEof => being_written(text),
            _ => failed(e),
        })?;
        if file.metadata().map_err(failed)?.len() != size {
            return Err(being_written(text));
        }
        let path = self.path(cid);
        let new = !path.exists();
        let kept = (|| {
            pairs.persist(pairs_of(&path)).map_err(|e| e.error)?;
            data.persist(&path).map_err(|e| e.error)?;
            remove_with_tree(&self.partial_path(cid))?;
            File::open(&self.dir)?.sync_all()
        })();
        kept.map_err(failed)?;
        Ok((cid, size, new))
    }

    /// Lists complete and partial content, sorted by CID.
    pub(super) fn list(&self) -> io::Result<Vec<ContentItem>> {
        let mut items = Vec::new();
        for (dir, whole) in [(self.dir.clone(), true), (self.partial_dir(), false)] {
            let entries = match std::fs::read_dir(dir) {
                Ok(entries) => entries,
                Err(e) if e.kind() == ErrorKind::NotFound => continue,
                Err(e) => return Err(e),
            };
            for entry in entries.take(2 * LISTED_MAX) {
                let entry = entry?;
                let Some(cid) = entry.file_name().to_str().and_then(|name| name.parse().ok())
                else {
                    continue;
                };
                let Ok(metadata) = entry.metadata() else { continue };
                let changed = u64::try_from(metadata.mtime()).unwrap_or(0) * 1_000;
                let since = Stamp(Wall(changed));
                items.push(ContentItem { cid, size_bytes: metadata.len(), whole, since });
            }
        }
        items.sort_by_key(|item| (item.cid, !item.whole));
        items.dedup_by_key(|item| item.cid);
        items.truncate(LISTED_MAX);
        Ok(items)
    }

    /// Bytes that count against the limit.
    pub(super) fn used_bytes(&self) -> u64 {
        let lengths = |dir: &Path| -> u64 {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            let data = entries.filter(|e| !e.file_name().to_string_lossy().ends_with(".tree"));
            data.filter_map(|e| e.metadata().ok()).filter(|m| m.is_file()).map(|m| m.len()).sum()
        };
        lengths(&self.dir) + lengths(&self.partial_dir())
    }

    /// Removes content and returns whether it existed. Open readers are not affected.
    pub(super) fn remove(&self, cid: ContentId) -> io::Result<bool> {
        let whole = remove_with_tree(&self.path(cid))?;
        Ok(remove_with_tree(&self.partial_path(cid))? || whole)
    }

    fn check_room(&self, what: &str, size: u64, before: u64) -> Result<(), ApiError> {
        let used = self.used_bytes().saturating_sub(before);
        if used.saturating_add(size) > self.max_bytes {
            let left = self.max_bytes.saturating_sub(used);
            let message = format!("{what} exceeds the content quota");
            return Err(ApiError::new(Code::LimitReached, message)
                .why(format!("it needs {size} bytes; {left} of {} are free", self.max_bytes))
                .hint(format!(
                    "{HOMING} content rm CID, or {HOMING} config set content.max_bytes BYTES and \
                     start the daemon again"
                )));
        }
        homing_system::disk::check_space(&self.dir, size.saturating_sub(before)).map_err(disk_full)
    }

    fn prepare(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.partial_dir())
    }

    fn partial_dir(&self) -> PathBuf {
        self.dir.join(".partial")
    }

    fn partial_path(&self, cid: ContentId) -> PathBuf {
        self.partial_dir().join(cid.to_string())
    }
}

/// Returns the path of a file's hash tree.
fn pairs_of(path: &Path) -> PathBuf {
    path.with_extension("tree")
}

fn open_for_both(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Removes a file and its hash tree, and returns whether the file existed.
fn remove_with_tree(path: &Path) -> io::Result<bool> {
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

/// Opens a file for import and returns it with its size.
fn source(text: &str) -> Result<(File, u64), ApiError> {
    let refuse =
        |why: String| ApiError::new(Code::Usage, format!("{text} cannot be published")).why(why);
    let path = Path::new(text);
    if !path.is_absolute() {
        return Err(refuse("the path is not absolute".into()));
    }
    // Do not block on a FIFO that has no writer.
    let mut options = OpenOptions::new();
    let file = options.read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path);
    let file = file.map_err(|e| refuse(e.to_string()))?;
    let metadata = file.metadata().map_err(|e| refuse(e.to_string()))?;
    match () {
        () if metadata.is_dir() => {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            Err(refuse("directories are not supported".into())
                .hint(format!("tar it: tar -cf {name}.tar {name}")))
        }
        () if !metadata.is_file() => Err(refuse("it is not a file".into())),
        () if metadata.len() > CONTENT_BYTES_MAX => Err(refuse("it exceeds 1 PiB".into())),
        () => Ok((file, metadata.len())),
    }
}

/// Copies and hashes `size` bytes in one pass, so that the CID always matches the copy.
fn copy(
    from: &File,
    size: u64,
    data: &NamedTempFile,
    pairs: &NamedTempFile,
    wanted: &Weak<()>,
) -> io::Result<ContentId> {
    let tree = geometry(size);
    let mut outboard =
        PreOrderOutboard { root: [0; 32].into(), tree, data: pairs.as_file().try_clone()? };
    let from = BufReader::with_capacity(1 << 20, from);
    let mut copying = TeeReader { from, to: BufWriter::with_capacity(1 << 20, data), wanted };
    outboard.init_from(&mut copying)?;
    copying.to.flush()?;
    drop(copying);
    data.as_file().sync_all()?;
    pairs.as_file().sync_all()?;
    Ok(ContentId(*outboard.root.as_bytes()))
}

/// A reader that copies its input to a file and fails once the request is cancelled.
struct TeeReader<'a> {
    from: BufReader<&'a File>,
    to: BufWriter<&'a NamedTempFile>,
    wanted: &'a Weak<()>,
}

impl Read for TeeReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.wanted.strong_count() == 0 {
            return Err(io::Error::other("the request was cancelled"));
        }
        let read = self.from.read(buffer)?;
        self.to.write_all(&buffer[..read])?;
        Ok(read)
    }
}

/// Converts a disk error to a user-facing error.
pub(super) fn failed(message: &str, error: &io::Error) -> ApiError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => disk_full(error.to_string()),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            ApiError::new(Code::PermissionDenied, message).why(error.to_string())
        }
        _ => ApiError::new(Code::Internal, message).why(error.to_string()),
    }
}

fn disk_full(why: String) -> ApiError {
    ApiError::new(Code::DiskFull, "not enough disk space for this content")
        .why(why)
        .hint(format!("free space, or remove content: {HOMING} content list"))
}

fn being_written(text: &str) -> ApiError {
    ApiError::new(Code::Usage, format!("{text} cannot be published"))
        .why("it changed while it was being read")
        .hint("publish the file once it is complete")
}
