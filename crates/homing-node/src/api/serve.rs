//! The accept loop of the local API.
//!
//! Authorised callers have full control, so the limits here guard against faulty programs, not
//! attackers. When file descriptors have run out, a few spare ones still carry short requests, so
//! that `homing status` can say so.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use homing_api::operations::Kind;
use homing_api::{ApiError, Code, HOMING, HomeFlag, OPERATIONS};
use homing_home::descriptors::{self, Spares};
use homing_http::server::{self, Acceptor};
use homing_os::task;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::UPGRADE;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tower_service::Service;

use super::answer::{ErrorResponse, with_versions};
use super::caller::Caller;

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
    let acceptor = Acceptor::new(CONNECTIONS_MAX, ACCEPT_BACKOFF);
    let stop = watch::Sender::new(false);
    let mut shutdown = pin!(shutdown);
    let spares = Spares::default();

    loop {
        let (Accepted { stream, is_spare }, permit) = tokio::select! {
            next = acceptor.next(|| accept(&listener, &spares)) => next,
            () = &mut shutdown => break,
        };

        let (caller, router) = (Caller::of(&stream), router.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let home = HomeFlag::of_request(request.headers());
            home.scope(answer(router.clone(), caller, is_spare, request))
        });

        // A spare descriptor carries one request, so that it is soon free for the next caller.
        let mut protocol = server::http1(HEAD_MAX);
        protocol.keep_alive(!is_spare).max_buf_size(HEAD_BYTES_MAX);
        let connection = protocol.serve_connection(TokioIo::new(stream), service).with_upgrades();

        let (mut stopped, spares) = (stop.subscribe(), spares.clone());
        task::spawn(async move {
            let mut connection = Box::pin(connection);
            // A caller that disconnects is not an error.
            let is_over = tokio::select! {
                _ = connection.as_mut() => true,
                _ = stopped.wait_for(|stopped| *stopped) => false,
            };
            if !is_over {
                connection.as_mut().graceful_shutdown();
                let _ = connection.as_mut().await;
            }

            // The descriptor has to be closed before a spare can take its place.
            drop((connection, permit));
            spares.refill();
        });
    }

    // Stop listening first, so that new callers fail at once while the others finish.
    drop(listener);
    stop.send_replace(true);
    // Wait for every connection to close.
    stop.closed().await;
}

struct Accepted {
    stream: UnixStream,
    /// Whether the connection has taken the place of a spare descriptor.
    is_spare: bool,
}

async fn accept(listener: &UnixListener, spares: &Spares) -> io::Result<Accepted> {
    loop {
        spares.refill();
        match listener.accept().await {
            Err(error) if descriptors::is_exhaustion(&error) && spares.release() => {}
            accepted => return accepted.map(|(stream, _)| Accepted { stream, is_spare: false }),
        }
        // The error also occurs when nobody is waiting, and then the spare is taken back at once.
        if let Some(accepted) = listener.accept().now_or_never() {
            return accepted.map(|(stream, _)| Accepted { stream, is_spare: true });
        }
    }
}

/// Returns whether the connection of a request would stay open.
fn is_lasting(request: &Request<Incoming>) -> bool {
    let (method, path) = (request.method().as_str(), request.uri().path());
    request.headers().contains_key(UPGRADE)
        || OPERATIONS.iter().any(|o| o.kind == Kind::Events && (o.method, o.path) == (method, path))
}

async fn answer(
    mut router: Router,
    caller: Caller,
    is_spare: bool,
    request: Request<Incoming>,
) -> Result<Response, !> {
    if is_spare && is_lasting(&request) {
        let error = ApiError::new(Code::LimitReached, descriptors::describe());
        return Ok(with_versions(
            ErrorResponse(error.hint(format!("{HOMING} doctor"))).into_response(),
        ));
    }
    let mut request = request.map(Body::new);
    request.extensions_mut().insert(ConnectInfo(caller));
    router.call(request).await
}
