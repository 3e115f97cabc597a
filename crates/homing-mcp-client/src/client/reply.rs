//! Builds the HTTP requests of an MCP client, and reads the replies.

use homing_api::{ApiError, Code};
use homing_mcp::message::Frame;
use homing_mcp::moves::has_lost_session;
use homing_mcp::wire::{self, MESSAGE_BYTES_MAX};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use serde_json::Value;
use url::{Position, Url};

use super::route::Route;

/// An HTTP response with either an open event stream or a complete body.
pub struct Reply {
    /// The path that responded, after redirects.
    pub path: String,
    /// The HTTP status.
    pub status: StatusCode,
    /// The response's headers.
    pub headers: HeaderMap,
    /// The body, if it is a stream of events.
    pub events: Option<Incoming>,
    /// Any other body.
    pub body: Bytes,
    media_type: String,
}

/// Builds a request with the media types that MCP prescribes, or fails for an invalid path.
pub(super) fn request(
    method: &Method,
    path: &str,
    mut headers: HeaderMap,
    body: &str,
) -> Result<Request<Full<Bytes>>, ApiError> {
    if method == Method::POST {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(ACCEPT, HeaderValue::from_static("application/json, text/event-stream"));
    } else {
        headers.insert(ACCEPT, HeaderValue::from_static("text/event-stream"));
    }
    let request = Request::builder().method(method).uri(path);
    let mut request = request.body(Full::from(body.to_owned())).map_err(|e| {
        ApiError::new(Code::Usage, format!("{path:?} is not a valid path")).why(e.to_string())
    })?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Returns the media type without its parameters, in lower case.
pub fn media_type(response: &Response<Incoming>) -> String {
    let value = response.headers().get(CONTENT_TYPE).and_then(|v| v.to_str().ok());
    let value = value.unwrap_or_default().split(';').next().unwrap_or_default();
    value.trim().to_ascii_lowercase()
}

/// Returns the path of a redirect that keeps the method and stays within the service.
pub(super) fn redirect(path: &str, response: &Response<Incoming>) -> Option<String> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let url = join(path, location).filter(|url| url.host_str() == Some("localhost"))?;
    matches!(response.status().as_u16(), 307 | 308).then(|| path_and_query(&url))
}

/// Resolves a URL reference against `path`. Its host is ignored: the stream determines the server.
pub fn resolve(path: &str, reference: &str) -> Option<String> {
    join(path, reference).as_ref().map(path_and_query)
}

fn join(path: &str, reference: &str) -> Option<Url> {
    Url::parse(&format!("http://localhost{path}")).ok()?.join(reference).ok()
}

fn path_and_query(url: &Url) -> String {
    url[Position::BeforePath..Position::AfterQuery].to_owned()
}

impl Reply {
    /// Reads a response, unless it is a stream of events.
    pub(super) async fn read(
        path: String,
        response: Response<Incoming>,
        route: &dyn Route,
    ) -> Result<Self, ApiError> {
        let media_type = media_type(&response);
        let (head, body) = response.into_parts();
        let (events, body) = match head.status {
            StatusCode::ACCEPTED => (None, Bytes::new()),
            StatusCode::OK if media_type == "text/event-stream" => (Some(body), Bytes::new()),
            _ => match Limited::new(body, MESSAGE_BYTES_MAX).collect().await {
                Ok(body) => (None, body.to_bytes()),
                Err(error) if error.is::<LengthLimitError>() => return Err(wire::too_large()),
                Err(error) => return Err(route.broken(&error)),
            },
        };
        Ok(Self { path, status: head.status, headers: head.headers, events, body, media_type })
    }

    /// Returns the JSON-RPC error object in the body, if there is one.
    pub fn rpc_error(&self) -> Option<Value> {
        let message = Frame::parse(&self.body).messages.pop()?.to_value();
        let is_rpc = message.get("jsonrpc").or(message.get("id")).is_some();
        message.get("error").filter(|error| is_rpc && error["code"].is_i64()).cloned()
    }

    /// Returns whether this response to a POST shows that the path is not a Streamable HTTP endpoint.
    pub fn is_wrong_endpoint(&self) -> bool {
        match self.status.as_u16() {
            200 => self.media_type == "text/html",
            300..=400 | 404 | 405 | 501 => self.rpc_error().is_none(),
            _ => false,
        }
    }

    /// Returns whether the server rejected the request because it does not know the session.
    pub fn is_session_lost(&self) -> bool {
        has_lost_session(self.status, &self.body)
    }

    /// Describes a reply that lacks the expected message.
    pub fn unexpected(&self) -> ApiError {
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
