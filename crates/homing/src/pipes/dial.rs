//! Opens streams to a peer's service, retrying transient failures.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use homing_api::client::{RawStream, SocketStream, percent_encode};
use homing_api::operations::CONNECT;
use homing_api::places::PeerService;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Client, Code};
use homing_streams::forward::{Reports, expect_bytes};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a reconnect waits for a silent peer. The daemon needs 5 s to detect a dead connection.
const ATTEMPT_MAX: Duration = Duration::from_secs(8);
/// The timeout for the host's preamble.
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens streams to one service.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) client: Client,
    pub(crate) to: PeerService,
    /// The preamble required from the host.
    pub(crate) preamble: Option<Preamble>,
}

/// The bytes with which a host announces sessions or datagrams.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Preamble {
    pub(crate) bytes: [u8; 5],
    /// The error message for a missing preamble.
    pub(crate) missing: &'static str,
    pub(crate) hint: &'static str,
}

impl Dialer {
    async fn once(&self, within: Duration) -> Result<RawStream, ApiError> {
        let PeerService { peer, service } = &self.to;
        let mut stream = self.client.connect(peer, service.as_str(), within).await?;
        match &self.preamble {
            Some(preamble) => preamble.expect(&mut stream).await?,
            None => expect_bytes(stream.protocol)?,
        }
        Ok(stream)
    }

    /// Retries until `deadline` while `should_retry` accepts the error.
    pub(crate) async fn until(
        &self,
        deadline: Instant,
        should_retry: fn(&ApiError) -> bool,
    ) -> Result<RawStream, ApiError> {
        attempts(deadline, should_retry, |within| self.once(within)).await
    }

    /// Opens a stream for a socket that `forward` has accepted, retrying until `deadline`.
    pub(crate) async fn socket_until(
        &self,
        deadline: Instant,
        is_shared: bool,
    ) -> Result<SocketStream, ApiError> {
        let PeerService { peer, service } = &self.to;
        let once = |within: Duration| async move {
            let path = format!(
                "{CONNECT}?peer={}&service={service}&timeout_ms={}&forward=true&shared={is_shared}",
                percent_encode(peer),
                within.as_millis()
            );
            let stream = self.client.upgrade_socket(&path).await?;
            expect_bytes(stream.protocol).map(|()| stream)
        };
        attempts(deadline, is_transient, once).await
    }

    /// Lets the daemon accept on `listener`, and make the first attempt for each connection.
    /// Returns `None` if it is not running.
    pub(crate) async fn hand_over_listener(
        &self,
        listener: BorrowedFd<'_>,
        within: Duration,
        reports_all: bool,
        is_shared: bool,
    ) -> Option<Reports> {
        let PeerService { peer, service } = &self.to;
        let daemon = self.client.connect_listener(peer, service.as_str(), within, is_shared);
        Reports::start(daemon.await.ok()?, listener, reports_all).await.ok()
    }

    /// Reconnects a session. A daemon that lost its store relearns trust from its peers, so only an
    /// explicit refusal stops the retries.
    pub(crate) async fn again(&self, deadline: Instant) -> Result<RawStream, ApiError> {
        // The daemon extends such an attempt while the host is only busy.
        let patient = Self { client: self.client.clone().await_evidence(true), ..self.clone() };
        let once = |within: Duration| patient.once(within.min(ATTEMPT_MAX));
        let mut before = None;
        loop {
            let began = Instant::now();
            let error = match attempts(deadline, is_transient_on_reconnect, once).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            let late = Instant::now() + RETRY_DELAY >= deadline;
            if late || error.code != Code::PeerNotTrusted {
                return Err(error);
            }
            let shown = self.client.trust_show(&self.to.peer).await;
            let now = shown.ok().map(|shown| shown.entry.trust.state);
            let before_this = before.filter(|_| began.elapsed() < ATTEMPT_MAX);
            if is_refusal(before_this, now) {
                return Err(error);
            }
            before = now;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns whether the trust states after the last two failed attempts show a refusal. One sample
/// is not enough, since trust may arrive just after an attempt. `None` means the state is unknown.
fn is_refusal(before: Option<TrustState>, now: Option<TrustState>) -> bool {
    use TrustState::{Mutual, None as Nothing, Pending, Requested};
    match now {
        None | Some(Nothing | Requested) => false,
        // Our grant may be withheld until our newest record is known.
        Some(Mutual | Pending) => before == now,
        Some(_) => true,
    }
}

/// Calls `once` with the time that is left, until success, a permanent error or `deadline`.
///
/// An attempt gets all the time. A stream that is given up still takes a place at a busy host.
async fn attempts<T, F: Future<Output = Result<T, ApiError>>>(
    deadline: Instant,
    should_retry: fn(&ApiError) -> bool,
    once: impl Fn(Duration) -> F,
) -> Result<T, ApiError> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let error = match once(left).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        pause_for_retry(error, deadline, should_retry).await?;
    }
}

/// Waits until the next attempt is due, or returns `error` if there is to be none.
pub(crate) async fn pause_for_retry(
    error: ApiError,
    deadline: Instant,
    should_retry: fn(&ApiError) -> bool,
) -> Result<(), ApiError> {
    if !should_retry(&error) || Instant::now() + RETRY_DELAY >= deadline {
        return Err(error);
    }
    tokio::time::sleep(RETRY_DELAY).await;
    Ok(())
}

impl Preamble {
    async fn expect(&self, stream: &mut RawStream) -> Result<(), ApiError> {
        let mut output = [0; 5];
        match timeout(PREAMBLE_TIMEOUT, stream.io.read_exact(&mut output)).await {
            Ok(Ok(_)) if output == self.bytes => Ok(()),
            // A broken stream does not imply a protocol mismatch.
            Ok(Err(error)) => {
                Err(ApiError::new(Code::StreamBroken, "the stream broke right after opening")
                    .why(error.to_string())
                    .hint("check the listener's output on the other side"))
            }
            _ => Err(ApiError::new(Code::Usage, self.missing).hint(self.hint)),
        }
    }
}

/// Returns whether a retry may succeed because the peer or the daemon is only down or busy.
pub(crate) fn is_transient(error: &ApiError) -> bool {
    error.retryable && error.code != Code::TargetDown
}

/// Also retries a missing service or peer, since either daemon may still be starting.
fn is_transient_on_reconnect(error: &ApiError) -> bool {
    error.retryable || matches!(error.code, Code::NoSuchService | Code::NotFound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_stops_reconnect_attempts() {
        use TrustState::{Expired, Mutual, None as Nothing, Pending, RevokedByPeer, RevokedByUs};
        // Trust arrived between the attempt and the query.
        assert!(!is_refusal(None, Some(Mutual)) && !is_refusal(Some(Nothing), Some(Mutual)));
        assert!(!is_refusal(None, Some(Nothing)) && !is_refusal(Some(Nothing), Some(Pending)));
        // The daemon died in between.
        assert!(!is_refusal(Some(Mutual), None));
        // The peer refuses despite our trust, or its request is still pending.
        assert!(is_refusal(Some(Mutual), Some(Mutual)) && is_refusal(Some(Pending), Some(Pending)));
        for no in [RevokedByPeer, RevokedByUs, Expired] {
            assert!(is_refusal(None, Some(no)) && is_refusal(Some(Mutual), Some(no)));
        }
    }
}
