//! Detects the losses that SQLite passes over in silence: an emptied file, and a damaged
//! write-ahead log, which it reads only up to the damage.
//!
//! The log's format is in <https://sqlite.org/fileformat2.html#the_write_ahead_log>.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use super::check::sidecar;

/// The magic number; its last bit selects big-endian checksums.
const MAGIC: u32 = 0x377f_0682;
const HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 24;

/// Describes what will be missing when the database at `path` is opened. `was_used` says whether it
/// is known to have had contents. No process may have it open.
#[must_use]
pub fn losses(path: &Path, was_used: bool) -> Option<String> {
    let name = path.file_name()?.display();
    if was_used && path.metadata().is_ok_and(|file| file.len() == 0) {
        return Some(format!("{name} is damaged: it was truncated to nothing"));
    }
    let log = BufReader::new(File::open(sidecar(path, "-wal")).ok()?);
    log_is_damaged(log).then(|| format!("{name}-wal is damaged, so the latest changes are lost"))
}

/// Returns whether a write-ahead log hides transactions that were committed.
///
/// A crash can tear only the last transaction, so it takes two commits at or after an invalid frame.
pub fn log_is_damaged(mut log: impl Read) -> bool {
    let mut header = [0; HEADER_BYTES];
    if log.read_exact(&mut header).is_err() {
        return false;
    }
    let (magic, page_bytes) = (word(&header, 0), word(&header, 8));
    let read = if magic & 1 == 1 { u32::from_be_bytes } else { u32::from_le_bytes };
    let mut sums = checksum([0; 2], &header[..24], read);
    if magic & !1 != MAGIC || page_bytes > 65_536 || sums != [word(&header, 24), word(&header, 28)]
    {
        return true;
    }
    let mut frame = vec![0; FRAME_HEADER_BYTES + page_bytes as usize];
    let (mut is_valid, mut hidden_commits) = (true, 0);
    while hidden_commits < 2 && log.read_exact(&mut frame).is_ok() {
        // Frames with another salt are left over from before the last checkpoint.
        let is_current = frame[8..16] == header[16..24];
        sums = checksum(checksum(sums, &frame[..8], read), &frame[FRAME_HEADER_BYTES..], read);
        is_valid &= is_current && sums == [word(&frame, 16), word(&frame, 20)];
        hidden_commits += u32::from(!is_valid && is_current && word(&frame, 4) != 0);
    }
    hidden_commits >= 2
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn checksum(mut sums: [u32; 2], bytes: &[u8], read: fn([u8; 4]) -> u32) -> [u32; 2] {
    for [first, second] in bytes.as_chunks::<4>().0.as_chunks::<2>().0 {
        sums[0] = sums[0].wrapping_add(read(*first)).wrapping_add(sums[1]);
        sums[1] = sums[1].wrapping_add(read(*second)).wrapping_add(sums[0]);
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_byte_before_the_last_commit_is_damage_and_no_truncation_is() {
        let dir = tempfile::tempdir().unwrap();
        let database = rusqlite::Connection::open(dir.path().join("db")).unwrap();
        let setup = "PRAGMA page_size = 512; PRAGMA journal_mode = WAL; CREATE TABLE t (x);";
        database
            .execute_batch(&(setup.to_owned() + &"INSERT INTO t VALUES (1);".repeat(3)))
            .unwrap();
        let log = std::fs::read(dir.path().join("db-wal")).unwrap();
        for at in 0..log.len() {
            assert!(!log_is_damaged(&log[..=at]), "cut after {at}");
        }
        for at in 0..log.len() - 2 * (FRAME_HEADER_BYTES + 512) {
            let mut changed = log.clone();
            changed[at] ^= 0x10;
            assert!(log_is_damaged(&changed[..]), "byte {at}");
        }
    }
}
