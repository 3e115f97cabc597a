//! Atomic writes, free disk space, and the reserve that is kept for the database and logs.

use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

pub use homing_api::words::bytes as size_text;
use homing_api::{ApiError, Code};
use nix::sys::statvfs::{FsFlags, statvfs};

/// The reserve is a tenth of the file system, up to this size.
const RESERVE_BYTES_MAX: u64 = 64 << 20;
/// With less free space than this, a single database transaction may not fit.
const FULL_BELOW_BYTES: u64 = 128 << 10;

/// The state of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    /// Bytes available to unprivileged users; zero if no inodes are left.
    pub free_bytes: u64,
    /// Bytes that files and content must leave free.
    pub reserve_bytes: u64,
    /// Whether the file system is mounted read-only.
    pub read_only: bool,
}

impl Disk {
    /// Measures the file system that holds, or would hold, `path`; `None` if it reports no size.
    #[must_use]
    #[allow(clippy::useless_conversion, reason = "the types differ between systems")]
    pub fn of(path: &Path) -> Option<Self> {
        let stat = path.ancestors().find_map(|path| statvfs(path).ok())?;
        let bytes = |blocks: u64| blocks.saturating_mul(u64::from(stat.fragment_size()));
        let no_inodes = stat.files() > 0 && stat.files_available() == 0;
        (stat.blocks() > 0).then(|| Self {
            free_bytes: if no_inodes { 0 } else { bytes(stat.blocks_available().into()) },
            reserve_bytes: (bytes(stat.blocks().into()) / 10).min(RESERVE_BYTES_MAX),
            read_only: stat.flags().contains(FsFlags::ST_RDONLY),
        })
    }

    /// Returns whether even small writes are likely to fail.
    #[must_use]
    pub fn is_full(self) -> bool {
        self.free_bytes < FULL_BELOW_BYTES
    }
}

/// Checks that `bytes` more fit under `path` without using the reserve; the error has the figures.
pub fn check_space(path: &Path, bytes: u64) -> Result<(), String> {
    match Disk::of(path) {
        Some(disk) if bytes > disk.free_bytes.saturating_sub(disk.reserve_bytes) => Err(format!(
            "{} needed, {} free, and {} must stay free as a reserve for the database and logs",
            size_text(bytes),
            size_text(disk.free_bytes),
            size_text(disk.reserve_bytes)
        )),
        _ => Ok(()),
    }
}

/// The bytes that all [`Reservation`]s of this process have yet to write.
static RESERVED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Room for bytes that have not been written yet, so that parallel writers do not count on the same.
#[derive(Debug, Default)]
pub struct Reservation(u64);

impl Reservation {
    /// Reserves room at `path`.
    ///
    /// # Errors
    /// As for [`check_space`], where the other reservations count as needed too.
    pub fn new(path: &Path, bytes: u64) -> Result<Self, String> {
        let others = RESERVED_BYTES.fetch_add(bytes, Ordering::SeqCst);
        let reservation = Self(bytes);
        check_space(path, others + bytes)?;
        Ok(reservation)
    }

    /// Returns how much of it is left.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0
    }

    /// Gives up the room for bytes that have been written, or never will be.
    pub fn spend(&mut self, bytes: u64) {
        let bytes = bytes.min(self.0);
        self.0 -= bytes;
        RESERVED_BYTES.fetch_sub(bytes, Ordering::SeqCst);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.spend(self.0);
    }
}

/// Replaces a file atomically and durably. The new file has mode 0600.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut file = tempfile::Builder::new().suffix(".tmp").tempfile_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    std::fs::File::open(dir)?.sync_all()
}

/// Works like [`replace_file`] and describes a failure for the user.
pub fn save(path: &Path, bytes: &[u8]) -> Result<(), ApiError> {
    replace_file(path, bytes).map_err(|error| {
        let code = match error.kind() {
            io::ErrorKind::StorageFull => Code::DiskFull,
            _ => Code::PermissionDenied,
        };
        ApiError::new(code, format!("{} cannot be written", path.display())).why(error.to_string())
    })
}
