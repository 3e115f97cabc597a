//! The signals that stop a command.

use homing_api::{ApiError, Code};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The exit status of a process that SIGTERM has ended.
pub(crate) const TERMINATED: u8 = 143;

/// Starts listening for SIGTERM.
pub(crate) fn terminate() -> Result<Signal, ApiError> {
    signal(SignalKind::terminate())
        .map_err(|e| ApiError::new(Code::Internal, format!("cannot handle signals: {e}")))
}
