//! Calls one of the members that have a tag.
//!
//! [`homing_core::replicas`] chooses, `set` caches what it chooses from, and `race` opens a stream.
//! If no member can take a call and one is being replaced, the call waits for its successor.

mod explain;
mod race;
mod set;

use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_control::problem;
use homing_core::{Answer, Command};
use homing_os::{boxed, task};
use homing_retry::{Call, CallLimit, Recipient, Setback, TAG_WAIT_MAX};
use homing_transport::reset::ResetCause;
use homing_types::fleet::TagRef;
use homing_types::{NodeId, Service};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::dialer::Dialer;
use crate::streams::Stream;
use set::ReplicaSet;

pub use set::Lease;
pub(crate) use set::ReplicaSets;

impl Dialer {
    /// Opens a stream to a service of any member that has the tag.
    pub(crate) async fn connect_to_tag(
        &self,
        tag: &TagRef,
        service: &Service,
        call: &mut Call,
    ) -> Result<Stream, ApiError> {
        call.set_recipient(Recipient::AnyMember);
        let first = self.lease_replica(tag, Some(service), call).await?;
        let (lease, stream) = self.open_any(first, service, call).await?;
        lease.on_answer();
        stream.calls().report_to(Arc::<Lease>::downgrade(&lease));
        self.follow(&stream, lease.set.clone());
        stream.hold_lease(lease);
        Ok(stream)
    }

    /// Members that only a relay could reach seem offline while none answers.
    fn with_lost_relays(&self, error: ApiError) -> ApiError {
        if error.code != Code::PeerOffline || self.transport.facts().online {
            return error;
        }
        problem::blame_relays(error, &self.transport.relays())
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
        let mut call = Call::new(CallLimit { timeout, extensible: false });
        call.exclude(avoid);
        Ok(self.lease_replica(tag, service, &mut call).await?.peer)
    }

    /// Chooses a member that may take the call.
    #[boxed]
    pub async fn lease_replica(
        &self,
        tag: &TagRef,
        service: Option<&Service>,
        call: &mut Call,
    ) -> Result<Arc<Lease>, ApiError> {
        let clock = self.agent.clock;
        let set = self.replica_set(tag, service);

        loop {
            let began = clock.mono();
            let mut attempt = call.attempt(began);

            // Only a relay can say that a tag is unknown, so a long wait without one is in vain.
            while let Err(error) = self.refresh(&set, attempt.period(clock.mono())).await {
                let is_hopeless = self.is_isolated().await
                    || (self.transport.has_lost_relays()
                        && clock.mono().since(began) >= TAG_WAIT_MAX);
                let is_slow = error.code == Code::Timeout && !is_hopeless;
                let setback = if is_slow { Setback::Busy } else { Setback::Final };
                sleep(attempt.on_setback(clock.mono(), setback).ok_or(error)?).await;
            }

            // No other member can stand in for the one that a call is tied to.
            if let Some(member) = call.owner() {
                let lease =
                    if attempt.continues() { set.lease_holder(member) } else { set.lease(member) };
                return lease.ok_or_else(|| explain::lost(tag, member));
            }

            let kept = call.preferred().and_then(|member| set.keep(member));
            if let Some(lease) = kept.or_else(|| set.choose(call.excluded())) {
                // The other half of the time is for the member itself.
                let limit = attempt.left(clock.mono()) / 2;
                if limit.is_zero() || timeout(limit, lease.admitted()).await.unwrap_or(true) {
                    return Ok(lease);
                }
            } else if !self.await_next_round(&set, call).await {
                return Err(self.with_lost_relays(set.shortage()));
            }
        }
    }

    /// Opens a stream for requests to the leased member, or to another that may take the call.
    /// Returns the lease of the one that has accepted.
    pub async fn open_leased(
        &self,
        lease: Arc<Lease>,
        service: &Service,
        call: &mut Call,
    ) -> Result<(Arc<Lease>, Stream), ApiError> {
        let (lease, stream) = self.open_any(lease, service, call).await?;
        self.follow(&stream, lease.set.clone());
        Ok((lease, stream))
    }

    /// Lists the members that may offer a service and are not offline.
    #[boxed]
    pub async fn running_members(&self, tag: &TagRef, service: &Service) -> Vec<NodeId> {
        let set = self.replica_set(tag, Some(service));
        self.refresh(&set, CallLimit::PATIENT.timeout).await.ok();
        set.running()
    }

    /// Lists the members that have the same rules for this agent as the leased one.
    #[boxed]
    pub async fn members_like(&self, lease: &Lease, service: &Service) -> Vec<NodeId> {
        let tag = lease.set.tag.clone();
        let service = service.clone();
        let list =
            Command::Replicas { tag, service: Some(service.clone()), timeout: Duration::ZERO };
        let Ok(Ok(Answer::Replicas(all))) = self.agent.raw_command(list).await else {
            return Vec::new();
        };
        let now = self.agent.now();
        let leased = lease.peer;
        let alike = self.agent.query(move |agent| {
            let permit = |peer| agent.access(now, peer).outgoing(&service).permit;
            let model = permit(leased);
            let members = all.into_iter().map(|replica| replica.peer);
            members.filter(|peer| permit(*peer) == model).collect::<Vec<_>>()
        });
        alike.await.unwrap_or_default()
    }

    #[boxed]
    async fn open_any(
        &self,
        first: Arc<Lease>,
        service: &Service,
        call: &mut Call,
    ) -> Result<(Arc<Lease>, Stream), ApiError> {
        let set = first.set.clone();
        let mut lease = first;
        let mut may_redirect = call.owner().is_none();
        loop {
            let opened = self.race(lease, service, call).await;
            // Only an accepted stream shows that a service is sticky.
            if let Ok((accepted, stream)) = &opened
                && may_redirect
                && stream.handling().is_sticky
                && let Some(own) = set.choose(call.excluded()).filter(|it| it.peer != accepted.peer)
            {
                debug!("the service is sticky, and this agent belongs with another replica");
                stream.dismiss();
                call.restart_round();
                may_redirect = false;
                lease = own;
                continue;
            }
            if opened.is_ok() || !self.await_next_round(&set, call).await {
                return opened;
            }
            lease = self.lease_replica(&set.tag, Some(service), call).await?;
        }
    }

    /// Waits for the call's next round, and returns whether there is one.
    async fn await_next_round(&self, set: &ReplicaSet, call: &mut Call) -> bool {
        let mut updates = set.updated.subscribe();
        let expects_successor = self.expects_replica(set, call.excluded()).await;
        let Some(pause) = call.next_round(self.agent.clock.mono(), expects_successor) else {
            return false;
        };
        debug!(expects_successor, "waiting for a replica that can take the call");
        let _ = timeout(pause, updates.changed()).await;
        true
    }

    /// Breaks a stream if its member dies. The transport alone would wait for the outage to end,
    /// although another member could serve.
    fn follow(&self, stream: &Stream, set: Arc<ReplicaSet>) {
        let (id, peer, connection) = (stream.id(), stream.peer(), stream.connection());
        let (dropped, streams) = (stream.dropped(), self.streams.clone());
        task::spawn(async move {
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
