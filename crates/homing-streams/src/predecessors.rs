//! Reaches a peer's superseded instance, for the work that it still holds.
//!
//! The core has links only to a peer's current instance, but admits the one before for a while.

use std::time::Duration;

use homing_core::io::DialTarget;
use homing_retry::Attempt;
use homing_types::{InstanceId, NodeId, Service};
use tokio::time::timeout;
use tracing::debug;

use crate::dialer::Dialer;
use crate::streams::Stream;

/// How long a superseded instance has to answer. It has no link on which to say that it stops.
const ANSWER_MAX: Duration = Duration::from_secs(3);

impl Dialer {
    /// Opens a stream to the instance that an attempt names, unless that is the `current` one or
    /// has gone.
    pub(crate) async fn open_at_predecessor(
        &self,
        peer: NodeId,
        current: &DialTarget,
        service: &Service,
        attempt: &Attempt,
    ) -> Option<Stream> {
        let wanted = attempt.endpoint()?;
        if matches!(current, DialTarget::Endpoint { endpoint, .. } if *endpoint == wanted) {
            return None;
        }
        let target = self.targets.lock().find(wanted)?;
        if !self.may_call_at(peer, wanted, service).await {
            return None;
        }
        debug!("waiting for the peer's superseded instance");
        // The other half of the time is for the current instance.
        let limit = ANSWER_MAX.min(attempt.left(self.agent.clock.mono()) / 2);
        let opening = self.open(peer, &target, service, attempt.clone(), limit);
        if let Ok(Ok(Ok(stream))) = timeout(limit, opening).await {
            return Some(stream);
        }
        debug!("the superseded instance has gone; calling the current one");
        self.targets.lock().forget(wanted);
        None
    }

    /// Evidence belongs to one instance, and an endpoint whose key was replaced has no owner.
    async fn may_call_at(&self, peer: NodeId, endpoint: InstanceId, service: &Service) -> bool {
        let now = self.agent.now();
        let service = service.clone();
        let may_call = self.agent.query(move |agent| {
            let decision = agent.access(now, peer).at(endpoint).outgoing(&service);
            agent.owner_of(endpoint) == Some(peer)
                && decision.is_permitted()
                && decision.evidence.status.objection().is_none()
        });
        may_call.await.unwrap_or(false)
    }
}
