//! The relay's accept loop and connection limits.
//!
//! iroh-relay leaves limits to its caller, and its own timeout stops at the WebSocket upgrade.
//! Here a connection counts as a handshake until it has authenticated, and as a client from then on.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use iroh_relay::server::RelayService;
use iroh_relay::server::http_server::RelayServiceWithNotify;
use iroh_relay::server::streams::MaybeTlsStream;
use rustix::net::{Shutdown, shutdown};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::task::SpawnBoxed;

/// The maximum size of a request's headers.
const HEADER_BYTES_MAX: usize = 16 * 1_024;

/// The connection limits of a relay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Authenticated clients. Further ones are denied.
    pub(super) clients: usize,
    /// Other connections, including health probes. Further ones wait in the listen queue.
    pub(super) handshakes: usize,
    /// The time from TCP connect to authentication.
    pub(super) handshake_timeout: Duration,
}

impl Limits {
    pub(super) const DEFAULT: Self =
        Self { clients: 16_384, handshakes: 16_384, handshake_timeout: Duration::from_secs(30) };
}

pub(super) async fn run(
    listener: TcpListener,
    service: RelayService,
    tls: Option<TlsAcceptor>,
    limits: Limits,
) {
    let permits = Arc::new(Semaphore::new(limits.handshakes));
    let mut handshakes = JoinSet::new();
    loop {
        let permit = permits.clone().acquire_owned().await.expect("never closed");
        match listener.accept().await {
            Ok((stream, _)) => {
                let handshake =
                    handshake(stream, service.clone(), tls.clone(), limits.handshake_timeout);
                handshakes.spawn_boxed(async move {
                    if let Err(error) = handshake.await {
                        tracing::debug!(%error, "relay handshake failed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                // Usually the process is out of file descriptors.
                tracing::warn!(%error, "the relay could not accept a connection");
                sleep(Duration::from_millis(100)).await;
            }
        }
        while handshakes.try_join_next().is_some() {}
    }
}

/// Serves a connection until it closes, authenticates as a relay client, or misses the deadline.
async fn handshake(
    stream: TcpStream,
    service: RelayService,
    tls: Option<TlsAcceptor>,
    limit: Duration,
) -> io::Result<()> {
    // After the upgrade iroh-relay owns the socket. This duplicate can still shut it down.
    let socket = stream.as_fd().try_clone_to_owned()?;
    match timeout(limit, serve_http(stream, service, tls)).await {
        Ok(served) => served,
        Err(_) => Ok(shutdown(&socket, Shutdown::Both)?),
    }
}

async fn serve_http(
    stream: TcpStream,
    service: RelayService,
    tls: Option<TlsAcceptor>,
) -> io::Result<()> {
    let stream = match tls {
        Some(tls) => MaybeTlsStream::Tls(tls.accept(stream).await?),
        None => MaybeTlsStream::Plain(stream),
    };
    let (notify, upgraded) = (Arc::new(Notify::new()), AtomicBool::new(false));
    let authenticated = notify.notified();
    let relay = RelayServiceWithNotify::new(service, notify.clone());
    let service = service_fn(|request| {
        let response = relay.call(request).into_inner().map_err(io::Error::other);
        if response.as_ref().is_ok_and(|r| r.status() == StatusCode::SWITCHING_PROTOCOLS) {
            upgraded.store(true, Ordering::Relaxed);
        }
        std::future::ready(response.map(|response| response.map(axum::body::Body::new)))
    });
    let http = http1::Builder::new()
        .max_buf_size(HEADER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    http.await.map_err(io::Error::other)?;
    if upgraded.load(Ordering::Relaxed) {
        authenticated.await;
    }
    Ok(())
}
