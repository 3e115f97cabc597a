//! Keeps the store within its quota, and decides when earlier versions make room.
//!
//! They do so only if the new content then fits. Content that may still be refused borrows their
//! room instead, so that a refusal deletes nothing. A full disk has nothing to lend.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use homing_api::{ApiError, Code, HOMING};
use homing_types::ContentId;

use super::shelves::Shelf;
use super::{Store, disk_full, unreadable, unstored};

/// The bytes by which one operation may exceed the quota until it ends.
#[derive(Debug)]
pub(crate) struct Loan {
    bytes: AtomicU64,
    of_all: Arc<AtomicU64>,
}

impl Loan {
    fn end(&self) -> u64 {
        let bytes = self.bytes.swap(0, Ordering::Relaxed);
        self.of_all.fetch_sub(bytes, Ordering::Relaxed);
        bytes
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.end();
    }
}

impl Store {
    pub(crate) fn loan(&self) -> Loan {
        Loan { bytes: AtomicU64::new(0), of_all: self.lent.clone() }
    }

    /// Makes room for more bytes, or borrows it if there is a loan.
    pub(crate) fn make_room(
        &self,
        what: &str,
        bytes: u64,
        loan: Option<&Loan>,
    ) -> Result<(), ApiError> {
        if self.check_room(what, bytes, self.used()).is_ok() {
            return Ok(());
        }
        self.collect()?;
        let Err(refusal) = self.check_room(what, bytes, self.recount()) else { return Ok(()) };
        let spare = self.spare();
        let freed = self.bytes_only_in(&spare).map_err(|e| unreadable(&e))?;
        // A lowered quota can be below what is used.
        let is_over = self.used().saturating_sub(freed).saturating_add(bytes) > self.max_bytes;
        if is_over || self.check_room(what, bytes.saturating_sub(freed), 0).is_err() {
            return Err(refusal);
        }
        if let Some(loan) = loan {
            let lacking = self.used().saturating_add(bytes).saturating_sub(self.allowed());
            loan.bytes.fetch_add(lacking, Ordering::Relaxed);
            self.lent.fetch_add(lacking, Ordering::Relaxed);
        }
        self.evict_while(&spare, || self.check_room(what, bytes, self.used()).is_err())?;
        self.check_room(what, bytes, self.used())
    }

    /// Removes the earlier versions whose room was borrowed. If that fails, the next save does it.
    pub(crate) fn repay(&self, loan: &Loan) {
        if loan.end() == 0 {
            return;
        }
        let is_over = || self.used() > self.allowed();
        if let Err(error) = self.collect().and_then(|()| self.evict_while(&self.spare(), is_over)) {
            tracing::debug!(%error, "cannot remove old versions");
        }
    }

    fn evict_while(
        &self,
        spare: &BTreeSet<ContentId>,
        is_full: impl Fn() -> bool,
    ) -> Result<(), ApiError> {
        let now = homing_os::clock::wall();
        while is_full() && self.edit_book(|book| book.evict(now, spare))? {
            self.collect()?;
        }
        Ok(())
    }

    /// Runs `create`, which makes the store larger by `bytes`, once there is room for that.
    pub(super) fn allocate<T>(
        &self,
        what: &str,
        bytes: u64,
        create: impl FnOnce() -> io::Result<T>,
    ) -> Result<T, ApiError> {
        let mut used = self.used.lock();
        if self.check_room(what, bytes, *used).is_err() {
            drop(used);
            self.make_room(what, bytes, None)?;
            used = self.used.lock();
            self.check_room(what, bytes, *used)?;
        }
        *used = used.saturating_add(bytes);
        create().map_err(|e| unstored(&e))
    }

    /// Measures the bytes that count against the quota.
    pub(crate) fn recount(&self) -> u64 {
        let lengths = |dir: &Path| -> u64 {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
            let data = entries.filter(|entry| !entry.file_name().to_string_lossy().contains('.'));
            data.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
        };
        let of_shelf = |it| lengths(&self.shelves.dir(it)) + lengths(&self.shelves.partial_dir(it));
        let mut used = self.used.lock();
        *used = of_shelf(Shelf::Top) + of_shelf(Shelf::Inner);
        *used
    }

    fn used(&self) -> u64 {
        *self.used.lock()
    }

    fn allowed(&self) -> u64 {
        self.max_bytes.saturating_add(self.lent.load(Ordering::Relaxed))
    }

    fn check_room(&self, what: &str, bytes: u64, used: u64) -> Result<(), ApiError> {
        let left = self.allowed().saturating_sub(used);
        if bytes > left {
            let message = format!("{what} exceeds the content quota");
            return Err(ApiError::new(Code::LimitReached, message)
                .why(format!("it needs {bytes} bytes; {left} of {} are free", self.max_bytes))
                .hint(format!(
                    "{HOMING} content rm CID, or {HOMING} config set content.max_bytes BYTES and \
                     start the daemon again"
                )));
        }
        homing_os::disk::check_space(&self.shelves.dir(Shelf::Top), bytes).map_err(disk_full)
    }
}
