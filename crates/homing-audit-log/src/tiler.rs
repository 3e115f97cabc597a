//! Writes full tiles and bundles on a separate thread, and reads them back.
//!
//! Tiles appear atomically by rename. They are not synced until the segment with their entries is
//! about to be deleted.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use homing_core::audit::Hash;
use homing_core::audit::limits::TILE_WIDTH;
use homing_core::audit::tiles::{
    Edges, Tile, TileKind, parse_tile, partial_width, subtree, tile_bytes, tile_path,
};

use crate::limits::TILES_WAITING_MAX;
use crate::retry::Retry;
use crate::wal::create;

/// A task from the writer. Tasks run in order.
pub(crate) enum Work {
    /// 256 entries and the tiles that they filled.
    Block { n: u64, bundle: Vec<u8>, tiles: Vec<Tile> },
    /// A segment to delete once all earlier tiles are durable.
    Retire { segment: PathBuf },
}

/// The writer's handle to the tile thread.
pub(crate) struct Tiler {
    work: Option<SyncSender<Work>>,
    thread: Option<JoinHandle<()>>,
}

impl Tiler {
    /// Starts the thread, which first completes the `recovered` work.
    pub(crate) fn start(dir: &Path, recovered: Vec<Work>, retry: Retry) -> io::Result<Self> {
        let (work, queue) = sync_channel(TILES_WAITING_MAX);
        let dir = dir.to_path_buf();
        let run = move || {
            if let Err(error) = run(&dir, recovered.into_iter().chain(queue), &retry) {
                tracing::warn!(%error, "audit log tiles will be rebuilt at the next start");
            }
        };
        let thread = std::thread::Builder::new().name("audit-tiles".into()).spawn(run)?;
        Ok(Self { work: Some(work), thread: Some(thread) })
    }

    /// Queues work, blocking while the queue is full.
    pub(crate) fn enqueue(&self, work: Work) {
        // If the thread has given up, the segments stay on disk and recovery repeats the work.
        let _ = self.work.as_ref().expect("open until dropped").send(work);
    }
}

impl Drop for Tiler {
    fn drop(&mut self) {
        self.work = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(dir: &Path, queue: impl Iterator<Item = Work>, retry: &Retry) -> io::Result<()> {
    let mut unsynced = Vec::new();
    for work in queue {
        match work {
            Work::Block { n, bundle, tiles } => {
                unsynced.push(retry.run(|| write(dir, TileKind::Entries, n, &bundle))?);
                for tile in tiles {
                    let kind = TileKind::Hashes(tile.level);
                    unsynced
                        .push(retry.run(|| write(dir, kind, tile.n, &tile_bytes(&tile.hashes)))?);
                }
            }
            Work::Retire { segment } => {
                // Not retried: a second sync can succeed although the data was discarded.
                sync_all(dir, &unsynced)?;
                unsynced.clear();
                retry.run(|| std::fs::remove_file(&segment))?;
            }
        }
    }
    Ok(())
}

fn write(dir: &Path, kind: TileKind, n: u64, bytes: &[u8]) -> io::Result<PathBuf> {
    let path = dir.join(tile_path(kind, n, TILE_WIDTH));
    if std::fs::read(&path).is_ok_and(|existing| existing == bytes) {
        return Ok(path);
    }
    let fresh = path.with_extension("tmp");
    let mut file = match create(&fresh) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            std::fs::create_dir_all(path.parent().unwrap_or(dir))?;
            create(&fresh)?
        }
        created => created?,
    };
    file.write_all(bytes)?;
    std::fs::rename(&fresh, &path)?;
    Ok(path)
}

/// Syncs files and their directories. Writeback starts for all files first, so that they share a
/// few file system commits.
fn sync_all(dir: &Path, files: &[PathBuf]) -> io::Result<()> {
    for path in files {
        start_writeback(&File::open(path)?);
    }
    let mut dirs = BTreeSet::new();
    for path in files {
        File::open(path)?.sync_all()?;
        let above = path.ancestors().skip(1).take_while(|above| above.starts_with(dir));
        dirs.extend(above.map(Path::to_path_buf));
    }
    dirs.iter().try_for_each(|dir| File::open(dir)?.sync_all())
}

/// Advises the kernel to start writing the file to disk.
#[cfg(target_os = "linux")]
fn start_writeback(file: &File) {
    use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
}

#[cfg(not(target_os = "linux"))]
fn start_writeback(_: &File) {}

/// Reads a full tile, or returns `None` if it is missing or incomplete.
pub(crate) fn read_tile(dir: &Path, level: u8, n: u64) -> io::Result<Option<Vec<Hash>>> {
    let bytes = match std::fs::read(dir.join(tile_path(TileKind::Hashes(level), n, TILE_WIDTH))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    Ok(parse_tile(&bytes).filter(|hashes| hashes.len() as u64 == TILE_WIDTH))
}

/// Returns whether bundle `n` and its leaf tile exist.
pub(crate) fn has_block(dir: &Path, n: u64) -> bool {
    let has = |kind| dir.join(tile_path(kind, n, TILE_WIDTH)).exists();
    has(TileKind::Entries) && has(TileKind::Hashes(0))
}

/// Rebuilds the partial tiles of the tree of `base` leaves, a multiple of 256.
pub(crate) fn load_edges(dir: &Path, base: u64) -> io::Result<Edges> {
    let mut levels = vec![Vec::new()];
    let mut level = 1_u8;
    while base >> (8 * u32::from(level)) > 0 {
        let end = base >> (8 * u32::from(level));
        let mut hashes = Vec::new();
        for n in end - partial_width(level, base)..end {
            let below = read_tile(dir, level - 1, n)?;
            let path = || tile_path(TileKind::Hashes(level - 1), n, TILE_WIDTH);
            let below = below.ok_or_else(|| io::Error::other(format!("{} is missing", path())))?;
            hashes.push(subtree(&below));
        }
        levels.push(hashes);
        level += 1;
    }
    if base == 0 {
        levels.clear();
    }
    Edges::from_parts(base, levels)
        .ok_or_else(|| io::Error::other("the tiles do not match the log's size"))
}
