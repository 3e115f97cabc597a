//! Runs `homing-gateway` inside the daemon and connects it to the mesh.
//!
//! An unavailable port raises the `gateway_off` health item, and the daemon keeps running.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use homing_api::agent::ServedGateway;
use homing_api::calls::CallKind;
use homing_api::{ApiError, Code};
use homing_base::{Mono, Name, NodeId, Service};
use homing_gateway::{Choice, Holder, Mesh, MeshStream, Peer, Replica, Settings, Target};
use homing_home::config::GatewayConfig;
use homing_streams::call_limit::CallLimit;
use homing_streams::dialer::Dialer;
use homing_streams::replicas::Lease;
use homing_streams::streams::Stream;
use homing_system::{boxed, task};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;

/// The default listen address.
const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 7_420);
/// The timeout for opening a stream: enough to find a peer that has moved, yet under 2 s.
const OPEN_MAX: CallLimit = CallLimit { timeout: Duration::from_millis(1_800), extensible: true };
/// The pauses before asking again a peer whose queue of new streams is full, as it is in a burst.
const BUSY_PAUSES_MS: [u64; 5] = [100, 200, 400, 800, 1_600];

/// The gateway that this daemon serves.
#[derive(Clone, Copy, Debug)]
pub struct GatewayRole {
    listen: SocketAddr,
    mesh_only: bool,
}

impl GatewayRole {
    /// Serves until the node stops. Returns `None` if it is disabled or the port is unavailable.
    #[boxed]
    pub async fn start(wanted: &GatewayConfig, dialer: &Dialer) -> Option<Self> {
        if !wanted.enabled {
            return None;
        }
        let bound = match wanted.listen {
            Some(addr) => bind(addr).await,
            None => match bind(LISTEN).await {
                Err(_) => bind((Ipv4Addr::LOCALHOST, 0).into()).await,
                bound => bound,
            },
        };
        let addr = wanted.listen.unwrap_or(LISTEN);
        let off = |e| dialer.health.raise("gateway_off", format!("cannot listen on {addr}: {e}"));
        let (listen, listener) = bound.map_err(off).ok()?;
        let mesh = Arc::new(NodeMesh { dialer: dialer.clone() });
        let settings = Settings { mesh_only: wanted.mesh_only };
        let until_end = dialer.agent.ended();
        task::spawn(async move {
            if let Err(error) = homing_gateway::serve(listener, mesh, settings, until_end).await {
                tracing::warn!(%error, "the gateway stopped");
            }
        });
        Some(Self { listen, mesh_only: wanted.mesh_only })
    }

    /// Describes the gateway for `homing info`.
    pub fn facts(self) -> ServedGateway {
        let Self { listen, mesh_only } = self;
        ServedGateway { url: format!("http://{listen}"), listen, mesh_only }
    }
}

async fn bind(addr: SocketAddr) -> io::Result<(SocketAddr, TcpListener)> {
    let listener = homing_gateway::listen(addr).await?;
    Ok((listener.local_addr()?, listener))
}

/// The mesh as this node reaches it.
struct NodeMesh {
    dialer: Dialer,
}

#[async_trait]
impl Mesh for NodeMesh {
    fn is_fleet(&self, name: &Name) -> bool {
        self.dialer.fleet_names.read().contains(name)
    }

    fn begin_request(&self) -> Option<Box<dyn Send + Sync>> {
        self.dialer.streams.counts.gateway_requests.fetch_add(1, Ordering::Relaxed);
        Some(Box::new(self.dialer.streams.begin_call()))
    }

    async fn holder(&self, peer: &Peer) -> Option<Holder> {
        let view = self.dialer.agent.view(&peer.to_string()).await?;
        Some(Holder { node: view.node_id, instance: view.record.map(|record| record.instance) })
    }

