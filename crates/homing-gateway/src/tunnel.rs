//! Raw TCP tunnels to peers and other hosts.

use homing_api::{ApiError, Code, HOMING};
use homing_http::Scheme;
use homing_retry::{Call, CallLimit};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use crate::external::ExternalHost;
use crate::limits::CHUNK_BYTES_MAX;
use crate::mesh::MeshStream;
use crate::serve::Gateway;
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
impl MeshStream for TokioIo<Upgraded> {
    fn abort(&mut self) {}
}

/// Copies both ways until both directions end. If one side fails, both are reset.
pub(crate) async fn carry(mut near: impl MeshStream, mut far: impl MeshStream) {
    let size = CHUNK_BYTES_MAX;
    if let Err(error) = copy_bidirectional_with_sizes(&mut near, &mut far, size, size).await {
        tracing::debug!(%error, "a tunnel failed");
        near.abort();
        far.abort();
    }
}

/// Runs [`carry`] on an upgraded `CONNECT` request.
pub(crate) async fn carry_connect(near: Upgraded, mut far: impl MeshStream) {
    let parts = match near.downcast::<TokioIo<TcpStream>>() {
        Ok(parts) => parts,
        Err(near) => return carry(TokioIo::new(near), far).await,
    };
    let mut near = parts.io.into_inner();
    if far.write_all(&parts.read_buf).await.is_ok() {
        return carry(near, far).await;
    }
    near.abort();
    far.abort();
}
