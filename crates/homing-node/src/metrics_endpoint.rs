//! The optional HTTP endpoint for Prometheus (`metrics.listen`). It serves only `GET /metrics`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::get;
use homing_api::ApiError;
use homing_home::health::Health;
use homing_http::metrics::CONTENT_TYPE;
use homing_http::server::{self, Acceptor};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

/// Maximum concurrent scrapes; further connections wait in the listen backlog.
const CONNECTIONS_MAX: usize = 16;
/// Time limit per connection, equal to the default scrape timeout of Prometheus.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed bind or accept.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves the output of `render` until the future is dropped.
pub(crate) async fn serve<F>(
    listen: SocketAddr,
    health: Arc<Health>,
    render: impl Fn() -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = Result<String, ApiError>> + Send + 'static,
{
    let scrape = move |headers: HeaderMap| async move {
        if listen.ip().is_loopback() && !is_local_host(&headers) {
            let advice = "use localhost or an IP address as the host\n";
            return Err((StatusCode::MISDIRECTED_REQUEST, advice.to_owned()));
        }
        let text = render().await.map_err(|e| (StatusCode::SERVICE_UNAVAILABLE, e.to_string()))?;
        Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], text))
    };
    let routes: Router = Router::new().route("/metrics", get(scrape));
    let handle = |stream| {
        let (io, service) = (TokioIo::new(stream), TowerToHyperService::new(routes.clone()));
        let mut http = server::http1(CONNECTION_TIMEOUT);
        timeout(CONNECTION_TIMEOUT, http.keep_alive(false).serve_connection(io, service))
    };
    Acceptor::new(CONNECTIONS_MAX, RETRY_DELAY).serve(bind(listen, &health).await, handle).await;
}

/// Binds the port, reporting a health item for as long as that fails.
async fn bind(listen: SocketAddr, health: &Health) -> TcpListener {
    loop {
        match TcpListener::bind(listen).await {
            Ok(listener) => {
                health.clear("metrics_off");
                return listener;
            }
            Err(error) => health.raise("metrics_off", format!("{listen}: {error}")),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Rejects host names that a web page could point at loopback (DNS rebinding).
fn is_local_host(headers: &HeaderMap) -> bool {
    headers.get_all(header::HOST).iter().all(|value| {
        Authority::try_from(value.as_bytes()).is_ok_and(|authority| {
            let host = authority.host().trim_matches(['[', ']']);
            host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
        })
    })
}
