//! The typed client: HTTP/1.1 over the daemon's Unix socket, by default one connection per request.
//!
//! Every method fails with an [`ApiError`]: either the daemon's own, or `daemon_not_running`,
//! `version_incompatible`, `timeout` or `internal` for a transport failure.

mod calls;
mod content;
mod kept;
mod rows;
mod tools;
mod upgrade;

pub(crate) use rows::method;
pub use upgrade::{RawStream, SocketStream};

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixSocket;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::error::{ApiError, Code};
use crate::events::Event;
use crate::hint::{HOMING, HomeFlag};
use crate::operations as op;
use crate::sse::{SseDecoder, SseEvent};
use crate::{
    API_MAJOR, BODY_BYTES_MAX, HEADER_API, HEADER_AWAIT_EVIDENCE, HEADER_HOME, HEADER_VERSION,
};

/// A client of one daemon; cheap to clone.
#[derive(Clone, Debug)]
pub struct Client {
    socket: PathBuf,
    daemon_version: std::sync::Arc<std::sync::OnceLock<String>>,
    awaits_evidence: bool,
    kept: Option<std::sync::Arc<kept::KeptConnections>>,
}

/// A raw response, for `homing api`.
#[derive(Clone, Debug)]
pub struct RawResponse {
    /// HTTP status.
    pub status: u16,
    /// The value of the `Content-Type` header.
    pub content_type: String,
    /// The body, at most [`BODY_BYTES_MAX`].
    pub body: Vec<u8>,
}

/// A stream of events; ends when the daemon stops.
#[derive(Debug)]
pub struct EventStream {
    body: Incoming,
    decoder: SseDecoder,
}

