//! Hands the connections that carry HTTP to the gateway, which knows sessions and tasks.

use std::time::Duration;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_api::streams::Reads;
use homing_control::agent::tag_ref;
use homing_types::{NodeId, Service};

use crate::dialer::Dialer;
use crate::local::Local;
use crate::streams::Stream;

/// How often a connection that waits for its stream checks whether a drain is the reason.
const DRAIN_POLL: Duration = Duration::from_millis(100);

/// A connection that carries plain bytes.
pub struct PlainConnection {
    /// Its stream.
    pub stream: Stream,
    /// Its socket.
    pub local: Local,
    /// What has been read from the socket.
    pub unsent: Vec<u8>,
}

/// Serves the connections to one service request by request.
pub trait RequestServer: Send + Sync {
    /// Fails if the user behind a new connection may not use the forward.
    fn admit<'a>(&'a self, local: &'a Local) -> BoxFuture<'a, Result<(), ApiError>>;

    /// Returns whether it takes a connection that begins so, or `None` if it needs more bytes.
    fn takes(&self, reads: Reads, first: &[u8]) -> Option<bool>;

    /// Resolves if it wants a connection whose stream a draining host refuses, with that host.
    fn until_draining(&self) -> BoxFuture<'_, NodeId>;

    /// Serves a connection to its end, or gives it back. Nothing may have been sent on `stream`.
    fn serve(
        &self,
        stream: Option<Stream>,
        local: Local,
        unsent: Vec<u8>,
    ) -> BoxFuture<'_, Result<Option<PlainConnection>, ApiError>>;
}

impl Dialer {
    /// Resolves when a new stream would have to wait because a host drains, with that host.
    pub async fn until_draining(&self, peer: &str, service: &Service) -> NodeId {
        loop {
            tokio::time::sleep(DRAIN_POLL).await;
            if let Some(host) = self.draining_host(peer, service).await {
                return host;
            }
        }
    }

    async fn draining_host(&self, peer: &str, service: &Service) -> Option<NodeId> {
        if let Some(tag) = tag_ref(peer).ok()? {
            return self.only_draining(&tag, service);
        }
        let view = self.agent.view(peer).await?;
        (!view.links.is_empty() && self.agent.expects_successor(peer).await).then_some(view.node_id)
    }
}
