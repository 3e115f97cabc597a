//! Accepts connections, checks their owner and detects their protocol.

use std::collections::HashSet;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_http::server::Acceptor;
use homing_os::upload::{UPLOAD_BYTES_MIN, UploadWatch};
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::Client;
use crate::downstream::{self, Close, FlushWatch, LastRequest};
use crate::guard::OwnNames;
use crate::limits::{
    CONNECTIONS_MAX, CONNECTIONS_MIN, DRAIN_BYTES_MAX, DRAIN_MAX, HANDSHAKE_TIMEOUT, HEAD_MAX,
    IDLE_CONNECTIONS_MAX, LISTEN_QUEUE_MAX,
};
use crate::local::LocalServer;
use crate::mesh::{Mesh, MeshStream};
use crate::owner::Owners;
use crate::target::Target;
use crate::upstream::Upstream;
use crate::{problem, running, socks};

/// The HTTP/2 connection preface (RFC 9113 §3.4).
pub(crate) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The delay after a failed accept, which usually means no file descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The gateway's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Whether the proxies refuse hosts other than peers. Off by default, because programs send all
    /// their traffic to a proxy.
    pub mesh_only: bool,
}

/// What all routes share. Each connection has a copy, which it may add to.
#[derive(Clone)]
pub struct Gateway {
    pub(crate) mesh: Arc<dyn Mesh>,
    pub(crate) upstream: Upstream,
    /// The client for hosts outside the mesh.
    pub(crate) external: Client,
    pub(crate) names: Arc<OwnNames>,
    pub(crate) settings: Settings,
    /// Counts the connection towards the limit. Tunnels hold it after an upgrade.
    pub(crate) permit: Option<Arc<OwnedSemaphorePermit>>,
    /// The service that gets all requests of the connection, if that is a tunnel.
    pub(crate) tunnel: Option<Target>,
    /// Whether that tunnel is a forward which other web pages may not use.
    pub(crate) refuses_pages: bool,
    /// The services to which a tunnel has carried MCP or A2A.
    pub(crate) agent_services: Arc<Mutex<HashSet<Target>>>,
    /// The server at [`crate::TOOLS_PATH`].
    pub(crate) tools: Option<Arc<dyn LocalServer>>,
}

impl Gateway {
    /// Creates a gateway, which needs no port in order to serve a [`crate::PeerTunnel`].
    #[must_use]
    pub fn new(mesh: Arc<dyn Mesh>, settings: Settings) -> Self {
        Self {
            upstream: Upstream::new(mesh.clone()),
            external: Client::new(IDLE_CONNECTIONS_MAX),
            mesh,
            names: Arc::default(),
            settings,
            permit: None,
            tunnel: None,
            refuses_pages: false,
            agent_services: Arc::default(),
            tools: None,
        }
    }

    pub(crate) fn is_mesh_only(&self) -> bool {
        self.settings.mesh_only || self.mesh.is_sandboxed()
    }
}

/// Listens with room for a burst of connections. With the usual queue of 128, the kernel drops
/// further ones, and their clients wait a second before they try again.
///
/// # Errors
/// If the address cannot be bound.
pub async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address).await?;
    rustix::net::listen(&listener, LISTEN_QUEUE_MAX)?;
    Ok(listener)
}

/// Serves until `shutdown` resolves, then closes open connections.
///
/// # Errors
/// If the listener's address cannot be read.
pub async fn serve(
    listener: TcpListener,
    mut gateway: Gateway,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    gateway.names = Arc::new(OwnNames::of(listener.local_addr()?));
    let owners = Arc::new(Owners::new(listener.local_addr()?));
    let acceptor = Acceptor::new(connections_max(), ACCEPT_BACKOFF);
    let mut open = JoinSet::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let ((stream, from), permit) = tokio::select! {
            accepted = acceptor.next(|| listener.accept()) => accepted,
            Some(_) = open.join_next() => continue,
            () = &mut shutdown => return Ok(()),
        };
        let gateway = Gateway { permit: Some(Arc::new(permit)), ..gateway.clone() };
        open.spawn(connection(Arc::new(gateway), owners.clone(), stream, from));
    }
}

