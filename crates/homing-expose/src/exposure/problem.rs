//! Error responses of exposed services, as `application/problem+json` (RFC 9457).

use homing_streams::calls::ERROR_HEADER;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{Response, StatusCode};
use serde_json::json;
use tracing::debug;

/// The extension that tells an error of this node from one of the target.
#[derive(Clone, Debug)]
pub(super) struct ProblemCode(pub(super) String);

/// Builds an error response with a stable code.
pub(super) fn problem(status: StatusCode, code: &str, detail: &str) -> Response<Full<Bytes>> {
    debug!(code, reason = detail, "answering with an error");
    let body = json!({
        "type": format!("urn:homing:error:{code}"),
        "title": status.canonical_reason().unwrap_or_default(),
        "status": status.as_u16(),
        "detail": detail,
        "code": code,
    });
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = status;
    response.extensions_mut().insert(ProblemCode(code.to_owned()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if let Ok(code) = HeaderValue::from_str(code) {
        headers.insert(ERROR_HEADER, code);
    }
    if status == StatusCode::BAD_REQUEST {
        // The rest of a malformed request could be a smuggled second request.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
