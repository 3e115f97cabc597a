//! Opens streams to the peer's MCP service, applying the policy of `--retry`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Code};
use tokio::time::Instant;

use super::limits::{APPROVAL_TIMEOUT, RETRY_DELAY, RETRY_DELAY_MAX};
use super::local::LocalClient;
use crate::commands::tunnel::Tunnel;
use crate::output;
use crate::pipes::dial::is_outage;

/// The peer's service, and the client on whose behalf it is used.
#[derive(Debug)]
pub(super) struct Remote {
    pub(super) tunnel: Tunnel,
    pub(super) client: Arc<LocalClient>,
    retry: bool,
    timeout: Option<Duration>,
    has_connected: AtomicBool,
}

impl Remote {
    pub(super) fn new(
        tunnel: Tunnel,
        client: Arc<LocalClient>,
        retry: bool,
        timeout: Option<Duration>,
    ) -> Self {
        Self { tunnel, client, retry, timeout, has_connected: AtomicBool::new(false) }
    }

    /// Opens a stream; with `--retry`, waits for the peer to become reachable or to approve.
    pub(super) async fn open(&self) -> Result<RawStream, ApiError> {
        let (started, mut delay) = (Instant::now(), RETRY_DELAY);
        loop {
            let error = match self.tunnel.open().await {
                Ok(stream) => {
                    self.has_connected.store(true, Ordering::Relaxed);
                    return Ok(stream);
                }
                Err(error) => error,
            };
            // Without this limit the process would outlive a client that has exited.
            let timeout = self.timeout.or(self.client.input_ended().then_some(RETRY_DELAY_MAX));
            let is_late = |limit| started.elapsed() >= limit;
            let retries = if self.expects_approval(&error).await {
                !is_late(timeout.unwrap_or(APPROVAL_TIMEOUT))
            } else {
                self.retries(&error) && !timeout.is_some_and(is_late)
            };
            if !retries {
                return Err(error);
            }
            output::inform(&format!("{error}; retrying"));
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// Returns whether `--retry` was given and the first stream failed only because the answer to
    /// our handshake had not arrived. It may have arrived since.
    async fn expects_approval(&self, error: &ApiError) -> bool {
        let is_first = !self.has_connected.load(Ordering::Relaxed);
        if !self.retry || !is_first || error.code != Code::PeerNotTrusted {
            return false;
        }
        let shown = self.tunnel.client.trust_show(&self.tunnel.peer).await;
        shown.is_ok_and(|shown| {
            matches!(shown.entry.trust.state, TrustState::Requested | TrustState::Mutual)
        })
    }

    /// Returns whether `--retry` was given and covers this error.
    pub(super) fn retries(&self, error: &ApiError) -> bool {
        // A daemon that was running earlier is probably restarting.
        let is_restarting =
            error.code == Code::DaemonNotRunning && self.has_connected.load(Ordering::Relaxed);
        self.retry && (is_outage(error) || is_restarting)
    }
}

/// Returns whether every later message would fail in the same way, so that the command should exit.
pub(super) fn is_fatal(error: &ApiError) -> bool {
    error.code.denies_access() || error.code == Code::DaemonNotRunning
}