/// Leaves a quarter of the descriptors to the rest of the daemon.
fn connections_max() -> usize {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft);
    usize::try_from(files / 4 * 3).unwrap_or(usize::MAX).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX)
}

/// Serves one connection. The rarer protocols are boxed, so that HTTP/1 does not hold their state.
async fn connection(
    gateway: Arc<Gateway>,
    owners: Arc<Owners>,
    stream: TcpStream,
    from: SocketAddr,
) {
    let Ok(here) = stream.local_addr() else { return };
    if let Err(error) = owners.check(from, here).await {
        return reject(stream, &error).await;
    }
    let _ = stream.set_nodelay(true);
    match timeout(HANDSHAKE_TIMEOUT, detect_protocol(&stream)).await {
        Ok(Ok(WireProtocol::Socks)) => Box::pin(socks::serve(&gateway, stream)).await,
        Ok(Ok(WireProtocol::Http1)) => http1(gateway, stream).await,
        Ok(Ok(WireProtocol::Http2)) => Box::pin(http2(gateway, stream)).await,
        // The client timed out or disconnected.
        Ok(Err(_)) | Err(_) => {}
    }
}

enum WireProtocol {
    Socks,
    Http1,
    Http2,
}

/// Detects the protocol by peeking at the first bytes.
async fn detect_protocol(stream: &TcpStream) -> io::Result<WireProtocol> {
    let mut first = [0; PREFACE.len()];
    loop {
        let length = stream.peek(&mut first).await?;
        match &first[..length] {
            [] => return Err(io::ErrorKind::UnexpectedEof.into()),
            [socks::VERSION, ..] => return Ok(WireProtocol::Socks),
            all if all == PREFACE => return Ok(WireProtocol::Http2),
            // Peeked bytes keep the socket readable, so poll for more.
            part if PREFACE.starts_with(part) => tokio::time::sleep(Duration::from_millis(2)).await,
            _ => return Ok(WireProtocol::Http1),
        }
    }
}

/// Serves HTTP/1. Client disconnects are routine and are not logged.
pub(crate) async fn http1(gateway: Arc<Gateway>, stream: impl MeshStream) {
    let last = LastRequest::default();
    let ends = stream.ends();
    let service = service_fn(|mut request: Request<Incoming>| {
        last.set(&request);
        if request.body().size_hint().exact().is_none_or(|length| length > UPLOAD_BYTES_MIN) {
            request.extensions_mut().insert(UploadWatch::new(ends));
        }
        running::answer(gateway.clone(), Box::new(request))
    });
    let io = TokioIo::new(FlushWatch(stream));
    let mut served = downstream::http1(HEAD_MAX).serve_connection(io, service).with_upgrades();
    let ended = downstream::watch_flushes(&mut served).await;
    let Some(mut stream) = served.into_parts().map(|parts| parts.io.into_inner().0) else { return };
    match last.close(&ended) {
        // With an upload unread, the close after a truncated response is a reset too.
        Close::Now if ended.as_ref().is_err_and(hyper::Error::is_user) => stream.deliver().await,
        Close::Now => {}
        Close::Reset => {
            stream.abort();
            stream.deliver().await;
        }
        Close::Linger => downstream::linger(&mut stream).await,
    }
}

pub(crate) async fn http2(gateway: Arc<Gateway>, stream: impl MeshStream) {
    let service = service_fn(move |request| running::answer(gateway.clone(), Box::new(request)));
    let _ = downstream::http2().serve_connection(TokioIo::new(stream), service).await;
}

/// Sends a refusal, then drains the connection so that a reset does not discard it.
async fn reject(mut stream: TcpStream, error: &ApiError) {
    let linger = async {
        stream.write_all(&problem::raw(error)).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(DRAIN_BYTES_MAX), &mut tokio::io::sink()).await
    };
    let _ = timeout(DRAIN_MAX, linger).await;
}
