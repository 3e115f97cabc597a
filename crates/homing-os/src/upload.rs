//! Notices that a local client has closed in the middle of an upload.
//!
//! Its end of file waits behind megabytes in the kernel, which take a slow uplink half a minute.

use std::net::SocketAddr;
use std::time::Duration;

use homing_types::Mono;

use crate::{clock, sockets};

/// Fewer bytes than this are not worth taking back.
pub const UPLOAD_BYTES_MIN: u64 = 64 << 10;
/// The shortest time before and between questions to the kernel.
const CHECK_PERIOD: Duration = Duration::from_millis(250);

/// Watches one client as its bytes are read, without a timer.
#[derive(Clone, Debug, Default)]
pub struct UploadWatch {
    ends: Option<(SocketAddr, SocketAddr)>,
    unchecked_bytes: u64,
    checked: Option<Mono>,
}

impl UploadWatch {
    /// Takes the client's address and this daemon's. Without them, no close is noticed.
    #[must_use]
    pub fn new(ends: Option<(SocketAddr, SocketAddr)>) -> Self {
        Self { ends, ..Self::default() }
    }

    /// Counts a read, which is empty at the end, and returns whether the client is found closed.
    pub fn finds_closed(&mut self, read: usize) -> bool {
        let Some((client, server)) = self.ends else { return false };
        self.is_due(read, clock::since_boot) && sockets::has_closed(client, server)
    }

    fn is_due(&mut self, read: usize, now: impl FnOnce() -> Mono) -> bool {
        self.unchecked_bytes += read as u64;
        if read > 0 && self.unchecked_bytes < UPLOAD_BYTES_MIN {
            return false;
        }
        let now = now();
        let is_due = now.since(*self.checked.get_or_insert(now)) >= CHECK_PERIOD;
        if is_due {
            self.checked = Some(now);
            self.unchecked_bytes = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_and_slow_upload_is_checked() {
        let large = UPLOAD_BYTES_MIN as usize;
        let mut watch = UploadWatch::default();
        let mut is_due = |read, periods: u32| {
            watch.is_due(read, || Mono::default().after(periods * CHECK_PERIOD))
        };
        assert!(!is_due(1, 0) && !is_due(large, 1) && !is_due(large, 1));
        assert!(is_due(1, 2) && !is_due(1, 3) && is_due(0, 3));
    }
}
