//! Calls one of the members that have a tag.
//!
//! [`homing_core::replicas`] chooses, `set` caches what it chooses from, and `race` opens a stream.
//! If no member can take a call and one is being replaced, the call waits for its successor.

mod explain;
mod race;
mod set;

use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_base::fleet::TagRef;
use homing_base::{Mono, NodeId, Service};
use homing_system::{boxed, task};
use homing_transport::reset::ResetCause;
use tracing::debug;

use crate::call_limit::CallLimit;
use crate::dialer::Dialer;
use crate::streams::Stream;
use set::ReplicaSet;

pub use set::Lease;
pub(crate) use set::ReplicaSets;

/// The longest pause before a call that waits for a successor looks again.
const SUCCESSOR_PAUSE: Duration = Duration::from_millis(200);

impl Dialer {
    /// Opens a stream to a service of any member that has the tag.
    pub(crate) async fn connect_to_tag(
        &self,
        tag: &TagRef,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let ends = self.agent.clock.mono().after(limit.with_successor());
        let first = self.lease_replica(tag, Some(service), &[], limit).await?;
        let (lease, stream) = self.open_until(first, service, &[], limit, ends).await?;
        lease.on_answer();
        self.follow(&stream, lease.set.clone(), Some(lease));
        Ok(stream)
    }

    /// Chooses the member for the next call, other than those in `avoid`.
    #[boxed]
    pub async fn choose_replica(
        &self,
        tag: &TagRef,
        service: Option<&Service>,
        avoid: &[NodeId],
        timeout: Duration,
    ) -> Result<NodeId, ApiError> {
        let limit = CallLimit { timeout, extensible: false };
        Ok(self.lease_replica(tag, service, avoid, limit).await?.peer)
    }

    /// Chooses the member for one request, other than those in `avoid`.
    #[boxed]
    pub async fn lease_replica(
        &self,
        tag: &TagRef,
        service: Option<&Service>,
        avoid: &[NodeId],
        limit: CallLimit,
    ) -> Result<Arc<Lease>, ApiError> {
        let ends = self.agent.clock.mono().after(limit.with_successor());
        self.lease_until(&self.replica_set(tag, service), avoid, limit.timeout, ends).await
    }

    /// Leases the member that holds a request's session.
    #[boxed]
    pub async fn lease_member(
        &self,
        tag: &TagRef,
        service: &Service,
        member: NodeId,
        timeout: Duration,
    ) -> Result<Arc<Lease>, ApiError> {
        let set = self.replica_set(tag, Some(service));
        self.refresh(&set, timeout).await?;
        set.lease(member).ok_or_else(|| explain::lost(tag, member))
    }

    /// Opens a stream for requests to the leased member, or to any that is outside `avoid`. Without
    /// `avoid`, no other will do. Returns the lease of the one that has accepted.
    #[boxed]
    pub async fn open_leased(
        &self,
        lease: Arc<Lease>,
        service: &Service,
        avoid: Option<&[NodeId]>,
        limit: CallLimit,
    ) -> Result<(Arc<Lease>, Stream), ApiError> {
        let ends = self.agent.clock.mono().after(limit.with_successor());
        let (lease, stream) = match avoid {
            Some(avoid) => self.open_until(lease, service, avoid, limit, ends).await?,
            None => (lease.clone(), self.dial(&lease, service, limit).await?),
        };
        self.follow(&stream, lease.set.clone(), None);
        Ok((lease, stream))
    }

    async fn lease_until(
        &self,
        set: &Arc<ReplicaSet>,
        avoid: &[NodeId],
        timeout: Duration,
        ends: Mono,
    ) -> Result<Arc<Lease>, ApiError> {
        loop {
            self.refresh(set, timeout).await?;
            if let Some(lease) = set.choose(avoid) {
                return Ok(lease);
            }
            if !self.pause_for_successor(set, avoid, ends).await {
                return Err(set.shortage());
            }
        }
    }

    async fn open_until(
        &self,
        mut first: Arc<Lease>,
        service: &Service,
        avoid: &[NodeId],
        mut limit: CallLimit,
        ends: Mono,
    ) -> Result<(Arc<Lease>, Stream), ApiError> {
        let set = first.set.clone();
        loop {
            limit.timeout = limit.timeout.min(ends.since(self.agent.clock.mono()));
            let error = match self.race(first, service, avoid, limit).await {
                Ok(opened) => return Ok(opened),
                Err(error) => error,
            };
            if !self.pause_for_successor(&set, avoid, ends).await {
                return Err(error);
            }
            first = self.lease_until(&set, avoid, limit.timeout, ends).await?;
        }
    }

    /// Waits a moment if a successor is expected and there is time to call it. Returns whether so.
    async fn pause_for_successor(&self, set: &ReplicaSet, avoid: &[NodeId], ends: Mono) -> bool {
        let mut updates = set.updated.subscribe();
        let has_time = ends.since(self.agent.clock.mono()) > 2 * SUCCESSOR_PAUSE;
        if !has_time || !self.expects_replica(set, avoid).await {
            return false;
        }
        debug!("waiting for a replica's successor");
        let _ = tokio::time::timeout(SUCCESSOR_PAUSE, updates.changed()).await;
        true
    }

    /// Holds `lease` while a stream is open, and breaks the stream if its member dies. The
    /// transport alone would wait for the outage to end, although another member could serve.
    fn follow(&self, stream: &Stream, set: Arc<ReplicaSet>, lease: Option<Arc<Lease>>) {
        let (id, peer, connection) = (stream.id(), stream.peer(), stream.connection());
        let (dropped, streams) = (stream.dropped(), self.streams.clone());
        task::spawn(async move {
            let _lease = lease;
            tokio::select! {
                () = dropped => {}
                () = set.lost(peer) => {
                    // What a member has sent before it closed the connection can still be read.
                    if connection.close_reason().is_none() {
                        streams.cut(id, ResetCause::Aborted, explain::lost(&set.tag, peer));
                    }
                }
            }
        });
    }
}
