//! An outgoing stream before its first byte: what its host has said, and whether it is needed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use homing_api::streams::Handling;
use homing_api::{ApiError, Code};
use homing_core::replicas::Outcome;
use tokio::io::AsyncReadExt;

use super::Stream;
use crate::calls::OutcomeSink;

/// The most of a greeting that is read at once. The rest stays in the stream.
const GREETING_BYTES_MAX: usize = 1_024;

impl Stream {
    /// Returns how the host treats the service.
    pub fn handling(&self) -> Handling {
        self.open.entry.handling.get().copied().unwrap_or_default()
    }

    pub(crate) fn set_handling(&self, handling: Handling) {
        self.open.entry.handling.get_or_init(|| handling);
        self.watch_peer(handling);
    }

    /// Waits for the host's first bytes. Returns none if the stream ends or breaks. Cancel-safe.
    pub async fn read_greeting(&mut self) -> Vec<u8> {
        let mut greeting = Vec::with_capacity(GREETING_BYTES_MAX);
        let severed = self.severed();
        let read = tokio::select! {
            biased;
            () = severed => Ok(0),
            read = self.read_buf(&mut greeting) => read,
        };
        // QUIC reports a reset only once, and a clean end after that.
        if let Err(error) = read {
            self.open.entry.calls.report(Outcome::Failed);
            self.open.entry.cut(error.downcast::<ApiError>().unwrap_or_else(|error| {
                let message = format!("lost the connection to {}", self.peer().fmt_short());
                ApiError::new(Code::StreamBroken, message).why(error.to_string())
            }));
        }
        greeting
    }

    /// Makes the stream count as one call at its member of a tag.
    pub(crate) fn hold_lease(&self, lease: Arc<dyn OutcomeSink>) {
        *self.lease.lock() = Some(lease);
    }

    /// Stops counting it, because each request on it has a lease of its own.
    pub fn end_lease(&self) {
        *self.lease.lock() = None;
    }

    /// Works like [`Stream::cut`] for a stream that was not needed, which is not a failed call. A
    /// clean end would reach the host's program as an empty input.
    pub fn dismiss(&self) {
        self.open.entry.is_dismissed.store(true, Ordering::Release);
        self.cut();
    }
}
