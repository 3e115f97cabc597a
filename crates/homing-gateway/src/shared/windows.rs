//! Decides when the HTTP/2 windows for responses grow. The memory comes from the daemon's budget.

use super::limits::{
    DOWNLOADS_WINDOW_BYTES, RESPONSE_WINDOW_BYTES, RESPONSES_RESERVE_BYTES, RESPONSES_WINDOW_BYTES,
};
use crate::mesh::Host;

/// What the windows of one shared stream have gained.
#[derive(Default)]
pub(super) struct Windows {
    is_widened: bool,
    stall_bytes: u64,
}

impl Windows {
    /// Returns a larger window for each response, once the stream's own has outgrown it.
    ///
    /// It applies to every request, and `h2` can stall one whose window is reduced. So the stream
    /// must take no further requests.
    pub(super) fn widen(&mut self, host: &dyn Host, open_requests: usize) -> Option<u32> {
        let requests = open_requests as u64;
        let first = u64::from(RESPONSE_WINDOW_BYTES);
        if self.is_widened || host.window_bytes() <= first {
            return None;
        }
        // Requests that merely wait must not keep a download's window small.
        let each = DOWNLOADS_WINDOW_BYTES.checked_div(requests)?.max(2 * first);
        let wanted = ((each - first) * requests).min(RESPONSES_RESERVE_BYTES / 2);
        let gained = host.reserve_growth(wanted) / requests;
        self.is_widened = gained > 0;
        u32::try_from(first + gained).ok().filter(|_| self.is_widened)
    }

    /// Returns a new window for all responses, so that stalled `downloads` do not fill it.
    pub(super) fn make_room(&mut self, host: &dyn Host, downloads: usize) -> Option<u32> {
        let first = u64::from(RESPONSES_WINDOW_BYTES);
        let needed = downloads as u64 * u64::from(RESPONSE_WINDOW_BYTES) + RESPONSES_RESERVE_BYTES;
        let wanted = needed.saturating_sub(first);
        if wanted == self.stall_bytes {
            return None;
        }
        let before = std::mem::replace(&mut self.stall_bytes, host.reserve_for_stalls(wanted));
        u32::try_from(first + self.stall_bytes).ok().filter(|_| before != self.stall_bytes)
    }
}
