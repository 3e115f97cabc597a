//! The description of a folder (`spec/16-content.md`).
//!
//! ```text
//! manifest   "homing folder 1\n" ‖ [entries, files, size, [part, …]]      its CID names the folder
//! part       entry ‖ entry ‖ …                                            content of its own
//! entry      [path, executable, directory | the bytes | [CID, size], ? umask]
//! ```
//! A folder of many files has many parts, and its small files are inside them. A change therefore
//! costs one part, and 20,000 files are not 20,000 transfers. There are no links, owners or times.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use homing_types::ContentId;
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Decoder, Encode};

use crate::content::limits::{
    CONTENT_BYTES_MAX, ENTRIES_MAX, MANIFEST_BYTES_MAX, NAME_BYTES_MAX, PART_BYTES_MAX,
    PATH_BYTES_MAX, PATHS_BYTES_MAX,
};
use crate::content::store::shelves::Shelves;

/// The bytes that begin a manifest, and no file that is published alone.
pub const MAGIC: &[u8; 16] = b"homing folder 1\n";
/// The most that an entry takes in a part, beside its path and its file.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// Stored bytes, and how many they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Blob {
    /// Their ID.
    #[n(0)]
    pub cid: ContentId,
    /// Their number.
    #[n(1)]
    pub size: u64,
}

/// The top of a folder's description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Manifest {
    /// The number of files and directories.
    #[n(0)]
    pub entries: u64,
    /// The number of files.
    #[n(1)]
    pub files: u64,
    /// The size of all files.
    #[n(2)]
    pub size: u64,
    /// The lists of entries, in order.
    #[n(3)]
    pub parts: Vec<Blob>,
}

/// A file or directory in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Entry<'a> {
    /// Its names from the folder down, separated by `/`.
    #[b(0)]
    pub path: &'a ByteSlice,
    /// Whether it is a file that can be run.
    #[n(1)]
    pub is_executable: bool,
    /// What it is.
    #[b(2)]
    pub body: Body<'a>,
    /// The permissions that a private entry must not get.
    #[n(3)]
    pub umask: Option<u8>,
}

/// Returns the `umask` of an entry with this mode, unless everyone can read it.
pub(super) fn umask_of(mode: u32) -> Option<u8> {
    (mode & 0o004 == 0).then_some(if mode & 0o040 == 0 { 0o077 } else { 0o007 })
}

/// Applies an entry's `umask`, which cannot take anything from the owner.
pub(super) fn masked(mode: u32, umask: Option<u8>) -> u32 {
    mode & !u32::from(umask.unwrap_or(0) & 0o077)
}

