//! The accept loop of the local API.
//!
//! Authorised callers have full control, so the limits here guard against faulty programs, not
//! attackers.

use std::convert::Infallible;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::response::Response;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::UnixListener;
use tokio::sync::{Semaphore, watch};
use tower_service::Service;

use super::caller::Caller;
use crate::task;

/// Concurrent connections, excluding upgraded ones; further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 8_192;
/// The time allowed for request headers, counted from the connection's start or the previous
/// request.
const HEAD_MAX: Duration = Duration::from_secs(30);
/// The maximum size of the request headers.
const HEAD_BYTES_MAX: usize = 64 * 1_024;
/// The delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Serves until `shutdown` resolves and open requests have finished.
pub(super) async fn serve(
    listener: UnixListener,
    router: Router,
    shutdown: impl Future<Output = ()>,
) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let stop = watch::Sender::new(false);
    let mut shutdown = pin!(shutdown);
    loop {
        let next = async {
            let permit = permits.clone().acquire_owned().await.expect("never closed");
            listener.accept().await.map(|(stream, _)| (stream, permit))
        };
        let next = tokio::select! {
            next = next => next,
            () = &mut shutdown => break,
        };
        let (stream, permit) = match next {
            Ok(next) => next,
            Err(error) => {
                tracing::warn!(%error, "a connection to the local API could not be accepted");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let (caller, router) = (Caller::of(&stream), router.clone());
        let service = service_fn(move |request| answer(router.clone(), caller, request));
        let mut protocol = http1::Builder::new();
        protocol
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_MAX)
            .max_buf_size(HEAD_BYTES_MAX);
        let connection = protocol.serve_connection(TokioIo::new(stream), service).with_upgrades();
        let mut stopped = stop.subscribe();
        task::spawn(async move {
            let mut connection = pin!(connection);
            // A caller that disconnects is not an error.
            let is_over = tokio::select! {
                _ = connection.as_mut() => true,
                _ = stopped.wait_for(|stopped| *stopped) => false,
            };
            if !is_over {
                connection.as_mut().graceful_shutdown();
                let _ = connection.await;
            }
            drop(permit);
        });
    }
    drop(listener);
    stop.send_replace(true);
    // Wait for every connection to close.
    stop.closed().await;
}

async fn answer(
    mut router: Router,
    caller: Caller,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let mut request = request.map(Body::new);
    request.extensions_mut().insert(ConnectInfo(caller));
    router.call(request).await
}
