//! The list of services that a peer may use, served over HTTP on the built-in `card` service.
//!
//! Asking has no side effects, unlike opening a stream, which may start a process or use up a
//! one-shot `homing listen`. See `spec/06-stream.md`.

use std::time::Duration;

use homing_api::streams::Protocol;
use homing_types::Service;
use http_body_util::Full;
use hyper::Response;
use hyper::body::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

/// The request path, followed by the name of the service that the caller is looking for.
const PATH: &str = "/.well-known/homing/services/";
/// The response header with the protocol of that service.
const PROTOCOL: &str = "homing-protocol";
/// Enough for 256 services with the longest names.
const RESPONSE_BYTES_MAX: u64 = 32 * 1_024;
/// The number of names that an error message shows.
const NAMES_SHOWN_MAX: usize = 20;
/// The time allowed for opening the stream, and again for the response.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the service that a request asks about, or `None` for any other path.
pub fn requested(path: &str) -> Option<Service> {
    path.strip_prefix(PATH)?.parse().ok()
}

/// Builds the response. The protocol is disclosed only if `list`, a JSON array, has the service.
pub fn response(
    list: String,
    wanted: &Service,
    protocol: Option<Protocol>,
) -> Response<Full<Bytes>> {
    let mut response = Response::builder();
    if let Some(protocol) = protocol.filter(|_| list.contains(&format!("\"{wanted}\""))) {
        response = response.header(PROTOCOL, protocol.as_str());
    }
    response.body(list.into()).expect("the header is valid")
}

/// Fetches the list over a stream to the peer's `card` service. An unlisted service is included
/// only if it is `wanted`. Returns `None` if the peer is too slow, or its answer is invalid.
pub async fn fetch(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    wanted: &Service,
) -> Option<Vec<Service>> {
    Some(fetch_with_protocol(stream, wanted).await?.0)
}

/// Like [`fetch`], but also returns the protocol of `wanted`, or `Bytes` if the peer does not say.
pub async fn fetch_with_protocol(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    wanted: &Service,
) -> Option<(Vec<Service>, Protocol)> {
    let path = format!("{PATH}{wanted}");
    let exchange = homing_http::client::fetch_text(stream, &path, RESPONSE_BYTES_MAX);
    let (head, body) = timeout(TIMEOUT, exchange).await.ok()??;
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let protocol = fields.find(|(name, _)| name.eq_ignore_ascii_case(PROTOCOL));
    let protocol = protocol.map(|(_, value)| Protocol::named(value.trim()));
    Some((serde_json::from_str(&body).ok()?, protocol.unwrap_or_default()))
}

/// Formats the list for an error message.
#[must_use]
pub fn describe(services: &[Service]) -> String {
    if services.is_empty() {
        return "it lists no services that this agent may use".to_owned();
    }
    let names: Vec<_> = services.iter().take(NAMES_SHOWN_MAX).map(Service::as_str).collect();
    let more = if services.len() > names.len() { ", …" } else { "" };
    format!("available services: {}{more}", names.join(", "))
}
