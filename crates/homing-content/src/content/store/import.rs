//! Copies local files into the store.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bao_tree::blake3;
use bao_tree::io::outboard::PreOrderOutboard;
use bao_tree::io::sync::CreateOutboard;
use homing_api::ApiError;
use homing_home::outgoing::{Excludes, SecretFiles, Secrets};
use homing_types::ContentId;

use super::quota::Loan;
use super::shelves::{FileStamp, Shelf, pairs_of, remove_with_tree};
use super::versions::Origin;
use super::{Condition, Lease, Store, unreadable, unstored};
use crate::content::folder::{
    self, Review, Source,
    manifest::{Blob, MAGIC},
};
use crate::content::limits::PIECE_BYTES;
use crate::content::local::{being_written, is_steady, open, refusal};
use crate::content::meter::Meter;
use crate::content::tree::geometry;

/// A local file or folder that is to be stored.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Its absolute path.
    pub path: String,
    /// The patterns to leave out of a folder.
    pub exclude: Vec<String>,
    /// The agent's secret files, which it must not contain.
    pub secret_files: SecretFiles,
}

/// A file or folder that has been stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Added {
    /// The ID of the file, or of the folder's manifest.
    pub cid: ContentId,
    /// The size of the file, or of all the folder's files.
    pub size: u64,
    /// Whether it was not in the store before.
    pub is_new: bool,
}

/// Imported content that has displaced nothing yet. Unless it was stored for good, or has been
/// entered as a version, it goes when this is dropped.
#[derive(Debug)]
pub struct Draft {
    /// What was imported.
    pub added: Added,
    /// What to tell its owner.
    pub review: Review,
    loan: Loan,
    _lease: Arc<Lease>,
}

impl Draft {
    pub(crate) fn settle(self, store: &Store) -> Added {
        store.repay(&self.loan);
        self.added
    }
}

/// An import in progress. It stops when its meter is dropped.
pub(crate) struct Import<'a> {
    pub store: &'a Store,
    pub lease: &'a Lease,
    loan: &'a Loan,
    /// The path as the user gave it.
    pub what: &'a str,
    pub meter: &'a Weak<Meter>,
}

impl Store {
    /// Imports a file or folder durably, for a reference or else for good.
    pub(crate) fn add(
        &self,
        selection: &Selection,
        is_version: bool,
        meter: &Weak<Meter>,
    ) -> Result<Draft, ApiError> {
        let what = selection.path.as_str();
        let path = Path::new(what);
        if !path.is_absolute() {
            return Err(refusal(what, "the path is not absolute"));
        }

        let (lease, loan) = (self.lease(), self.loan());
        let import = Import { store: self, lease: &lease, loan: &loan, what, meter };
        let secrets = selection.secret_files.read();
        let (review, (cid, size)) = if path.is_dir() {
            let source = Source::list(what, &selection.exclude)?;
            (source.review(&secrets)?, folder::import::import(&import, &source)?)
        } else if selection.exclude.is_empty() {
            (Review::of_file(what), import.single_file(path, &secrets)?)
        } else {
            return Err(Excludes::misplaced());
        };

        // The book comes first: content on the top shelf that it does not mark as automatic counts
        // as stored for good.
        let is_new = !self.shelves.path(Shelf::Top, cid).exists();
        // What a user has stored for good stays so when it becomes a version.
        let stays = is_version && self.is_listed(cid);
        self.edit_book(|book| {
            book.add_origins(cid, [Origin::Own]);
            if !stays {
                book.set_automatic(cid, is_version);
            }
        })?;

        self.promote(cid).map_err(|e| unstored(&e))?;
        remove_with_tree(&self.shelves.partial_path(Shelf::Top, cid)).map_err(|e| unstored(&e))?;
        self.flush_all(cid).map_err(|e| unstored(&e))?;
        Ok(Draft { added: Added { cid, size, is_new }, review, loan, _lease: lease })
    }

    /// Makes a file, or a folder with all its contents, survive a power loss.
    pub(crate) fn flush_all(&self, root: ContentId) -> io::Result<()> {
        self.flush(self.contents(root)?.iter().map(|blob| blob.cid).chain([root]))
    }
}

