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
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use futures_util::future::Either;
use homing_base::{Address, NodeId};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::hosts::{Hosts, Misdirected};
use super::limiter::one_address;
use super::{AddressRange, App, Caller, Registry, Settings, hot};
use crate::network::Tunnel;

/// Maximum size of the request line and headers.
const HEAD_BYTES_MAX: usize = 32 * 1_024;
/// Delay after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves until `shutdown` resolves and active requests have finished.
pub async fn serve(listener: TcpListener, registry: Registry, shutdown: impl Future<Output = ()>) {
    let settings = registry.shared.settings.clone();
    let router = registry.router();
    let acceptor = Acceptor::new(&settings);
    let hosts = listener.local_addr().ok().and_then(|own| Hosts::of(own.ip(), &settings));
    let hosts = hosts.map(Arc::new);
    let graceful = GracefulShutdown::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let next = tokio::select! {
            next = acceptor.next(&listener) => next,
            () = &mut shutdown => break,
        };
        match next {
            Ok((stream, from, places)) => {
                let app = Arc::clone(&registry.shared);
                let connection = Connection { stream, from, app, hosts: hosts.clone() };
                tokio::spawn(connection.run(router.clone(), graceful.watcher(), places));
            }
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
    drop(listener);
    registry.shared.events.stop();
    if tokio::time::timeout(settings.drain_timeout, graceful.shutdown()).await.is_err() {
        tracing::warn!("aborted requests that exceeded the shutdown timeout");
    }
}

struct Connection {
    stream: TcpStream,
    from: SocketAddr,
    app: App,
    hosts: Option<Arc<Hosts>>,
}

impl Connection {
    async fn run(self, router: Router, watcher: Watcher, places: Permits) {
        let Self { stream, from, app, hosts } = self;
        let _ = stream.set_nodelay(true);
        let protocol = protocol(&app.settings);
        let service = tower_service(app, router, from, hosts);
        let connection = protocol.serve_connection(TokioIo::new(stream), service);
        // Client disconnects are normal.
        let _ = watcher.watch(connection).await;
        drop(places);
    }
}

/// Serves one tunnel connection until the peer closes it.
///
/// Rate limits use the peer's Homing address, so each identity has its own bucket.
pub async fn serve_peer(stream: impl Tunnel, peer: NodeId, registry: &Registry) {
    let from = SocketAddr::new(Address::of(&peer).ip().into(), 0);
    let service = tower_service(Arc::clone(&registry.shared), registry.router(), from, None);
    let protocol = protocol(&registry.shared.settings);
    // Peer disconnects are normal.
    let _ = protocol.serve_connection(TokioIo::new(stream), service).await;
}

fn protocol(settings: &Settings) -> http1::Builder {
    let mut protocol = http1::Builder::new();
    protocol
        .timer(TokioTimer::new())
        .header_read_timeout(settings.head_timeout)
        .max_buf_size(HEAD_BYTES_MAX);
    protocol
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
    Error = std::convert::Infallible,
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

/// Enforces the total and per-address connection limits.
struct Acceptor {
    all: Arc<Semaphore>,
    by_address: Arc<Mutex<HashMap<IpAddr, usize>>>,
    per_address_max: usize,
    /// Proxies, which are exempt from the per-address limit.
    proxies: Vec<AddressRange>,
}

/// The slots held by one connection.
struct Permits {
    _one_of_all: OwnedSemaphorePermit,
    by_address: Arc<Mutex<HashMap<IpAddr, usize>>>,
    address: IpAddr,
}

impl Acceptor {
    fn new(settings: &Settings) -> Self {
        Self {
            all: Arc::new(Semaphore::new(settings.connections_max)),
            by_address: Arc::default(),
            per_address_max: settings.connections_per_address_max,
            proxies: settings.trusted_proxies.clone(),
        }
    }

    /// Accepts the next connection that is within the limits.
    async fn next(&self, listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr, Permits)> {
        let place = Arc::clone(&self.all).acquire_owned().await.expect("never closed");
        loop {
            let (stream, from) = listener.accept().await?;
            let address = one_address(from.ip());
            if self.take(from.ip()) {
                let by_address = Arc::clone(&self.by_address);
                let places = Permits { _one_of_all: place, by_address, address };
                return Ok((stream, from, places));
            }
            // Close silently: a response would use the resources that the limit protects.
        }
    }

    fn take(&self, ip: IpAddr) -> bool {
        let mut by_address = self.by_address.lock().expect("the lock is not poisoned");
        let count = by_address.entry(one_address(ip)).or_default();
        let proxy = self.proxies.iter().any(|range| range.contains(ip));
        let room = proxy || *count < self.per_address_max;
        *count += usize::from(room);
        room
    }
}

impl Drop for Permits {
    fn drop(&mut self) {
        let mut by_address = self.by_address.lock().expect("the lock is not poisoned");
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}
