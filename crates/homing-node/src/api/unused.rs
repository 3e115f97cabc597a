//! Refuses query parameters and bodies that an operation would not read.
//!
//! The request types refuse unknown properties themselves.

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Query, Request};
use axum::middleware::Next;
use axum::response::Response;
use homing_api::{ApiError, Code, OPERATIONS, Operation};
use serde_json::{Value, json};

use super::answer::{ErrorResponse, parameters};

/// Leaves room for white space around `{}` or `null`.
const EMPTY_BODY_BYTES_MAX: usize = 1_024;

/// Compares a request with its entry in [`OPERATIONS`].
pub(super) async fn refuse(
    path: MatchedPath,
    mut request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    let requested = (request.method().as_str(), path.as_str());
    if let Some(operation) = OPERATIONS.iter().find(|o| (o.method, o.path) == requested) {
        check_query(operation, &request)?;
        if operation.request.is_none() {
            check_empty(operation, std::mem::take(request.body_mut())).await?;
        }
    }
    Ok(next.run(request).await)
}

fn check_query(operation: &Operation, request: &Request) -> Result<(), ApiError> {
    let given: Vec<(String, String)> = parameters(Query::try_from_uri(request.uri()))?;
    let is_listed = |name: &str| operation.query.iter().any(|q| q.trim_matches(['[', ']']) == name);
    // Only `homing forward` sends these, so the table does not offer them to the SDKs.
    let is_connect = operation.path == homing_api::operations::CONNECT;
    let is_known =
        |name: &str| is_listed(name) || (is_connect && matches!(name, "forward" | "shared"));
    match given.iter().find(|(name, _)| !is_known(name)) {
        Some((name, _)) => Err(refusal(operation, &format!("has no query parameter {name:?}"))),
        None => Ok(()),
    }
}

/// Accepts the bodies that clients send when they have nothing to say.
async fn check_empty(operation: &Operation, body: Body) -> Result<(), ApiError> {
    let is_empty = to_bytes(body, EMPTY_BODY_BYTES_MAX).await.is_ok_and(|bytes| {
        let value = serde_json::from_slice::<Value>(&bytes);
        bytes.is_empty() || value.is_ok_and(|value| value.is_null() || value == json!({}))
    });
    if is_empty { Ok(()) } else { Err(refusal(operation, "takes no body")) }
}

fn refusal(operation: &Operation, problem: &str) -> ApiError {
    let Operation { method, path, query, .. } = operation;
    let known = if query.is_empty() { "none".to_owned() } else { query.join(", ") };
    ApiError::new(Code::Usage, format!("{method} {path} {problem}"))
        .why(format!("its query parameters: {known}"))
        .hint("list the operations and their types: homing schema")
}
