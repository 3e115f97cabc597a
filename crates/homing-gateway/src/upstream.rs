//! Sends requests to peers and other hosts over pooled connections, keyed by authority.
//!
//! A pooled stream may lead to a daemon that has since restarted. Safe requests without a body are
//! retried once (RFC 9110 §9.2.2). Other requests only use streams that were active moments ago.
//! When a name passes to another agent, the streams that were pooled for it are dropped.

use std::collections::HashMap;
use std::error::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_base::{NodeId, with_causes};
use http_body_util::{Either, Full};
use hyper::body::{Body as _, Incoming};
use hyper::{Request, Response, Uri, Version};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{
    CONNECT_MAX, FRESH_IDLE_MAX, HOLDER_CACHE, IDLE_MAX, IDLE_STREAMS_MAX, POOLED_PEERS_MAX,
};
use crate::mesh::{Mesh, MeshStream};
use crate::problem::Body;
use crate::target::{Destination, Peer, Target};

/// The connection pools.
#[derive(Clone)]
pub(crate) struct Upstream {
    mesh: Arc<dyn Mesh>,
    peers: Arc<Mutex<HashMap<Peer, PeerPools>>>,
    direct: Client<HttpConnector, Incoming>,
}

/// The streams to the holder of one name or address.
struct PeerPools {
    holder: Option<NodeId>,
    /// When `holder` was last looked up.
    checked: Instant,
    pools: Arc<Pools>,
}

struct Pools {
    /// For requests that can be retried if their stream turns out to be dead.
    pooled: Pool,
    /// For all other requests, and for retries.
    fresh: Pool,
}

fn builder(idle: Duration) -> Builder {
    let mut builder = Client::builder(TokioExecutor::new());
    builder
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(idle)
        .pool_max_idle_per_host(IDLE_STREAMS_MAX)
        .timer(TokioTimer::new());
    builder
}

impl Upstream {
    pub(crate) fn new(mesh: Arc<dyn Mesh>) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        tcp.set_nodelay(true);
        Self { mesh, peers: Arc::default(), direct: builder(IDLE_MAX).build(tcp) }
    }

    /// Returns the pools for the agent that `peer` means now.
    async fn pools(&self, peer: &Peer) -> Arc<Pools> {
        let peers = || self.peers.lock();
        let checked = Instant::now();
        if let Some(known) = peers().get(peer).filter(|p| checked < p.checked + HOLDER_CACHE) {
            return known.pools.clone();
        }
        let holder = self.mesh.holder(peer).await;
        let mut peers = peers();
        let kept = peers.remove(peer).filter(|known| known.holder == holder);
        let pools = kept.map(|known| known.pools).unwrap_or_else(|| {
            let pool = |idle| Pool::new(&builder(idle), self.mesh.clone());
            Arc::new(Pools { pooled: pool(IDLE_MAX), fresh: pool(FRESH_IDLE_MAX) })
        });
        if peers.len() >= POOLED_PEERS_MAX {
            peers.clear();
        }
        peers.insert(peer.clone(), PeerPools { holder, checked, pools: pools.clone() });
        pools
    }

    /// Sends a request to a peer's service, keeping its HTTP version.
    pub(crate) async fn to_peer(
        &self,
        target: &Target,
        request: Request<Incoming>,
    ) -> Result<Response<Incoming>, ApiError> {
        let pools = self.pools(&target.peer).await;
        let (head, body) = request.into_parts();
        if head.method.is_safe() && body.is_end_stream() {
            let copy = Request::from_parts(head.clone(), Either::Right(Full::default()));
            match pools.pooled.send(target, copy).await {
                Err(error) if error.code == Code::StreamBroken => {}
                result => return result,
            }
        }
        pools.fresh.send(target, Request::from_parts(head, Either::Left(body))).await
    }

    /// Sends a request to a host outside the mesh.
    pub(crate) async fn send_external(
        &self,
        host: &str,
        request: Request<Incoming>,
    ) -> Result<Response<Incoming>, ApiError> {
        self.direct.request(request).await.map_err(|error| {
            ApiError::new(Code::NoRoute, format!("{host} did not respond")).why(with_causes(&error))
        })
    }
}

/// Reusable streams to peers, for both HTTP versions.
struct Pool {
    http1: Client<Dial, Body>,
    http2: Client<Dial, Body>,
}

impl Pool {
    fn new(builder: &Builder, mesh: Arc<dyn Mesh>) -> Self {
        Self {
            http1: builder.build(Dial(mesh.clone())),
            http2: builder.clone().http2_only(true).build(Dial(mesh)),
        }
    }

    async fn send(
        &self,
        target: &Target,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, ApiError> {
        let client = if request.version() == Version::HTTP_2 { &self.http2 } else { &self.http1 };
        client.request(request).await.map_err(|error| {
            mesh_error(&error).unwrap_or_else(|| {
                ApiError::new(Code::StreamBroken, format!("{} did not respond", target.path()))
                    .why(with_causes(&error))
                    .hint("check that the service supports this version of HTTP")
            })
        })
    }
}

/// Opens streams for the pool.
#[derive(Clone)]
struct Dial(Arc<dyn Mesh>);

impl tower_service::Service<Uri> for Dial {
    type Response = TokioIo<Box<dyn MeshStream>>;
    type Error = ApiError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, ApiError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ApiError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let mesh = self.0.clone();
        Box::pin(async move {
            let target = match Destination::of(uri.host().unwrap_or_default(), 80) {
                Ok(Destination::Mesh(target)) => target,
                Ok(_) => return Err(ApiError::new(Code::Internal, "no target")),
                Err(error) => return Err(error),
            };
            mesh.open(&target).await.map(TokioIo::new)
        })
    }
}

/// Finds the mesh's own error among the causes of a failed request.
fn mesh_error(error: &(dyn Error + 'static)) -> Option<ApiError> {
    let wrapped = || error.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref();
    error
        .downcast_ref::<ApiError>()
        .or_else(wrapped)
        .cloned()
        .or_else(|| mesh_error(error.source()?))
}

impl Connection for Box<dyn MeshStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
