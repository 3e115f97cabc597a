//! HTTP requests with size and time limits. They use no redirects or cookies.

use std::time::Duration;

use homing_http::Outbound;
use homing_http::client::read_body;
use homing_types::with_causes;
use reqwest::header::RETRY_AFTER;
use reqwest::{Client, RequestBuilder, StatusCode};
use url::Url;

use crate::AnchorError;
use crate::limits::{REASON_CHARS_MAX, REQUEST_TIME_MAX};

pub(crate) fn client(service: &Url) -> Result<Client, AnchorError> {
    Outbound::current()
        .http_client(service)
        .map_err(|e| AnchorError::Setting(e.to_string()))?
        .timeout(REQUEST_TIME_MAX)
        .connect_timeout(REQUEST_TIME_MAX / 3)
        .pool_idle_timeout(Duration::from_secs(30))
        .build()
        .map_err(|e| AnchorError::Setting(e.to_string()))
}

/// Parses an `http` or `https` URL.
pub(crate) fn address(text: &str) -> Result<Url, AnchorError> {
    let url =
        Url::parse(text).ok().filter(|u| matches!(u.scheme(), "http" | "https") && u.has_host());
    // The error omits the URL, which often contains an API key.
    url.ok_or_else(|| {
        AnchorError::Setting("the anchor URL must start with http:// or https://".into())
    })
}

/// Returns the host and port, which are safe to display.
pub(crate) fn shown(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// A service's response.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    /// `Retry-After`, if that is a number of seconds.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) body: Vec<u8>,
}

/// Sends a request and returns the response, with a body of at most `bytes_max` bytes.
pub(crate) async fn exchange(
    service: &Url,
    request: RequestBuilder,
    bytes_max: usize,
) -> Result<Reply, AnchorError> {
    let away =
        |reason: String| AnchorError::Away { service: shown(service), reason: brief(&reason) };
    let failed = |e: reqwest::Error| away(with_causes(&e.without_url()));
    let answer = request.send().await.map_err(failed)?;
    let status = answer.status();
    let seconds = answer.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
    let body = read_body(answer, bytes_max).await.map_err(failed)?;
    let body = body.ok_or_else(|| away(format!("its response exceeds {bytes_max} bytes")))?;
    Ok(Reply { status, retry_after: seconds.map(Duration::from_secs), body })
}

/// Shortens a service's message to a single line.
pub(crate) fn brief(text: &str) -> String {
    let line: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    line.trim().chars().take(REASON_CHARS_MAX).collect()
}
