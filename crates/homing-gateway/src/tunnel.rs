//! Raw TCP tunnels to peers and other hosts.

use async_trait::async_trait;
use homing_api::{ApiError, Code, HOMING};
use homing_http::Scheme;
use homing_retry::{Call, CallLimit};
use homing_system::linger;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use crate::external::ExternalHost;
use crate::flushing::FlushWatch;
use crate::mesh::MeshStream;
use crate::serve::Gateway;
use crate::splice::splice;
use crate::target::Destination;

/// Connects to the destination of a `CONNECT` or SOCKS request.
pub(crate) async fn open(
    gateway: &Gateway,
    destination: &Destination,
    mesh_only: bool,
) -> Result<Box<dyn MeshStream>, ApiError> {
    match destination {
        Destination::Mesh(target) => {
            gateway.mesh.open(target, &mut Call::new(CallLimit::PATIENT)).await
        }
        Destination::External { host, .. } if mesh_only => Err(blocked_host(host)),
        Destination::External { host, port } => {
            ExternalHost::new(gateway, Scheme::Https, host, *port)?.tunnel().await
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
pub(crate) async fn carry(near: Upgraded, far: Box<dyn MeshStream>) {
    match near.downcast::<TokioIo<FlushWatch<TcpStream>>>() {
        Ok(parts) => splice(Box::new(parts.io.into_inner().0), parts.read_buf.into(), far).await,
        Err(near) => splice(Box::new(TokioIo::new(near)), Vec::new(), far).await,
    }
}
