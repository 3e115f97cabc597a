//! How long a call to a peer may take.

use std::time::Duration;

use crate::limits::{BUSY_MAX, SILENCE_MAX};

/// How long a call may take to reach its peer.
#[derive(Clone, Copy, Debug)]
pub struct CallLimit {
    /// The time allowed before any extension.
    pub timeout: Duration,
    /// Whether the call goes on while its peer is busy or being replaced, as the user chose no
    /// timeout.
    pub extensible: bool,
}

impl CallLimit {
    /// The limit for a client that cannot choose a timeout.
    pub const PATIENT: Self = Self { timeout: SILENCE_MAX, extensible: true };

    /// Returns the time allowed with all extensions.
    pub(crate) fn total(self) -> Duration {
        if self.extensible { self.timeout.max(BUSY_MAX) } else { self.timeout }
    }
}
