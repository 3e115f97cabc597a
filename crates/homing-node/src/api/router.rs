//! The router: the operations' routes, and the checks that every request passes.

use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Request};
use axum::http::header;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use homing_api::{ApiError, BODY_BYTES_MAX, Code};

use super::answer::{ErrorResponse, with_versions};
use super::caller::Caller;
use super::state::ApiState;
use crate::node::Node;

pub(super) fn router(node: Node) -> Router {
    super::routes::routes()
        .route_layer(middleware::from_fn(super::unused::refuse))
        .fallback(no_operation)
        .method_not_allowed_fallback(no_operation)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(middleware::from_fn(guard))
        .with_state(ApiState { node, waiting: Arc::default() })
}

/// Rejects unauthorised callers and adds the version headers.
async fn guard(ConnectInfo(caller): ConnectInfo<Caller>, request: Request, next: Next) -> Response {
    let announced = request.headers().get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok());
    let bytes = announced.and_then(|text| text.parse::<usize>().ok()).unwrap_or(0);
    with_versions(match (caller.is_authorized(), bytes) {
        (true, 0..=BODY_BYTES_MAX) => next.run(request).await,
        (true, _) => ErrorResponse(too_long(bytes)).into_response(),
        (false, _) => ErrorResponse(stranger(caller)).into_response(),
    })
}

fn stranger(caller: Caller) -> ApiError {
    let uid = caller.uid.map_or("unknown".to_owned(), |uid| uid.to_string());
    ApiError::new(Code::PermissionDenied, "this daemon belongs to another user")
        .why(format!("the request comes from user {uid}"))
        .hint("run as the user who started the daemon")
}

fn too_long(bytes: usize) -> ApiError {
    ApiError::new(Code::Usage, format!("the body has {bytes} bytes; the limit is {BODY_BYTES_MAX}"))
}

async fn no_operation(request: Request) -> ErrorResponse {
    let message = format!("unknown operation {} {}", request.method(), request.uri().path());
    ErrorResponse(ApiError::new(Code::Usage, message).hint("list the operations: homing schema"))
}
