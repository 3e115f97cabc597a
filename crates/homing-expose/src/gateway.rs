//! Runs `homing-gateway` inside the daemon and connects it to the mesh.
//!
//! An unavailable port raises the `gateway_off` health item, and the daemon keeps running. A
//! sandbox's daemon does not start, because the sandbox would reach whoever has the port.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use async_trait::async_trait;
use homing_api::agent::ServedGateway;
use homing_api::calls::CallKind;
use homing_api::streams::Reads;
use homing_api::{ApiError, Code};
use homing_core::replicas::Outcome;
use homing_gateway::{
    Call, Gateway, Holder, Host, Mesh, MeshStream, Peer, Replica, Target, seldom,
};
use homing_home::config::GatewayConfig;
use homing_home::home::Home;
use homing_os::{boxed, task};
use homing_streams::dialer::Dialer;
use homing_streams::replicas::Lease;
use homing_streams::streams::Stream;
use homing_types::{Mono, Name, NodeId, Service};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;

use crate::hosts::Hosts;

/// The ports for further agents on a host, below those that systems and Kubernetes hand out.
const SPARE_PORT_FIRST: u16 = 20_000;
const SPARE_PORTS: u16 = 10_000;

/// The gateway that this daemon serves.
#[derive(Clone, Copy, Debug)]
pub struct GatewayRole {
    listen: SocketAddr,
    mesh_only: bool,
}

impl GatewayRole {
    /// Serves until the node stops. Returns `None` if it is disabled or the port is unavailable,
    /// which is an error with `mesh_only`.
    #[boxed]
    pub async fn start(
        wanted: &GatewayConfig,
        home: &Home,
        dialer: &Dialer,
        gateway: Gateway,
    ) -> io::Result<Option<Self>> {
        if !wanted.enabled {
            return Ok(None);
        }
        let bound = match wanted.listen {
            Some(addr) => bind(addr).await,
            None => bind_default(GatewayConfig::LISTEN, home, dialer.agent.node_id).await,
        };
        let (listen, listener) = match bound {
            Err(error) if !wanted.mesh_only => {
                let addr = wanted.listen.unwrap_or(GatewayConfig::LISTEN);
                dialer.health.raise("gateway_off", format!("cannot listen on {addr}: {error}"));
                return Ok(None);
            }
            bound => bound?,
        };
        let until_end = dialer.agent.ended();
        task::spawn(async move {
            if let Err(error) = homing_gateway::serve(listener, gateway, until_end).await {
                tracing::warn!(%error, "the gateway stopped");
            }
        });
        Ok(Some(Self { listen, mesh_only: wanted.mesh_only }))
    }

    /// Describes the gateway for `homing info`.
    pub fn facts(self) -> ServedGateway {
        let Self { listen, mesh_only } = self;
        ServedGateway { url: format!("http://{listen}"), listen, mesh_only }
    }
}

/// Binds the `usual` address, or else a port that follows from the identity. Any free port is the
/// last resort.
///
/// Users save URLs with the port, and a user's gateways all admit the same programs. If two agents
/// swapped ports after a reboot, a URL for one fleet's `worker` would silently lead to another's. So
/// an agent that began on its own port stays there, even while the usual one is free.
async fn bind_default(
    usual: SocketAddr,
    home: &Home,
    me: NodeId,
) -> io::Result<(SocketAddr, TcpListener)> {
    let own = SPARE_PORT_FIRST + u16::from_be_bytes([me.0[0], me.0[1]]) % SPARE_PORTS;
    let first_port = std::fs::read_to_string(home.gateway_port()).ok();
    let may_take_usual = match &first_port {
        Some(port) => port.trim() == usual.port().to_string(),
        None => !home.is_beside_default(),
    };

    let mut bound = Err(io::ErrorKind::AddrInUse.into());
    let fallbacks = [own, 0].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    for addr in may_take_usual.then_some(usual).into_iter().chain(fallbacks) {
        bound = bind(addr).await;
        if bound.is_ok() {
            break;
        }
    }

    let (addr, listener) = bound?;
    if first_port.is_none()
        && let Err(error) =
            homing_os::disk::save(&home.gateway_port(), addr.port().to_string().as_bytes())
    {
        tracing::warn!(%error, "cannot save the gateway's port");
    }
    Ok((addr, listener))
}

async fn bind(addr: SocketAddr) -> io::Result<(SocketAddr, TcpListener)> {
    let listener = homing_gateway::listen(addr).await?;
    Ok((listener.local_addr()?, listener))
}

/// The mesh as this node reaches it.
#[derive(Clone)]
pub(crate) struct NodeMesh {
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) hosts: Hosts,
}

#[async_trait]
impl Mesh for NodeMesh {
    fn is_fleet(&self, name: &Name) -> bool {
        self.dialer.fleet_names.read().contains(name)
    }

    fn is_sandboxed(&self) -> bool {
        self.dialer.is_sandboxed.load(Ordering::Relaxed)
    }

    async fn until_draining(&self, target: &Target) -> NodeId {
        self.dialer.until_draining(&target.peer.to_string(), &target.service).await
    }

    fn begin_request(&self) -> Option<Box<dyn Send + Sync>> {
        self.dialer.streams.counts.gateway_requests.fetch_add(1, Ordering::Relaxed);
        Some(Box::new(self.dialer.streams.begin_call()))
    }

