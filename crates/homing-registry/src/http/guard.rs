//! Middleware for request IDs, rate and concurrency limits, timeouts, CORS, metrics and logging.
//!
//! The caller is the remote address of the connection. If that is a trusted proxy, the caller is
//! the rightmost untrusted address in `X-Forwarded-For`. Logs contain path templates but never
//! bodies, keys or names.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use homing_api::Code;

use super::hosts::{self, Misdirected};
use super::problem::{Problem, SAFE_TO_REPEAT};
use super::settings::{Caller, Settings};
use super::{App, ard, clock, entities, limiter, mesh};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const FORWARDED_FOR: &str = "x-forwarded-for";

pub(super) const READ_COST: u32 = 1;

/// Returns the rate-limit cost: 1 token for a read, 5 for a search or write.
fn cost(method: &Method, path: &str) -> u32 {
    if path.starts_with("/health") {
        return 0;
    }
    let is_read = *method == Method::GET || *method == Method::HEAD || path == mesh::PATH;
    if is_read { READ_COST } else { 5 }
}

/// Wraps the routes in the middleware and fallbacks.
pub(super) fn guarded(app: &App, routes: Router<App>) -> Router {
    routes
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(Arc::clone(app), guard))
        .with_state(Arc::clone(app))
}

async fn unknown_path(uri: Uri) -> Problem {
    // ARD and delegated routing both require 501 for the optional operations that a server omits.
    let omitted = ["/routing/v1/providers", "/routing/v1/peers", "/routing/v1/dht"];
    if uri.path() == "/explore" || omitted.iter().any(|path| uri.path().starts_with(path)) {
        return Problem::usage("this registry does not implement this operation")
            .status(StatusCode::NOT_IMPLEMENTED);
    }
    Problem::new(Code::NotFound, "unknown path").hint("/openapi.json lists the operations")
}

async fn wrong_method() -> Problem {
    Problem::usage("method not allowed; see the Allow header")
        .status(StatusCode::METHOD_NOT_ALLOWED)
}

async fn guard(State(app): State<App>, request: Request, next: Next) -> Response {
    let began = clock::mono();
    let id = request_id();

    // The handler consumes the request, so whatever the response needs of it is read first.
    let is_ard = ard::PATHS.contains(&request.uri().path());
    // Delegated routing must be open to every origin. It only carries signed, public records.
    let is_routing = request.uri().path().starts_with("/routing/v1/");
    let origin = match is_routing {
        true => Some(HeaderValue::from_static("*")),
        false => allowed_origin(&app.settings, request.headers()),
    };
    let path = request.extensions().get::<MatchedPath>().cloned();

    let mut response = match preflight(&origin, &request) {
        _ if request.extensions().get::<Misdirected>().is_some() => {
            hosts::refusal().into_response()
        }
        Some(response) => response,
        None => admitted(&app, request, next).await,
    };

    // ARD has its own form of errors. The old length does not fit the new body.
    if is_ard && let Some(problem) = response.extensions_mut().remove::<Problem>() {
        *response.body_mut() = problem.for_ard().into_response().into_body();
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }

    if is_routing {
        let methods = HeaderValue::from_static("GET, PUT, OPTIONS");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    }
    if app.member_cache.has_fleets() && !is_routing {
        // A shared cache would pass a member's answer on to anyone.
        let private = HeaderValue::from_static("private, no-cache");
        response.headers_mut().insert(header::CACHE_CONTROL, private);
    }

    let took = clock::mono().since(began);
    let path = path.as_ref().map(MatchedPath::as_str);
    app.metrics.answered(path, response.status().as_u16(), took);
    if tracing::enabled!(tracing::Level::DEBUG) {
        let (tx, path) = (id.to_str().unwrap_or(""), path.unwrap_or("other"));
        let status = response.status().as_u16();
        let elapsed_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        tracing::debug!(tx, path, elapsed_ms, "answered {status}");
    }

    add_common_headers(response.headers_mut(), id, origin);
    response
}

/// Runs the request within the rate, concurrency and time limits.
async fn admitted(app: &App, request: Request, next: Next) -> Response {
    let far_end = request.extensions().get::<Caller>();
    let far_end = far_end.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |c| c.0.ip());
    let caller = caller(&app.settings, far_end, request.headers());
    if let Some(limiter) = &app.per_address {
        let cost = cost(request.method(), request.uri().path());
        let address = limiter::one_address(caller);
        if let Err(ms) = limiter.take(address, cost, clock::mono()) {
            app.metrics.limited();
            return entities::too_many("requests from this address", ms).into_response();
        }
    }
    let Ok(_place) = app.requests.try_acquire() else {
        return Problem::busy("too many requests at once").into_response();
    };
    match tokio::time::timeout(app.settings.answer_timeout, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Problem::new(Code::Timeout, "the request timed out")
            .why("a write may still take effect")
            .hint(SAFE_TO_REPEAT)
            .into_response(),
    }
}

