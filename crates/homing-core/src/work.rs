//! Counts visits to peers, so that a test can show that an event costs only what it touches.
//!
//! Outside this crate's tests, nothing here has any effect.

use std::cell::Cell;

/// The largest table that tests compare with a full scan after every change.
const SCANNED_MAX: usize = 8;

thread_local! {
    /// `None` while nothing is being measured.
    static VISITS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Counts a visit to one peer, link or member.
#[inline]
pub(crate) fn count() {
    if cfg!(test) {
        VISITS.set(VISITS.get().map(|visits| visits + 1));
    }
}

/// Returns whether to check a table of this size against a full scan.
#[inline]
pub(crate) fn may_scan(size: usize) -> bool {
    cfg!(test) && size <= SCANNED_MAX && VISITS.get().is_none()
}

/// Returns the visits that `action` causes.
#[cfg(test)]
pub(crate) fn measure(action: impl FnOnce()) -> u64 {
    VISITS.set(Some(0));
    action();
    VISITS.take().unwrap_or_default()
}
