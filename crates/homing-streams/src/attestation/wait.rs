//! Tells a call that is held up by attestation from one whose peer is gone.
//!
//! The default timeout of a call is short, so that an absent peer is reported quickly, but a TPM
//! can take seconds. Either side may be the one that waits, and both take part in the exchange.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_os::boxed;
use homing_types::{Mono, NodeId};
use parking_lot::{Mutex, MutexGuard};

/// How long after an exchange the answer to a held call may still be on its way.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(1);

/// The challenges that are being answered, by this agent or by its peers.
#[derive(Clone)]
pub struct Exchanges {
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
pub struct Exchange(Exchanges, NodeId);

impl Exchanges {
    pub(crate) fn new(agent: AgentHandle) -> Self {
        Self { agent, peers: Arc::default() }
    }

    fn peers(&self) -> MutexGuard<'_, BTreeMap<NodeId, Activity>> {
        self.peers.lock()
    }

    /// Counts an exchange with `peer` as open until the returned guard is dropped.
    pub fn begin(&self, peer: NodeId) -> Exchange {
        let (now, mut peers) = (self.agent.now().mono, self.peers());
        peers.retain(|_, activity| activity.may_hold_calls(now));
        peers.entry(peer).or_default().open += 1;
        Exchange(self.clone(), peer)
    }

    /// Returns whether an exchange explains why a call to `peer` has not been answered yet.
    #[boxed]
    pub async fn delay(&self, peer: &str) -> bool {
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
