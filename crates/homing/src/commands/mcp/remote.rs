//! Opens streams to the peer's MCP service, applying the policy of `--retry`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::streams::StreamState;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Client, Code};
use homing_mcp_client::client::headers::ToolHeaders;
use homing_mcp_client::tunnel::{Holder, Tunnel, is_outage};
use homing_os::spelling::is_tag;
use homing_types::backoff::Backoff;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::limits::{APPROVAL_TIMEOUT, MEMBER_TIMEOUT, RETRY_DELAY, RETRY_DELAY_MAX};
use super::local::LocalClient;
use crate::commands::replica;
use crate::output;

/// The peer's service, and the client on whose behalf it is used.
#[derive(Debug)]
pub(super) struct Remote {
    pub(super) tunnel: Tunnel,
    pub(super) client: Arc<LocalClient>,
    pub(super) retry: bool,
    pub(super) tools: Mutex<ToolHeaders>,
    /// Asks about streams, on a connection that it keeps. A stream uses up its own connection.
    daemon: Client,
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
        Self {
            daemon: tunnel.client.clone().keep_connections(),
            tunnel,
            client,
            retry,
            tools: Mutex::default(),
            timeout,
            has_connected: AtomicBool::new(false),
        }
    }

    /// Opens a stream; with `--retry`, waits for the peer to become reachable or to approve.
    pub(super) async fn open(&self) -> Result<RawStream, ApiError> {
        let (started, mut delay) = (Instant::now(), RETRY_DELAY);
        loop {
            let error = match self.tunnel.open().await {
                Ok(stream) => {
                    self.has_connected.store(true, Ordering::Relaxed);
                    replica::announce(&self.tunnel.client, &self.tunnel.peer, stream.id).await;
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
            delay = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX).after(delay);
        }
    }

    /// Opens another stream to a host. For a request that `is_movable`, a silent member is left soon.
    pub(super) async fn open_at(
        &self,
        holder: &Holder,
        is_movable: bool,
    ) -> Result<RawStream, ApiError> {
        let opening = self.tunnel.open_at(holder);
        if !is_movable || !is_tag(&self.tunnel.peer) {
            return opening.await;
        }
        timeout(MEMBER_TIMEOUT, opening).await.unwrap_or_else(|_| {
            let message = format!("the session's member of {} is not answering", self.tunnel.peer);
            Err(ApiError::new(Code::PeerOffline, message))
        })
    }

    /// Returns whether the other end of a stream is about to stop, or has just done so.
    pub(super) async fn is_leaving(&self, stream_id: u64) -> bool {
        let report = self.daemon.stream_outcome(stream_id).await;
        report.is_ok_and(|it| it.peer_is_leaving || it.state != StreamState::Open)
    }

    /// Returns whether a stream's service was exposed with `--sticky`.
    pub(super) async fn is_sticky(&self, stream_id: u64) -> bool {
        self.daemon.stream_outcome(stream_id).await.is_ok_and(|report| report.sticky)
    }

    /// Returns whether an idle session looks for another host after this error, or waits for its own.
    pub(super) fn looks_elsewhere(&self, error: &ApiError) -> bool {
        let may_have_other = self.retry || is_tag(&self.tunnel.peer);
        error.code.denies_access() || (may_have_other && is_outage(error))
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
