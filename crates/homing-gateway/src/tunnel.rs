//! Tunnels to peers and other hosts.

mod client;
mod detect;
mod peer;
mod tie;

use async_trait::async_trait;
use homing_api::{ApiError, Code, HOMING};
use homing_http::Scheme;
use homing_os::linger;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::external::ExternalHost;
use crate::flushing::FlushWatch;
use crate::mesh::MeshStream;
use crate::serve::Gateway;
use crate::splice::splice;
use crate::target::Destination;

pub use peer::PeerTunnel;
pub use tie::Choice;
pub(crate) use tie::Tie;

/// Where a tunnel leads.
pub(crate) enum FarEnd {
    Bytes(Box<dyn MeshStream>),
    /// A service, with a stream unless its host is draining.
    Peer(Box<PeerTunnel>, Option<Box<dyn MeshStream>>),
}

impl FarEnd {
    /// Carries a client's connection, from which `first` has been read.
    pub(crate) async fn join(self, near: Box<dyn MeshStream>, first: Vec<u8>) {
        match self {
            Self::Bytes(far) => splice(near, first, far).await,
            Self::Peer(tunnel, stream) => Box::pin(tunnel.carry(near, first, stream)).await,
        }
    }
}

/// Connects to the destination of a `CONNECT` or SOCKS request.
pub(crate) async fn open(
    gateway: &Gateway,
    destination: &Destination,
    mesh_only: bool,
) -> Result<FarEnd, ApiError> {
    match destination {
        Destination::Mesh(target) => {
            let tunnel = PeerTunnel::new(gateway.clone(), target.clone(), Choice::PerConnection);
            let stream = tokio::select! {
                biased;
                opened = tunnel.open() => Some(opened?),
                _ = tunnel.until_draining() => None,
            };
            Ok(FarEnd::Peer(Box::new(tunnel), stream))
        }
        Destination::External { host, .. } if mesh_only => Err(blocked_host(host)),
        Destination::External { host, port } => {
            ExternalHost::new(gateway, Scheme::Https, host, *port)?
                .tunnel()
                .await
                .map(FarEnd::Bytes)
        }
    }
}

/// Builds the error for an outside host in mesh-only mode.
pub(crate) fn blocked_host(host: &str) -> ApiError {
    ApiError::new(
        Code::PermissionDenied,
        format!("{host} is not an agent, and this proxy only connects to agents"),
    )
    .hint(format!("omit --mesh-only, or: {HOMING} config set gateway.mesh_only false"))
}

/// No abort is needed: HTTP/2 resets dropped streams, and upgraded protocols mark their own end.
#[async_trait]
impl MeshStream for TokioIo<Upgraded> {
    fn abort(&mut self) {}

    async fn deliver(&mut self) {
        linger::give_grace(self).await;
    }
}

/// Joins a client's upgraded connection to `far`, by its socket if it has one to itself.
pub(crate) async fn carry(near: Upgraded, far: FarEnd) {
    match near.downcast::<TokioIo<FlushWatch<TcpStream>>>() {
        Ok(parts) => far.join(Box::new(parts.io.into_inner().0), parts.read_buf.into()).await,
        Err(near) => far.join(Box::new(TokioIo::new(near)), Vec::new()).await,
    }
}
