//! Raw TCP tunnels to peers and other hosts.

use homing_api::{ApiError, Code, HOMING};
use homing_http::{Connection, Outbound, Scheme};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use crate::limits::{CHUNK_BYTES_MAX, CONNECT_MAX};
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
        Destination::Mesh(target) => gateway.mesh.open(target).await,
        Destination::External { host, .. } if mesh_only => Err(blocked_host(host)),
        Destination::External { host, port } => dial(gateway, host, *port).await,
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

async fn dial(gateway: &Gateway, host: &str, port: u16) -> Result<Box<dyn MeshStream>, ApiError> {
    let silent = |why: String| {
        ApiError::new(Code::NoRoute, format!("{host} port {port} cannot be reached")).why(why)
    };
    let outbound = Outbound::current();
    let proxy = outbound.route(Scheme::Https, host, port).map_err(|e| silent(e.to_string()))?;
    // A shell that sends its programs through this gateway may also have started the daemon.
    let proxy = proxy.filter(|proxy| !gateway.names.contain(&proxy.to_string()));
    let connecting = homing_http::connect(proxy, &outbound.authorities, host, port);
    match tokio::time::timeout(CONNECT_MAX, connecting).await {
        Ok(Ok(Connection::Direct(stream))) => Ok(Box::new(stream)),
        Ok(Ok(Connection::Tunnel(stream))) => Ok(Box::new(stream)),
        Ok(Err(error)) => Err(silent(error.to_string())),
        Err(_) => Err(ApiError::new(Code::Timeout, format!("{host} port {port} did not respond"))),
    }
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
