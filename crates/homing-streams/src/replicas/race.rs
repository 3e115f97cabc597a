//! Opens a stream to the first member that accepts one, dialling the next when one fails or is slow.
//!
//! No byte of the caller's is sent before a stream is accepted, so any member may stand in. After
//! Happy Eyeballs (RFC 8305 §5).

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use homing_api::ApiError;
use homing_base::{NodeId, Service};
use homing_control::problem;
use tracing::debug;

use super::{Lease, explain};
use crate::call_limit::CallLimit;
use crate::dialer::{CORE_AHEAD, Dialer, Draining};
use crate::streams::Stream;

/// How long a member may take before the next is dialled too, or a third of a shorter timeout.
const HEAD_START: Duration = Duration::from_millis(400);
/// The members that are dialled for one stream.
const DIALS_MAX: usize = 8;

impl Dialer {
    /// Dials `first`, then other members outside `avoid`, until one accepts.
    pub(super) async fn race(
        &self,
        first: Arc<Lease>,
        service: &Service,
        avoid: &[NodeId],
        limit: CallLimit,
    ) -> Result<(Arc<Lease>, Stream), ApiError> {
        let (set, ends) = (first.set.clone(), self.agent.clock.mono().after(limit.timeout));
        let left = || ends.since(self.agent.clock.mono());
        let (mut tried, mut failures) = (avoid.to_vec(), Vec::new());
        let (mut dials, mut next) = (FuturesUnordered::new(), Some(first));
        let mut started: Vec<Arc<Lease>> = Vec::new();
        loop {
            if let Some(lease) = next {
                tried.push(lease.peer);
                started.push(lease.clone());
                let (dialer, service) = (self.clone(), service.clone());
                let timeout = if limit.extensible { limit.timeout } else { left() };
                dials.push(async move {
                    let result =
                        dialer.dial(&lease, &service, CallLimit { timeout, ..limit }).await;
                    (lease, result)
                });
            }
            let head_start = HEAD_START.min(limit.timeout / 3).max(CORE_AHEAD);
            match tokio::time::timeout(head_start, dials.next()).await {
                Ok(Some((winner, Ok(stream)))) => {
                    for outrun in started.iter().take_while(|lease| lease.peer != winner.peer) {
                        outrun.on_failure();
                    }
                    // A cancelled handshake would leave a slow member just as slow the next time.
                    if !dials.is_empty() {
                        self.agent.spawn(dials.for_each(|(_, late)| async move {
                            if let Ok(stream) = late {
                                stream.cut();
                            }
                        }));
                    }
                    return Ok((winner, stream));
                }
                Ok(Some((lease, Err(error)))) => {
                    failures.push((lease.peer, lease.name.clone(), error))
                }
                Ok(None) => return Err(explain::refusals(&set.tag, service, failures)),
                Err(_) => debug!("waiting for a replica to accept; another may be dialled"),
            }
            let may_dial = started.len() < DIALS_MAX && left() > 2 * CORE_AHEAD;
            next = if may_dial { set.choose(&tried) } else { None };
        }
    }

    /// Opens a stream to one member, and has it avoided for a while if that fails.
    pub(super) async fn dial(
        &self,
        lease: &Lease,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let error = match self.try_connect(lease.peer, service, limit).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(Draining)) => {
                lease.on_draining();
                problem::draining(&lease.peer.to_string())
            }
            Err(error) => error,
        };
        debug!(peer = lease.peer.fmt_short(), code = %error.code, %error, "avoiding a replica");
        lease.on_failure();
        Err(error)
    }
}
