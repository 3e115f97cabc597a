//! The fast path that serves `GET /v1/entities/{id}` from the response cache.
//!
//! It applies the same rate limit, headers and metrics as [`super::guard`]. Queries, CORS, escaped
//! paths, errors and debug logging use the router instead. Tokens are only charged once the fast
//! path is certain to succeed.

use std::net::SocketAddr;

use axum::http::{Method, Request, header};
use axum::response::Response;

use super::{App, clock, entities, guard, limiter, lookup};

/// The path label for metrics.
const PATH: &str = "/v1/entities/{id}";
const PREFIX: &str = "/v1/entities/";

/// Returns the cached response if the request qualifies.
pub(super) fn answer<B>(app: &App, from: SocketAddr, request: &Request<B>) -> Option<Response> {
    let key = request.uri().path().strip_prefix(PREFIX)?;
    let plain = key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b':'));
    let headers = request.headers();
    let usual = request.method() == Method::GET
        && plain
        && request.uri().query().is_none()
        && !headers.contains_key(header::ORIGIN)
        && !tracing::enabled!(tracing::Level::DEBUG);
    if !usual {
        return None;
    }
    let began = clock::now();
    let found = lookup::rendered(app, key, began)?;
    let raw = entities::wants_raw(headers).ok()?;
    if let Some(limiter) = &app.per_address {
        let caller = limiter::one_address(guard::caller(&app.settings, from.ip(), headers));
        limiter.take(caller, guard::READ_COST, began.mono).ok()?;
    }
    app.metrics.answer_hit();
    let mut response = entities::found_response(&found, raw, headers);
    let took = clock::mono().since(began.mono);
    app.metrics.answered(Some(PATH), response.status().as_u16(), took);
    guard::add_common_headers(response.headers_mut(), guard::request_id(), None);
    Some(response)
}
