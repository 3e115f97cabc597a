//! Tells a response that speaks against its server from one that does not.

use hyper::header::HeaderName;
use hyper::{HeaderMap, StatusCode};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Returns whether a response's head reports a fault or overload of the server.
#[must_use]
pub fn is_failure(status: StatusCode, headers: &HeaderMap) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS || is_grpc_failure(headers)
}

/// Returns whether headers or trailers do so in gRPC's terms: `UNKNOWN`, `DEADLINE_EXCEEDED`,
/// `RESOURCE_EXHAUSTED`, `INTERNAL`, `UNAVAILABLE` or `DATA_LOSS`.
#[must_use]
pub fn is_grpc_failure(fields: &HeaderMap) -> bool {
    let code = fields.get(GRPC_STATUS).and_then(|code| code.to_str().ok());
    matches!(code, Some("2" | "4" | "8" | "13" | "14" | "15"))
}