impl Import<'_> {
    fn single_file(&self, path: &Path, secrets: &Secrets) -> Result<(ContentId, u64), ApiError> {
        let (file, stamp) = open(path).map_err(|e| refusal(self.what, e))?;
        let found = path.canonicalize().and_then(|real| secrets.in_file(&real, &file));
        if let Some(secret) = found.map_err(|e| refusal(self.what, e))? {
            return Err(secret.refusal(self.what, "published"));
        }

        let mut start = [0; MAGIC.len()];
        if file.read_exact_at(&mut start, 0).is_ok() && start == *MAGIC {
            return Err(refusal(self.what, "readers would take it for the manifest of a folder")
                .hint("put it in a folder, and publish that"));
        }

        // A file that exceeds the whole quota is refused before the time to hash it is spent.
        self.expect_bytes(stamp.size);
        if stamp.size > self.store.max_bytes {
            self.borrow_room(stamp.size)?;
        }

        // The file is read twice, and another program may write to it during either pass.
        let check = || match file.metadata() {
            Ok(now) if is_steady(path, stamp, FileStamp::of(&now)) => Ok(()),
            _ => Err(being_written(self.what, "it")),
        };
        let blob = self.hash(&file, stamp.size, self.what)?;
        check()?;
        if !self.is_stored(blob.cid)? {
            self.borrow_room(blob.size)?;
            self.file(blob, &file, self.what)?;
        }
        check()?;
        Ok((blob.cid, blob.size))
    }

    pub(crate) fn borrow_room(&self, bytes: u64) -> Result<(), ApiError> {
        self.store.make_room(self.what, bytes, Some(self.loan))
    }

    pub(crate) fn expect_bytes(&self, total: u64) {
        if let Some(meter) = self.meter.upgrade() {
            meter.total.store(total, Ordering::Relaxed);
        }
    }

    /// Counts bytes as done, and fails if nobody waits for the import.
    pub(crate) fn advance(&self, bytes: u64) -> io::Result<()> {
        let meter = self.meter.upgrade().ok_or(io::Error::other("the request was cancelled"))?;
        meter.done.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Hashes the first `size` bytes of a file, so that one that is stored need not be written.
    pub(crate) fn hash(&self, file: &File, size: u64, name: &str) -> Result<Blob, ApiError> {
        let mut hasher = blake3::Hasher::new();
        let mut reader =
            BufReader::with_capacity(PIECE_BYTES.min(size as usize + 1), file.take(size));
        // Each of the two passes counts for half.
        let mut halves = Watched { inner: &mut hasher, import: self };
        io::copy(&mut reader, &mut halves)
            .map_err(|e| refusal(self.what, format!("{name}: {e}")))?;
        Ok(Blob { cid: ContentId(*hasher.finalize().as_bytes()), size })
    }

    /// Stores a file that has been hashed on the inner shelf.
    pub(crate) fn file(&self, blob: Blob, mut file: &File, name: &str) -> Result<(), ApiError> {
        file.rewind().map_err(|e| unreadable(&e))?;
        self.write(blob, file, true)?.then_some(()).ok_or_else(|| being_written(self.what, name))
    }

    /// Stores bytes that have been hashed on the inner shelf.
    pub(crate) fn bytes(&self, blob: Blob, bytes: &[u8]) -> Result<(), ApiError> {
        self.write(blob, bytes, false)?.then_some(()).ok_or_else(|| being_written(self.what, "it"))
    }

    /// Returns whether the store has an intact copy, which then stays until the import ends.
    pub(crate) fn is_stored(&self, cid: ContentId) -> Result<bool, ApiError> {
        self.store.protect(self.lease, [cid]);
        let condition = self.store.reread(cid).map_err(|e| unreadable(&e))?;
        Ok(matches!(condition, Condition::Intact { .. }))
    }

    /// Copies and hashes in one pass, and returns whether the bytes were the expected ones.
    fn write(&self, blob: Blob, from: impl Read, is_counted: bool) -> Result<bool, ApiError> {
        let shelves = &self.store.shelves;
        let (data, pairs) = self.store.allocate(self.what, blob.size, || {
            shelves.prepare(Shelf::Inner)?;
            let data = shelves.incoming("")?;
            data.as_file().set_len(blob.size)?;
            Ok((data, shelves.incoming(".tree")?))
        })?;

        let copied = (|| {
            let tree = geometry(blob.size);
            let root = [0; 32].into();
            let mut outboard = PreOrderOutboard { root, tree, data: pairs.as_file().try_clone()? };
            let capacity = (4 * PIECE_BYTES).min(blob.size as usize + 1);
            let mut copying = TeeReader {
                from: BufReader::with_capacity(capacity, from),
                to: BufWriter::with_capacity(capacity, data.as_file()),
                import: is_counted.then_some(self),
            };
            outboard.init_from(&mut copying)?;
            copying.to.flush()?;
            drop(copying);

            // Different bytes mean the same as too few: the source has changed since it was hashed.
            if ContentId(*outboard.root.as_bytes()) != blob.cid {
                return Err(ErrorKind::UnexpectedEof.into());
            }

            let _used = self.store.used.lock();
            // It replaces a copy that has lost its tree, or that another import has just made.
            let shelf = shelves.locate(blob.cid).map_or(Shelf::Inner, |(shelf, _)| shelf);
            let path = shelves.path(shelf, blob.cid);
            pairs.persist(pairs_of(&path))?;
            let stamp = FileStamp::of(&data.persist(&path)?.metadata()?);
            self.store.note_verified(blob.cid, stamp);
            remove_with_tree(&shelves.partial_path(Shelf::Inner, blob.cid))
        })();

        match copied {
            Ok(_) => Ok(true),
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => Ok(false),
            Err(e) => Err(unstored(&e)),
        }
    }
}

/// A writer that counts half of its bytes, and fails once the request is cancelled.
struct Watched<'a> {
    inner: &'a mut blake3::Hasher,
    import: &'a Import<'a>,
}

impl Write for Watched<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.import.advance(bytes.len() as u64 / 2)?;
        self.inner.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that copies its input to a file, and counts the other half.
struct TeeReader<'a, R> {
    from: BufReader<R>,
    to: BufWriter<&'a File>,
    import: Option<&'a Import<'a>>,
}

impl<R: Read> Read for TeeReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        if let Some(import) = self.import {
            import.advance(read as u64 / 2)?;
        }
        self.to.write_all(&buffer[..read])?;
        Ok(read)
    }
}
