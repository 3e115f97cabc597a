//! What is known about the failure of a stream's programs.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use homing_api::{ApiError, Code};
use homing_transport::reset::ResetCause;
use tokio::sync::Notify;

/// Whose program has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The local one. An end of its output is not to be trusted.
    Local,
    /// The local one, after it had ended its output.
    LocalAfterEnd,
    Peer,
}

/// What decides the delivery of one stream's last bytes.
#[derive(Debug, Default)]
pub(super) struct Ending {
    pub(super) failure: OnceLock<Failure>,
    pub(super) failed: Notify,
    /// Whether the end of the output has been sent.
    pub(super) is_finished: AtomicBool,
    /// Whether all reads pass through the stream's own methods.
    pub(super) is_counted: AtomicBool,
    pub(super) has_given_receipt: AtomicBool,
}

impl Ending {
    pub(super) fn failure(&self) -> Option<Failure> {
        self.failure.get().copied()
    }

    pub(super) fn has_failed_locally(&self) -> bool {
        self.failure().is_some_and(|failure| failure != Failure::Peer)
    }

    /// Resolves once, after the first failure.
    pub(super) async fn failed(&self) {
        self.failed.notified().await;
    }

    /// Returns whether a reset from the peer comes after bytes that it wants delivered.
    pub(super) fn is_announced(&self, cause: ResetCause) -> bool {
        matches!(cause, ResetCause::Exited | ResetCause::Aborted)
            && self.has_given_receipt.load(Relaxed)
    }
}

/// Builds the error for a local end that closed before the stream ended.
pub(crate) fn gone() -> ApiError {
    ApiError::new(Code::StreamBroken, "the local program closed the stream early")
}
