//! The gateway's interface to peers, implemented by the node and by tests.

use async_trait::async_trait;
use homing_api::{ApiError, Code};
use homing_base::{InstanceId, Name, NodeId};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::target::{Peer, Target};

/// A bidirectional stream to a peer's service. Reads fail once trust ends.
pub trait MeshStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Marks the stream to be reset on drop instead of closed cleanly.
    fn abort(&mut self);

    /// Notes that the stream carries the requests that [`Mesh::begin_request`] reports.
    fn on_pooled(&self) {}

    /// Returns the agent at the other end, if there is one.
    fn peer(&self) -> Option<NodeId> {
        None
    }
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

    fn on_pooled(&self) {
        (**self).on_pooled();
    }

    fn peer(&self) -> Option<NodeId> {
        (**self).peer()
    }
}

/// One run of the agent that a name, address or tag leads to. Streams are reused only for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    /// The agent.
    pub node: NodeId,
    /// The instance in its newest known record.
    pub instance: Option<InstanceId>,
}

/// The members with a tag that may serve a request.
#[derive(Clone, Copy, Debug)]
pub enum Choice<'a> {
    /// Any but these.
    Except(&'a [NodeId]),
    /// The one that holds the request's session or task.
    Only(NodeId),
}

/// The member that serves one request to a tag. The request counts as open until this is dropped.
#[async_trait]
pub trait Replica: Send + Sync + 'static {
    /// Returns the member.
    fn holder(&self) -> Holder;

    /// Returns its name in the fleet.
    fn name(&self) -> Option<Name>;

    /// Opens a stream. If that is slow or fails, another member of the [`Choice`] may stand in.
    ///
    /// # Errors
    /// As [`Mesh::open`].
    async fn open(&mut self) -> Result<Box<dyn MeshStream>, ApiError>;

    /// Reports that the member has begun its response.
    fn on_answer(&self);

    /// Reports that the member has failed the request, so that it is avoided for a while.
    fn on_failure(&self);
}

/// Opens streams to peers.
#[async_trait]
pub trait Mesh: Send + Sync + 'static {
    /// Returns whether this agent is in a fleet of that name.
    fn is_fleet(&self, _name: &Name) -> bool {
        false
    }

    /// Returns the agent that `peer` means now, as far as is known without asking the network.
    async fn holder(&self, _peer: &Peer) -> Option<Holder> {
        None
    }

    /// Chooses the member for one request to a tag.
    ///
    /// # Errors
    /// `not_found`, `no_such_service`, `peer_offline`, `target_down` or `policy_denied`.
    async fn choose(
        &self,
        target: &Target,
        _choice: Choice<'_>,
    ) -> Result<Box<dyn Replica>, ApiError> {
        Err(ApiError::new(Code::NotFound, format!("no member has {}", target.peer)))
    }

    /// Reports an HTTP request, which is running until the result is dropped.
    fn begin_request(&self) -> Option<Box<dyn Send + Sync>> {
        None
    }

    /// Opens a stream to a trusted peer's service, with a timeout. For a tag, any member may do.
    ///
    /// # Errors
    /// `peer_not_trusted`, `scope_denied`, `not_found`, `no_such_service`, `peer_offline`,
    /// `no_route` or `timeout`.
    async fn open(&self, target: &Target) -> Result<Box<dyn MeshStream>, ApiError>;
}
