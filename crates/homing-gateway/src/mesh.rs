//! The gateway's interface to peers, implemented by the node and by tests.

use async_trait::async_trait;
use homing_api::ApiError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::target::{Peer, Target};

/// A bidirectional stream to a peer's service. Reads fail once trust ends.
pub trait MeshStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Marks the stream to be reset on drop instead of closed cleanly.
    fn abort(&mut self);
}

impl MeshStream for TcpStream {
    fn abort(&mut self) {
        // RST instead of FIN, RFC 9293 §3.10.4.
        let _ = self.set_zero_linger();
    }
}

impl MeshStream for Box<dyn MeshStream> {
    fn abort(&mut self) {
        (**self).abort();
    }
}

/// Opens streams to peers.
#[async_trait]
pub trait Mesh: Send + Sync + 'static {
    /// Returns whether this agent is in a fleet of that name.
    fn is_fleet(&self, _name: &homing_base::Name) -> bool {
        false
    }

    /// Returns the agent that `peer` means now, as far as is known without asking the network.
    async fn holder(&self, _peer: &Peer) -> Option<homing_base::NodeId> {
        None
    }

    /// Opens a stream to a trusted peer's service, with a timeout.
    ///
    /// # Errors
    /// `peer_not_trusted`, `scope_denied`, `not_found`, `no_such_service`, `peer_offline`,
    /// `no_route` or `timeout`.
    async fn open(&self, target: &Target) -> Result<Box<dyn MeshStream>, ApiError>;
}