/// Determines the client's address: the rightmost hop that is not a trusted proxy.
pub(super) fn caller(settings: &Settings, far_end: IpAddr, headers: &HeaderMap) -> IpAddr {
    let trusted = |ip: IpAddr| settings.trusted_proxies.iter().any(|range| range.contains(ip));
    let mut caller = far_end;
    let lines: Vec<_> = headers.get_all(FORWARDED_FOR).iter().collect();
    for line in lines.into_iter().rev() {
        for hop in line.to_str().unwrap_or("").rsplit(',') {
            if !trusted(caller) {
                return caller;
            }
            match hop_address(hop) {
                Some(ip) => caller = ip,
                // Stop at the proxy that wrote an invalid address.
                None => return caller,
            }
        }
    }
    caller
}

/// Parses an IP address with an optional port.
fn hop_address(hop: &str) -> Option<IpAddr> {
    let hop = hop.trim();
    hop.parse().ok().or_else(|| hop.parse::<std::net::SocketAddr>().ok().map(|a| a.ip()))
}

fn allowed_origin(settings: &Settings, headers: &HeaderMap) -> Option<HeaderValue> {
    let origin = headers.get(header::ORIGIN)?;
    let text = origin.to_str().ok()?;
    settings.cors_origins.iter().any(|o| o == text || o == "*").then(|| origin.clone())
}

/// Answers a CORS preflight from an allowed origin (Fetch §3.2.2).
fn preflight(origin: &Option<HeaderValue>, request: &Request) -> Option<Response> {
    origin.as_ref()?;
    let asks = request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    if request.method() != Method::OPTIONS || !asks {
        return None;
    }
    let allowed = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, POST, PUT, DELETE"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "content-type, if-none-match, last-event-id"),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    Some((StatusCode::NO_CONTENT, allowed).into_response())
}

pub(super) fn add_common_headers(
    headers: &mut HeaderMap,
    id: HeaderValue,
    origin: Option<HeaderValue>,
) {
    headers.insert(REQUEST_ID, id);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    if !headers.contains_key(header::CONTENT_SECURITY_POLICY) {
        let policy = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.append(header::VARY, HeaderValue::from_static("origin"));
        let exposed =
            "etag, location, retry-after, homing-layer, homing-card-signature, x-request-id";
        let exposed = HeaderValue::from_static(exposed);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
    }
}

/// Generates a request ID. Client-supplied IDs are ignored because they may not be unique.
pub(super) fn request_id() -> HeaderValue {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    HeaderValue::from(n)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(proxies: &[&str], far_end: &str, forwarded_for: &[&str]) -> String {
        let trusted_proxies = proxies.iter().map(|p| p.parse().unwrap()).collect();
        let settings = Settings { trusted_proxies, ..Settings::default() };
        let mut headers = HeaderMap::new();
        for value in forwarded_for {
            headers.append(FORWARDED_FOR, value.parse().unwrap());
        }
        caller(&settings, far_end.parse().unwrap(), &headers).to_string()
    }

    #[test]
    fn a_forwarded_address_counts_only_behind_a_configured_proxy() {
        assert_eq!(seen(&[], "192.0.2.1", &["198.51.100.1"]), "192.0.2.1");
        assert_eq!(seen(&["10.0.0.1"], "192.0.2.1", &["198.51.100.1"]), "192.0.2.1");
        assert_eq!(seen(&["10.0.0.1"], "10.0.0.1", &["198.51.100.1"]), "198.51.100.1");
    }

    #[test]
    fn the_caller_is_the_rightmost_untrusted_hop() {
        let proxies = ["10.0.0.0/8"];
        let invented = "203.0.113.9, 198.51.100.1, 10.0.0.2";
        assert_eq!(seen(&proxies, "10.0.0.1", &[invented]), "198.51.100.1");
        assert_eq!(seen(&proxies, "10.0.0.1", &["203.0.113.9", "198.51.100.1"]), "198.51.100.1");
        assert_eq!(seen(&proxies, "10.0.0.1", &["198.51.100.1:4433"]), "198.51.100.1");
        assert_eq!(seen(&proxies, "10.0.0.1", &["nonsense"]), "10.0.0.1");
        assert_eq!(seen(&proxies, "10.0.0.1", &[]), "10.0.0.1");
    }
}
