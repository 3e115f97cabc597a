//! The list of services that a peer may use, served over HTTP on the built-in `card` service.
//!
//! Asking has no side effects, unlike opening a stream, which may start a process or use up a
//! one-shot `homing listen`. See `spec/06-stream.md`.

use std::time::Duration;

use homing_base::Service;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The request path, followed by the name of the service that the caller is looking for.
const PATH: &str = "/.well-known/homing/services/";
/// Enough for 256 services with the longest names.
const RESPONSE_BYTES_MAX: u64 = 32 * 1_024;
/// The number of names that an error message shows.
const NAMES_SHOWN_MAX: usize = 20;
/// The time allowed for opening the stream, and again for the response.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the service that a request asks about, or `None` for any other path.
pub(crate) fn requested(path: &str) -> Option<Service> {
    path.strip_prefix(PATH)?.parse().ok()
}

/// Fetches the list over a stream to the peer's `card` service. An unlisted service is included
/// only if it is `wanted`. Returns `None` if the peer is too slow or too old to provide a list.
pub async fn fetch(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    wanted: &Service,
) -> Option<Vec<Service>> {
    let mut response = String::new();
    let exchange = async {
        stream.write_all(format!("GET {PATH}{wanted} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        stream.shutdown().await?;
        stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await
    };
    timeout(TIMEOUT, exchange).await.ok()?.ok()?;
    serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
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
