//! The write-ahead log, stored as segments of frames.
//!
//! ```text
//! segment   "homing audit wal 1\n" | frame (head) | frame | frame | …
//! frame     payload length u32 BE | SHA-256(payload)[..8] | payload
//! head      base u64 | size u64 | authors u32 | (key 32 | sequence u64 | leaf 32 | time ms u64)*
//! batch     first index u64 | entries u32 | (length u16 | entry)* | length u16 | checkpoint
//! ```
//! `base` is a multiple of 256, and all earlier entries are in tiles. `size` and the authors
//! describe the log when the segment started; the first batch repeats the entries from `base` to
//! `size`. An invalid frame with no valid frame after it is a torn write.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use homing_core::audit::review::ChainHead;
use homing_core::audit::{Hash, SignedNote};
use homing_types::{PublicKey, Wall};

use crate::limits::{AUTHORS_MAX, FRAME_BYTES_MAX, RESERVE_BYTES, SEGMENT_BYTES, SEGMENT_FRAMES};

const MAGIC: &[u8] = b"homing audit wal 1\n";
const FRAME_HEAD: usize = 12;

/// A segment's header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) base: u64,
    pub(crate) size: u64,
    pub(crate) authors: Vec<(PublicKey, ChainHead)>,
}

/// The contents of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) first: u64,
    pub(crate) entries: Vec<Vec<u8>>,
    pub(crate) checkpoint: String,
}

/// Returns the segments of a log, oldest first.
pub(crate) fn segments(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir.join("wal"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "wal") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn segment_path(dir: &Path, base: u64) -> PathBuf {
    dir.join("wal").join(format!("{base:016x}.wal"))
}

/// Creates a file with mode 0600.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Syncs a directory so that its entries are durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let fresh = path.with_extension("tmp");
    let mut file = create(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&fresh, path)?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Appends a frame with this payload.
pub(crate) fn push_frame(out: &mut Vec<u8>, payload: &[u8]) {
    let len = u32::try_from(payload.len()).expect("a frame is within its limit");
    out.extend(len.to_be_bytes());
    out.extend(&Hash::digest(payload).0[..8]);
    out.extend(payload);
}

/// Encodes a batch as a frame without copying the payload.
pub(crate) fn batch_frame<'e>(
    first: u64,
    entries: impl ExactSizeIterator<Item = &'e [u8]>,
    checkpoint: &SignedNote,
) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEAD];
    frame.extend(first.to_be_bytes());
    let count = u32::try_from(entries.len()).expect("a batch is within its limit");
    frame.extend(count.to_be_bytes());
    for entry in entries {
        homing_core::audit::tiles::push_entry(&mut frame, entry);
    }
    let note = checkpoint.to_string();
    frame.extend(u16::try_from(note.len()).expect("a note is within its limit").to_be_bytes());
    frame.extend(note.as_bytes());
    let (head, payload) = frame.split_at_mut(FRAME_HEAD);
    let len = u32::try_from(payload.len()).expect("a frame is within its limit");
    head[..4].copy_from_slice(&len.to_be_bytes());
    head[4..].copy_from_slice(&Hash::digest(payload).0[..8]);
    frame
}

fn head_payload(head: &Head) -> Vec<u8> {
    let mut payload = head.base.to_be_bytes().to_vec();
    payload.extend(head.size.to_be_bytes());
    let authors = u32::try_from(head.authors.len()).expect("authors are within their limit");
    payload.extend(authors.to_be_bytes());
    for (key, last) in &head.authors {
        payload.extend(key.0);
        payload.extend(last.sequence.to_be_bytes());
        payload.extend(last.leaf.0);
        payload.extend(last.time.0.to_be_bytes());
    }
    payload
}

