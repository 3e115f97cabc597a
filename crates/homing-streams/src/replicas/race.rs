//! Opens a stream to the first member that accepts one, dialling the next when one fails or is slow.
//!
//! No byte of the caller's is sent before a stream is accepted, so any member may stand in.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use homing_api::ApiError;
use homing_retry::{Attempt, Call, Setback};
use homing_types::{NodeId, Service};
use tokio::sync::OwnedSemaphorePermit;
use tracing::debug;

use super::explain;
use super::set::{Lease, ReplicaSet};
use crate::dialer::{Dialer, Failed};
use crate::streams::Stream;

/// How long the dials that have lost a race may go on.
const LOSERS_MAX: Duration = Duration::from_secs(5);

type Dial = BoxFuture<'static, (NodeId, Result<Stream, Failed>)>;

impl Dialer {
    /// Runs one round of a call: dials `first`, then other members, until one accepts.
    pub(super) async fn race(
        &self,
        first: Arc<Lease>,
        service: &Service,
        call: &mut Call,
    ) -> Result<(Arc<Lease>, Stream), ApiError> {
        let clock = self.agent.clock;
        let set = first.set.clone();
        let mut dials = FuturesUnordered::new();
        let mut running: Vec<Arc<Lease>> = Vec::new();
        let mut failures = Vec::new();
        let mut suspect: Option<Arc<Lease>> = None;
        let mut since = self.since_now();
        let mut next = Some((first, None));

        loop {
            if let Some((lease, place)) = next.take() {
                let attempt = call.dial(clock.mono(), lease.peer);
                dials.push(self.dial(lease.peer, service, attempt, place));
                running.push(lease);
                since = self.since_now();
            }

            // If every dial has failed, a call that is tied to one member gets that one's error.
            let Some(latest) = running.last().cloned() else {
                return Err(match call.owner().and_then(|_| failures.pop()) {
                    Some((_, _, error)) => error,
                    None => self.with_lost_relays(explain::refusals(&set.tag, service, failures)),
                });
            };

            // An extra dial needs one of a few places, so that racing adds little load when every
            // member is slow.
            let race_at = call.race_at(clock.mono());
            let slow = async {
                clock.until(race_at).await;
                let place = self.extra_dials.clone().acquire_owned().await.ok();
                (place, self.is_heard(latest.peer, since).await)
            };
            let (peer, result) = tokio::select! {
                biased;
                Some(ended) = dials.next() => ended,
                (place, is_heard) = slow => {
                    debug!(is_heard, "waiting for a replica to accept");
                    if call.on_slow(clock.mono(), is_heard) && set.sticky_member() != Some(latest.peer) {
                        // A member that has a link and says nothing has probably died. A first
                        // contact is often slow, and must not move to a member that has work.
                        let rival = if latest.instance.is_some() && !is_heard {
                            suspect = Some(latest.clone());
                            set.choose(&call.avoided())
                        } else {
                            set.choose_idle(&call.avoided())
                        };
                        next = rival.map(|lease| (lease, place));
                    }
                    continue;
                }
            };

            let index = running.iter().position(|lease| lease.peer == peer);
            let lease = running.remove(index.expect("each dial has a lease"));
            let failed = match result {
                Ok(stream) => {
                    if let Some(suspect) = suspect.filter(|suspect| suspect.peer != peer) {
                        suspect.on_failure();
                    }
                    lease.on_accepted(stream.handling().is_sticky);
                    self.finish_losers(set, dials);
                    return Ok((lease, stream));
                }
                Err(failed) => failed,
            };

            report(&lease, &failed);
            call.on_failure(failed.setback);
            failures.push((peer, lease.name.clone(), failed.error));

            // A sticky member that is only busy is waited for.
            if call.may_dial(clock.mono()) && set.sticky_member() != Some(peer) {
                next = set.choose(&call.avoided()).map(|lease| (lease, None));
            }
        }
    }

    fn dial(
        &self,
        peer: NodeId,
        service: &Service,
        attempt: Attempt,
        place: Option<OwnedSemaphorePermit>,
    ) -> Dial {
        let dialer = self.clone();
        let service = service.clone();
        let dial = async move {
            let _place = place;
            (peer, dialer.attempt_by_id(peer, &service, attempt).await)
        };
        dial.boxed()
    }

    /// A cancelled handshake would leave a slow member just as slow the next time.
    fn finish_losers(&self, set: Arc<ReplicaSet>, mut dials: FuturesUnordered<Dial>) {
        if dials.is_empty() {
            return;
        }
        let finish = async move {
            while let Some((peer, result)) = dials.next().await {
                match result {
                    Ok(stream) => stream.dismiss(),
                    Err(failed) => {
                        if let Some(lease) = set.lease(peer) {
                            report(&lease, &failed);
                        }
                    }
                }
            }
        };
        self.agent.spawn(tokio::time::timeout(LOSERS_MAX, finish).map(drop));
    }
}

/// Has a member avoided for a while, unless it was only busy.
fn report(lease: &Lease, failed: &Failed) {
    match failed.setback {
        Setback::Busy | Setback::Full => return,
        Setback::Draining => lease.on_draining(),
        _ => {}
    }
    let error = &failed.error;
    debug!(peer = lease.peer.fmt_short(), code = %error.code, %error, "avoiding a replica");
    lease.on_failure();
    lease.on_unreachable();
}
