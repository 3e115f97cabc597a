//! Opens streams to the peer's MCP service, applying the policy of `--retry`.
//!
//! For a tag, all streams go to one member, which has the session. When that member takes no more
//! streams, another is chosen, and the transports treat this like a restart of the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Code};
use homing_node::spelling::is_tag;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::limits::{APPROVAL_TIMEOUT, MEMBER_TIMEOUT, RETRY_DELAY, RETRY_DELAY_MAX};
use super::local::LocalClient;
use crate::commands::replica;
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
    /// The node ID of the member that stands for a tag. It is locked while one is being chosen.
    member: Mutex<Option<String>>,
}

impl Remote {
    pub(super) fn new(
        tunnel: Tunnel,
        client: Arc<LocalClient>,
        retry: bool,
        timeout: Option<Duration>,
    ) -> Self {
        let (has_connected, member) = (AtomicBool::new(false), Mutex::new(None));
        Self { tunnel, client, retry, timeout, has_connected, member }
    }

    /// Opens a stream; with `--retry`, waits for the peer to become reachable or to approve.
    pub(super) async fn open(&self) -> Result<RawStream, ApiError> {
        let (started, mut delay) = (Instant::now(), RETRY_DELAY);
        loop {
            let error = match self.open_once().await {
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

    /// Returns whether `--retry` was given and the other end of a stream is about to stop.
    pub(super) async fn is_leaving(&self, stream_id: u64) -> bool {
        let outcome = self.tunnel.client.full_stream_outcome(stream_id);
        self.retry && outcome.await.is_ok_and(|outcome| outcome.peer_is_leaving)
    }

    /// Lets the next stream go to any member of the tag, because the session is over.
    pub(super) async fn release_member(&self) {
        *self.member.lock().await = None;
    }

    async fn open_once(&self) -> Result<RawStream, ApiError> {
        if !is_tag(&self.tunnel.peer) {
            return self.tunnel.open().await;
        }
        let current = self.member.lock().await.clone();
        if let Some(current) = &current {
            match timeout(MEMBER_TIMEOUT, self.tunnel.open_to(current)).await {
                Ok(Err(error)) if !is_lost(&error) => return Err(error),
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        let mut member = self.member.lock().await;
        // Parallel requests must end up with the same member.
        if let Some(chosen) = member.clone().filter(|chosen| Some(chosen) != current.as_ref()) {
            drop(member);
            return self.tunnel.open_to(&chosen).await;
        }
        let stream = self.tunnel.open().await?;
        *member = Some(stream.peer.clone());
        replica::announce(&self.tunnel.client, &self.tunnel.peer, stream.id).await;
        Ok(stream)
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

/// Returns whether the member that has the session is gone, or no longer serves this agent.
fn is_lost(error: &ApiError) -> bool {
    is_outage(error)
        || error.code.denies_access()
        || matches!(error.code, Code::NoSuchService | Code::NotFound)
}

/// Returns whether every later message would fail in the same way, so that the command should exit.
pub(super) fn is_fatal(error: &ApiError) -> bool {
    error.code.denies_access() || error.code == Code::DaemonNotRunning
}
