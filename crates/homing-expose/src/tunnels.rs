//! Lets `homing forward` and the SDKs' HTTP clients use the gateway without its port.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_api::streams::Reads;
use homing_control::problem;
use homing_gateway::{Choice, ForwardOwners, Gateway, MeshStream, PeerTunnel, Settings, Target};
use homing_home::config::GatewayConfig;
use homing_streams::call_limit::CallLimit;
use homing_streams::dialer::Dialer;
use homing_streams::forward::{PlainConnection, RequestServer, expect_bytes};
use homing_streams::local::Local;
use homing_streams::streams::Stream;
use homing_types::{NodeId, Service};

use crate::gateway::{NodeMesh, TrustedStream};
use crate::hosts::Hosts;

/// The node's one gateway, for the connections that come through the local API.
pub struct Tunnels {
    mesh: NodeMesh,
    gateway: Gateway,
}

/// The connections to one service.
struct LocalTunnel {
    mesh: NodeMesh,
    peer: String,
    service: Service,
    /// `None` if no URL could name the peer.
    tunnel: Option<PeerTunnel>,
    /// Whether the client has said that it sends HTTP, whatever the host takes it for.
    is_http: bool,
    /// Set for a forward that serves only its owner.
    owners: Option<ForwardOwners>,
}

impl Tunnels {
    /// Creates the gateway, and opens no port.
    pub fn new(config: &GatewayConfig, dialer: &Dialer) -> Self {
        let mesh = NodeMesh { dialer: Arc::new(dialer.clone()), hosts: Hosts::default() };
        let settings = Settings { mesh_only: config.mesh_only };
        Self { gateway: Gateway::new(Arc::new(mesh.clone()), settings), mesh }
    }

    /// Returns the gateway, to be served on a port too.
    pub fn gateway(&self) -> Gateway {
        self.gateway.clone()
    }

    /// Returns the server for the connections of any program. Unless it `is_shared`, it refuses
    /// other users and other web pages, as the gateway does.
    pub fn for_forward(
        &self,
        peer: &str,
        service: &Service,
        is_shared: bool,
    ) -> Box<dyn RequestServer> {
        let mut forward = self.tunnel(peer, service, Choice::PerConnection);
        if !is_shared {
            forward.tunnel = forward.tunnel.map(PeerTunnel::refusing_pages);
            forward.owners = Some(ForwardOwners::default());
        }
        Box::new(forward)
    }

    /// Returns the server for a connection of an HTTP client.
    pub fn for_http(&self, peer: &str, service: &Service) -> Box<dyn RequestServer> {
        Box::new(LocalTunnel { is_http: true, ..self.tunnel(peer, service, Choice::PerRequest) })
    }

    fn tunnel(&self, peer: &str, service: &Service, choice: Choice) -> LocalTunnel {
        let target = peer.parse().ok().map(|peer| Target { peer, service: service.clone() });
        LocalTunnel {
            mesh: self.mesh.clone(),
            peer: peer.to_owned(),
            service: service.clone(),
            tunnel: target.map(|target| PeerTunnel::new(self.gateway(), target, choice)),
            is_http: false,
            owners: None,
        }
    }
}

impl LocalTunnel {
    async fn run(
        &self,
        mut stream: Option<Stream>,
        mut local: Local,
        mut unsent: Vec<u8>,
    ) -> Result<Option<PlainConnection>, ApiError> {
        if let Some(tunnel) = &self.tunnel {
            let stated = stream.as_ref().filter(|_| !self.is_http).map(Stream::handling);
            let reads = stated.map_or(Reads::Http, |handling| handling.reads);
            let greeting = stream.as_mut().map(Stream::read_greeting);
            let detected = match &mut local {
                Local::Tcp(socket) => tunnel.detect(reads, socket, &mut unsent, greeting).await,
                Local::Unix(socket) | Local::Pair { socket, .. } => {
                    tunnel.detect(reads, socket, &mut unsent, greeting).await
                }
            };
            // Carrying the bytes finds a client's reset again, and passes it on.
            if detected.unwrap_or(false) {
                let stream = stream.map(|stream| TrustedStream::of_open(&self.mesh, stream));
                return tokio::select! {
                    () = tunnel.serve(http_client(local), unsent, stream) => Ok(None),
                    () = self.mesh.dialer.agent.ended() => Err(problem::stopping()),
                };
            }
        }
        let stream = match stream {
            Some(stream) => stream,
            None => self.open().await?,
        };
        Ok(Some(PlainConnection { stream, local, unsent }))
    }

    async fn open(&self) -> Result<Stream, ApiError> {
        let dialer = &self.mesh.dialer;
        let stream =
            dialer.connect_for_user(&self.peer, &self.service, CallLimit::PATIENT, None).await?;
        expect_bytes(stream.protocol()).inspect_err(|_| stream.cut())?;
        stream.allow_lanes();
        Ok(stream)
    }
}

impl RequestServer for LocalTunnel {
    fn admit<'a>(&'a self, local: &'a Local) -> BoxFuture<'a, Result<(), ApiError>> {
        match (&self.owners, local) {
            (Some(owners), Local::Tcp(connection)) => Box::pin(owners.check(connection)),
            _ => Box::pin(std::future::ready(Ok(()))),
        }
    }

    fn takes(&self, reads: Reads, first: &[u8]) -> Option<bool> {
        self.tunnel.as_ref().map_or(Some(false), |tunnel| tunnel.takes(reads, first))
    }

    fn until_draining(&self) -> BoxFuture<'_, NodeId> {
        match &self.tunnel {
            Some(tunnel) => Box::pin(tunnel.until_draining()),
            None => Box::pin(std::future::pending()),
        }
    }

    fn serve(
        &self,
        stream: Option<Stream>,
        local: Local,
        unsent: Vec<u8>,
    ) -> BoxFuture<'_, Result<Option<PlainConnection>, ApiError>> {
        Box::pin(self.run(stream, local, unsent))
    }
}

/// HTTP shows a truncated message by itself, so the socket may close in the usual way.
fn http_client(local: Local) -> Box<dyn MeshStream> {
    local.reset_on_close(false);
    match local {
        Local::Tcp(socket) => Box::new(socket),
        Local::Unix(socket) | Local::Pair { socket, .. } => Box::new(socket),
    }
}
