//! Exports the log as a static C2SP tlog-tiles directory.

use std::path::{Path, PathBuf};

use homing_core::audit::limits::{TILE_LEVELS_MAX, TILE_WIDTH};
use homing_core::audit::tiles::{TileKind, partial_width, push_entry, tile_bytes, tile_path};

use crate::reader::{ReadError, Reader, read};

/// The result of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportSummary {
    /// Entries in the log.
    pub entries: u64,
    /// Files written.
    pub files: u64,
}

/// Writes the log to `to`: `checkpoint`, `key`, `delegation`, tiles and bundles, partial ones included.
/// Overwrites the files of an earlier export, but keeps existing full tiles.
///
/// # Errors
/// [`ReadError`].
pub fn export(reader: &mut Reader, to: &Path) -> Result<ExportSummary, ReadError> {
    let mut out = ExportDirectory { to: to.to_path_buf(), files: 0 };
    let size = reader.size();

    for n in 0..size.div_ceil(TILE_WIDTH) {
        let width = (size - n * TILE_WIDTH).min(TILE_WIDTH);
        if width == TILE_WIDTH && out.has(TileKind::Entries, n) {
            continue;
        }
        let mut bundle = Vec::new();
        reader.block(n)?.iter().for_each(|entry| push_entry(&mut bundle, entry));
        out.write(&tile_path(TileKind::Entries, n, width), &bundle)?;
    }

    for level in 0..TILE_LEVELS_MAX as u8 {
        let hashes = size >> (8 * u32::from(level));
        for n in 0..hashes.div_ceil(TILE_WIDTH) {
            let full = (n + 1) * TILE_WIDTH <= hashes;
            if full && out.has(TileKind::Hashes(level), n) {
                continue;
            }
            let width = if full { TILE_WIDTH } else { partial_width(level, size) };
            let tile = reader.hashes(level, n)?;
            out.write(&tile_path(TileKind::Hashes(level), n, width), &tile_bytes(&tile))?;
        }
    }

    for name in ["delegation", "cosigned.json"] {
        if let Some(bytes) = read(&reader.dir().join(name))? {
            out.write(name, &bytes)?;
        }
    }
    out.write("key", format!("{}\n", reader.key()).as_bytes())?;

    // The checkpoint comes last, so that it never covers tiles that are not there yet.
    if let Some(head) = reader.head() {
        out.write("checkpoint", head.to_string().as_bytes())?;
    }

    Ok(ExportSummary { entries: size, files: out.files })
}

struct ExportDirectory {
    to: PathBuf,
    files: u64,
}

impl ExportDirectory {
    fn has(&self, kind: TileKind, n: u64) -> bool {
        self.to.join(tile_path(kind, n, TILE_WIDTH)).exists()
    }

    fn write(&mut self, name: &str, bytes: &[u8]) -> Result<(), ReadError> {
        let path = self.to.join(name);
        let written = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let fresh = path.with_extension("tmp");
        let written = written
            .and_then(|()| std::fs::write(&fresh, bytes))
            .and_then(|()| std::fs::rename(&fresh, &path));
        written.map_err(|source| ReadError::Io { path, source })?;
        self.files += 1;
        Ok(())
    }
}
