//! An outgoing stream before its first byte: what its host has said, and whether it is needed.

use std::sync::atomic::Ordering;

use homing_api::streams::Handling;

use super::Stream;

impl Stream {
    /// Returns how the host treats the service.
    #[doc(hidden)]
    pub fn handling(&self) -> Handling {
        self.open.entry.handling.get().copied().unwrap_or_default()
    }

    pub(crate) fn set_handling(&self, handling: Handling) {
        self.open.entry.handling.get_or_init(|| handling);
    }

    /// Works like [`Stream::cut`] for a stream that was not needed, which is not a failed call. A
    /// clean end would reach the host's program as an empty input.
    #[doc(hidden)]
    pub fn dismiss(&self) {
        self.open.entry.is_dismissed.store(true, Ordering::Release);
        self.cut();
    }
}
