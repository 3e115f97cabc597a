//! The `/docs` page, which renders `/openapi.json`. It uses no external or inline resources, which
//! allows a strict content security policy.

use axum::http::header;
use axum::response::{IntoResponse, Response};

use super::problem::Outcome;
use super::request::{NoParams, Params};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

fn asset(media: &'static str, text: &'static str) -> Response {
    let fields = [
        (header::CONTENT_TYPE, media),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (fields, text).into_response()
}

/// Handles `GET /docs`.
pub(super) async fn html(_: Params<NoParams>) -> Outcome {
    Ok(asset("text/html; charset=utf-8", include_str!("page/docs.html")))
}

/// Handles `GET /docs/docs.js`.
pub(super) async fn script(_: Params<NoParams>) -> Outcome {
    Ok(asset("text/javascript; charset=utf-8", include_str!("page/docs.js")))
}

/// Handles `GET /docs/docs.css`.
pub(super) async fn style(_: Params<NoParams>) -> Outcome {
    Ok(asset("text/css; charset=utf-8", include_str!("page/docs.css")))
}