    async fn choose(
        &self,
        target: &Target,
        choice: Choice<'_>,
    ) -> Result<Box<dyn Replica>, ApiError> {
        let Target { peer: Peer::Tag(tag), service } = target else {
            return Err(ApiError::new(Code::Internal, format!("{} is not a tag", target.peer)));
        };
        let began = self.dialer.agent.clock.mono();
        let (lease, avoid) = match choice {
            Choice::Except(avoid) => (
                self.dialer.lease_replica(tag, Some(service), avoid, OPEN_MAX).await,
                Some(avoid.to_vec()),
            ),
            Choice::Only(member) => {
                (self.dialer.lease_member(tag, service, member, OPEN_MAX.timeout).await, None)
            }
        };
        let lease = match lease {
            Ok(lease) => lease,
            Err(error) => {
                return Err(failed(&self.dialer, &tag.to_string(), service, began, error).await);
            }
        };
        Ok(Box::new(Chosen { dialer: self.dialer.clone(), service: service.clone(), lease, avoid }))
    }

    async fn open(&self, target: &Target) -> Result<Box<dyn MeshStream>, ApiError> {
        let peer = target.peer.to_string();
        let opened =
            while_busy(|| self.dialer.connect_for_user(&peer, &target.service, OPEN_MAX)).await;
        // The dialer has recorded a failure.
        opened.inspect_err(|_| count_failure(&self.dialer)).map(TrustedStream::boxed)
    }
}

/// The member that serves one request to a tag.
struct Chosen {
    dialer: Dialer,
    service: Service,
    lease: Arc<Lease>,
    /// The members that may not stand in for it; `None` if none may.
    avoid: Option<Vec<NodeId>>,
}

#[async_trait]
impl Replica for Chosen {
    fn holder(&self) -> Holder {
        Holder { node: self.lease.peer, instance: self.lease.instance }
    }

    fn name(&self) -> Option<Name> {
        self.lease.name.clone()
    }

    async fn open(&mut self) -> Result<Box<dyn MeshStream>, ApiError> {
        let Self { dialer, service, lease, avoid } = &*self;
        let open = || dialer.open_leased(lease.clone(), service, avoid.as_deref(), OPEN_MAX);
        let (peer, began) = (lease.peer, dialer.agent.clock.mono());
        let (lease, stream) = match while_busy(open).await {
            Ok(opened) => opened,
            Err(error) => {
                return Err(failed(dialer, &peer.to_string(), service, began, error).await);
            }
        };
        self.lease = lease;
        Ok(TrustedStream::boxed(stream))
    }

    fn on_answer(&self) {
        self.lease.on_answer();
    }

    fn on_failure(&self) {
        self.lease.on_failure();
    }
}

/// Counts and records a request to a tag that got no stream, and returns its error.
async fn failed(
    dialer: &Dialer,
    peer: &str,
    service: &Service,
    began: Mono,
    error: ApiError,
) -> ApiError {
    count_failure(dialer);
    dialer.record_failure(CallKind::Stream, peer, service, began, error.code).await;
    error
}

fn count_failure(dialer: &Dialer) {
    dialer.streams.counts.gateway_unconnected.fetch_add(1, Ordering::Relaxed);
}

/// Repeats a call that its peer has no room for.
async fn while_busy<T, F>(open: impl Fn() -> F) -> Result<T, ApiError>
where
    F: Future<Output = Result<T, ApiError>>,
{
    for pause in BUSY_PAUSES_MS {
        match open().await {
            Err(error) if error.code == Code::RateLimited => {}
            opened => return opened,
        }
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    open().await
}

/// A stream that breaks when trust with the peer ends, or when its replica dies.
struct TrustedStream {
    stream: Stream,
    /// Resolves when that happens, and is `None` afterwards.
    severed: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl TrustedStream {
    fn boxed(stream: Stream) -> Box<dyn MeshStream> {
        stream.allow_lanes();
        Box::new(Self { severed: Some(Box::pin(stream.severed())), stream })
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let over = self.severed.as_mut().is_none_or(|severed| severed.as_mut().poll(cx).is_ready());
        if over {
            self.severed = None;
            return Err(io::Error::new(
                io::ErrorKind::ConnectionReset,
                "trust with the peer ended, or it went offline",
            ));
        }
        Ok(())
    }
}

impl MeshStream for TrustedStream {
    fn abort(&mut self) {
        self.stream.cut();
    }

    fn on_pooled(&self) {
        self.stream.activity().set_http(true);
    }

    fn peer(&self) -> Option<NodeId> {
        Some(self.stream.peer())
    }
}

impl AsyncRead for TrustedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TrustedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
