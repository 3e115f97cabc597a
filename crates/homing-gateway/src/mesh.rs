//! The gateway's interface to peers, implemented by the node and by tests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use homing_api::streams::Reads;
use homing_api::{ApiError, Code};
use homing_mcp::observe::shared::{Readings, RequestRecord};
use homing_os::{linger, sockets};
use homing_retry::Call;
use homing_types::{InstanceId, Name, NodeId};
use hyper::http::request::Parts;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::target::{Peer, Target};

/// A bidirectional stream to a peer's service. Reads fail once trust ends.
#[async_trait]
pub trait MeshStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Marks the stream to be reset on drop instead of closed cleanly.
    fn abort(&mut self);

    /// Waits until a reset would discard nothing that has been written.
    async fn deliver(&mut self);

    /// Returns whether what came before a failure is still to be passed on.
    fn has_last_bytes(&self) -> bool {
        true
    }

    /// Returns the requests that the host takes for HTTP.
    fn reads(&self) -> Reads {
        Reads::Nothing
    }

    /// Waits for the host's first bytes. An end or a failure yields none, and is left for the next
    /// read. Cancel-safe.
    async fn read_greeting(&mut self) -> Vec<u8> {
        Vec::new()
    }

    /// Works like [`Self::abort`] for a stream that was not needed.
    fn dismiss(&mut self) {
        self.abort();
    }

    /// Returns whether a client whose output has ended has stopped reading too.
    fn has_closed(&self) -> bool {
        true
    }

    /// Returns a TCP client's address and this daemon's.
    fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        None
    }

    /// Returns whether a close would cancel an HTTP upload on this stream to a peer.
    fn has_upload(&self) -> bool {
        false
    }

    /// Notes that the stream carries the requests that [`Mesh::begin_request`] reports. Returns the
    /// agent at the other end, if there is one.
    fn on_pooled(&self) -> Option<Arc<dyn Host>> {
        None
    }
}

#[async_trait]
impl MeshStream for TcpStream {
    fn abort(&mut self) {
        // RST instead of FIN, RFC 9293 §3.10.4.
        let _ = self.set_zero_linger();
    }

    async fn deliver(&mut self) {
        linger::deliver(self).await;
    }

    fn has_closed(&self) -> bool {
        self.ends().is_none_or(|(client, server)| sockets::has_closed(client, server))
    }

    fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.peer_addr().ok().zip(self.local_addr().ok())
    }
}

/// A Unix socket cannot be reset.
#[async_trait]
impl MeshStream for UnixStream {
    fn abort(&mut self) {}

    async fn deliver(&mut self) {}

    fn has_closed(&self) -> bool {
        self.try_write(&[]).is_err_and(|error| error.kind() != std::io::ErrorKind::WouldBlock)
    }
}

/// One run of the agent that a name, address or tag leads to. Streams are reused only for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    /// The agent.
    pub node: NodeId,
    /// The endpoint at which this run takes streams.
    pub endpoint: InstanceId,
}

/// The other end of a kept stream.
#[async_trait]
pub trait Host: Send + Sync + 'static {
    /// Returns the agent.
    fn holder(&self) -> Holder;

    /// Notes that a request is being sent.
    fn on_request(&self);

    /// Notes that a response has begun.
    fn on_response(&self);

    /// Returns whether a request should have been acknowledged by now, and has not.
    fn is_overdue(&self) -> bool;

    /// Waits to see whether the host has died without acknowledging a request of this age.
    async fn is_gone(&self, age: Duration) -> bool;

    /// Returns whether another HTTP/2 request might wait behind a large one, running or cancelled.
    fn has_bulk(&self) -> bool;

    /// Begins the record of a request.
    fn record(&self, request: &Parts, readings: Option<Readings>)
    -> Option<Arc<dyn RequestRecord>>;
}

/// The member that serves one request to a tag. The request counts as open until this is dropped.
#[async_trait]
pub trait Replica: Send + Sync + 'static {
    /// Returns the member.
    fn member(&self) -> NodeId;

    /// Returns its name in the fleet.
    fn name(&self) -> Option<Name>;

    /// Opens a stream. If that is slow or fails, another member may stand in.
    ///
    /// # Errors
    /// As [`Mesh::open`].
    async fn open(&mut self, call: &mut Call) -> Result<Box<dyn MeshStream>, ApiError>;

    /// Lists the members that have the same rules for this agent, and so refuse the same requests.
    async fn alike(&self) -> Vec<NodeId> {
        Vec::new()
    }

    /// Reports that the member has begun its response.
    fn on_answer(&self);

    /// Reports that the member has failed the request, so that it is avoided for a while.
    fn on_failure(&self);

    /// Reports whether its program has served the request. A member that keeps failing is paused.
    fn on_end(&self, _is_served: bool) {}
}

/// Opens streams to peers.
#[async_trait]
pub trait Mesh: Send + Sync + 'static {
    /// Returns whether this agent is in a fleet of that name.
    fn is_fleet(&self, _name: &Name) -> bool {
        false
    }

    /// Returns whether other hosts are refused, whatever the settings say.
    fn is_sandboxed(&self) -> bool {
        false
    }

    /// Returns the agent that `peer` means now, if it has a link and is not draining.
    async fn holder(&self, _peer: &Peer) -> Option<Holder> {
        None
    }

    /// Lists the running agents that a target may mean, also those that drain.
    async fn members(&self, _target: &Target) -> Vec<NodeId> {
        Vec::new()
    }

    /// Chooses the member for one request to a tag: the call's owner, or any that it does not exclude.
    ///
    /// # Errors
    /// `not_found`, `no_such_service`, `peer_offline`, `target_down` or `policy_denied`.
    async fn choose(
        &self,
        target: &Target,
        _call: &mut Call,
    ) -> Result<Box<dyn Replica>, ApiError> {
        Err(ApiError::new(Code::NotFound, format!("no member has {}", target.peer)))
    }

    /// Resolves when a new stream would have to wait because a host drains, with that host.
    async fn until_draining(&self, _target: &Target) -> NodeId {
        std::future::pending().await
    }

    /// Reports an HTTP request, which is running until the result is dropped.
    fn begin_request(&self) -> Option<Box<dyn Send + Sync>> {
        None
    }

    /// Opens a stream to a trusted peer's service. For a tag, any member may do.
    ///
    /// # Errors
    /// `peer_not_trusted`, `scope_denied`, `not_found`, `no_such_service`, `peer_offline`,
    /// `no_route` or `timeout`.
    async fn open(&self, target: &Target, call: &mut Call)
    -> Result<Box<dyn MeshStream>, ApiError>;
}