    async fn holder(&self, peer: &Peer) -> Option<Holder> {
        let (node, endpoint) = self.dialer.agent.holder_endpoint(&peer.to_string()).await?;
        Some(Holder { node, endpoint: endpoint? })
    }

    async fn members(&self, target: &Target) -> Vec<NodeId> {
        if let Peer::Tag(tag) = &target.peer {
            return self.dialer.running_members(tag, &target.service).await;
        }
        let view = self.dialer.agent.view(&target.peer.to_string()).await;
        view.into_iter().map(|view| view.node_id).collect()
    }

    async fn choose(&self, target: &Target, call: &mut Call) -> Result<Box<dyn Replica>, ApiError> {
        let Target { peer: Peer::Tag(tag), service } = target else {
            return Err(ApiError::new(Code::Internal, format!("{} is not a tag", target.peer)));
        };
        let began = self.dialer.agent.clock.mono();
        let leased = self.dialer.lease_replica(tag, Some(service), call).await;
        match leased {
            Ok(lease) => {
                Ok(Box::new(Chosen { mesh: self.clone(), service: service.clone(), lease }))
            }
            // The client gets the refusal, which is in the call log already.
            Err(error) if call.was_refused() => Err(error),
            // The gateway goes on to another member.
            Err(error) if call.owner().is_some() => Err(error),
            Err(error) => Err(failed(&self.dialer, &tag.to_string(), service, began, error).await),
        }
    }

    async fn open(
        &self,
        target: &Target,
        call: &mut Call,
    ) -> Result<Box<dyn MeshStream>, ApiError> {
        let peer = target.peer.to_string();
        let opened = self.dialer.connect_for_call(&peer, &target.service, call).await;
        // The dialer has recorded a failure.
        if opened.is_err() && call.owner().is_none() {
            count_failure(&self.dialer);
        }
        Ok(TrustedStream::boxed(self, opened?))
    }
}

/// The member that serves one request to a tag.
struct Chosen {
    mesh: NodeMesh,
    service: Service,
    lease: Arc<Lease>,
}

#[async_trait]
impl Replica for Chosen {
    fn member(&self) -> NodeId {
        self.lease.peer
    }

    fn name(&self) -> Option<Name> {
        self.lease.name.clone()
    }

    async fn open(&mut self, call: &mut Call) -> Result<Box<dyn MeshStream>, ApiError> {
        let dialer = &self.mesh.dialer;
        let began = dialer.agent.clock.mono();
        let opened = dialer.open_leased(self.lease.clone(), &self.service, call).await;
        match opened {
            Ok((lease, stream)) => {
                self.lease = lease;
                Ok(TrustedStream::boxed(&self.mesh, stream))
            }
            Err(error) if call.owner().is_some() => Err(error),
            Err(error) => {
                Err(failed(dialer, &self.lease.peer.to_string(), &self.service, began, error).await)
            }
        }
    }

    async fn alike(&self) -> Vec<NodeId> {
        self.mesh.dialer.members_like(&self.lease, &self.service).await
    }

    fn on_answer(&self) {
        self.lease.on_answer();
    }

    fn on_failure(&self) {
        self.lease.on_failure();
    }

    fn on_end(&self, is_served: bool) {
        self.lease.on_outcome(if is_served { Outcome::Served } else { Outcome::Failed });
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

/// A stream that breaks when trust with the peer ends, or when its replica dies.
pub(crate) struct TrustedStream {
    mesh: NodeMesh,
    stream: Stream,
    /// Resolves when that happens, and is `None` afterwards.
    severed: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl TrustedStream {
    fn boxed(mesh: &NodeMesh, stream: Stream) -> Box<dyn MeshStream> {
        stream.allow_lanes();
        Self::of_open(mesh, stream)
    }

    /// Wraps a stream that may already use lanes.
    pub(crate) fn of_open(mesh: &NodeMesh, stream: Stream) -> Box<dyn MeshStream> {
        Box::new(Self {
            mesh: mesh.clone(),
            severed: Some(Box::pin(seldom(stream.severed()))),
            stream,
        })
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

#[async_trait]
impl MeshStream for TrustedStream {
    fn abort(&mut self) {
        self.stream.cut();
    }

    async fn deliver(&mut self) {
        self.stream.deliver().await;
    }

    fn has_last_bytes(&self) -> bool {
        self.stream.has_last_bytes()
    }

    fn has_upload(&self) -> bool {
        self.stream.has_upload()
    }

    fn reads(&self) -> Reads {
        self.stream.handling().reads
    }

    async fn read_greeting(&mut self) -> Vec<u8> {
        self.stream.read_greeting().await
    }

    fn dismiss(&mut self) {
        self.stream.dismiss();
    }

    fn on_pooled(&self) -> Option<Arc<dyn Host>> {
        self.stream.end_lease();
        self.stream.activity().set_http(true);
        Some(self.mesh.hosts.of(&self.mesh.dialer, &self.stream))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_second_agent_has_the_same_port_at_every_start() {
        let dir = tempfile::tempdir().unwrap();
        let (home, me) = (Home::at(dir.path()), NodeId([7; 32]));
        let (usual, first) = bind((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let (own, second) = bind_default(usual, &home, me).await.unwrap();
        assert_eq!(own.port(), 21_799, "users have saved URLs with it");
        assert_ne!(bind_default(usual, &home, me).await.unwrap().0, own);

        // After a reboot, it starts before the agent whose URLs have the usual port.
        drop((first, second));
        assert_eq!(bind_default(usual, &home, me).await.unwrap().0, own);
    }
}
