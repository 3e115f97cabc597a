//! HTTP requests and event streams, shared by the two HTTP transports.

use std::collections::VecDeque;
use std::time::Duration;

use homing_api::sse::SseDecoder;
use homing_api::{ApiError, Code};
use homing_mcp::message::{Envelopes, Frame, Message};
use homing_mcp::wire::{self, MESSAGE_BYTES_MAX};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use serde_json::Value;
use url::{Position, Url};

use super::leg::Leg;
use super::limits::{REDIRECTS_MAX, RESUME_DELAY, RESUME_DELAY_MAX, RESUME_DELAY_MIN};
use super::remote::Remote;
use crate::commands::tunnel::{Holder, is_gone, is_unread, media_type};

/// An HTTP response with either an open event stream or a complete body.
pub(super) struct Reply {
    /// The path that responded, after redirects.
    pub(super) path: String,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) events: Option<Incoming>,
    pub(super) body: Bytes,
    media_type: String,
}

/// Why a request has no reply from the server.
pub(super) enum Failure {
    /// The server has not acted on it, and will take no new work.
    Unread(ApiError),
    Other(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

/// The way to one host's server.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub(super) remote: &'a Remote,
    pub(super) holder: &'a Holder,
    /// Whether any other server could take the request.
    pub(super) is_free: bool,
}

impl Route<'_> {
    /// Sends a request, following redirects that keep the method and stay within the service.
    pub(super) async fn send(
        self,
        method: Method,
        path: &str,
        mut headers: HeaderMap,
        body: &str,
    ) -> Result<Reply, Failure> {
        if method == Method::POST {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            headers.insert(ACCEPT, HeaderValue::from_static("application/json, text/event-stream"));
        } else {
            headers.insert(ACCEPT, HeaderValue::from_static("text/event-stream"));
        }
        let mut path = path.to_owned();
        let mut redirects = 0;
        loop {
            let request = Request::builder().method(&method).uri(&path);
            let mut request = request.body(Full::from(body.to_owned())).map_err(|e| {
                ApiError::new(Code::Usage, format!("{path:?} is not a valid path"))
                    .why(e.to_string())
            })?;
            *request.headers_mut() = headers.clone();
            let stream = self.remote.open_at(self.holder, self.is_free).await.map_err(|error| {
                if is_gone(&error) { Failure::Unread(error) } else { Failure::Other(error) }
            })?;
            let response = self.remote.tunnel.exchange(stream, request).await?;
            match redirect(&path, &response) {
                Some(next) if redirects < REDIRECTS_MAX => path = next,
                _ => return self.read(path, response).await,
            }
            redirects += 1;
        }
    }

    async fn read(self, path: String, response: Response<Incoming>) -> Result<Reply, Failure> {
        let is_unread = is_unread(&response);
        if is_unread && response.status() == StatusCode::SERVICE_UNAVAILABLE {
            return Err(Failure::Unread(self.remote.tunnel.host_is_leaving()));
        }
        let reply = Reply::read(self.remote, path, response).await?;
        if is_unread { Err(Failure::Unread(reply.unexpected())) } else { Ok(reply) }
    }
}

fn redirect(path: &str, response: &Response<Incoming>) -> Option<String> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let url = join(path, location).filter(|url| url.host_str() == Some("localhost"))?;
    matches!(response.status().as_u16(), 307 | 308).then(|| path_and_query(&url))
}

/// Resolves a URL reference against `path`. Its host is ignored: the stream determines the server.
pub(super) fn resolve(path: &str, reference: &str) -> Option<String> {
    join(path, reference).as_ref().map(path_and_query)
}

fn join(path: &str, reference: &str) -> Option<Url> {
    Url::parse(&format!("http://localhost{path}")).ok()?.join(reference).ok()
}

fn path_and_query(url: &Url) -> String {
    url[Position::BeforePath..Position::AfterQuery].to_owned()
}

impl Reply {
    async fn read(
        remote: &Remote,
        path: String,
        response: Response<Incoming>,
    ) -> Result<Self, ApiError> {
        let media_type = media_type(&response);
        let (head, body) = response.into_parts();
        let (events, body) = match head.status {
            StatusCode::ACCEPTED => (None, Bytes::new()),
            StatusCode::OK if media_type == "text/event-stream" => (Some(body), Bytes::new()),
            _ => match Limited::new(body, MESSAGE_BYTES_MAX).collect().await {
                Ok(body) => (None, body.to_bytes()),
                Err(error) if error.is::<LengthLimitError>() => return Err(wire::too_large()),
                Err(error) => return Err(remote.tunnel.broken(&error)),
            },
        };
        Ok(Self { path, status: head.status, headers: head.headers, events, body, media_type })
    }

