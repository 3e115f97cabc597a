//! An HTTP client for peers' services, through the local API.
//!
//! Each request opens its own stream, which takes one round trip. Dropping the response cancels it.
//! A kept stream would be cheaper, but a request that is written to one whose host has just died may
//! have run. One that cannot open its stream certainly has not, and so can go to a successor.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::streams::{Protocol, StreamState};
use homing_api::{ApiError, Client, Code, HOMING};
use homing_gateway::hop::UNPROCESSED;
use homing_types::Service;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HOST, HeaderValue};
use hyper::{HeaderMap, Request, Response, StatusCode};

/// The maximum size of a buffered body.
pub const BODY_BYTES_MAX: usize = 16 * 1_024 * 1_024;

/// An HTTP client for one service of one peer.
#[derive(Clone, Debug)]
pub struct Tunnel {
    /// The local daemon.
    pub client: Client,
    /// Name, address, node ID or tag.
    pub peer: String,
    /// The service's name.
    pub service: String,
    /// The timeout for opening a stream.
    pub timeout: Duration,
}

/// The run of an agent that holds a session or a task.
#[derive(Debug)]
pub struct Holder {
    /// The agent's node ID or name.
    pub member: String,
    /// The latest stream to it, by which the daemon knows the run. It forgets old streams.
    stream_id: AtomicU64,
}

impl Holder {
    /// Stands for the run at the other end of a stream.
    pub fn of(stream: &RawStream) -> Self {
        Self { member: stream.peer.clone(), stream_id: stream.id.into() }
    }

    /// Stands for an agent's current run. No stream has this ID.
    pub fn named(peer: &str) -> Self {
        Self { member: peer.to_owned(), stream_id: u64::MAX.into() }
    }
}

impl Tunnel {
    /// Creates the client without opening a stream.
    pub fn new(client: &Client, peer: &str, service: &Service, timeout: Duration) -> Self {
        Self {
            client: client.clone(),
            peer: peer.to_owned(),
            service: service.to_string(),
            timeout,
        }
    }

    /// Opens a stream to the service.
    pub async fn open(&self) -> Result<RawStream, ApiError> {
        let stream = self.client.connect(&self.peer, &self.service, self.timeout).await?;
        check_protocol(&self.peer, &self.service, stream.protocol)?;
        Ok(stream)
    }

    /// Opens a stream to a holder, even while it drains. It then leaves new work [unread](is_unread).
    pub async fn open_at(&self, holder: &Holder) -> Result<RawStream, ApiError> {
        let Self { client, service, timeout, .. } = self;
        let earlier = holder.stream_id.load(Ordering::Relaxed);
        let stream = client.connect_continuing(&holder.member, service, *timeout, earlier).await?;
        holder.stream_id.store(stream.id, Ordering::Relaxed);
        check_protocol(&self.peer, service, stream.protocol)?;
        Ok(stream)
    }

    /// Builds the error for work that a draining host does not take.
    pub fn host_is_leaving(&self) -> ApiError {
        let message = format!("the host of the session with {} is stopping", self.peer);
        ApiError::new(Code::StreamBroken, message)
    }

    /// Sends a request on an open stream and waits for the response headers.
    pub async fn exchange(
        &self,
        stream: RawStream,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ApiError> {
        let id = stream.id;
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("localhost"));
        match homing_http::client::send(stream.io, request).await {
            Ok(response) => Ok(response),
            Err(error) => Err(self.why(id, &error).await),
        }
    }

    /// Opens a stream and sends one request.
    pub async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ApiError> {
        self.exchange(self.open().await?, request).await
    }

    /// Returns the daemon's error for a broken stream, or else the HTTP error.
    async fn why(&self, id: u64, error: &hyper::Error) -> ApiError {
        match self.client.stream_outcome(id).await {
            Ok(outcome) if outcome.state == StreamState::Broken => {
                outcome.error.unwrap_or_else(|| self.broken(error))
            }
            _ => self.broken(error),
        }
    }

    /// Builds the error for an incomplete response.
    pub fn broken(&self, error: &dyn std::fmt::Display) -> ApiError {
        let message =
            format!("service {} on {} closed the connection early", self.service, self.peer);
        ApiError::new(Code::StreamBroken, message)
            .why(error.to_string())
            .hint("is the program behind the service running, and does it speak HTTP?")
    }

    /// Reads a body of at most [`BODY_BYTES_MAX`].
    pub async fn whole(&self, response: Response<Incoming>) -> Result<Bytes, ApiError> {
        let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
        body.map(http_body_util::Collected::to_bytes).map_err(|error| {
            if error.is::<LengthLimitError>() { self.too_large() } else { self.broken(&error) }
        })
    }

    /// Builds the error for an answer over [`BODY_BYTES_MAX`].
    pub fn too_large(&self) -> ApiError {
        let message =
            format!("the answer of service {} on {} is too large", self.service, self.peer);
        ApiError::new(Code::LimitReached, message)
            .why(format!("this client holds at most {} MiB of one answer", BODY_BYTES_MAX >> 20))
            .hint(format!(
                "use another client, with the URL from: {HOMING} url {}/{}",
                self.peer, self.service
            ))
    }
}

/// Returns whether `--retry` waits for this failure of the peer, the path or the service to end.
pub fn is_outage(error: &ApiError) -> bool {
    use Code::{NoRoute, PeerOffline, RelayUnavailable, StreamBroken, TargetDown, Timeout};
    matches!(
        error.code,
        NoRoute | PeerOffline | RelayUnavailable | StreamBroken | TargetDown | Timeout
    )
}

/// Returns whether a holder cannot be reached, or no longer serves this agent.
pub fn is_gone(error: &ApiError) -> bool {
    is_outage(error)
        || error.code.denies_access()
        || matches!(error.code, Code::NoSuchService | Code::NotFound | Code::DaemonNotRunning)
}

/// Returns whether a host has not passed a request on, because it drains or its program is down.
pub fn is_unread(status: StatusCode, headers: &HeaderMap) -> bool {
    status.is_server_error() && headers.contains_key(UNPROCESSED)
}

/// Fails if a service has a protocol that no HTTP or MCP client speaks.
pub fn check_protocol(peer: &str, service: &str, protocol: Protocol) -> Result<(), ApiError> {
    let hint = match protocol {
        Protocol::Bytes | Protocol::Http => return Ok(()),
        Protocol::Sessions => format!("{HOMING} forward PORT {peer}/{service} --resume"),
        Protocol::Datagrams => format!("{HOMING} forward udp:PORT {peer}/{service}"),
    };
    let message = format!("service {service} on {peer} only accepts {}", protocol.as_str());
    Err(ApiError::new(Code::Usage, message).hint(hint))
}
