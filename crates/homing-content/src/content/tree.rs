//! The BLAKE3 hash tree stored beside each file, with 16 KiB groups as leaves.
//!
//! `CID.tree` holds the 64-byte hash pairs in pre-order, about 0.4% of the data size. Any group can
//! be verified with the pairs on its path from the root. The last group may be shorter. The
//! `bao-tree` crate does the arithmetic.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, ErrorKind};

use bao_tree::io::EncodeError;
use bao_tree::io::outboard::PreOrderOutboard;
use bao_tree::io::sync::{self, encode_ranges_validated};
use bao_tree::{BaoTree, BlockSize, ChunkNum, ChunkRanges};
use homing_types::ContentId;

/// The unit of verification.
pub(super) const GROUP_BYTES: u64 = 16 * 1_024;
/// The size of a hash pair.
pub(super) const PAIR_BYTES: u64 = 64;
/// How many bytes of pairs are read at a time.
const READ_AHEAD_BYTES: usize = 4_096;
/// The number of 1,024-byte BLAKE3 chunks per group.
const GROUP_CHUNKS: u64 = GROUP_BYTES / 1_024;

/// A complete or partial file of known size, with its hash tree.
pub struct Tree {
    pub(super) data: File,
    /// The pairs of hashes that prove each group.
    pub pairs: PreOrderOutboard<File>,
}

impl Tree {
    /// Joins the data of a file with the file that holds its hashes.
    pub fn new(cid: ContentId, size: u64, data: File, pairs: File) -> Self {
        let (root, tree) = (cid.0.into(), geometry(size));
        Self { data, pairs: PreOrderOutboard { root, tree, data: pairs } }
    }

    /// Reads the whole file and returns the ranges of missing or corrupt groups.
    pub(super) fn missing(&self) -> io::Result<Vec<(u64, u64)>> {
        let groups = groups(self.pairs.tree.size());
        let mut missing: Vec<(u64, u64)> = Vec::new();
        let mut at = 0;
        while at < groups {
            let bad = match self.encode(&[(at, groups)], io::sink()) {
                Ok(()) => break,
                Err(EncodeError::LeafHashMismatch(chunk)) => within(chunk.0, chunk.0 + 1),
                Err(EncodeError::ParentHashMismatch(node)) => {
                    let chunks = node.chunk_range();
                    within(chunks.start.0, chunks.end.0)
                }
                Err(EncodeError::Io(e)) if is_lost(&e) => (at, groups),
                Err(other) => return Err(other.into()),
            };
            let (from, to) = (bad.0.max(at), bad.1.min(groups).max(at + 1));
            match missing.last_mut() {
                Some(last) if last.1 == from => last.1 = to,
                _ => missing.push((from, to)),
            }
            at = to;
        }
        Ok(missing)
    }

    /// Writes groups with their proofs, verifying each one first.
    pub fn encode(&self, groups: &[(u64, u64)], to: impl io::Write) -> Result<(), EncodeError> {
        let PreOrderOutboard { root, tree, ref data } = self.pairs;
        let pairs = PreOrderOutboard { root, tree, data: ReadAhead(data, RefCell::default()) };
        encode_ranges_validated(&self.data, &pairs, &ranges(groups), to)
    }
}

/// A file, and the offset and bytes of its last read. This saves a system call for each pair.
struct ReadAhead<'a>(&'a File, RefCell<(u64, Vec<u8>)>);

impl sync::ReadAt for ReadAhead<'_> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let (start, bytes) = &mut *self.1.borrow_mut();
        if !(*start..*start + bytes.len() as u64).contains(&offset) {
            let mut more = vec![0; READ_AHEAD_BYTES];
            let count = self.0.read_at(offset, &mut more)?;
            more.truncate(count);
            (*start, *bytes) = (offset, more);
        }
        bytes.read_at(offset - *start, buffer)
    }
}

/// Returns whether a read has failed because bytes are cut off, or the disk cannot return them.
pub(super) fn is_lost(error: &io::Error) -> bool {
    error.kind() == ErrorKind::UnexpectedEof || error.raw_os_error() == Some(nix::libc::EIO)
}

pub(super) fn geometry(size: u64) -> BaoTree {
    BaoTree::new(size, BlockSize::from_chunk_log(GROUP_CHUNKS.trailing_zeros() as u8))
}

/// Returns the number of groups in `size` bytes; an empty file has one.
pub fn groups(size: u64) -> u64 {
    size.div_ceil(GROUP_BYTES).max(1)
}

/// Returns the group that proves the size.
pub(super) fn last_group(size: u64) -> [(u64, u64); 1] {
    let groups = groups(size);
    [(groups - 1, groups)]
}

/// Converts half-open group ranges to chunk ranges.
pub(super) fn ranges(groups: &[(u64, u64)]) -> ChunkRanges {
    let mut ranges = ChunkRanges::empty();
    for (from, to) in groups {
        let (from, to) = (from * GROUP_CHUNKS, to * GROUP_CHUNKS);
        ranges |= ChunkRanges::from(ChunkNum(from)..ChunkNum(to));
    }
    ranges
}

/// Returns the number of bytes that these groups cover.
pub(super) fn bytes_in(groups: &[(u64, u64)], size: u64) -> u64 {
    let end = |group: u64| (group * GROUP_BYTES).min(size);
    groups.iter().map(|(from, to)| end(*to) - end(*from)).sum()
}

/// Returns the groups that hold these chunks.
fn within(from: u64, to: u64) -> (u64, u64) {
    (from / GROUP_CHUNKS, to.div_ceil(GROUP_CHUNKS))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use bao_tree::io::sync::CreateOutboard;

    use super::*;

    fn tree(data: &[u8]) -> Tree {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(data).unwrap();
        let cid = ContentId(*bao_tree::blake3::hash(data).as_bytes());
        let mut tree = Tree::new(cid, data.len() as u64, file, tempfile::tempfile().unwrap());
        tree.pairs.init_from(data).unwrap();
        assert_eq!(tree.pairs.root.as_bytes(), &cid.0, "the tree's root is BLAKE3 of the file");
        tree
    }

    #[test]
    fn every_flipped_byte_is_found_in_its_group_and_nowhere_else() {
        use std::os::unix::fs::FileExt;
        for size in [0, 1, 1_023, 1_024, 1_025, 16_384, 16_385, 100_000, 163_840] {
            let data: Vec<u8> = (0..size).map(|n: u32| (n * 31 % 251) as u8).collect();
            let tree = tree(&data);
            assert_eq!(tree.missing().unwrap(), [], "{size}");
            for at in (0..data.len()).step_by(7_919) {
                tree.data.write_all_at(&[data[at] ^ 1], at as u64).unwrap();
                let group = at as u64 / GROUP_BYTES;
                assert_eq!(tree.missing().unwrap(), [(group, group + 1)], "{at} of {size}");
                tree.data.write_all_at(&[data[at]], at as u64).unwrap();
            }
        }
    }

    #[test]
    fn a_damaged_pair_invalidates_its_groups() {
        use std::os::unix::fs::FileExt;
        let tree = tree(&[7; 163_840]);
        let pairs = tree.pairs.data.metadata().unwrap().len();
        assert_eq!(pairs, 9 * 64, "ten groups have nine pairs");
        tree.pairs.data.write_all_at(&[0], 0).unwrap();
        assert_eq!(tree.missing().unwrap(), [(0, 10)]);
    }
}