/// Creates a segment from its header and the frame, if any, carried over from the previous one.
pub(crate) fn begin(dir: &Path, head: &Head, carried: &[u8]) -> io::Result<Appender> {
    let path = segment_path(dir, head.base);
    let mut bytes = MAGIC.to_vec();
    push_frame(&mut bytes, &head_payload(head));
    bytes.extend_from_slice(carried);
    replace(&path, &bytes)?;
    Appender::open(&path, bytes.len() as u64, 0)
}

/// The segment that is open for writing.
pub(crate) struct Appender {
    file: File,
    pub(crate) path: PathBuf,
    bytes: u64,
    frames: u64,
    reserved: u64,
}

impl Appender {
    /// Opens a segment and truncates it to its complete frames, which end at `bytes`.
    pub(crate) fn open(path: &Path, bytes: u64, frames: u64) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).open(path)?;
        if file.metadata()?.len() != bytes {
            file.set_len(bytes)?;
        }
        file.sync_all()?;
        Ok(Self { file, path: path.to_path_buf(), bytes, frames, reserved: 0 })
    }

    /// Appends a frame durably. A retry writes every byte again, because the kernel may discard
    /// dirty pages after a failed sync.
    pub(crate) fn append(&mut self, frame: &[u8]) -> io::Result<()> {
        self.file.write_all_at(frame, self.bytes)?;
        let end = self.bytes + frame.len() as u64;
        if end + RESERVE_BYTES / 2 > self.reserved && reserve(&self.file, end) {
            self.reserved = end + RESERVE_BYTES;
        }
        self.file.sync_data()?;
        (self.bytes, self.frames) = (end, self.frames + 1);
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes > SEGMENT_BYTES || self.frames >= SEGMENT_FRAMES
    }
}

/// Tries to allocate [`RESERVE_BYTES`] at `offset` without changing the file's length.
#[cfg(target_os = "linux")]
fn reserve(file: &File, offset: u64) -> bool {
    use nix::fcntl::{FallocateFlags, fallocate};
    fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, offset as _, RESERVE_BYTES as _).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn reserve(_: &File, _: u64) -> bool {
    false
}

struct Cursor<'b>(&'b [u8]);

impl<'b> Cursor<'b> {
    fn take(&mut self, len: usize) -> Option<&'b [u8]> {
        self.0.split_off(..len)
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_be_bytes(self.take(8)?.try_into().ok()?))
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn short(&mut self) -> Option<&'b [u8]> {
        let len = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(usize::from(len))
    }

    fn hash(&mut self) -> Option<[u8; 32]> {
        self.take(32)?.try_into().ok()
    }
}

fn parse_head(payload: &[u8]) -> Option<Head> {
    let mut at = Cursor(payload);
    let (base, size, count) = (at.u64()?, at.u64()?, at.u32()?);
    let mut authors = Vec::new();
    for _ in 0..usize::try_from(count).ok().filter(|count| *count <= AUTHORS_MAX)? {
        let key = PublicKey(at.hash()?);
        let last = ChainHead { sequence: at.u64()?, leaf: Hash(at.hash()?), time: Wall(at.u64()?) };
        authors.push((key, last));
    }
    (at.0.is_empty() && base.is_multiple_of(256)).then_some(Head { base, size, authors })
}

pub(crate) fn parse_batch(payload: &[u8]) -> Option<Batch> {
    let mut at = Cursor(payload);
    let (first, count) = (at.u64()?, at.u32()?);
    let mut entries = Vec::new();
    for _ in 0..count {
        entries.push(at.short()?.to_vec());
    }
    let checkpoint = std::str::from_utf8(at.short()?).ok()?.to_owned();
    at.0.is_empty().then_some(Batch { first, entries, checkpoint })
}

/// The result of reading the next frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FrameRead {
    Batch(Batch),
    /// The segment ends after a complete frame.
    End,
    /// The frame is incomplete, after a crash or during a write.
    Torn,
}

