//! Tells a call that is held up by attestation from one whose peer is gone.
//!
//! The default timeout of a call is short, so that an absent peer is reported quickly, but a TPM
//! can take seconds. Either side may be the one that waits, and both take part in the exchange.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_base::{Mono, NodeId};
use parking_lot::{Mutex, MutexGuard};

use crate::handles::agent::AgentHandle;

/// How much longer a call may take. A verifier holds a call for as long.
pub(crate) const EXTENSION: Duration = Duration::from_secs(4);
/// How long after an exchange the answer to a held call may still be on its way.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(1);

/// How long a call to a peer may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallLimit {
    pub(crate) timeout: Duration,
    /// Whether attestation or a busy peer may add [`EXTENSION`], as the user chose no timeout.
    pub(crate) extensible: bool,
}

/// The challenges that are being answered, by this agent or by its peers.
#[derive(Clone)]
pub(crate) struct Exchanges {
    agent: AgentHandle,
    peers: Arc<Mutex<BTreeMap<NodeId, Activity>>>,
}

#[derive(Default)]
struct Activity {
    open: usize,
    last_ended: Mono,
}

impl Activity {
    fn may_hold_calls(&self, now: Mono) -> bool {
        self.open > 0 || now.since(self.last_ended) < ANSWER_DELAY_MAX
    }
}

/// One exchange, which lasts until this is dropped.
pub(crate) struct Exchange(Exchanges, NodeId);

impl Exchanges {
    pub(crate) fn new(agent: AgentHandle) -> Self {
        Self { agent, peers: Arc::default() }
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Activity>> {
        self.peers.lock()
    }

    pub(crate) fn begin(&self, peer: NodeId) -> Exchange {
        let (now, mut peers) = (self.agent.now().mono, self.peers());
        peers.retain(|_, activity| activity.may_hold_calls(now));
        peers.entry(peer).or_default().open += 1;
        Exchange(self.clone(), peer)
    }

    /// Returns whether an exchange explains why a call to `peer` has not been answered yet.
    pub(crate) async fn delay(&self, peer: &str) -> bool {
        let now = self.agent.now().mono;
        let Some(id) = self.agent.holder(peer).await else { return false };
        self.peers().get(&id).is_some_and(|activity| activity.may_hold_calls(now))
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let Self(exchanges, peer) = self;
        if let Some(activity) = exchanges.peers().get_mut(peer) {
            activity.open -= 1;
            activity.last_ended = exchanges.agent.now().mono;
        }
    }
}

impl CallLimit {
    /// Finishes a call that an exchange has delayed beyond its timeout, if it may take longer.
    pub(crate) async fn extend<T>(
        self,
        peer: &str,
        rest: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        if self.extensible
            && let Ok(result) = tokio::time::timeout(EXTENSION, rest).await
            && !is_timeout(&result)
        {
            return result;
        }
        Err(ApiError::new(Code::Timeout, format!("attestation with {peer} did not finish in time"))
            .why("the peer was reached, but the hardware has not produced its evidence yet")
            .hint("try again, or use a longer --timeout"))
    }
}

pub(crate) fn is_timeout<T>(result: &Result<T, ApiError>) -> bool {
    result.as_ref().is_err_and(|error| error.code == Code::Timeout)
}