/// What an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Body<'a> {
    /// A directory, whose entries follow it.
    #[n(0)]
    Directory,
    /// A small file.
    #[n(1)]
    Inline(#[b(0)] &'a ByteSlice),
    /// A file that is content of its own.
    #[n(2)]
    Stored(#[n(0)] Blob),
}

impl Manifest {
    /// Returns the bytes whose CID names the folder.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        [&MAGIC[..], &homing_types::cbor::encode(self)].concat()
    }

    /// Reads a manifest.
    ///
    /// # Errors
    /// `InvalidData` if it is malformed or exceeds a limit.
    pub fn parse(bytes: &[u8]) -> io::Result<Self> {
        let body = bytes.strip_prefix(MAGIC).ok_or_else(|| invalid("it has another format"))?;
        let manifest: Self = minicbor::decode(body).map_err(invalid)?;
        if manifest.entries > ENTRIES_MAX || manifest.parts.len() as u64 > manifest.entries {
            return Err(invalid(format!("it has more than {ENTRIES_MAX} entries, or empty parts")));
        }
        if manifest.size > CONTENT_BYTES_MAX {
            return Err(invalid("it exceeds 1 PiB"));
        }
        // A reader's limit on the size must also bound the parts.
        let paths = PATHS_BYTES_MAX.min(manifest.entries * PATH_BYTES_MAX as u64);
        let allowed = manifest.size + paths + manifest.entries * ENTRY_OVERHEAD_BYTES;
        let sizes = || manifest.parts.iter().map(|part| part.size);
        if sizes().any(|size| size > PART_BYTES_MAX) || sizes().sum::<u64>() > allowed {
            return Err(invalid("its parts are too large"));
        }
        Ok(manifest)
    }

    /// Reads stored content as a manifest, or returns `None` if it is a plain file.
    pub(crate) fn load(shelves: &Shelves, cid: ContentId) -> io::Result<Option<Self>> {
        let mut start = [0; MAGIC.len()];
        match shelves.open(cid)?.read_exact_at(&mut start, 0) {
            Ok(()) if start == *MAGIC => {
                Self::parse(&shelves.read(cid, MANIFEST_BYTES_MAX)?).map(Some)
            }
            Err(e) if e.kind() != ErrorKind::UnexpectedEof => Err(e),
            _ => Ok(None),
        }
    }

    /// Checks every entry, and passes it on. `read` returns the bytes of a part.
    ///
    /// # Errors
    /// `InvalidData` if the entries do not form a tree within the limits, and those of the callbacks.
    pub fn walk(
        &self,
        read: impl Fn(Blob) -> io::Result<Vec<u8>>,
        mut visit: impl FnMut(Entry<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut totals = Totals::default();
        for part in &self.parts {
            for entry in entries(&read(*part)?) {
                let entry = entry?;
                totals.add(&entry).map_err(invalid)?;
                visit(entry)?;
            }
        }
        if (totals.entries, totals.files, totals.size) != (self.entries, self.files, self.size) {
            return Err(invalid("its totals do not match its entries"));
        }
        Ok(())
    }

    /// Works like [`Self::walk`] on stored parts.
    pub(crate) fn walk_stored(
        &self,
        shelves: &Shelves,
        visit: impl FnMut(Entry<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        self.walk(|part| shelves.read(part.cid, part.size), visit)
    }

    /// Lists the parts, and then the files that are content of their own.
    pub(crate) fn blobs(&self, shelves: &Shelves) -> io::Result<Vec<Blob>> {
        let mut blobs = self.parts.clone();
        self.walk_stored(shelves, |entry| {
            if let Body::Stored(blob) = entry.body {
                blobs.push(blob);
            }
            Ok(())
        })?;
        Ok(blobs)
    }

    /// Works like [`Self::blobs`], but skips the parts that are missing or invalid.
    pub(crate) fn readable_blobs(&self, shelves: &Shelves) -> Vec<ContentId> {
        let mut blobs = Vec::new();
        for part in &self.parts {
            blobs.push(part.cid);
            let bytes = shelves.read(part.cid, part.size).unwrap_or_default();
            for entry in entries(&bytes).map_while(Result::ok) {
                if let Body::Stored(blob) = entry.body {
                    blobs.push(blob.cid);
                }
            }
        }
        blobs
    }
}

fn entries(part: &[u8]) -> impl Iterator<Item = io::Result<Entry<'_>>> {
    let mut decoder = Decoder::new(part);
    std::iter::from_fn(move || {
        (decoder.position() < part.len()).then(|| decoder.decode().map_err(invalid))
    })
}

/// What the entries so far add up to. It is the one judge of what a folder may contain.
#[derive(Default)]
pub(crate) struct Totals {
    pub entries: u64,
    pub files: u64,
    pub size: u64,
    path_bytes: u64,
    last: Vec<u8>,
    is_last_a_directory: bool,
}

impl Totals {
    /// Counts the next entry, or says why it cannot follow.
    pub(crate) fn add(&mut self, entry: &Entry<'_>) -> Result<(), String> {
        let path: &[u8] = entry.path;
        self.check_path(path).map_err(|why| format!("{} {why}", shown(path)))?;
        let size = match entry.body {
            Body::Directory => None,
            Body::Inline(bytes) => Some(bytes.len() as u64),
            Body::Stored(blob) => Some(blob.size),
        };
        self.entries += 1;
        self.files += u64::from(size.is_some());
        self.size = self.size.saturating_add(size.unwrap_or(0));
        self.path_bytes += path.len() as u64;
        self.last.clear();
        self.last.extend_from_slice(path);
        self.is_last_a_directory = size.is_none();
        if self.entries > ENTRIES_MAX {
            return Err(format!("it has more than {ENTRIES_MAX} files and directories"));
        }
        if self.path_bytes > PATHS_BYTES_MAX {
            return Err(format!("its paths have more than {PATHS_BYTES_MAX} bytes in all"));
        }
        if self.size > CONTENT_BYTES_MAX {
            return Err("it exceeds 1 PiB".to_owned());
        }
        Ok(())
    }

    /// Accepts only a new path below a directory that is listed, so nothing can lead outside.
    fn check_path(&self, path: &[u8]) -> Result<(), String> {
        if path.len() > PATH_BYTES_MAX || names(path).any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(format!(
                "has over {PATH_BYTES_MAX} bytes, or a name of over {NAME_BYTES_MAX}"
            ));
        }
        if names(path).any(|name| matches!(name, b"" | b"." | b"..") || name.contains(&0)) {
            return Err("is not a path inside the folder".to_owned());
        }
        if self.entries > 0 && names(path).le(names(&self.last)) {
            return Err("is repeated or out of order".to_owned());
        }
        let Some(parent) = parent(path) else { return Ok(()) };
        match self.last.strip_prefix(parent) {
            Some([b'/', ..]) => Ok(()),
            Some([]) if self.is_last_a_directory => Ok(()),
            _ => Err("is not in a directory of the folder".to_owned()),
        }
    }
}

fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

/// Returns the path of an entry's directory, unless that is the folder itself.
pub(crate) fn parent(path: &[u8]) -> Option<&[u8]> {
    Some(&path[..path.iter().rposition(|byte| *byte == b'/')?])
}

/// Returns where an entry is in a folder at `root`.
pub(crate) fn inside(root: &Path, path: &[u8]) -> PathBuf {
    if path.is_empty() { root.to_owned() } else { root.join(OsStr::from_bytes(path)) }
}

/// Quotes a path for a message, since a publisher chooses it.
pub(crate) fn shown(path: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&path[..path.len().min(200)]))
}

fn invalid(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the folder's manifest is invalid: {why}"))
}