/// A segment being read, frame by frame.
pub(crate) struct Segment {
    file: BufReader<File>,
    pub(crate) path: PathBuf,
    pub(crate) head: Head,
    /// The end of the last complete frame.
    pub(crate) offset: u64,
    /// Whether the file position equals `offset`.
    at_offset: bool,
}

#[derive(Debug)]
pub(crate) enum SegmentError {
    Io(io::Error),
    /// Corruption that a crash cannot explain.
    Damaged(&'static str),
}

impl From<io::Error> for SegmentError {
    fn from(error: io::Error) -> Self {
        SegmentError::Io(error)
    }
}

impl Segment {
    pub(crate) fn open(path: &Path) -> Result<Self, SegmentError> {
        let mut file = BufReader::with_capacity(256 * 1_024, File::open(path)?);
        let mut magic = [0; MAGIC.len()];
        if file.read_exact(&mut magic).is_err() || magic != MAGIC {
            return Err(SegmentError::Damaged("it is not a log segment"));
        }
        let mut segment = Self {
            file,
            path: path.to_path_buf(),
            head: Head::default(),
            offset: MAGIC.len() as u64,
            at_offset: true,
        };
        let payload = segment.frame()?.ok_or(SegmentError::Damaged("the header is incomplete"))?;
        segment.head =
            parse_head(&payload).ok_or(SegmentError::Damaged("the header is malformed"))?;
        Ok(segment)
    }

    /// Reads the next payload, or returns `None` without advancing if the frame is incomplete.
    fn frame(&mut self) -> io::Result<Option<Vec<u8>>> {
        if !std::mem::replace(&mut self.at_offset, false) {
            self.file.seek(SeekFrom::Start(self.offset))?;
        }
        let mut head = [0; FRAME_HEAD];
        if !fill(&mut self.file, &mut head)? {
            return Ok(None);
        }
        let len = u32::from_be_bytes([head[0], head[1], head[2], head[3]]) as usize;
        if len > FRAME_BYTES_MAX {
            return Ok(None);
        }
        let mut payload = Vec::new();
        (&mut self.file).take(len as u64).read_to_end(&mut payload)?;
        if payload.len() < len || Hash::digest(&payload).0[..8] != head[4..] {
            return Ok(None);
        }
        self.offset += (FRAME_HEAD + len) as u64;
        self.at_offset = true;
        Ok(Some(payload))
    }

    pub(crate) fn next(&mut self) -> Result<FrameRead, SegmentError> {
        if let Some(payload) = self.frame()? {
            let batch =
                parse_batch(&payload).ok_or(SegmentError::Damaged("a batch is malformed"))?;
            return Ok(FrameRead::Batch(batch));
        }
        let len = self.file.get_ref().metadata()?.len();
        if len == self.offset {
            return Ok(FrameRead::End);
        }
        Ok(FrameRead::Torn)
    }

    /// Returns whether a valid frame follows the invalid one, which rules out a torn write. `size`
    /// is the number of entries so far.
    pub(crate) fn is_damaged(&mut self, size: u64) -> io::Result<bool> {
        self.file.seek(SeekFrom::Start(self.offset))?;
        let mut rest = Vec::new();
        self.file.read_to_end(&mut rest)?;
        let is_frame = |at: usize| {
            let head = rest.get(at..at + FRAME_HEAD + 8)?;
            let len = u32::from_be_bytes(head[..4].try_into().ok()?) as usize;
            let first = u64::from_be_bytes(head[FRAME_HEAD..].try_into().ok()?);
            if first <= size || first - size > 1 << 24 {
                return None;
            }
            let payload = rest.get(at + FRAME_HEAD..at + FRAME_HEAD + len)?;
            (Hash::digest(payload).0[..8] == head[4..FRAME_HEAD]).then_some(())
        };
        Ok((1..rest.len()).any(|at| is_frame(at).is_some()))
    }
}

/// Fills `buffer`, or returns `false` at the end of the file.
fn fill(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match file.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}
