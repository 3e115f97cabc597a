//! The accept loop, with connection limits, timeouts and graceful shutdown.
//!
//! `head_timeout` closes slow (slowloris) and idle connections. At the connection limit, new ones
//! wait in the kernel backlog; a single address cannot use all slots. Shutdown stops accepting,
//! ends event streams and gives active requests `drain_timeout` to finish.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use futures_util::future::Either;
use homing_http::server::{self, Acceptor};
use homing_types::{Address, NodeId};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use super::audience::Audience;
use super::hosts::{Hosts, Misdirected};
use super::limiter::one_address;
use super::{App, Caller, Registry, Settings, hot};
use crate::network::Tunnel;

/// Maximum size of the request line and headers.
const HEAD_BYTES_MAX: usize = 32 * 1_024;
/// Delay after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves until `shutdown` resolves and active requests have finished.
pub async fn serve(listener: TcpListener, registry: Registry, shutdown: impl Future<Output = ()>) {
    let settings = registry.shared.settings.clone();
    let router = registry.router();
    let acceptor = Acceptor::new(settings.connections_max, ACCEPT_RETRY_DELAY);
    let open = OpenConnections::default();
    let hosts = listener.local_addr().ok().and_then(|own| Hosts::of(own.ip(), &settings));
    let hosts = hosts.map(Arc::new);

    let graceful = GracefulShutdown::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let ((stream, from, slot), permit) = tokio::select! {
            next = acceptor.next(|| accept(&listener, &open, &settings)) => next,
            () = &mut shutdown => break,
        };

        let _ = stream.set_nodelay(true);
        let service =
            tower_service(Arc::clone(&registry.shared), router.clone(), from, hosts.clone());
        let connection = graceful.watch(
            server::http1(settings.head_timeout)
                .max_buf_size(HEAD_BYTES_MAX)
                .serve_connection(TokioIo::new(stream), service),
        );

        tokio::spawn(async move {
            // Client disconnects are normal.
            let _ = connection.await;
            drop((slot, permit));
        });
    }

    // Event streams never finish by themselves, so they are ended before the wait begins.
    drop(listener);
    registry.shared.events.stop();
    if tokio::time::timeout(settings.drain_timeout, graceful.shutdown()).await.is_err() {
        tracing::warn!("aborted requests that exceeded the shutdown timeout");
    }
}

/// Serves one tunnel connection until the peer closes it.
///
/// Rate limits use the peer's Homing address, so each identity has its own bucket.
pub async fn serve_peer(stream: impl Tunnel, peer: NodeId, registry: &Registry) {
    let from = SocketAddr::new(Address::of(&peer).ip().into(), 0);
    let router = registry.router().layer(axum::Extension(Audience::Peer(peer)));
    let service = tower_service(Arc::clone(&registry.shared), router, from, None);
    let mut protocol = server::http1(registry.shared.settings.head_timeout);
    // Peer disconnects are normal.
    let _ =
        protocol.max_buf_size(HEAD_BYTES_MAX).serve_connection(TokioIo::new(stream), service).await;
}

/// Tries the fast path, then passes the request and its caller to the router.
fn tower_service(
    app: App,
    router: Router,
    from: SocketAddr,
    hosts: Option<Arc<Hosts>>,
) -> impl hyper::service::Service<
    Request<Incoming>,
    Response = axum::response::Response,
    Error = !,
    Future = impl Send,
> {
    let inner = TowerToHyperService::new(router);
    hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if hosts.as_ref().is_some_and(|hosts| !hosts.allow(&request)) {
            request.extensions_mut().insert(Misdirected);
        } else if let Some(response) = hot::answer(&app, from, &request) {
            return Either::Left(std::future::ready(Ok(response)));
        }
        request.extensions_mut().insert(Caller(from));
        Either::Right(hyper::service::Service::call(&inner, request))
    })
}

/// The number of open connections from each address.
type OpenConnections = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// Counts one connection towards its address's limit.
struct Slot {
    open: OpenConnections,
    address: IpAddr,
}

/// Accepts the next connection whose address is within its limit. Trusted proxies are exempt.
async fn accept(
    listener: &TcpListener,
    open: &OpenConnections,
    settings: &Settings,
) -> io::Result<(TcpStream, SocketAddr, Slot)> {
    let warn = |error: &io::Error| tracing::warn!(%error, "a connection could not be accepted");
    loop {
        let (stream, from) = listener.accept().await.inspect_err(warn)?;
        let address = one_address(from.ip());
        let is_proxy = settings.trusted_proxies.iter().any(|range| range.contains(from.ip()));
        let mut by_address = open.lock();
        let count = by_address.entry(address).or_default();
        if is_proxy || *count < settings.connections_per_address_max {
            *count += 1;
            return Ok((stream, from, Slot { open: open.clone(), address }));
        }
        // Close silently: a response would use the resources that the limit protects.
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut by_address = self.open.lock();
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}
