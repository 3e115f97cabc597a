//! The log's files, and how their lines are read.
//!
//! ```text
//! calls.jsonl                        the segment that is being written
//! calls/<first ID>-<begun>.jsonl     earlier segments; `begun` is in ms on the store's clock
//! calls/<last ID>.batch              what a proof needs of a sealed batch
//! calls/state.json                   reserved IDs, the clock and the open batch
//! ```

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use homing_types::Wall;

use crate::limits::CHUNK_BYTES;

/// A segment that is no longer written.
pub(crate) struct Segment {
    pub(crate) first: u64,
    pub(crate) begun: Wall,
    pub(crate) bytes: u64,
    pub(crate) path: PathBuf,
}

/// Takes a call's ID and line, and returns whether to go on.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(u64, &[u8]) -> bool;

pub(crate) fn active(home: &Path) -> PathBuf {
    home.join("calls.jsonl")
}

pub(crate) fn dir(home: &Path) -> PathBuf {
    home.join("calls")
}

pub(crate) fn state(home: &Path) -> PathBuf {
    dir(home).join("state.json")
}

pub(crate) fn segment(home: &Path, first: u64, begun: Wall) -> PathBuf {
    dir(home).join(format!("{first:020}-{}.jsonl", begun.0))
}

pub(crate) fn batch(home: &Path, last: u64) -> PathBuf {
    dir(home).join(format!("{last:020}.batch"))
}

/// Lists the earlier segments, oldest first.
pub(crate) fn segments(home: &Path) -> io::Result<Vec<Segment>> {
    let read = |stem: &String| {
        let (first, begun) = stem.split_once('-')?;
        let (first, begun) = (first.parse().ok()?, Wall(begun.parse().ok()?));
        let path = segment(home, first, begun);
        Some(Segment { first, begun, bytes: path.metadata().ok()?.len(), path })
    };
    Ok(stems(home, ".jsonl")?.iter().filter_map(read).collect())
}

/// Lists the last ID of each sealed batch, in order.
pub(crate) fn batches(home: &Path) -> io::Result<Vec<u64>> {
    Ok(stems(home, ".batch")?.iter().filter_map(|stem| stem.parse().ok()).collect())
}

fn stems(home: &Path, suffix: &str) -> io::Result<Vec<String>> {
    let mut stems = Vec::new();
    for entry in if_present(std::fs::read_dir(dir(home)))?.into_iter().flatten() {
        let name = entry?.file_name();
        stems.extend(name.to_str().and_then(|name| name.strip_suffix(suffix)).map(str::to_owned));
    }
    stems.sort();
    Ok(stems)
}

/// Turns a missing file into `None`.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Visits the calls with an ID below `before`, newest first.
pub(crate) fn scan(home: &Path, mut before: u64, visit: Visit<'_>) -> io::Result<()> {
    // In this order, a file that is renamed meanwhile is seen twice rather than missed.
    let mut open = if_present(File::open(active(home)))?;
    let mut earlier = segments(home)?;
    loop {
        if let Some(file) = open {
            let mut oldest = before;
            let goes_on = scan_file(&file, &mut |id, line| {
                oldest = id;
                id >= before || visit(id, line)
            })?;
            if !goes_on {
                return Ok(());
            }
            before = before.min(oldest);
        }
        let Some(segment) = earlier.pop() else { return Ok(()) };
        open = if segment.first < before { if_present(File::open(segment.path))? } else { None };
    }
}

/// Visits the complete lines of a file, last first. Returns `false` if `visit` has ended that.
pub(crate) fn scan_file(file: &File, visit: Visit<'_>) -> io::Result<bool> {
    let mut visit = |line: &[u8]| id_of(line).is_none_or(|id| visit(id, line));
    let (mut end, mut buffer) = (file.metadata()?.len(), vec![0; CHUNK_BYTES]);
    while end > 0 {
        let (start, chunk) = read_before(file, end, &mut buffer)?;
        end = start;
        let mut breaks = memchr::memrchr_iter(b'\n', chunk);
        let Some(mut line_end) = breaks.next() else { continue };
        for at in breaks {
            if !visit(&chunk[at + 1..line_end]) {
                return Ok(false);
            }
            line_end = at;
        }
        if start == 0 {
            return Ok(visit(&chunk[..line_end]));
        }
        // The next chunk ends with the line that this one has cut, unless no chunk can hold it.
        if line_end + 1 < CHUNK_BYTES {
            end = start + line_end as u64 + 1;
        }
    }
    Ok(true)
}

/// Returns the length of a file without a last line that a crash has torn.
pub(crate) fn complete_length(file: &File) -> io::Result<u64> {
    let (mut end, mut buffer) = (file.metadata()?.len(), vec![0; CHUNK_BYTES]);
    while end > 0 {
        let (start, chunk) = read_before(file, end, &mut buffer)?;
        if let Some(at) = memchr::memrchr(b'\n', chunk) {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Reads the chunk before `end`, and returns it with its offset. The file may have shrunk.
fn read_before<'a>(file: &File, end: u64, buffer: &'a mut [u8]) -> io::Result<(u64, &'a [u8])> {
    let start = end.saturating_sub(buffer.len() as u64);
    let (wanted, mut filled) = ((end - start) as usize, 0);
    while filled < wanted {
        match file.read_at(&mut buffer[filled..wanted], start + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    Ok((start, &buffer[..filled]))
}

/// Reads the ID with which a record begins.
fn id_of(line: &[u8]) -> Option<u64> {
    let digits = line.strip_prefix(b"{\"id\":")?.iter().take_while(|byte| byte.is_ascii_digit());
    let id = digits
        .map(|digit| u64::from(digit - b'0'))
        .try_fold(0_u64, |id, digit| id.checked_mul(10)?.checked_add(digit))?;
    // IDs stay exact in every JSON parser, so anything else is damage.
    (1..1 << 53).contains(&id).then_some(id)
}