    /// Returns the JSON-RPC error object in the body, if there is one.
    pub(super) fn rpc_error(&self) -> Option<Value> {
        let message = Frame::parse(&self.body).messages.pop()?.to_value();
        let is_rpc = message.get("jsonrpc").or(message.get("id")).is_some();
        message.get("error").filter(|error| is_rpc && error["code"].is_i64()).cloned()
    }

    /// Returns whether this response to a POST shows that the path is not a Streamable HTTP endpoint.
    pub(super) fn is_wrong_endpoint(&self) -> bool {
        match self.status.as_u16() {
            200 => self.media_type == "text/html",
            300..=400 | 404 | 405 | 501 => self.rpc_error().is_none(),
            _ => false,
        }
    }

    /// Returns whether the server rejected the request because it does not know the session.
    ///
    /// The specification prescribes 404. The Python SDK 1.9 to 1.25 and the TypeScript sample server
    /// respond with 400, so the text of similar errors is checked as well.
    pub(super) fn is_session_lost(&self) -> bool {
        if !matches!(self.status.as_u16(), 400 | 401 | 404 | 410) {
            return false;
        }
        // "Method not found" and "invalid params" come from a live session.
        if self.rpc_error().is_some_and(|e| {
            e["code"] == wire::METHOD_NOT_FOUND || e["code"] == wire::INVALID_PARAMS
        }) {
            return false;
        }
        let text = String::from_utf8_lossy(&self.body).to_lowercase();
        self.status == StatusCode::NOT_FOUND
            || text.contains("session")
            || text.contains("not initialized")
    }

    /// Fails unless the server has accepted a message that gets no response here.
    pub(super) fn accepted(&self) -> Result<(), Failure> {
        if self.status.is_success() { Ok(()) } else { Err(self.unexpected().into()) }
    }

    /// Describes a reply that lacks the expected message.
    pub(super) fn unexpected(&self) -> ApiError {
        let message = format!("the server returned HTTP {} without an MCP response", self.status);
        let error = ApiError::new(Code::AgentFailed, message);
        let problem: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let text = String::from_utf8_lossy(&self.body);
        let text = problem["detail"].as_str().unwrap_or(text.trim());
        if self.status != StatusCode::BAD_REQUEST && self.is_wrong_endpoint() {
            error.why("no MCP endpoint was found; check the exposed URL or pass --path")
        } else if text.is_empty() {
            error
        } else {
            error.why(text.chars().take(200).collect::<String>())
        }
    }
}

pub(super) enum Event {
    /// The URL to which an HTTP+SSE server expects messages to be posted.
    Endpoint(String),
    Frame(Box<Frame>),
}

/// An event stream that can continue across several HTTP responses.
pub(super) struct EventStream {
    body: Incoming,
    decoder: SseDecoder,
    envelopes: Envelopes,
    oversized: VecDeque<Frame>,
}

impl EventStream {
    pub(super) fn new(body: Incoming) -> Self {
        let decoder = SseDecoder::with_limit(MESSAGE_BYTES_MAX);
        Self { body, decoder, envelopes: Envelopes::default(), oversized: VecDeque::new() }
    }

    /// Continues with a new response, discarding any partial event.
    pub(super) fn resume(&mut self, body: Incoming) {
        self.body = body;
        self.envelopes = Envelopes::default();
        self.decoder.restart();
    }

    pub(super) fn last_id(&self) -> Option<HeaderValue> {
        self.decoder.last_id()?.parse().ok()
    }

    pub(super) fn resume_delay(&self) -> Duration {
        let delay = self.decoder.retry_ms().map_or(RESUME_DELAY, Duration::from_millis);
        delay.clamp(RESUME_DELAY_MIN, RESUME_DELAY_MAX)
    }

    /// Returns the next event, or `None` when the current response ends or breaks.
    pub(super) async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(frame) = self.oversized.pop_front() {
                return Some(Event::Frame(frame.into()));
            }
            while let Some(event) = self.decoder.poll_event() {
                match event.event.as_str() {
                    "endpoint" => return Some(Event::Endpoint(event.data)),
                    "" | "message" | "error" => {
                        return Some(Event::Frame(Frame::parse(event.data.as_bytes()).into()));
                    }
                    _ => {}
                }
            }
            let Ok(bytes) = self.body.frame().await?.ok()?.into_data() else { continue };
            self.decoder.push_with_overflow(&bytes, |data| match data {
                Some(data) => self.envelopes.push(data),
                None => {
                    self.oversized.push_back(std::mem::take(&mut self.envelopes).into_oversized())
                }
            });
        }
    }

    /// Delivers messages to the client until the HTTP response ends or `awaited` is answered.
    pub(super) async fn forward(&mut self, leg: &Leg, awaited: Option<&str>) -> Option<Message> {
        loop {
            if let Event::Frame(frame) = self.next().await?
                && let Some(response) = leg.receive(*frame, awaited).await
            {
                return Some(response);
            }
        }
    }
}