/// The size of `sun_path`, minus the terminating NUL.
pub const SOCKET_PATH_BYTES_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };
/// How long to wait for a response before checking that the daemon is alive.
const LIVENESS_CHECK_DELAY: Duration = Duration::from_secs(5);
/// The timeout of that check; generous, so that a loaded machine is not mistaken for a hung daemon.
const ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a second check, since this process may have been suspended during the first.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Creates a client for the daemon at `socket`, without connecting.
    #[must_use]
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into(),
            daemon_version: std::sync::Arc::default(),
            awaits_evidence: false,
            kept: None,
        }
    }

    /// Lets a connect or ping take up to four seconds longer than its timeout if attestation is
    /// what delays it. This suits a short default timeout that the user did not choose.
    #[must_use]
    pub fn await_evidence(self, awaits_evidence: bool) -> Self {
        Self { awaits_evidence, ..self }
    }

    /// Makes it use a connection again, which suits a command that runs long and makes many requests.
    #[must_use]
    pub fn keep_connections(self) -> Self {
        Self { kept: Some(std::sync::Arc::default()), ..self }
    }

    /// Returns the path of the daemon's socket.
    #[must_use]
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns the daemon's program version, which is known after its first response.
    #[must_use]
    pub fn daemon_version(&self) -> Option<&str> {
        self.daemon_version.get().map(String::as_str)
    }

    /// Sends a `GET` request and parses the JSON response.
    pub async fn fetch<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.call(Method::GET, path, None).await
    }

    /// Sends a `POST` request with a JSON body and parses the JSON response.
    pub async fn post<B: Serialize, T: DeserializeOwned>(
        &self,
        path: &str,
        body: &B,
    ) -> Result<T, ApiError> {
        self.submit(path, body).await
    }

    /// Sends any request and returns the response unparsed.
    ///
    /// # Errors
    /// Fails only on transport errors; an HTTP error status is returned as a response.
    pub async fn raw(
        &self,
        method: &str,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<RawResponse, ApiError> {
        let method = Method::from_bytes(method.as_bytes()).map_err(|_| {
            ApiError::new(Code::Usage, format!("{method:?} is not a valid HTTP method"))
        })?;
        let response = self.send(method, path, body).await?;
        let content_type = header(&response, CONTENT_TYPE.as_str()).unwrap_or_default();
        let status = response.status().as_u16();
        Ok(RawResponse { status, content_type, body: read_body(response).await? })
    }

    /// Opens a Server-Sent Events stream with `GET`, or with `POST` if there is a body.
    pub async fn stream_events(
        &self,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<EventStream, ApiError> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        self.call(method, path, body).await
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Response<Incoming>, ApiError> {
        let mut request = Request::builder().method(method).uri(path);
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        self.exchange(request, body.unwrap_or_default()).await
    }

    async fn exchange(
        &self,
        mut request: hyper::http::request::Builder,
        body: Vec<u8>,
    ) -> Result<Response<Incoming>, ApiError> {
        if self.awaits_evidence {
            request = request.header(HEADER_AWAIT_EVIDENCE, "true");
        }
        if let Some(home) = HomeFlag::current().to_header() {
            request = request.header(HEADER_HOME, home);
        }
        let request = request
            .header(HOST, "homing")
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| ApiError::new(Code::Usage, format!("the request is malformed: {e}")))?;
        let response = tokio::select! { biased;
            response = self.transmit(request) => response?,
            () = self.until_silent() => return Err(self.is_stuck()),
        };
        self.check_version(&response)?;
        Ok(response)
    }

    async fn transmit(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ApiError> {
        loop {
            let kept = self.kept.as_ref().and_then(|kept| kept.take());
            let was_kept = kept.is_some();
            let mut sender = match kept {
                Some(sender) => sender,
                None => self.connect_daemon().await?,
            };

            let mut failure = match sender.try_send_request(request).await {
                Ok(response) => {
                    if let Some(kept) = &self.kept {
                        kept.put(sender);
                    }
                    return Ok(response);
                }
                Err(failure) => failure,
            };
            // The daemon has closed the connection before any of the request was written.
            request = failure
                .take_message()
                .filter(|_| was_kept)
                .ok_or_else(|| hung_up(failure.error()))?;
        }
    }

    /// Boxed, so that hyper's connection is compiled once, in this crate, which is optimised for speed.
    #[async_recursion::async_recursion(Sync)]
    async fn connect_daemon(&self) -> Result<SendRequest<Full<Bytes>>, ApiError> {
        let stream =
            crate::unix_socket::connect(&self.socket).await.map_err(|e| self.not_running(&e))?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|e| internal("the connection to the daemon", &e))?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    /// Completes once the daemon has stopped responding. Some operations are slow, so a request
    /// has no other deadline.
    async fn until_silent(&self) {
        loop {
            sleep(LIVENESS_CHECK_DELAY).await;
            if !self.responds_within(ALIVE_TIMEOUT).await
                && !self.responds_within(RECHECK_TIMEOUT).await
            {
                return;
            }
        }
    }

    /// Returns whether the daemon responds to a trivial request. A failure always takes the whole
    /// `limit`, because a daemon that stops closes its socket before its last answers are read.
    async fn responds_within(&self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        let asked = async {
            let mut sender = self.connect_daemon().await.ok()?;
            let request = Request::get(op::VERSION).header(HOST, "homing");
            sender.send_request(request.body(Full::new(Bytes::new())).ok()?).await.ok()
        };
        let responds = timeout(limit, asked).await.is_ok_and(|answer| answer.is_some());
        if !responds {
            sleep_until(deadline).await;
        }
        responds
    }

    fn is_stuck(&self) -> ApiError {
        let home = self.socket.parent().unwrap_or(Path::new("."));
        ApiError::new(Code::Timeout, "the daemon is not responding")
            .why(format!("it listens at {} but did not reply", self.socket.display()))
            .hint(format!(
                "{HOMING} daemon logs; if it stays stuck: kill -9 $(cat {}), then {HOMING} up",
                crate::hint::shell_path(home.join("daemon.pid"))
            ))
    }

    fn check_version(&self, response: &Response<Incoming>) -> Result<(), ApiError> {
        if let Some(version) = header(response, HEADER_VERSION) {
            let _ = self.daemon_version.set(version);
        }
        match header(response, HEADER_API).map(|v| v.parse::<u32>()) {
            Some(Ok(API_MAJOR)) => Ok(()),
            other => Err(ApiError::new(
                Code::VersionIncompatible,
                "this program and the daemon use different versions of the local API",
            )
            .why(format!("here: {API_MAJOR}, daemon: {}", describe_major(other)))
            .hint(format!(
                "restart the daemon with this version: {HOMING} down, then {HOMING} up"
            ))),
        }
    }

    fn not_running(&self, error: &std::io::Error) -> ApiError {
        let socket = self.socket.display();
        match error.kind() {
            _ if is_sandboxed(error) => {
                ApiError::new(Code::PermissionDenied, "this process may not use Unix sockets")
                    .why(format!("a sandbox or security policy refuses them: {error}"))
                    .hint(format!(
                        "allow {socket} in the sandbox; or run the daemon outside, and make its \
                         gateway the sandbox's HTTP proxy"
                    ))
            }
            ErrorKind::PermissionDenied => ApiError::new(
                Code::PermissionDenied,
                "the daemon's socket belongs to another user",
            )
            .why(format!("{socket}: {error}"))
            .hint(
                "run as the user who started the daemon, or select another agent with --home DIR",
            ),
            ErrorKind::TimedOut => self.is_stuck(),
            ErrorKind::InvalidInput => {
                ApiError::new(Code::ConfigInvalid, "the socket path is too long")
                    .why(format!(
                        "{socket}: a Unix socket path is limited to {SOCKET_PATH_BYTES_MAX} bytes"
                    ))
                    .hint("choose a shorter path with --home DIR or HOMING_HOME")
            }
            _ => ApiError::new(Code::DaemonNotRunning, "the daemon is not running")
                .why(format!("nothing is listening at {socket}"))
                .hint(format!("{HOMING} up")),
        }
    }
}

/// Returns whether a connection failed because of a sandbox. A file's mode gives `EACCES` instead,
/// and only after the socket has been created.
fn is_sandboxed(error: &std::io::Error) -> bool {
    const EPERM: i32 = 1;
    const EAFNOSUPPORT: i32 = if cfg!(target_os = "linux") { 97 } else { 47 };
    matches!(error.raw_os_error(), Some(EPERM | EAFNOSUPPORT))
        || (error.kind() == ErrorKind::PermissionDenied && UnixSocket::new_stream().is_err())
}

impl EventStream {
    /// Returns the next event, or `None` if the daemon has ended the stream.
    ///
    /// # Errors
    /// `internal` when the connection breaks or an event is too long.
    pub async fn recv(&mut self) -> Result<Option<SseEvent>, ApiError> {
        loop {
            if let Some(event) = self.decoder.poll_event() {
                return Ok(Some(event));
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            let frame = frame.map_err(|e| hung_up(&e))?;
            if let Some(bytes) = frame.data_ref() {
                self.decoder.push(bytes).map_err(|e| internal("the event stream", &e))?;
            }
        }
    }

    /// Returns the next event of `GET /v1/events`.
    ///
    /// # Errors
    /// Fails like [`EventStream::recv`], and if the event does not match the schema.
    pub async fn recv_event(&mut self) -> Result<Option<Event>, ApiError> {
        let Some(event) = self.recv().await? else { return Ok(None) };
        serde_json::from_str(&event.data).map(Some).map_err(|e| internal("an event", &e))
    }
}

/// Appends the query parameters that have a value to `path`.
#[must_use]
pub fn with_query(path: &str, query: &[(&str, Option<&str>)]) -> String {
    let given = query.iter().filter_map(|(key, value)| value.map(|v| (key, v)));
    let pairs: Vec<_> = given.map(|(key, v)| format!("{key}={}", percent_encode(v))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

/// Escapes everything except unreserved characters (RFC 3986 §2.1).
#[must_use]
pub fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

async fn read_error(response: Response<Incoming>) -> ApiError {
    let status = response.status();
    match read_body(response).await {
        Ok(body) => serde_json::from_slice(&body).unwrap_or_else(|_| {
            ApiError::new(Code::Internal, format!("the daemon returned HTTP {status}"))
        }),
        Err(error) => error,
    }
}

async fn read_body(response: Response<Incoming>) -> Result<Vec<u8>, ApiError> {
    let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
    body.map(|b| b.to_bytes().to_vec()).map_err(|e| {
        ApiError::new(Code::Internal, format!("the daemon's response was interrupted: {e}"))
    })
}

fn header(response: &Response<Incoming>, name: &str) -> Option<String> {
    response.headers().get(name)?.to_str().ok().map(str::to_owned)
}

fn describe_major(major: Option<Result<u32, std::num::ParseIntError>>) -> String {
    match major {
        Some(Ok(number)) => number.to_string(),
        _ => "unknown".to_owned(),
    }
}

fn internal(what: &str, error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("{what}: {error}"))
}

fn hung_up(error: &hyper::Error) -> ApiError {
    ApiError::new(Code::DaemonNotRunning, "the daemon closed the connection")
        .why(error.to_string())
        .hint(format!("{HOMING} daemon status, then {HOMING} daemon logs"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_contain_only_the_given_parameters() {
        assert_eq!(with_query("/v1/status", &[("peer", None)]), "/v1/status");
        let query = [("peer", Some("fd3a::1")), ("service", Some("a b"))];
        assert_eq!(with_query("/v1/connect", &query), "/v1/connect?peer=fd3a%3A%3A1&service=a%20b");
    }

    #[tokio::test]
    async fn an_answer_counts_even_if_the_daemon_has_dropped_a_liveness_check() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let socket = std::env::temp_dir().join(format!("homing-{}.sock", std::process::id()));
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let client = Client::new(&socket);
        let daemon = async {
            let mut request = listener.accept().await.unwrap().0;
            let mut check = listener.accept().await.unwrap().0;
            std::fs::remove_file(&socket).unwrap();
            check.shutdown().await.unwrap();
            check.read_to_end(&mut Vec::new()).await.unwrap();
            let answer = format!("HTTP/1.1 204 No Content\r\n{HEADER_API}: {API_MAJOR}\r\n\r\n");
            request.write_all(answer.as_bytes()).await.unwrap();
            request
        };
        let (response, _open) = tokio::join!(client.raw("POST", op::DRAIN, None), daemon);
        assert_eq!(response.unwrap().status, 204);
    }

    #[test]
    fn a_sandbox_is_not_taken_for_another_user() {
        let client = Client::new("/nonexistent/homing.sock");
        let message = |errno| client.not_running(&std::io::Error::from_raw_os_error(errno)).message;
        assert_eq!(message(1), "this process may not use Unix sockets");
        assert_eq!(message(13), "the daemon's socket belongs to another user");
    }

    #[tokio::test]
    async fn a_missing_daemon_is_reported_as_not_running() {
        let error = Client::new("/nonexistent/homing.sock").info().await.unwrap_err();
        assert_eq!((error.code, error.exit), (Code::DaemonNotRunning, 4));
        assert!(error.retryable && error.hint.is_some());
    }
}
