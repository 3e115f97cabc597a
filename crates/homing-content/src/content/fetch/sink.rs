//! Writes verified groups and pairs to a partial download, many with one system call.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bao_tree::io::BaoContentItem;

use crate::content::copy::write_sparsely;
use crate::content::limits::PIECE_BYTES;
use crate::content::tree::{GROUP_BYTES, PAIR_BYTES, Tree};

/// A partial download, and a file that gets the same data.
pub(super) struct Target {
    pub tree: Tree,
    pub mirror: Option<File>,
}

impl Target {
    fn data(&self) -> (&File, Option<&File>) {
        (&self.tree.data, self.mirror.as_ref())
    }

    fn pairs(&self) -> (&File, Option<&File>) {
        (&self.tree.pairs.data, None)
    }
}

/// The writer for one holder's answer, whose groups ascend.
pub(super) struct Sink {
    target: Arc<Target>,
    data: Run,
    pairs: Run,
    /// The group after the last one that was added.
    end: u64,
}

/// Adjacent bytes that have not been written yet.
#[derive(Default)]
struct Run {
    offset: u64,
    bytes: Vec<u8>,
}

impl Sink {
    pub(super) fn new(target: Arc<Target>) -> Self {
        Self { target, data: Run::default(), pairs: Run::default(), end: 0 }
    }

    /// Adds an item, and returns whether it is time to [flush](Self::flush).
    pub(super) fn add(&mut self, item: &BaoContentItem) -> io::Result<bool> {
        match item {
            BaoContentItem::Parent(parent) => {
                let pair = [*parent.pair.0.as_bytes(), *parent.pair.1.as_bytes()];
                if let Some(index) = self.target.tree.pairs.tree.pre_order_offset(parent.node) {
                    self.pairs.add(self.target.pairs(), index * PAIR_BYTES, pair.as_flattened())?;
                }
            }
            BaoContentItem::Leaf(leaf) => {
                self.data.add(self.target.data(), leaf.offset, &leaf.data)?;
                self.end = leaf.offset / GROUP_BYTES + 1;
            }
        }
        Ok(self.data.bytes.len() >= PIECE_BYTES)
    }

    /// Writes everything, and returns the group after the last one.
    pub(super) fn flush(&mut self) -> io::Result<u64> {
        self.pairs.flush(self.target.pairs())?;
        self.data.flush(self.target.data())?;
        Ok(self.end)
    }
}

impl Run {
    fn add(&mut self, files: (&File, Option<&File>), offset: u64, bytes: &[u8]) -> io::Result<()> {
        if offset != self.offset + self.bytes.len() as u64 {
            self.flush(files)?;
            self.offset = offset;
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self, (file, mirror): (&File, Option<&File>)) -> io::Result<()> {
        file.write_all_at(&self.bytes, self.offset)?;
        if let Some(mirror) = mirror {
            write_sparsely(mirror, &self.bytes, self.offset)?;
        }
        self.offset += self.bytes.len() as u64;
        self.bytes.clear();
        Ok(())
    }
}
